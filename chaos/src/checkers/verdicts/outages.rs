//! The times in which a node has failed all calls of one kind, although its client was patient.

use std::collections::BTreeMap;

use crate::history::{Call, Consistency, Operation, Outcome};

/// A longer time between two patient calls ends a period of failures.
const CALL_GAP_US_MAX: u64 = 1_000_000;

/// The calls that a ready node has to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallKind {
    Write,
    /// A linearizable one.
    Read,
}

impl CallKind {
    pub(crate) fn of(call: &Call) -> Option<Self> {
        match call {
            Call::Get { consistency: Consistency::Linearizable, .. } => Some(Self::Read),
            Call::LeaseGrant { .. } | Call::LeaseKeepAlive { .. } => Some(Self::Write),
            call => call.write().map(|_write| Self::Write),
        }
    }
}

/// A call that has waited for longer than a ready node may take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PatientCall {
    pub(crate) node: u32,
    pub(crate) kind: CallKind,
    pub(crate) sent_us: u64,
    pub(crate) has_failed: bool,
    /// Whether the node has rejected it as read-only. Such a node may be ready, since it serves reads.
    pub(crate) is_read_only: bool,
}

/// A time in which all patient calls of one kind through a node have failed, and no other succeeded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) node: u32,
    pub(super) kind: CallKind,
    /// When the first and the last of the calls were sent.
    pub(super) from_us: u64,
    pub(super) to_us: u64,
    pub(super) is_read_only: bool,
}

/// The outages of a run.
pub(super) fn outages(operations: &[Operation], patient: &[PatientCall]) -> Vec<Outage> {
    let successes = operations.iter().filter(|it| matches!(it.outcome, Outcome::Ok { .. }));
    let successes = successes.filter_map(|Operation { node, call, invoked_us, .. }| {
        let (node, kind, sent_us) = (*node, CallKind::of(call)?, *invoked_us);
        Some(PatientCall { node, kind, sent_us, has_failed: false, is_read_only: false })
    });
    let mut calls: Vec<PatientCall> = successes.chain(patient.iter().copied()).collect();
    calls.sort_by_key(|call| call.sent_us);
    let (mut open, mut ended) = (BTreeMap::<_, Outage>::new(), Vec::new());
    for PatientCall { node, kind, sent_us, has_failed, is_read_only } in calls {
        let has_ended = |it: &Outage| !has_failed || sent_us > it.to_us + CALL_GAP_US_MAX;
        if open.get(&(node, kind)).is_some_and(has_ended) {
            ended.extend(open.remove(&(node, kind)));
        }
        if has_failed {
            let new = Outage { node, kind, from_us: sent_us, to_us: sent_us, is_read_only };
            let outage = open.entry((node, kind)).or_insert(new);
            outage.to_us = sent_us;
            outage.is_read_only |= is_read_only;
        }
    }
    ended.extend(open.into_values());
    ended
}
