//! Splits the history of a pair of sites into lineages, which the other checkers can judge.
//!
//! A failover keeps the revisions up to one, and goes on above all that the old primary can have
//! used. So a revision tells whether a failover has lost it, and the states form a tree. A *lineage*
//! is the history along one path of that tree. The one that ends with the last primary lacks what was
//! lost, so a lost write that shows again is a violation. Every lost suffix is in a lineage that ends
//! with it.
//!
//! This module does not judge how much a failover has lost.

use std::ops::Range;

use crate::history::{
    Call, Consistency, EtcdWatchMessage, History, Operation, Outcome, ReceivedWatchMessage,
    WatchMessage,
};

/// A site has replaced the primary without its cooperation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failover {
    /// The last revision of an earlier primary that the new one has.
    pub kept_revision: u64,
    /// The revision at which the new primary has opened. All before it are compacted.
    pub first_revision: u64,
    /// When it has opened at the earliest, in microseconds.
    pub opened_us: u64,
    /// When the old primary has closed at the latest, in microseconds.
    pub closed_us: u64,
    /// Whether it may lose acknowledged calls. Any failover may lose what only watches and stale
    /// reads have shown.
    pub may_lose: bool,
}

impl Failover {
    /// The revisions that it has lost, as far as they were used.
    #[must_use]
    pub const fn lost_revisions(&self) -> Range<u64> {
        self.kept_revision + 1..self.first_revision
    }
}

/// The history that leads to the state after all these failovers, which are in order of time.
#[must_use]
pub fn surviving_lineage(history: &History, failovers: &[Failover]) -> History {
    let mut lineage = history.clone();
    let mut kept_revision = u64::MAX;
    for failover in failovers.iter().rev() {
        // A restored cluster may go back to a state from before earlier failovers.
        if failover.first_revision <= kept_revision {
            kept_revision = failover.kept_revision;
            remove_lost_calls(&mut lineage.operations, failover);
            remove_lost_events(&mut lineage, &failover.lost_revisions());
        }
        add_compaction(&mut lineage.operations, failover);
    }
    lineage
}

/// For each failover that has lost something that a client saw, the calls and watches that lead to
/// the last state of the old primary.
pub fn lost_lineages<'a>(
    history: &'a History,
    failovers: &'a [Failover],
) -> impl Iterator<Item = History> + 'a {
    failovers.iter().enumerate().filter_map(|(earlier, failover)| {
        Some(surviving_lineage(&before(history, failover)?, &failovers[..earlier]))
    })
}

/// The history without any response of the new primary or a later one; `None` if no client saw a
/// revision that the failover has lost.
fn before(history: &History, failover: &Failover) -> Option<History> {
    let lost = failover.lost_revisions();
    let is_lost =
        |operation: &&Operation| operation.response().is_some_and(|it| lost.contains(&it.0));
    let answered = history.operations.iter().filter(is_lost).map(Operation::settled_us);
    let watched = history.watched.iter().filter(|watched| lost.contains(&revision_of(watched)));
    let end_us = answered.chain(watched.map(|watched| watched.at_us)).max()?;
    let sent = history.operations.iter().take_while(|operation| operation.invoked_us <= end_us);
    let mut operations: Vec<Operation> = sent.cloned().collect();
    for operation in &mut operations {
        let is_later = match operation.response() {
            Some((0, _)) => operation.settled_us() >= failover.opened_us,
            Some((revision, _)) => revision >= lost.end,
            None => false,
        };
        if is_later {
            // An earlier attempt may have reached the old primary.
            operation.outcome = Outcome::Unknown;
        }
    }
    let is_earlier = |watched: &&ReceivedWatchMessage| {
        watched.at_us <= end_us && revision_of(watched) < lost.end
    };
    let watched = history.watched.iter().filter(is_earlier).cloned().collect();
    Some(History { operations, watched, watchers: history.watchers.clone(), ..History::default() })
}

const fn revision_of(watched: &ReceivedWatchMessage) -> u64 {
    match watched.message {
        WatchMessage::Changed { revision, .. }
        | WatchMessage::Progress { revision }
        | WatchMessage::Compacted { compact_revision: revision } => revision,
    }
}

fn remove_lost_calls(operations: &mut Vec<Operation>, failover: &Failover) {
    let lost = failover.lost_revisions();
    // What was answered before a call was sent whose write is kept, is kept.
    let is_kept_write =
        |write: &&Operation| write.wrote_at().is_some_and(|revision| revision < lost.start);
    let kept_writes = operations.iter().filter(is_kept_write).filter(|write| !is_repeated(write));
    let certain_us = kept_writes.map(|write| write.invoked_us).max().unwrap_or(0);
    operations.retain_mut(|operation| {
        let Some((revision, _)) = operation.response() else { return true };
        if !failover.may_lose {
            let is_stale =
                matches!(operation.call, Call::Get { consistency: Consistency::Stale, .. });
            return !(is_stale && lost.contains(&revision));
        }
        if lost.contains(&revision) && operation.call.key().is_some() {
            return false;
        }
        // A call that writes no key has no revision of its own, so its response does not tell on
        // which side of the last kept entry it is.
        let is_before = match operation.call {
            Call::Get { .. } => operation.settled_us() < failover.opened_us,
            _ => operation.wrote_at().is_some() || operation.settled_us() < certain_us,
        };
        let may_be_lost =
            revision < lost.start && !is_before && operation.invoked_us <= failover.closed_us;
        if may_be_lost || lost.contains(&revision) {
            operation.outcome = Outcome::Unknown;
        }
        true
    });
}

