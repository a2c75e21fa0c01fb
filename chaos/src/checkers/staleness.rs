//! Checks that stale reads are no older than they report.
//!
//! A read that reports a staleness of at most 40 ms must include everything acknowledged 40 ms
//! before it was sent. The checker allows for the error of the node's clock and for rounding down
//! to whole milliseconds. Whether the value matches the reported revision is checked in
//! `revisions.rs`.

use super::{CheckerTolerances, Rule, Violation};
use crate::history::{History, Operation, Response, Staleness};

/// Nodes report whole milliseconds, so the value may be too low by less than one.
const ROUNDING_US: u64 = 1_000;

/// Checks all stale reads that report their staleness.
#[must_use]
pub fn check(history: &History, bounds: &CheckerTolerances) -> Vec<Violation> {
    let newest = HighestRevisionSeen::of(history);
    let mut violations = Vec::new();
    for operation in &history.operations {
        let Some((revision, Response::Got { staleness: Some(Staleness::Ms(staleness_ms)), .. })) =
            operation.response()
        else {
            continue;
        };
        let age_us = bounds.longest_us(*staleness_ms) + ROUNDING_US;
        let Some(fresh_from_us) = operation.invoked_us.checked_sub(age_us) else { continue };
        if let Some((newest, earlier)) = newest.before(fresh_from_us)
            && newest > revision
        {
            violations.push(Violation {
                at_us: operation.settled_us(),
                rule: Rule::Staleness,
                node: Some(operation.node),
                what: format!("{operation}; but it lacks {earlier}"),
            });
        }
    }
    violations
}

/// The highest revision in any response up to a given time.
struct HighestRevisionSeen<'a>(Vec<(u64, u64, &'a Operation)>);

impl<'a> HighestRevisionSeen<'a> {
    fn of(history: &'a History) -> Self {
        let mut reported: Vec<_> = history
            .operations
            .iter()
            .filter_map(|operation| {
                Some((operation.settled_us(), operation.response()?.0, operation))
            })
            .collect();
        reported.sort_by_key(|(at_us, revision, _)| (*at_us, *revision));
        let mut highest = 0;
        reported.retain(|(_, revision, _)| {
            let higher = *revision > highest;
            highest = highest.max(*revision);
            higher
        });
        Self(reported)
    }

    fn before(&self, at_us: u64) -> Option<(u64, &'a Operation)> {
        let count = self.0.partition_point(|(told_us, ..)| *told_us < at_us);
        self.0[..count].last().map(|(_, revision, operation)| (*revision, *operation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_histories::{created, history, overwritten, put, stale, stale_get};

    fn broken(invoked_ms: u64, revision: u64, staleness: Staleness) -> bool {
        let invoked_us = invoked_ms * 1_000;
        let history = history(vec![
            (0, 1_000, put("a", "1"), created(2)),
            (50_000, 51_000, put("a", "2"), overwritten(3)),
            (invoked_us, invoked_us + 5_000, stale_get("b"), stale(revision, staleness)),
        ]);
        let violations = check(&history, &CheckerTolerances::default());
        assert!(violations.iter().all(|violation| violation.rule == Rule::Staleness));
        !violations.is_empty()
    }

    #[test]
    fn a_read_that_is_older_than_it_says_is_found() {
        assert!(broken(100, 2, Staleness::Ms(40)));
        assert!(broken(60, 1, Staleness::Ms(40)));
        assert!(broken(100, 2, Staleness::Ms(0)));
    }

    #[test]
    fn a_read_as_old_as_it_says_holds() {
        assert!(!broken(100, 2, Staleness::Ms(50)));
        assert!(!broken(100, 3, Staleness::Ms(0)));
        assert!(!broken(60, 2, Staleness::Ms(40)));
        assert!(!broken(100, 1, Staleness::Unknown));
    }
}
