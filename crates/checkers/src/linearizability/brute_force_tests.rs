//! Tests the search against a brute-force implementation, on small histories.
//!
//! The brute-force implementation uses no ranks, no memory of visited states and no sets of states.
//! It tries every order of calls, every possible revision of a write without a response and every
//! possible end of a lease, and replays each combination on a store with one key.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{
    key_model::{CompareExpectation, KeyCall, KeyModel, KeyOp, KeyResponse},
    search::{CallInterval, LinearizationResult, search},
};

/// The maximum number of calls in a history.
const CALLS_MAX: usize = 5;

/// The only lease, and its earliest possible end.
const LEASE: u64 = 7;
const LEASE_END_US: u64 = 25;

/// The upper bound of the revisions in a history.
const REVISION_MAX: u64 = 14;

/// A store with one key, without any unknown values.
#[derive(Debug, Clone, Default)]
struct Store {
    /// Value, revision, lease.
    present: Option<(u32, u64, u64)>,
    revision: u64,
    /// The replies to numbered writes, by origin.
    kept: BTreeMap<u32, KeyResponse>,
}

impl Store {
    /// Executes the call. If it writes, it gets `revision`, which must be new.
    fn apply(&mut self, call: &KeyCall, revision: u64) -> KeyResponse {
        if let Some(kept) = call.origin.and_then(|origin| self.kept.get(&origin)) {
            return *kept;
        }
        let reply = match call.op {
            KeyOp::Get => KeyResponse::Read {
                revision: self.revision,
                found: self.present.map(|(value, revision, _)| (value, revision)),
            },
            KeyOp::Put { value, lease } => {
                let did = self.present.is_none();
                self.write(Some((value, lease)), revision);
                KeyResponse::Wrote { revision, did }
            }
            KeyOp::Delete if self.present.is_some() => {
                self.write(None, revision);
                KeyResponse::Wrote { revision, did: true }
            }
            KeyOp::Delete => KeyResponse::Wrote { revision: self.revision, did: false },
            KeyOp::CompareAndSet { expected, value, lease } => {
                let holds = match expected {
                    CompareExpectation::Absent => self.present.is_none(),
                    CompareExpectation::Value(value) => {
                        self.present.is_some_and(|found| found.0 == value)
                    }
                    CompareExpectation::ModRevision(wanted) => {
                        self.present.is_some_and(|found| found.1 == wanted)
                    }
                };
                if holds {
                    self.write(Some((value, lease)), revision);
                }
                KeyResponse::Wrote { revision: self.revision, did: holds }
            }
        };
        if let Some(origin) = call.origin {
            self.kept.insert(origin, reply);
        }
        reply
    }

    fn write(&mut self, value: Option<(u32, u64)>, revision: u64) {
        self.present = value.map(|(value, lease)| (value, revision, lease));
        self.revision = revision;
    }
}

/// Whether some order of the remaining calls explains all responses.
fn explains(store: &Store, calls: &[CallInterval], left: &[usize]) -> bool {
    let unplaced = left.iter().filter_map(|at| calls[*at].settled_us);
    let Some(latest_us) = unplaced.min() else { return true };
    let may_end = store.present.is_some_and(|(_, _, lease)| lease == LEASE)
        && latest_us >= LEASE_END_US
        && store.revision < REVISION_MAX;
    if may_end {
        for revision in store.revision + 1..=REVISION_MAX {
            let mut ended = store.clone();
            ended.write(None, revision);
            if explains(&ended, calls, left) {
                return true;
            }
        }
    }
    left.iter().any(|at| {
        let call = &calls[*at];
        call.invoked_us <= latest_us && explains_with(store, calls, left, *at)
    })
}

/// Whether some order that starts with the call `next` explains all responses.
fn explains_with(store: &Store, calls: &[CallInterval], left: &[usize], next: usize) -> bool {
    let call = &calls[next].call;
    let left: Vec<usize> = left.iter().copied().filter(|at| *at != next).collect();
    // Writes to other keys may increase the revision before the call. This matters only if the
    // call's revision is visible in a response.
    let is_received = call.reply.is_some() || call.origin.is_some();
    let highest = if is_received { REVISION_MAX } else { store.revision };
    for found in store.revision..=highest {
        for revision in found + 1..=REVISION_MAX + 1 {
            let mut store = Store { revision: found, ..store.clone() };
            let reply = store.apply(call, revision);
            let fits = call.reply.is_none_or(|reported| reported == reply);
            if fits && explains(&store, calls, &left) {
                return true;
            }
            // A call that does not write has the same outcome with every revision.
            if store.revision == found {
                break;
            }
        }
    }
    false
}

/// A call of a generated history, before its times are determined.
#[derive(Debug, Clone)]
struct GeneratedCall {
    op: KeyOp,
    origin: Option<u32>,
    /// Whether the client receives the response, and whether the call takes effect without a
    /// response.
    is_received: bool,
    happens: bool,
    /// The number of writes to other keys before the call.
    others: u64,
    lease_ends_before: bool,
    early_us: u64,
    late_us: u64,
}

