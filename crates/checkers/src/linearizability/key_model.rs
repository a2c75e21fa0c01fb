//! The model of one key for the search.
//!
//! A key is absent or has a value with the revision that wrote it; its revisions only increase. The
//! revision of a write with an unknown outcome is determined by the first read that returns it. A
//! key with a lease may disappear at any time after the lease's earliest possible end; whether the
//! lease did end is checked by the lease checker. A repeated write gets the response of the first
//! one.
//!
//! The model assumes that the store keeps the outcomes of numbered writes for longer than a run
//! lasts.

use std::collections::BTreeMap;

/// The model of one key.
pub(super) struct KeyModel<'a> {
    /// The earliest possible end of each lease in microseconds. Leases that are not listed may end
    /// at any time.
    pub(super) lease_ends_us: &'a BTreeMap<u64, u64>,
}

/// A possible state of the key.
///
/// The default is the state before the first call. Equal states behave equally.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelKeyState {
    /// The value, if the key exists.
    pub(super) present: Option<ModelKeyValue>,
    /// The minimum revision of the store.
    pub(super) revision: u64,
    /// The outcomes of writes that are repeated, by origin.
    pub(super) kept: BTreeMap<u32, ModelWriteOutcome>,
}

/// An existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelKeyValue {
    /// The number of its value.
    pub(super) value: u32,
    /// The lowest possible mod revision.
    pub(super) earliest: u64,
    /// The highest possible mod revision; equal to `earliest` if the revision is known.
    pub(super) latest: u64,
    /// Its lease, or 0.
    pub(super) lease: u64,
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelWriteOutcome {
    /// The revision in its response; `None` if unknown.
    revision: Option<u64>,
    did: bool,
}

/// A call on the key, with its response if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyCall {
    /// The operation.
    pub(super) op: KeyOp,
    /// The number of its origin, if other calls have the same one.
    pub(super) origin: Option<u32>,
    /// The response; `None` if the outcome is unknown.
    pub(super) reply: Option<KeyResponse>,
}

/// An operation on the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyOp {
    /// Writes the key.
    Put {
        /// The number of the value.
        value: u32,
        /// The lease, or 0.
        lease: u64,
    },
    /// Deletes the key.
    Delete,
    /// Writes the key if it is as expected.
    CompareAndSet {
        /// The expected state.
        expected: CompareExpectation,
        /// The number of the value.
        value: u32,
        /// The lease, or 0.
        lease: u64,
    },
    /// Reads the key.
    Get,
}

/// The expectation of a compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompareExpectation {
    /// The key is absent.
    Absent,
    /// The key has this mod revision.
    ModRevision(u64),
    /// The key has the value with this number.
    Value(u32),
}

/// The content of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyResponse {
    /// The response to a write, even if it changed nothing.
    Wrote {
        /// The revision in the response.
        revision: u64,
        /// Whether the key was created, deleted, or as expected.
        did: bool,
    },
    /// The response to a read.
    Read {
        /// The revision of the store.
        revision: u64,
        /// The number of the value, and its mod revision.
        found: Option<(u32, u64)>,
    },
}

impl KeyModel<'_> {
    /// Adds to `after` every possible state after the call, which took effect at `latest_us` at the
    /// latest. Adds none if the response is impossible in `state`.
    pub(super) fn step(
        &self,
        state: &ModelKeyState,
        call: &KeyCall,
        latest_us: u64,
        after: &mut Vec<ModelKeyState>,
    ) {
        apply(state, call, after);
        if let Some(ModelKeyValue { lease, .. }) = state.present
            && lease != 0
            && self.lease_ends_us.get(&lease).is_none_or(|end_us| *end_us <= latest_us)
        {
            let gone = ModelKeyState {
                present: None,
                revision: state.revision + 1,
                kept: state.kept.clone(),
            };
            apply(&gone, call, after);
        }
    }
}

/// Adds the possible states after the call. The end of a lease is not considered here.
fn apply(state: &ModelKeyState, call: &KeyCall, after: &mut Vec<ModelKeyState>) {
    if let Some((origin, kept)) =
        call.origin.and_then(|origin| Some((origin, *state.kept.get(&origin)?)))
    {
        after.extend(repeat(state, origin, kept, call.reply));
        return;
    }
    match call.op {
        KeyOp::Get => after.extend(read(state, call.reply)),
        KeyOp::Put { value, lease } => {
            let did = state.present.is_none();
            after.extend(write(state, call, did, Some((value, lease))));
        }
        KeyOp::Delete => match state.present {
            Some(_) => after.extend(write(state, call, true, None)),
            None => after.extend(apply_without_change(state, call)),
        },
        KeyOp::CompareAndSet { expected, value, lease } => {
            for (state, holds) in compare(state, expected) {
                if holds {
                    after.extend(write(&state, call, true, Some((value, lease))));
                } else {
                    after.extend(apply_without_change(&state, call));
                }
            }
        }
    }
}

