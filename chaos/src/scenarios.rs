//! The scenarios. Each named scenario tests one kind of fault; the swarm selects random faults
//! according to the seed.
//!
//! A scenario defines only the events between a healthy start and a healthy end. The rules that
//! must hold are the same for all scenarios and are defined in the checkers. One that consists of
//! plain steps is a file in `chaos/scenarios`; one that looks into the nodes is a [`Scenario`] here.

mod archive;
mod archive_damage;
mod bit_rot;
mod built_in_files;
mod cold_values;
mod crash_points;
mod damaged_files;
mod damaged_start;
mod distances;
mod disturbances;
mod divergence;
mod etcd;
mod falling_behind;
mod false_alarms;
mod file;
mod flood;
mod idle;
mod large_messages;
mod large_work;
mod leader_disk;
mod leadership_transfers;
mod lease_time;
mod locks;
mod maintenance;
mod membership;
mod operator_mistakes;
mod overload;
mod passing_errors;
mod preferred_zone;
mod repair;
mod revoked_permissions;
mod sites;
mod slow_takeover;
mod steps;
mod swarm;
mod upgrade;
mod warnings;

use std::sync::Arc;

use mainstay_tools::scenario::Measurements;
use mainstay_world::Rng;

use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    output,
    workload::Workload,
};

pub(crate) use self::{
    built_in_files::text_of,
    file::{NOT_MODELLED, STEPS_EPISODE},
};
pub use self::{file::FileScenario, swarm::end_dispute};

/// A scenario in Rust.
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

/// A scenario of either form.
#[derive(Debug, Clone)]
pub enum AnyScenario {
    /// It is written in Rust.
    Code(&'static Scenario),
    /// It is a file, of the user or built in.
    File(Arc<FileScenario>),
}

impl AnyScenario {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Code(scenario) => scenario.name,
            Self::File(scenario) => &scenario.name,
        }
    }

    pub(crate) fn summary(&self) -> &str {
        match self {
            Self::Code(scenario) => scenario.summary,
            Self::File(scenario) => &scenario.file.summary,
        }
    }

    /// The words that select it on the command line.
    pub(crate) fn arguments(&self) -> String {
        let path = self.file().and_then(|scenario| scenario.path.as_ref());
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
        match path.map(|path| path.to_string_lossy()) {
            None => format!("--scenario {}", self.name()),
            Some(path) if path.bytes().all(is_plain) => path.into_owned(),
            Some(path) => format!("'{}'", path.replace('\'', "'\\''")),
        }
    }

    pub(crate) fn file(&self) -> Option<&FileScenario> {
        match self {
            Self::Code(_) => None,
            Self::File(scenario) => Some(scenario),
        }
    }

    /// Prints the probable mistakes in its file to standard error.
    pub(crate) fn print_warnings(&self) {
        let Some(FileScenario { path: Some(path), file, .. }) = self.file() else { return };
        for warning in &file.warnings {
            output::print_error(format_args!("warning: {}, {warning}", path.display()));
        }
    }

    /// What its `[expect]` says.
    pub(crate) fn bounds(&self) -> Measurements {
        self.file().map(|scenario| scenario.file.bounds.clone()).unwrap_or_default()
    }

    /// Its cluster and its clients for one run.
    pub(crate) fn draw(&self, seed: u64) -> (ClusterSpec, Workload) {
        let rng = &mut Rng::derive(seed, "shape", 0);
        match self {
            Self::Code(scenario) => ((scenario.spec)(rng), (scenario.workload)(rng)),
            Self::File(scenario) => scenario.draw(seed),
        }
    }

    pub(crate) fn play(&self, driver: &mut ScenarioDriver, seed: u64) -> Result<(), WaitTimeout> {
        match self {
            Self::Code(scenario) => (scenario.script)(driver),
            Self::File(scenario) => scenario.play(driver, seed),
        }
    }
}

