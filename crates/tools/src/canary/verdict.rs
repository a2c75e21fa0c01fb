//! Judges the record of a round: what was violated, and what was checked through which node.
//!
//! The checkers assume one store, one writer of the keys and a trustworthy clock. A live cluster
//! promises none of these, so each is verified first; where it does not hold, nothing is claimed.

mod interference;
mod replicated_clock;

use std::collections::BTreeMap;

use mainstay_checkers::{
    CheckerTolerances, Violation,
    history::{Call, History, Operation, Outcome, Response, WatchMessage},
    leases, linearizability, locks, revisions, watches,
};

use self::replicated_clock::ClockReadings;
use crate::canary::{
    prefix::{END_KEY, EXPIRING_KEY},
    recorder::RoundRecord,
    report::Check,
};

/// How far the clocks may disagree before leases are not judged. It is less than what the
/// tolerance for their rates takes off the shortest lease.
const CLOCK_GAP_MS_MAX: u64 = 150;

/// The result of the checks.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) violations: Vec<Violation>,
    /// The checks that each node passed. None is passed in a round with a violation.
    pub(crate) passed: BTreeMap<u32, Vec<Check>>,
    /// Why a check was left out for all nodes.
    pub(crate) reason: Option<String>,
}

impl Verdict {
    fn not_checked(reason: String) -> Self {
        Self { reason: Some(reason), ..Self::default() }
    }
}

pub(crate) fn judge(record: &RoundRecord) -> Verdict {
    if record.is_store_replaced {
        return Verdict::not_checked("the store was restored, replaced or failed over".to_owned());
    }
    let history = confirmed_history(record);
    let tolerances = CheckerTolerances {
        clock_error_per_mille: 100,
        lease_end_ms: 4_000,
        search_steps: 50_000,
        ..CheckerTolerances::default()
    };
    let clock = ClockReadings::of(&history);
    let clocks_agree = record.suspended_ms.max(clock.ahead_ms()) <= CLOCK_GAP_MS_MAX;
    // A lease that is not listed may end at any time.
    let mut ends_us = leases::earliest_ends_us(&history, &tolerances);
    ends_us.retain(|_lease, _end_us| clocks_agree);
    if let Some(change) = interference::foreign_change(&history, &ends_us) {
        return Verdict::not_checked(change);
    }
    let order = linearizability::check(&history, &ends_us, tolerances.search_steps);
    let mut violations = order.violations;
    violations.extend(revisions::check(&history));
    violations.extend(watches::check(&history));
    if clocks_agree {
        violations.extend(leases::check(&history, &tolerances, &clock.maybe_stopped_us()));
        violations.extend(locks::check(&history, &[], &[]));
    }
    if !violations.is_empty() {
        violations.sort();
        violations.dedup();
        return Verdict { violations, ..Verdict::default() };
    }
    let is_searched = order.keys_given_up == 0;
    let is_checked = |node, check: &Check| match check {
        Check::Linearizability => is_searched && has_written_and_read(&history, node),
        Check::Watches => has_watched_to_the_end(&history, node),
        Check::Leases => clocks_agree && has_renewed_and_seen_expiry(&history, node),
        Check::Locks => clocks_agree && has_written_under_a_lock(&history, node),
    };
    let nodes = (0..).zip(&record.nodes).filter(|(_node, seen)| !seen.is_misrouted);
    let passed = nodes.map(|(node, _seen)| {
        (node, Check::ALL.into_iter().filter(|check| is_checked(node, check)).collect())
    });
    let is_compacted = history.watched.iter().any(|it| is_compaction(&it.message));
    let reasons = [
        (!clocks_agree, "this machine was suspended, or its clock and the cluster's disagree"),
        (!is_searched, "the search for an order of the calls reached its limit"),
        (is_compacted, "a compaction ended a watch"),
    ];
    let reason = reasons.into_iter().find_map(|(holds, why)| holds.then(|| why.to_owned()));
    Verdict { violations, passed: passed.collect(), reason }
}

/// The history without the responses that may have come from another store.
fn confirmed_history(record: &RoundRecord) -> History {
    let is_confirmed = |node: u32| record.nodes[node as usize].is_confirmed;
    let mut history = record.history.clone();
    history.watched.retain(|watched| is_confirmed(watched.node));
    history.operations.retain(|call| is_confirmed(call.node) || call.missing_lease().is_none());
    history
}

/// Whether a successful call through the node is as `wanted`.
fn has_call(history: &History, node: u32, wanted: impl Fn(&Call, &Response) -> bool) -> bool {
    history.operations.iter().any(|operation| {
        operation.node == node
            && matches!(&operation.outcome, Outcome::Ok { response, .. }
                if wanted(&operation.call, response))
    })
}

fn has_written_and_read(history: &History, node: u32) -> bool {
    has_call(history, node, |call, _response| matches!(call, Call::Put { .. }))
        && has_call(history, node, |call, _response| matches!(call, Call::Get { .. }))
}

fn has_renewed_and_seen_expiry(history: &History, node: u32) -> bool {
    has_call(history, node, |call, _response| matches!(call, Call::LeaseKeepAlive { .. }))
        && has_call(history, node, |call, response| {
            call.key().is_some_and(|key| key == EXPIRING_KEY)
                && matches!(response, Response::Got { found: None, .. })
        })
}

fn has_written_under_a_lock(history: &History, node: u32) -> bool {
    history.lock_holds.iter().any(|hold| hold.client == node && !hold.guarded_writes.is_empty())
}

fn has_watched_to_the_end(history: &History, node: u32) -> bool {
    let is_end = |call: &&Operation| call.call.key().is_some_and(|key| key == END_KEY);
    let end = history.operations.iter().filter(is_end).find_map(Operation::wrote_at);
    end.is_some_and(|end| has_watched(history, node, end))
}

/// Whether the node's watch has come to this revision. A compaction ends a watch.
fn has_watched(history: &History, node: u32, wanted: u64) -> bool {
    history.watched.iter().filter(|watched| watched.node == node).any(|watched| {
        matches!(watched.message,
            WatchMessage::Changed { revision, .. } | WatchMessage::Progress { revision }
                if revision >= wanted)
    })
}

const fn is_compaction(message: &WatchMessage) -> bool {
    matches!(message, WatchMessage::Compacted { .. })
}

#[cfg(test)]
mod tests;
