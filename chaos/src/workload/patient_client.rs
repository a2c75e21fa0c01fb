//! A client for each node that finds out whether the node really fails.
//!
//! The other clients give up within a second, so their failures may only show a slow node. After one of
//! them, this client writes and reads until each succeeds, and waits long for every call. It reads
//! and deletes a key that never exists, so the history need not know of it.

use std::{collections::BTreeMap, time::Duration};

use mainstay_client::{Client, DeleteRequest, ErrorCode};
use mainstay_world::{self as world, Instant};

use crate::{
    checkers::verdicts::{CallKind, PatientCall},
    record::SharedRunRecord,
    workload::{ClientControl, now_us},
};

/// How long it waits on a fast network: longer than a ready node may be behind the log.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// The time between two calls of one kind, which do not wait for each other.
const INTERVAL: Duration = Duration::from_millis(700);

/// How often it looks whether a call has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const KEY: &str = "never-written";

/// Runs the clients of all nodes, by their numbers, until the clients are stopped.
pub(super) async fn run(of_node: Vec<Client>, record: SharedRunRecord, control: ClientControl) {
    let mut sent_at = BTreeMap::<(u32, CallKind), Instant>::new();
    while !control.is_stopped() {
        let failing: Vec<(u32, CallKind)> = {
            let record = record.lock();
            let is_called = |node: &u32| !record.is_quiet && record.in_use.contains(node);
            record.failing_calls.iter().copied().filter(|(node, _kind)| is_called(node)).collect()
        };
        for (node, kind) in failing {
            if sent_at.get(&(node, kind)).is_none_or(|at| at.elapsed() >= INTERVAL) {
                sent_at.insert((node, kind), Instant::now());
                world::spawn(call(of_node[node as usize].clone(), node, kind, record.clone()));
            }
        }
        world::sleep(POLL_INTERVAL).await;
    }
}

async fn call(client: Client, node: u32, kind: CallKind, record: SharedRunRecord) {
    let sent_us = now_us();
    let error = match kind {
        CallKind::Write => client.delete(DeleteRequest::new(KEY)).await.err(),
        CallKind::Read => client.get(KEY).await.err(),
    };
    let is_read_only = error.as_ref().is_some_and(|error| error.has_code(ErrorCode::ReadOnly));
    let mut record = record.lock();
    if error.is_none() {
        record.failing_calls.remove(&(node, kind));
    }
    record.patient_calls.push(PatientCall {
        node,
        kind,
        sent_us,
        has_failed: error.is_some(),
        is_read_only,
    });
}
