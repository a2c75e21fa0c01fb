//! Runs all checks that need the complete run.

use std::ops::RangeInclusive;

use crate::{
    checkers::{
        CheckerTolerances, Coverage, Rule, Violation,
        durability::{self, FinalReplicaContent, WriteLoss},
        elections::{self, Election},
        etcd, failovers, fault_tolerance, healthy_nodes, leases, linearizability, liveness,
        recovery_time::{self, FaultRecovery},
        revisions,
        sites::RoleRecord,
        staleness, watches,
    },
    history::History,
    timeline::{Timeline, merge_periods},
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

/// What the nodes have at the end of a run.
pub(crate) struct FinalState {
    /// The nodes that must have the complete state; without any, lost writes are not checked.
    pub(crate) replicas: Vec<FinalReplicaContent>,
    /// The revisions that nodes report as lost.
    pub(crate) alarms: Vec<RangeInclusive<u64>>,
}

/// Checks a completed run.
pub(crate) fn check_run(
    history: &History,
    timeline: &Timeline,
    roles: &RoleRecord,
    FinalState { replicas, alarms }: &FinalState,
    bounds: &CheckerTolerances,
) -> CheckResults {
    let mut results = CheckResults::default();
    let failovers = roles.failovers();
    let disturbed_us = timeline.disturbed_us(1_000 * bounds.recovery_ms);
    let lease_pauses_us = merge_periods(roles.switchover_pauses_us().chain(disturbed_us));
    let surviving = failovers::surviving_lineage(history, &failovers);
    results.check_lineage(&surviving, bounds, &lease_pauses_us);
    for lost in failovers::lost_lineages(history, &failovers) {
        results.check_lineage(&lost, bounds, &lease_pauses_us);
    }
    for cluster in 0..roles.topology.clusters() {
        let is_own = |node| roles.topology.cluster_of(node) == cluster;
        let own: Vec<_> = replicas.iter().filter(|it| is_own(it.node)).cloned().collect();
        let timeline = roles.topology.timeline_of(cluster, timeline);
        // A cluster of a pair may be down at the end of an aborted run, or never have run.
        if roles.topology.clusters() == 1 || !own.is_empty() {
            results.violations.extend(liveness::check(&timeline, history, &own, bounds));
        }
        results.violations.extend(fault_tolerance::check(&timeline));
        results.elections.extend(elections::elections(&timeline, bounds.slower_ms));
    }
    let CheckResults { violations, coverage, elections, recoveries, loss } = &mut results;
    let copies: Vec<_> =
        replicas.iter().filter(|it| roles.topology.serves_clients(it.node)).cloned().collect();
    let lost;
    (*loss, lost) = durability::check(&surviving, &copies, alarms);
    *recoveries = recovery_time::recoveries(timeline);
    violations.extend(lost);
    violations.extend(roles.check(loss, coverage));
    violations.extend(etcd::check(&surviving, timeline));
    violations.extend(roles.check_locks(history));
    violations.extend(recovery_time::check(recoveries, timeline.end_us(), bounds));
    violations.extend(healthy_nodes::check(timeline, &surviving, bounds));
    violations.extend(elections::check(elections));
    violations.sort();
    violations.dedup();
    recoveries.extend(&roles.recoveries);
    coverage.merge(&Coverage::of(timeline, history, elections));
    results
}

impl CheckResults {
    /// Checks calls and watches that have seen one sequence of states.
    fn check_lineage(
        &mut self,
        lineage: &History,
        bounds: &CheckerTolerances,
        lease_pauses_us: &[(u64, u64)],
    ) {
        let ends_us = leases::earliest_ends_us(lineage, bounds);
        let order = linearizability::check(lineage, &ends_us, bounds.search_steps);
        self.coverage.add("keys-searched", order.keys_settled);
        if order.keys_given_up > 0 {
            let what = format!(
                "the search gave up on {} of the keys, so they are not checked",
                order.keys_given_up
            );
            let at_us = lineage.operations.last().map_or(0, |last| last.invoked_us);
            self.violations.push(Violation { at_us, rule: Rule::SearchEnds, node: None, what });
        }
        self.violations.extend(order.violations);
        self.violations.extend(revisions::check(lineage));
        self.violations.extend(watches::check(lineage));
        self.violations.extend(leases::check(lineage, bounds, lease_pauses_us));
        self.violations.extend(staleness::check(lineage, bounds));
    }
}