/// A repeated write must have the response of the first one.
fn repeat(
    state: &ModelKeyState,
    origin: u32,
    kept: ModelWriteOutcome,
    reply: Option<KeyResponse>,
) -> Option<ModelKeyState> {
    let Some(KeyResponse::Wrote { revision, did }) = reply else {
        return reply.is_none().then(|| state.clone());
    };
    if did != kept.did || kept.revision.is_some_and(|kept| kept != revision) {
        return None;
    }
    let mut state = state.clone();
    state.kept.insert(origin, ModelWriteOutcome { revision: Some(revision), did });
    Some(state)
}

/// A call that changes the key: writes `value`, or deletes the key if it is `None`.
fn write(
    state: &ModelKeyState,
    call: &KeyCall,
    did: bool,
    value: Option<(u32, u64)>,
) -> Option<ModelKeyState> {
    let mut next = state.clone();
    let (earliest, latest) = match call.reply {
        Some(KeyResponse::Wrote { revision, did: reported }) => {
            if reported != did || revision <= state.revision {
                return None;
            }
            (revision, revision)
        }
        Some(KeyResponse::Read { .. }) => return None,
        None => (state.revision + 1, u64::MAX),
    };
    next.revision = earliest;
    next.present = value.map(|(value, lease)| ModelKeyValue { value, earliest, latest, lease });
    keep(&mut next, call, did);
    Some(next)
}

/// A write that changes nothing.
fn apply_without_change(state: &ModelKeyState, call: &KeyCall) -> Option<ModelKeyState> {
    let mut next = match call.reply {
        Some(KeyResponse::Wrote { did: true, .. } | KeyResponse::Read { .. }) => return None,
        Some(KeyResponse::Wrote { revision, did: false }) => seen_at(state, revision)?,
        None => state.clone(),
    };
    keep(&mut next, call, false);
    Some(next)
}

fn read(state: &ModelKeyState, reply: Option<KeyResponse>) -> Option<ModelKeyState> {
    let Some(KeyResponse::Read { revision, found }) = reply else { return None };
    let next = seen_at(state, revision)?;
    match (next.present, found) {
        (None, None) => Some(next),
        (Some(present), Some((value, mod_revision))) if present.value == value => {
            narrow(&next, mod_revision, mod_revision)
        }
        _ => None,
    }
}

/// The state, with the constraint that the store is at `revision`.
fn seen_at(state: &ModelKeyState, revision: u64) -> Option<ModelKeyState> {
    if revision < state.revision {
        return None;
    }
    let mut next = narrow(state, 0, revision)?;
    next.revision = revision;
    Some(next)
}

/// Whether the compare holds. If this depends on an unknown revision, returns each possibility with
/// the state that it implies.
fn compare(state: &ModelKeyState, expected: CompareExpectation) -> Vec<(ModelKeyState, bool)> {
    let holds = match (expected, state.present) {
        (CompareExpectation::Absent, present) => present.is_none(),
        (CompareExpectation::Value(value), present) => {
            present.is_some_and(|present| present.value == value)
        }
        (CompareExpectation::ModRevision(_), None) => false,
        (CompareExpectation::ModRevision(wanted), Some(_)) => {
            let below = narrow(state, 0, wanted.saturating_sub(1)).map(|state| (state, false));
            let same = narrow(state, wanted, wanted).map(|state| (state, true));
            let above = narrow(state, wanted + 1, u64::MAX).map(|state| (state, false));
            return [below, same, above].into_iter().flatten().collect();
        }
    };
    vec![(state.clone(), holds)]
}

/// Restricts the mod revision of the key to this range. `None` if that is impossible.
fn narrow(state: &ModelKeyState, earliest: u64, latest: u64) -> Option<ModelKeyState> {
    let mut next = state.clone();
    if let Some(present) = &mut next.present {
        present.earliest = present.earliest.max(earliest);
        present.latest = present.latest.min(latest);
        if present.earliest > present.latest {
            return None;
        }
        next.revision = next.revision.max(present.earliest);
    }
    Some(next)
}

fn keep(state: &mut ModelKeyState, call: &KeyCall, did: bool) {
    if let Some(origin) = call.origin {
        let revision = match call.reply {
            Some(KeyResponse::Wrote { revision, .. }) => Some(revision),
            _ => None,
        };
        state.kept.insert(origin, ModelWriteOutcome { revision, did });
    }
}
