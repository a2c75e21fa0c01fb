//! The scenarios. Each named scenario tests one kind of fault; the swarm selects random faults
//! according to the seed.
//!
//! A scenario defines only the events between a healthy start and a healthy end. The rules that
//! must hold are the same for all scenarios and are defined in the checkers.

mod archive;
mod archive_damage;
mod bit_rot;
mod bridge;
mod cascading_failures;
mod clock_rates;
mod cold_values;
mod crash_points;
mod damaged_start;
mod divergence;
mod etcd;
mod failed_sync;
mod falling_behind;
mod full_leader;
mod idle;
mod io_errors;
mod jitter;
mod lagging_follower;
mod large_work;
mod leadership_transfers;
mod lost_disk;
mod maintenance;
mod membership;
mod one_way_cuts;
mod overload;
mod passing_errors;
mod paused_leader;
mod power_loss_of_all;
mod preferred_zone;
mod raft_under_chaos;
mod repair;
mod resource_exhaustion;
mod restart_storm;
mod revoked_permissions;
mod shaky_links;
mod silent_leader;
mod sites;
mod skewed_clocks;
mod slow_disks;
mod slow_leader_links;
mod split_brain;
mod stale_reads;
mod stalled_disk;
mod stalled_leader;
mod steady;
mod swarm;
mod upgrade;
mod warnings;

use mainstay_world::Rng;

use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

/// A scenario.
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// A summary in one line.
    pub summary: &'static str,
    /// The parameters of its cluster.
    pub spec: fn(&mut Rng) -> ClusterSpec,
    /// The parameters of its clients.
    pub workload: fn(&mut Rng) -> Workload,
    /// The steps of the scenario.
    pub script: fn(&mut ScenarioDriver) -> Result<(), WaitTimeout>,
}

impl std::fmt::Debug for Scenario {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name)
    }
}

/// All scenarios except the long ones.
pub const SCENARIOS: &[Scenario] = &[
    steady::SCENARIO,
    idle::SCENARIO,
    jitter::JITTER,
    split_brain::ISOLATE_THE_LEADER,
    split_brain::SPLIT_BRAIN,
    one_way_cuts::SCENARIO,
    bridge::SCENARIO,
    shaky_links::SCENARIO,
    paused_leader::SCENARIO,
    silent_leader::SCENARIO,
    restart_storm::SCENARIO,
    revoked_permissions::SCENARIO,
    power_loss_of_all::SCENARIO,
    crash_points::SCENARIO,
    failed_sync::SCENARIO,
    io_errors::SCENARIO,
    passing_errors::SCENARIO,
    stalled_disk::SCENARIO,
    stalled_leader::SCENARIO,
    full_leader::SCENARIO,
    slow_disks::SCENARIO,
    slow_leader_links::SCENARIO,
    warnings::DEGRADED_LEADER_DISK,
    warnings::DEGRADED_LEADER_LINKS,
    warnings::DEGRADED_FOLLOWER_DISK,
    warnings::DEGRADED_FOLLOWER_LINKS,
    warnings::FILLING_QUOTA,
    preferred_zone::PREFERRED_ZONE,
    preferred_zone::RESTLESS_PREFERRED_NODE,
    leadership_transfers::SCENARIO,
    stale_reads::SCENARIO,
    resource_exhaustion::SCENARIO,
    lost_disk::SCENARIO,
    bit_rot::SCENARIO,
    damaged_start::LOGS,
    damaged_start::SNAPSHOT,
    damaged_start::ONLY_ARCHIVED,
    damaged_start::NO_COPY,
    divergence::FOLLOWER,
    divergence::LEADER,
    divergence::NO_MAJORITY,
    divergence::DISPUTED_LEADER,
    repair::FILES,
    repair::STORE,
    repair::OBSERVED,
    repair::IN_TURN,
    repair::FEW_VOTERS,
    repair::DIRECTORY,
    lagging_follower::SCENARIO,
    falling_behind::SCENARIO,
    cold_values::SCENARIO,
    large_work::SCENARIO,
    overload::STACK_UNDER_LOAD,
    overload::FAILING_DEPENDENCIES,
    overload::MEMORY_EXHAUSTION,
    overload::RETURNING_CLIENTS,
    skewed_clocks::SCENARIO,
    clock_rates::SCENARIO,
    maintenance::ROLLING_RESTARTS,
    maintenance::MAINTENANCE,
    upgrade::SCENARIO,
    upgrade::FROM_RELEASE,
    membership::MEMBERS_COME_AND_GO,
    membership::REPLACE_A_LOST_DISK,
    membership::CHANGE_INTERRUPTED,
    membership::JOIN_UNDER_LOAD,
    membership::MEMBERS_BY_FORCE,
    membership::RESERVED_MEMBERS,
    membership::DEAD_VOTER,
    membership::RESTLESS_LEADERS,
    etcd::STEADY,
    etcd::CRASHES,
    etcd::ALONE,
    etcd::PARTITIONS,
    etcd::PAUSES,
    etcd::TRANSFERS,
    etcd::YOUNG_LEADERS,
    etcd::SLOW_DISKS,
    etcd::SNAPSHOTS,
    etcd::SLOW_WATCHERS,
    swarm::OVER_ETCD,
    archive::SCENARIO,
    archive_damage::DAMAGE,
    sites::SITES,
    sites::LOST_SITE,
    sites::MANY_FAILOVERS,
    sites::MISTAKES,
    sites::MISTAKES_AT_THREE_NODES,
    sites::SHORT_PERMIT,
    sites::ARCHIVE_ACK,
    archive_damage::IDLE,
    sites::IDLE,
    sites::STRETCHED,
    cascading_failures::SCENARIO,
    raft_under_chaos::SCENARIO,
    swarm::SCENARIO,
];

/// Scenarios that take an hour of simulated time or more; `all` does not include them.
pub const LONG_SCENARIOS: &[Scenario] = &[
    jitter::JITTER_FOR_AN_HOUR,
    maintenance::MAINTENANCE_FOR_AN_HOUR,
    sites::SHORT_PERMIT_FOR_AN_HOUR,
];

/// All scenarios, including the long ones.
pub fn every() -> impl Iterator<Item = &'static Scenario> {
    SCENARIOS.iter().chain(LONG_SCENARIOS)
}

/// The scenario with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    every().find(|scenario| scenario.name == name)
}

fn frequent_snapshots(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { log_bytes_min: 8 * 1024, ..ClusterSpec::default() }
}

fn three_nodes(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec::default()
}

fn five_nodes(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: 5, ..ClusterSpec::default() }
}

fn default_workload(_rng: &mut Rng) -> Workload {
    Workload::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_plants_name_scenarios_that_exist() {
        let names: std::collections::BTreeSet<_> = every().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), every().count());
        for plant in crate::planted_bugs::PLANTED_BUGS {
            assert!(find(plant.scenario).is_some(), "{} is shown by no scenario", plant.name);
        }
        for entry in crate::planted_bugs::etcd_record::ENTRIES {
            assert!(find(entry.scenario).is_some(), "{}: {}", entry.name, entry.scenario);
        }
    }
}