const fn is_repeated(operation: &Operation) -> bool {
    matches!(operation.outcome, Outcome::Ok { repeated: true, .. })
}

/// An event of a lost revision still tells that the watch has had all kept ones.
fn remove_lost_events(lineage: &mut History, lost: &Range<u64>) {
    for watched in &mut lineage.watched {
        if let WatchMessage::Changed { revision, .. } = watched.message
            && lost.contains(&revision)
        {
            watched.message = WatchMessage::Progress { revision };
        }
    }
    for streamed in &mut lineage.streamed {
        if let EtcdWatchMessage::Events(events) = &mut streamed.message {
            events.retain(|event| !lost.contains(&event.pair.mod_revision));
        }
    }
}

/// A failover compacts like a call that nobody waits for.
fn add_compaction(operations: &mut Vec<Operation>, failover: &Failover) {
    let compaction = Operation {
        client: u32::MAX,
        node: 0,
        invoked_us: failover.opened_us,
        returned_us: None,
        call: Call::Compact { revision: failover.first_revision },
        outcome: Outcome::Unknown,
    };
    let earlier = operations.partition_point(|earlier| earlier.invoked_us < failover.opened_us);
    operations.insert(earlier, compaction);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{
        CheckerTolerances, Rule, history::Response, leases, linearizability, revisions,
        test_histories::*, watches,
    };

    const LOSSY: Failover = Failover {
        kept_revision: 2,
        first_revision: 100,
        opened_us: 50,
        closed_us: 50,
        may_lose: true,
    };
    const LOSSLESS: Failover = Failover { may_lose: false, ..LOSSY };

    fn broken_rules(history: &History, failovers: &[Failover]) -> Vec<Rule> {
        let all = lost_lineages(history, failovers).chain([surviving_lineage(history, failovers)]);
        let violations = all.flat_map(|lineage| {
            let order = linearizability::check(&lineage, &BTreeMap::new(), 1_000).violations;
            let leases = leases::check(&lineage, &CheckerTolerances::default(), &[]);
            [order, revisions::check(&lineage), watches::check(&lineage), leases].concat()
        });
        violations.map(|violation| violation.rule).collect()
    }

    /// A kept write, a lost one, and `then`.
    fn with_a_lost_write(then: Vec<TimedCall>) -> History {
        let writes = vec![(0, 1, put("k", "a"), created(2)), (2, 3, put("k", "b"), overwritten(3))];
        history([writes, then].concat())
    }

    #[test]
    fn only_a_failover_that_may_lose_goes_back_to_the_kept_value() {
        let history = with_a_lost_write(vec![(60, 61, get("k"), found(100, "a", 2))]);
        assert_eq!(broken_rules(&history, &[LOSSY]), []);
        assert!(broken_rules(&history, &[LOSSLESS]).contains(&Rule::Linearizable));
    }

    #[test]
    fn no_failover_loses_a_kept_write_or_keeps_a_lost_one() {
        for outcome in [nothing(100), found(100, "b", 3)] {
            let history = with_a_lost_write(vec![(60, 61, get("k"), outcome)]);
            assert!(broken_rules(&history, &[LOSSY]).contains(&Rule::Linearizable));
        }
    }

    #[test]
    fn the_lost_calls_are_linearizable_among_themselves() {
        let history = with_a_lost_write(vec![(4, 5, get("k"), found(3, "a", 2))]);
        assert!(broken_rules(&history, &[LOSSY]).contains(&Rule::Linearizable));
    }

    #[test]
    fn a_watch_may_show_a_write_that_was_never_acknowledged_and_is_lost() {
        let mut history = history(vec![
            (0, 1, put("k", "a"), created(2)),
            (2, 3, put("k", "b"), Outcome::Unknown),
            (60, 61, get("k"), found(100, "a", 2)),
        ]);
        let watcher = history.watch_opened(bytes("k"), 3);
        watch(&mut history, watcher, 4, 3, &[("k", Some("b"))]);
        assert_eq!(broken_rules(&history, &[LOSSLESS]), []);
    }

    #[test]
    fn a_lease_may_be_lost_only_if_it_was_granted_after_the_last_kept_write() {
        let granted_at = |at_us, revision| {
            let granted = ok(revision, Response::LeaseGranted { lease: 7, ttl_ms: 1_000 });
            history(vec![
                (at_us, at_us + 1, Call::LeaseGrant { ttl_ms: 1_000 }, granted),
                (10, 11, put("k", "a"), created(2)),
                (60, 61, Call::LeaseKeepAlive { lease: 7 }, kept_alive(0, None)),
            ])
        };
        assert_eq!(broken_rules(&granted_at(20, 2), &[LOSSY]), []);
        assert_eq!(broken_rules(&granted_at(20, 2), &[LOSSLESS]), [Rule::LeaseTooShort]);
        assert_eq!(broken_rules(&granted_at(0, 1), &[LOSSY]), [Rule::LeaseTooShort]);
    }

    #[test]
    fn a_restored_cluster_may_bring_back_what_an_earlier_failover_has_lost() {
        let history = with_a_lost_write(vec![
            (60, 61, put("k", "c"), overwritten(101)),
            (90, 91, get("k"), found(200, "b", 3)),
        ]);
        let restored = Failover {
            kept_revision: 3,
            first_revision: 200,
            opened_us: 80,
            closed_us: 80,
            ..LOSSY
        };
        assert_eq!(broken_rules(&history, &[LOSSY, restored]), []);
    }
}