fn steps() -> impl Strategy<Value = Vec<GeneratedCall>> {
    let lease = prop_oneof![3 => Just(0), 1 => Just(LEASE)];
    let expected = prop_oneof![
        Just(CompareExpectation::Absent),
        (0_u32..3).prop_map(CompareExpectation::Value),
        (1_u64..8).prop_map(CompareExpectation::ModRevision),
    ];
    let op = prop_oneof![
        3 => (0_u32..3, lease.clone()).prop_map(|(value, lease)| KeyOp::Put { value, lease }),
        1 => Just(KeyOp::Delete),
        3 => (expected, 0_u32..3, lease)
            .prop_map(|(expected, value, lease)| KeyOp::CompareAndSet { expected, value, lease }),
        3 => Just(KeyOp::Get),
    ];
    let step = (
        op,
        prop_oneof![3 => Just(None), 1 => Just(Some(0))],
        prop::bool::weighted(0.7),
        any::<bool>(),
        0_u64..2,
        prop::bool::weighted(0.2),
        (0_u64..25, 0_u64..25),
    )
        .prop_map(
            |(op, origin, is_received, happens, others, lease_ends_before, (early_us, late_us))| {
                // Only writes have an origin.
                let origin = origin.filter(|_origin| op != KeyOp::Get);
                GeneratedCall {
                    op,
                    origin,
                    is_received,
                    happens,
                    others,
                    lease_ends_before,
                    early_us,
                    late_us,
                }
            },
        );
    prop::collection::vec(step, 1..=CALLS_MAX)
}

/// Executes the steps in order, ten microseconds apart, and removes the responses that the clients
/// did not receive. All steps with an origin are the same request.
fn history(mut steps: Vec<GeneratedCall>) -> Vec<CallInterval> {
    let first = steps.iter().find(|step| step.origin.is_some()).map(|step| step.op);
    for step in steps.iter_mut().filter(|step| step.origin.is_some()) {
        step.op = first.expect("this step is one of them");
    }
    let mut store = Store::default();
    let mut calls: Vec<_> = steps
        .into_iter()
        .zip(1_u64..)
        .map(|(step, number)| {
            let at_us = 10 * number;
            store.revision += step.others;
            let leased = store.present.is_some_and(|(_, _, lease)| lease == LEASE);
            if step.lease_ends_before && leased && at_us >= LEASE_END_US {
                store.write(None, store.revision + 1);
            }
            let mut call = KeyCall { op: step.op, origin: step.origin, reply: None };
            if step.is_received || step.happens {
                let reply = store.apply(&call, store.revision + 1);
                call.reply = step.is_received.then_some(reply);
            }
            CallInterval {
                settled_us: call.reply.map(|_reply| at_us + step.late_us),
                call,
                invoked_us: at_us.saturating_sub(step.early_us),
                rank: None,
            }
        })
        .filter(|interval| interval.call.reply.is_some() || interval.call.op != KeyOp::Get)
        .collect();
    calls.sort_by_key(|interval| interval.invoked_us);
    calls
}

/// Changes one response.
fn spoil(calls: &mut [CallInterval], at: usize, how: u32) {
    let Some(interval) = calls.get_mut(at) else { return };
    match &mut interval.call.reply {
        Some(KeyResponse::Wrote { revision, did }) => match how {
            0 => *did = !*did,
            1 => *revision += 1,
            _ => *revision = revision.saturating_sub(1),
        },
        Some(KeyResponse::Read { revision, found }) => match (how, found) {
            (0, found @ Some(_)) => *found = None,
            (0, found) => *found = Some((1, *revision)),
            (1, Some((value, _))) => *value = (*value + 1) % 3,
            (2, Some((_, mod_revision))) => *mod_revision = mod_revision.saturating_sub(1),
            _ => *revision = revision.saturating_sub(1),
        },
        None => {}
    }
}

/// Sets the ranks as [`super::interval`] does; none for calls whose response may repeat an earlier
/// one.
fn rank(calls: &mut [CallInterval]) {
    for interval in calls {
        interval.rank = match (interval.call.origin, interval.call.reply) {
            (Some(_), _) | (_, None) => None,
            (_, Some(KeyResponse::Read { revision, .. })) => Some(2 * revision + 1),
            (_, Some(KeyResponse::Wrote { revision, did })) => {
                let writes = did || matches!(interval.call.op, KeyOp::Put { .. });
                Some(2 * revision + u64::from(!writes))
            }
        };
    }
}

fn found_by_search(calls: &[CallInterval]) -> bool {
    let model = KeyModel { lease_ends_us: &BTreeMap::from([(LEASE, LEASE_END_US)]) };
    let verdict = search(&model, calls, 1_000_000);
    assert_ne!(verdict, LinearizationResult::GaveUp, "a few calls are few steps");
    verdict == LinearizationResult::Linearizable
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn a_history_from_a_sequential_execution_is_linearizable(steps in steps()) {
        let mut calls = history(steps);
        prop_assert!(found_by_search(&calls));
        rank(&mut calls);
        prop_assert!(found_by_search(&calls), "by rank");
    }

    #[test]
    fn the_search_finds_what_brute_force_finds(
        steps in steps(),
        spoiled in prop::collection::vec((0..CALLS_MAX, 0_u32..4), 0..3),
    ) {
        let mut calls = history(steps);
        for (at, how) in spoiled {
            spoil(&mut calls, at, how);
        }
        let left: Vec<usize> = (0..calls.len()).collect();
        let explained = explains(&Store::default(), &calls, &left);
        let found = found_by_search(&calls);
        // If a write without a response is repeated later, the model does not constrain its
        // revision.
        let open = calls.iter().any(|interval| {
            interval.call.origin.is_some() && interval.call.reply.is_none()
        });
        prop_assert!(if open { found || !explained } else { found == explained },
            "brute force says {explained}, the search {found}");
        rank(&mut calls);
        prop_assert_eq!(found_by_search(&calls), found, "by rank");
    }
}
