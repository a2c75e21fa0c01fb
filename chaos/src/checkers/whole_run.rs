//! Runs all checks that need the complete run.

use crate::{
    checkers::{
        CheckerTolerances, Coverage, Violation,
        durability::{self, FinalReplicaContent, WriteLoss},
        elections::{self, Election},
        etcd, fault_tolerance, healthy_nodes, leases, linearizability, liveness,
        recovery_time::{self, FaultRecovery},
        revisions, staleness, watches,
    },
    history::History,
    timeline::Timeline,
};

/// The result of the checks of a run.
#[derive(Debug, Clone, Default)]
pub struct CheckResults {
    /// The violations, ordered by time.
    pub violations: Vec<Violation>,
    /// The number of events of each kind.
    pub coverage: Coverage,
    /// The elections and their reasons.
    pub elections: Vec<Election>,
    /// The faults, and the time to recover from each.
    pub recoveries: Vec<FaultRecovery>,
    /// The number of lost acknowledged writes.
    pub loss: WriteLoss,
}

/// Checks a completed run. `replicas` are the nodes that must have the complete state; without any,
/// lost writes are not checked.
#[must_use]
pub fn check_run(
    history: &History,
    timeline: &Timeline,
    replicas: &[FinalReplicaContent],
    bounds: &CheckerTolerances,
) -> CheckResults {
    let ends_us = leases::earliest_ends_us(history, bounds);
    let order = linearizability::check(history, &ends_us, bounds.search_steps);
    let (loss, lost) = durability::check(history, replicas);
    let recoveries = recovery_time::recoveries(timeline);
    let disturbed_us = timeline.disturbed_us(1_000 * bounds.recovery_ms);
    let mut violations = revisions::check(history);
    violations.extend(order.violations);
    violations.extend(watches::check(history));
    violations.extend(etcd::check(history));
    violations.extend(leases::check(history, bounds, &disturbed_us));
    violations.extend(staleness::check(history, bounds));
    violations.extend(lost);
    violations.extend(liveness::check(timeline, history, replicas, bounds));
    violations.extend(recovery_time::check(&recoveries, timeline.end_us(), bounds));
    violations.extend(healthy_nodes::check(timeline, history, bounds));
    violations.extend(fault_tolerance::check(timeline));
    let elections = elections::elections(timeline);
    violations.extend(elections::check(&elections));
    violations.sort();
    violations.dedup();
    let mut coverage = Coverage::of(timeline, history, &elections);
    coverage.add("keys-searched", order.keys_settled);
    coverage.add("keys-given-up", order.keys_given_up);
    CheckResults { violations, coverage, elections, recoveries, loss }
}
