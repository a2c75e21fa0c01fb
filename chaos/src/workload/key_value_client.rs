//! A client that reads and writes random shared keys.

use std::time::Duration;

use bytes::Bytes;
use mainstay_client::ErrorCode;
use mainstay_world as world;

use crate::{
    history::{Call, CasExpectation, Consistency, Outcome, Response, WriteIdentity},
    workload::{ClientControl, Workload, now_us, recording_client::RecordingClient},
};

/// Sends requests until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, workload: Workload, control: ClientControl) {
    let mut written = 0;
    let mut seen: Option<(Bytes, u64, Bytes)> = None;
    while !control.is_stopped() {
        let mut pause_ms = caller.rng.between(workload.pause_ms.clone());
        if caller.is_shared {
            // Calls leave together only if they are made at the same time.
            let period_ms = workload.pause_ms.start().midpoint(*workload.pause_ms.end()).max(1);
            pause_ms = period_ms - now_us() / 1_000 % period_ms;
        }
        world::sleep(Duration::from_millis(pause_ms)).await;
        caller.wait_while_quiet().await;
        let key = key(caller.rng.below(workload.keys));
        written += 1;
        let value = value(caller.number, written, workload.value_bytes);
        let stale = caller.rng.percent(workload.stale_percent) && !caller.avoids_stale_data();
        let call = match caller.rng.below(100) {
            _ if stale => Call::Get { key, consistency: Consistency::Stale },
            0..60 if workload.is_plain() => {
                Call::Put { key, value, lease: 0, origin: WriteIdentity::Unnumbered }
            }
            _ if workload.is_plain() => Call::Get { key, consistency: Consistency::Linearizable },
            0..41 => {
                let origin = caller.next_origin().await;
                Call::Put { key, value, lease: 0, origin }
            }
            41..78 => Call::Get { key, consistency: Consistency::Linearizable },
            78..85 => Call::Delete { key, origin: caller.next_origin().await },
            _ => {
                let origin = caller.next_origin().await;
                let (key, expected) = expectation(&mut caller, key, seen.take());
                Call::CompareAndSet { key, expected, value, lease: 0, origin }
            }
        };
        let outcome = call_and_perhaps_again(&mut caller, call.clone()).await;
        if let (
            Call::Get { key, .. },
            Outcome::Ok { response: Response::Got { found: Some(found), .. }, .. },
        ) = (call, outcome)
        {
            seen = Some((key, found.mod_revision, found.value));
        }
    }
    control.client_stopped();
}

/// Repeats an identifiable write if its outcome is unknown, and occasionally without a reason.
async fn call_and_perhaps_again(caller: &mut RecordingClient, call: Call) -> Outcome {
    let outcome = caller.call(call.clone()).await;
    if call.origin() == &WriteIdentity::Unnumbered {
        return outcome;
    }
    if let Outcome::Refused { code } = &outcome
        && code == ErrorCode::SessionEnded.as_str()
    {
        caller.drop_session();
    }
    let again = match outcome {
        Outcome::Unknown => caller.rng.percent(80),
        _ => caller.rng.percent(5),
    };
    if again { caller.call(call).await } else { outcome }
}

fn expectation(
    caller: &mut RecordingClient,
    key: Bytes,
    seen: Option<(Bytes, u64, Bytes)>,
) -> (Bytes, CasExpectation) {
    match seen {
        Some((key, _revision, value)) if caller.rng.percent(30) => {
            (key, CasExpectation::Value(value))
        }
        Some((key, revision, _value)) => (key, CasExpectation::ModRevision(revision)),
        None => (key, CasExpectation::Absent),
    }
}

/// Reads every key through every node, so that the checkers can find lost writes.
pub(super) async fn read_all(
    mut caller: RecordingClient,
    workload: &Workload,
    control: &ClientControl,
) {
    let nodes = caller.record.lock().in_use.clone();
    for node in nodes {
        caller.pin_to(node);
        for number in 0..workload.keys {
            let call = Call::Get { key: key(number), consistency: Consistency::Linearizable };
            if matches!(caller.call(call).await, Outcome::Ok { .. }) {
                control.one_checked();
            } else {
                break;
            }
        }
    }
    control.check_ended();
}

pub(super) fn key(number: u64) -> Bytes {
    Bytes::from(format!("k/{number}"))
}

/// Creates a value that is unique in the run.
fn value(client: u32, written: u64, len: usize) -> Bytes {
    Bytes::from(format!("{client}-{written}-{}", "x".repeat(len)))
}
