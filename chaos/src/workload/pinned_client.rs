//! A client that always writes to the same node, even after errors. Unless the workload is plain, it
//! also renews a lease there.
//!
//! Clients that change nodes after an error hide the nodes that do not serve requests. A pinned
//! client shows for how long its node was unavailable. It retries soon after an error, and
//! otherwise sends few requests.

use std::time::Duration;

use bytes::Bytes;
use mainstay_world as world;

use crate::{
    history::{Call, Consistency, Outcome, Response, WriteIdentity},
    workload::{ClientControl, Workload, key_value_client::key, recording_client::RecordingClient},
};

/// The time to live of its lease on a fast network: twice the time for which a healthy node may
/// refuse requests, plus a second.
pub(crate) const TTL_MS: u64 = 5_000;

/// The number of writes between two renewals of the lease.
const WRITES_PER_RENEWAL: u64 = 3;

/// Sends requests until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, workload: Workload, control: ClientControl) {
    let ttl_ms = TTL_MS + 2 * caller.record.lock().slowest.failover_ms();
    let mut lease = None;
    let mut calls = 0_u64;
    while !control.is_stopped() {
        let call = match lease {
            _ if workload.is_plain() => put(&caller, calls),
            None => Call::LeaseGrant { ttl_ms },
            Some(lease) if calls.is_multiple_of(WRITES_PER_RENEWAL + 1) => {
                Call::LeaseKeepAlive { lease }
            }
            Some(_) => put(&caller, calls),
        };
        let outcome = caller.call(call).await;
        let pause_ms = match &outcome {
            // The same call is retried, so that the renewal of the lease is not delayed by a whole
            // cycle.
            Outcome::Refused { .. } | Outcome::Unknown => workload.local_retry_ms.clone(),
            Outcome::Ok { response, .. } => {
                match response {
                    Response::LeaseGranted { lease: granted, .. } => lease = Some(*granted),
                    Response::LeaseKeptAlive { ttl_ms: None } => lease = None,
                    _ => {}
                }
                calls += 1;
                workload.local_pause_ms.clone()
            }
        };
        let pause_ms = caller.rng.between(pause_ms);
        world::sleep(Duration::from_millis(pause_ms)).await;
    }
    // The leader ticks while a lease lasts, and the end of the run waits for nodes that are at rest.
    if let Some(lease) = lease.filter(|_lease| ttl_ms > TTL_MS) {
        caller.call(Call::LeaseRevoke { lease }).await;
    }
    control.client_stopped();
}

/// Reads a key of the writers until the clients are stopped.
pub(super) async fn read(mut caller: RecordingClient, workload: Workload, control: ClientControl) {
    while !control.is_stopped() {
        caller.call(Call::Get { key: key(0), consistency: Consistency::Linearizable }).await;
        let pause_ms = caller.rng.between(workload.local_pause_ms.clone());
        world::sleep(Duration::from_millis(pause_ms)).await;
    }
    control.client_stopped();
}

fn put(caller: &RecordingClient, calls: u64) -> Call {
    Call::Put {
        key: Bytes::from(format!("resident/{}", caller.number)),
        value: Bytes::from(format!("{}-{calls}", caller.number)),
        lease: 0,
        origin: WriteIdentity::Unnumbered,
    }
}
