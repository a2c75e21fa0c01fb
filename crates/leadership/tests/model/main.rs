//! Runs [`mainstay_leadership::next`] on whole clusters under every combination of faults, with
//! `stateright`.
//!
//! A search begins or ends a few faults, each of them at the same moment as the one before, during
//! its consequences, or after them. From every state it lets the cluster run on with constant facts.
//! Elections and transfers take no time, so no vote is split; the simulator covers that.
//!
//! ```text
//! faults   what can go wrong, and what that means for a node or a link
//! cluster  the nodes, their steps, and the voters' responses
//! facts    what each node knows
//! ```

mod cluster;
mod facts;
mod faults;

use std::time::Duration;

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::{
    cluster::Cluster,
    faults::{Fault, Trouble},
};

const NEVER_WORSE: &str =
    "leadership never moves to a node that is worse by the cause that moved it";
const RESTS: &str = "with constant facts, leadership comes to rest";
const COMMITS: &str = "a connected, healthy majority gets a leader that commits";
const NO_FALSE_ELECTION: &str = "a leader that reaches a majority is not voted out";

/// A planted bug, which falsifies a fact or a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A leader does not learn of the full disks of others.
    HidesFullDisks,
    /// Links are judged by their state at one moment, so no link counts as lossy.
    TrustsOneSample,
    /// A leader with a full disk disregards the options of its successor.
    IgnoresPriorities,
    /// A leader disregards its stalled disk.
    KeepsTitle,
    /// A leader whose links pass only heartbeats does not resign.
    TrustsHeartbeats,
    /// A follower that has ended its lease grants pre-votes although it hears the leader again.
    LeaseStaysEnded,
}

/// A search: the size of the cluster, and how often a fault may begin or end.
#[derive(Debug, Clone, Copy)]
struct Search {
    nodes: usize,
    changes: u8,
    /// Which faults occur.
    has_fault: fn(&Fault) -> bool,
    bug: Option<Bug>,
}

/// Begins or ends a fault, and then lets so much time pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Change {
    fault: Fault,
    then: Duration,
}

/// No time; until a lease has expired; within the hold of a new leader; and beyond every hold.
const PAUSES_MS: [u64; 4] = [0, 320, 2_500, 1_000_000];

impl Model for Search {
    /// The cluster, and the number of changes so far.
    type State = (Cluster, u8);
    type Action = Change;

    /// The first leader is the first or the last in rank, since the id breaks ties.
    fn init_states(&self) -> Vec<Self::State> {
        [0, self.nodes - 1].map(|leader| (Cluster::new(self.nodes, leader), 0)).into()
    }

    fn actions(&self, (_cluster, changes): &Self::State, actions: &mut Vec<Change>) {
        // After the last change, the properties let time pass.
        let pauses_ms = match self.changes - changes {
            0 => return,
            1 => &PAUSES_MS[..1],
            _ => &PAUSES_MS,
        };
        for fault in Fault::all(self.nodes).filter(self.has_fault) {
            actions.extend(
                pauses_ms.iter().map(|ms| Change { fault, then: Duration::from_millis(*ms) }),
            );
        }
    }

    fn next_state(&self, (cluster, changes): &Self::State, change: Change) -> Option<Self::State> {
        let mut cluster = cluster.clone();
        cluster.toggle(change.fault);
        cluster.run_for(change.then, self.bug);
        cluster.outlook = cluster.look_ahead(self.bug);
        Some((cluster, changes + 1))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NEVER_WORSE, |_search, (cluster, _): &Self::State| {
                !cluster.outlook.has_moved_to_worse
            }),
            Property::always(RESTS, |_search, (cluster, _): &Self::State| {
                !cluster.outlook.is_restless
            }),
            Property::always(COMMITS, |_search, (cluster, _): &Self::State| {
                !cluster.outlook.is_stuck
            }),
            Property::always(NO_FALSE_ELECTION, |_search, (cluster, _): &Self::State| {
                !cluster.outlook.has_false_election
            }),
        ]
    }
}

/// Searches all states of such a cluster, and prints their number.
fn check(nodes: usize, changes: u8) {
    let search = Search { nodes, changes, has_fault: |_any| true, bug: None };
    let checker = search.checker().threads(2).finish_when(HasDiscoveries::Any).spawn_dfs().join();
    if let Some((property, path)) = checker.discoveries().into_iter().next() {
        let first_leader = path.clone().into_states()[0].0.leader();
        panic!(
            "it is not true that {property}: {first_leader:?} leads, then {:?}",
            path.into_actions()
        );
    }
    #[expect(clippy::print_stdout, reason = "the report of the search")]
    {
        println!("nodes: {nodes}, changes: {changes}, states: {}", checker.unique_state_count());
    }
}

#[test]
fn the_properties_hold_for_three_and_for_five_nodes_with_two_changes() {
    check(3, 2);
    check(5, 2);
}

#[test]
fn each_property_fails_with_a_planted_bug() {
    let any: fn(&Fault) -> bool = |_any| true;
    let of_links = |fault: &Fault| !matches!(fault, Fault::Node(..));
    let of_priorities =
        |fault: &Fault| matches!(fault, Fault::Node(_, Trouble::Full | Trouble::WrongOptions));
    for (bug, property, changes, has_fault) in [
        (Bug::HidesFullDisks, NEVER_WORSE, 2, any),
        (Bug::TrustsOneSample, NEVER_WORSE, 1, any),
        (Bug::IgnoresPriorities, RESTS, 3, of_priorities),
        (Bug::KeepsTitle, COMMITS, 1, any),
        (Bug::TrustsHeartbeats, COMMITS, 1, any),
        (Bug::LeaseStaysEnded, NO_FALSE_ELECTION, 3, of_links),
    ] {
        let search = Search { nodes: 3, changes, has_fault, bug: Some(bug) };
        let found = HasDiscoveries::AnyOf([property].into());
        let checker = search.checker().finish_when(found).spawn_dfs().join();
        assert!(checker.discovery(property).is_some(), "{bug:?} does not break: {property}");
    }
}

mod long_run {
    use super::check;

    #[test]
    #[ignore = "long run"]
    fn the_properties_hold_for_three_nodes_with_three_changes() {
        check(3, 3);
    }
}
