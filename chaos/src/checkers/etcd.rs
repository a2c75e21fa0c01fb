//! Guarantees of the etcd API that the native API does not have.
//!
//! Watch streams are checked message by message. Missing and repeated events are covered by the
//! checker for all watches. Compaction is checked by the requests that fail because of it, and
//! errors by their status codes.

mod compaction;
mod prev_kv;
mod status_codes;
mod streams;

use super::Violation;
use crate::{
    checkers::known_writes::KnownWrites,
    history::History,
    timeline::{FaultKind, Timeline},
};

/// Checks all calls and watches over the etcd API.
#[must_use]
pub fn check(history: &History, timeline: &Timeline) -> Vec<Violation> {
    let wrong_stores = (timeline.faults().into_iter())
        .filter(|it| matches!(it.fault.kind, FaultKind::WrongApply | FaultKind::MemoryError));
    let mut violations = streams::check(history);
    violations.extend(compaction::check(history));
    violations.extend(status_codes::check(history, wrong_stores.map(|it| it.began_us).min()));
    if !history.streamed.is_empty() {
        let (writes, _contradictions) = KnownWrites::gather(history);
        violations.extend(prev_kv::check(history, &writes));
    }
    violations
}
