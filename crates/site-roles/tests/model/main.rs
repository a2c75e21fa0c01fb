//! Checks the state machine in every order of events, with `stateright`.
//!
//! The model runs `next_step`, `check_order` and `lease_step` for two sites, two witnesses and a
//! store. It stands in for what they drive: the archiver, the write gate and the primary's report. It
//! has no time: a permit expires, and a deadline passes, at any moment.
//!
//! ```text
//! world       the state, and what the calls of a site do to it
//! reads       the responses to a site's reads
//! decisions   the task of a leader, and what can become of its calls
//! actions     what can happen next: steps, faults and orders
//! properties  what must hold
//! ```

mod actions;
mod decisions;
mod properties;
mod reads;
mod world;

use std::{collections::BTreeSet, sync::Mutex};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::{actions::Action, properties::*, world::World};

/// A planted bug, which falsifies a fact or a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A fenced cluster asks the witness of its options.
    AsksOwnWitness,
    /// A primary takes a switchover back although its END may exist.
    ReopensInDoubt,
    /// A site opens in the epoch that it has ended.
    KeepsEpoch,
    /// A primary disregards the lag although the END of a failover may still appear.
    ForgetsPendingEnd,
    /// A standby does not finish a failover whose END it finds.
    IgnoresOwnEnd,
    /// A switchover skips the phase in which it can be taken back.
    NeverDrains,
}

/// A search: how much may happen in it.
#[derive(Debug, Default)]
struct Search {
    /// How often something goes wrong, such as a call that fails or takes effect late, a crash, an outage
    /// of the store, or a missed renewal.
    faults: u8,
    /// How many commands operators give, such as a switchover, a failover or a cancellation.
    orders: u8,
    /// How often other events come between two calls of one decision.
    delays: u8,
    bug: Option<Bug>,
    /// The changes of phase that it has seen.
    transitions: Mutex<BTreeSet<(&'static str, &'static str)>>,
    /// The hashes of states from which the tasks are known to end well.
    ends_well: Mutex<BTreeSet<u64>>,
}

impl Model for Search {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut pair = World::new();
        while pair.take_turn(self) {}
        vec![World {
            faults_left: self.faults,
            delays_left: self.delays,
            orders_left: self.orders,
            ..pair
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.list_actions(actions, self);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.after(action, self)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SITE, |_search, world: &World| world.has_one_site_at_most()),
            Property::always(EPOCHS_GROW, |_search, world: &World| !world.has_reused_an_epoch),
            Property::always(LOSS_BOUNDED, |_search, world: &World| world.keeps_the_bound()),
            Property::always(SETTLES, |search, world: &World| world.settles(search)),
            Property::always(SERVES, |search, world: &World| world.serves_without_store(search)),
        ]
    }
}

/// Searches all states with so many faults, orders and delays, prints their number, and returns the
/// changes of phase that it has seen.
fn check(faults: u8, orders: u8, delays: u8) -> BTreeSet<(&'static str, &'static str)> {
    let search = || {
        let search = Search { faults, orders, delays, ..Search::default() };
        search.checker().threads(2).finish_when(HasDiscoveries::Any)
    };
    // Depth first needs less memory, and breadth first finds the shortest counterexample.
    let checker = search().spawn_dfs().join();
    if !checker.discoveries().is_empty() {
        let found = search().spawn_bfs().join().discoveries();
        let (property, path) = found.into_iter().next().expect("the search is repeatable");
        let events: Vec<String> = path.into_vec().iter().map(actions::describe).collect();
        panic!("it is not true that {property}:\n{}", events.join("\n"));
    }
    let states = checker.unique_state_count();
    #[expect(clippy::print_stdout, reason = "the report of the search")]
    {
        println!("faults: {faults}, orders: {orders}, delays: {delays}, states: {states}");
    }
    checker.model().transitions.lock().expect("no search has panicked").clone()
}

#[test]
#[ignore = "second tier"]
fn the_properties_hold_and_the_picture_has_exactly_the_changes_of_phase_that_occur() {
    let seen: BTreeSet<_> = [check(2, 1, 0), check(1, 2, 0)].into_iter().flatten().collect();
    // Graphviz gives each arrow the title `from->to`.
    let picture = include_str!("../../../../docs/images/phases.svg").replace("&#45;&gt;", "->");
    let titles = picture.split("<title>").filter_map(|rest| Some(rest.split_once("</title>")?.0));
    let drawn: BTreeSet<_> = titles.filter_map(|title| title.split_once("->")).collect();
    assert_eq!(drawn, seen, "change docs/images/phases.dot, and draw it with `dot -Tsvg`");
}

#[test]
fn each_property_fails_with_a_planted_bug() {
    for (bug, property, faults, orders) in [
        (Bug::AsksOwnWitness, ONE_SITE, 1, 2),
        (Bug::ReopensInDoubt, ONE_SITE, 2, 1),
        (Bug::KeepsEpoch, EPOCHS_GROW, 0, 1),
        (Bug::ForgetsPendingEnd, LOSS_BOUNDED, 3, 0),
        (Bug::IgnoresOwnEnd, SETTLES, 2, 0),
        (Bug::NeverDrains, SERVES, 1, 1),
    ] {
        let search = Search { faults, orders, bug: Some(bug), ..Search::default() };
        let found = HasDiscoveries::AnyOf([property].into());
        let checker = search.checker().finish_when(found).spawn_bfs().join();
        assert!(checker.discovery(property).is_some(), "{bug:?} does not break: {property}");
    }
}

mod long_run {
    use super::check;

    #[test]
    #[ignore = "long run"]
    fn the_properties_hold_with_two_faults_and_two_orders() {
        check(2, 2, 0);
    }

    #[test]
    #[ignore = "long run"]
    fn the_properties_hold_with_three_faults() {
        check(3, 1, 0);
    }

    #[test]
    #[ignore = "long run"]
    fn the_properties_hold_when_anything_can_happen_between_two_calls_of_a_decision() {
        check(2, 1, 1);
    }
}