/// The scenarios in Rust.
const SCENARIOS: &[Scenario] = &[
    idle::SCENARIO,
    revoked_permissions::SCENARIO,
    crash_points::SCENARIO,
    passing_errors::SCENARIO,
    leader_disk::STALLED,
    leader_disk::STALLED_DURING_JOIN,
    leader_disk::FULL,
    false_alarms::FIREWALL,
    false_alarms::LOSSY_FOLLOWER,
    distances::SLOW_LEADER_LINKS,
    distances::ROUND_TRIP_JUMP,
    distances::CONTINENTS,
    large_messages::SCENARIO,
    warnings::DEGRADED_LEADER_DISK,
    warnings::DEGRADED_LEADER_LINKS,
    warnings::DEGRADED_FOLLOWER_DISK,
    warnings::DEGRADED_FOLLOWER_LINKS,
    warnings::FILLING_QUOTA,
    preferred_zone::PREFERRED_ZONE,
    preferred_zone::RESTLESS_PREFERRED_NODE,
    leadership_transfers::SCENARIO,
    bit_rot::SCENARIO,
    damaged_start::LOGS,
    damaged_start::SNAPSHOT,
    damaged_start::ONLY_ARCHIVED,
    damaged_start::NO_COPY,
    damaged_files::HOLDER,
    damaged_files::SOLE_MEMBER,
    damaged_files::PUT_BACK,
    divergence::FOLLOWER,
    divergence::LEADER,
    divergence::NO_MAJORITY,
    divergence::DISPUTED_LEADER,
    divergence::UNCONFIRMED_SNAPSHOT,
    divergence::COPIED_WRONG_STATE,
    repair::FILES,
    repair::CALM_AFTERWARDS,
    repair::STORE,
    repair::OBSERVED,
    repair::IN_TURN,
    repair::FEW_VOTERS,
    repair::DIRECTORY,
    falling_behind::SCENARIO,
    falling_behind::RETURNING,
    falling_behind::RESTART,
    cold_values::SCENARIO,
    large_work::SCENARIO,
    overload::STACK_UNDER_LOAD,
    overload::FAILING_DEPENDENCIES,
    overload::MEMORY_EXHAUSTION,
    overload::RETURNING_CLIENTS,
    lease_time::SCENARIO,
    maintenance::ROLLING_RESTARTS,
    maintenance::MAINTENANCE,
    upgrade::SCENARIO,
    upgrade::OLD_DATA,
    membership::MEMBERS_COME_AND_GO,
    membership::REPLACE_A_LOST_DISK,
    membership::CHANGE_INTERRUPTED,
    membership::JOIN_UNDER_LOAD,
    membership::MEMBERS_BY_FORCE,
    membership::RESERVED_MEMBERS,
    membership::DEAD_VOTER,
    membership::RESTLESS_LEADERS,
    etcd::TRANSFERS,
    etcd::YOUNG_LEADERS,
    swarm::OVER_ETCD,
    locks::AT_SLOW_NODES,
    locks::INTERRUPTED,
    archive::SCENARIO,
    operator_mistakes::WITH_ARCHIVE,
    operator_mistakes::WITHOUT_ARCHIVE,
    archive_damage::DAMAGE,
    sites::SITES,
    sites::LOST_SITE,
    sites::MANY_FAILOVERS,
    sites::MISTAKES,
    sites::MISTAKES_AT_THREE_NODES,
    sites::SWARM,
    sites::SWARM_AT_THREE_NODES,
    sites::WITHOUT_A_WITNESS,
    sites::SHORT_PERMIT,
    sites::DISTANT_STANDBY,
    sites::DIVERGED_STANDBY,
    sites::ABANDONED_SWITCHOVERS,
    sites::ADVISED_OPERATOR,
    sites::LOST_MAJORITY,
    sites::REPEATED_RESTORES,
    sites::SLOW_STORE,
    sites::ARCHIVE_ACK,
    archive_damage::IDLE,
    sites::IDLE,
    sites::STRETCHED,
    swarm::SCENARIO,
    swarm::WITH_DAMAGED_FILES,
    swarm::WITH_LOCKS,
    distances::CONTINENTS_FOR_AN_HOUR,
    maintenance::MAINTENANCE_FOR_AN_HOUR,
    sites::SHORT_PERMIT_FOR_AN_HOUR,
];

/// The end of the names of scenarios that take an hour of simulated time or more.
const LONG: &str = "-for-an-hour";

/// All built-in scenarios except the long ones.
pub fn short() -> impl Iterator<Item = AnyScenario> {
    every().filter(|scenario| !scenario.name().ends_with(LONG))
}

/// The scenarios that take an hour of simulated time or more.
pub fn long() -> impl Iterator<Item = AnyScenario> {
    every().filter(|scenario| scenario.name().ends_with(LONG))
}

/// All built-in scenarios, including the long ones.
pub fn every() -> impl Iterator<Item = AnyScenario> {
    let files = built_in_files::ALL.iter().cloned().map(AnyScenario::File);
    files.chain(SCENARIOS.iter().map(AnyScenario::Code))
}

/// The built-in scenario with this name.
#[must_use]
pub fn find(name: &str) -> Option<AnyScenario> {
    every().find(|scenario| scenario.name() == name)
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

/// Enough writes that the log needs new files continuously.
fn busy(value_bytes: usize) -> Workload {
    Workload { pause_ms: 5..=30, value_bytes, ..Workload::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_plants_name_scenarios_that_exist() {
        let names: std::collections::BTreeSet<_> =
            every().map(|scenario| scenario.name().to_owned()).collect();
        assert_eq!(names.len(), every().count());
        for plant in crate::planted_bugs::PLANTED_BUGS {
            assert!(find(plant.scenario).is_some(), "{} is shown by no scenario", plant.name);
        }
        for entry in crate::planted_bugs::etcd_record::ENTRIES {
            assert!(find(entry.scenario).is_some(), "{}: {}", entry.name, entry.scenario);
        }
    }
}
