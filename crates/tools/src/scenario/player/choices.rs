//! Chooses the fault, the nodes and the times of a step where its file allows several.
//!
//! With a systematic seed, the first pass over the leaders takes the worst case: the most disruptive
//! fault, the longest duration, the start with the most overlap, and nodes that no other fault strikes.
//! Later passes take the other faults and zones in turn. All other choices are random.

use std::{collections::BTreeMap, ops::RangeInclusive};

use mainstay_world::Rng;

use super::ClusterView;
use crate::scenario::{
    fault::Fault,
    step::{Start, Step},
    topology::{Place, Target, Topology, WITNESS},
    variation::{Case, in_turn},
};

/// The end of a range that is harder on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorstEnd {
    Lowest,
    Highest,
}

/// What the choice of nodes depends on, besides the cluster.
#[derive(Debug, Default)]
pub(super) struct OtherSteps {
    /// The nodes of the previous fault.
    pub(super) previous: Vec<u32>,
    /// The nodes of the active faults.
    pub(super) struck: Vec<u32>,
    /// The targets of later steps that may overlap with this one.
    pub(super) upcoming: Vec<Target>,
}

#[derive(Debug)]
pub(super) struct Chooser {
    pub(super) rng: Rng,
    places: Vec<Place>,
    /// All nodes, in an order that does not depend on that of the file's zones.
    nodes_by_zone: Vec<u32>,
}

impl Chooser {
    pub(super) fn new(topology: &Topology, rng: Rng) -> Self {
        Self { rng, places: topology.places(), nodes_by_zone: topology.nodes_by_zone() }
    }

    /// One of `faults`, of which the most disruptive is the first.
    pub(super) fn fault(&mut self, faults: &[Fault], case: Option<Case>) -> Fault {
        let Some(Case { leader, pass }) = case else { return *self.rng.pick(faults) };
        match pass % faults.len() as u64 {
            0 => faults[0],
            turn => *in_turn(&faults[1..], leader + turn - 1),
        }
    }

    /// A value in `range`: the worst end in the first pass, and the other end in the second.
    pub(super) fn value(
        &mut self,
        range: RangeInclusive<u64>,
        worst: WorstEnd,
        case: Option<Case>,
    ) -> u64 {
        match (case.map(|case| case.pass), worst) {
            (Some(0), WorstEnd::Lowest) | (Some(1), WorstEnd::Highest) => *range.start(),
            (Some(0), WorstEnd::Highest) | (Some(1), WorstEnd::Lowest) => *range.end(),
            _ => self.rng.between(range),
        }
    }

    /// The nodes of all targets in ascending order; `None` if one of the targets has none.
    pub(super) fn nodes(
        &mut self,
        targets: &[Target],
        others: &OtherSteps,
        view: &impl ClusterView,
        case: Option<Case>,
    ) -> Option<Vec<u32>> {
        let targets = if targets.is_empty() { &[Target::All] } else { targets };
        // The order of the targets must not matter, so those that leave a choice come last.
        let mut fixed = Vec::new();
        for target in targets.iter().filter(|target| !target.is_a_choice()) {
            let nodes = self.nodes_of(target, others, view);
            if nodes.is_empty() {
                return None;
            }
            fixed.extend(nodes);
        }
        let mut chosen = Vec::new();
        for wanted in [Target::Follower, Target::Random] {
            for target in targets.iter().filter(|target| **target == wanted) {
                let mut free = self.nodes_of(target, others, view);
                free.retain(|node| !chosen.contains(node));
                if free.is_empty() {
                    return None;
                }
                free.retain(|node| !fixed.contains(node));
                if !free.is_empty() {
                    let zones_ahead = chosen.len() as u64 + u64::from(wanted == Target::Follower);
                    if let Some(case) = case {
                        self.narrow_to_case(&mut free, case, zones_ahead, others, view);
                    }
                    chosen.push(*self.rng.pick(&free));
                }
            }
        }
        let mut selected = [fixed, chosen].concat();
        selected.sort_unstable();
        selected.dedup();
        Some(selected)
    }

    /// Keeps the nodes of the zone whose turn it is, counted from the leader's zone.
    fn narrow_to_case(
        &self,
        free: &mut Vec<u32>,
        case: Case,
        zones_ahead: u64,
        others: &OtherSteps,
        view: &impl ClusterView,
    ) {
        if case.pass == 0 {
            let upcoming = others.upcoming.iter().filter(|target| !target.is_a_choice());
            let upcoming: Vec<u32> =
                upcoming.flat_map(|target| self.nodes_of(target, others, view)).collect();
            keep_lowest(free, |node| {
                let later_strikes = upcoming.iter().filter(|other| **other == node).count();
                (others.struck.contains(&node), later_strikes)
            });
        }
        let zone_of = |node: u32| &self.places[node as usize].zone;
        let mut zones: Vec<_> = self.nodes_by_zone.iter().copied().map(zone_of).collect();
        zones.dedup();
        let leader_zone = view.leader().map(zone_of);
        let first = zones.iter().position(|zone| Some(*zone) == leader_zone).unwrap_or(0) as u64;
        let first = first + zones_ahead + case.pass;
        keep_lowest(free, |node| {
            (0..zones.len() as u64).find(|ahead| *in_turn(&zones, first + ahead) == zone_of(node))
        });
        if case.pass == 0 {
            keep_lowest(free, |node| Some(node) != view.leader());
        }
    }

    /// The nodes that a target selects, or from which it chooses one.
    fn nodes_of(&self, target: &Target, others: &OtherSteps, view: &impl ClusterView) -> Vec<u32> {
        let zone_of_site = |site: u32| {
            self.places.iter().find(|place| place.cluster == site).map(|place| &place.zone)
        };
        let leader_zone = view.leader().map(|leader| &self.places[leader as usize].zone);
        let is_selected = |node: &u32| {
            let place = &self.places[*node as usize];
            let runs_at_primary = || place.cluster == view.primary() && view.is_up(*node);
            match target {
                Target::Leader => view.leader() == Some(*node),
                Target::Follower => runs_at_primary() && view.leader() != Some(*node),
                Target::Random => runs_at_primary(),
                Target::Same => others.previous.contains(node),
                Target::All => true,
                Target::ZoneOfLeader => Some(&place.zone) == leader_zone,
                Target::Primary => Some(&place.zone) == zone_of_site(view.primary()),
                Target::Standby => {
                    Some(&place.zone) == zone_of_site(u32::from(view.primary() == 0))
                }
                Target::Witness => place.cluster == WITNESS,
                Target::Zone(zone) => place.zone == *zone,
                Target::Node(name) => place.name == *name,
            }
        };
        self.nodes_by_zone.iter().copied().filter(is_selected).collect()
    }
}

/// By the index of a step, the start at which its fault overlaps most with those of later steps. Steps for
/// which that is the earliest start are left out.
pub(super) fn late_starts_ms(steps: &[Step]) -> BTreeMap<usize, u64> {
    fn at_ms(step: &Step) -> Option<&RangeInclusive<u64>> {
        if let Start::At(ms) = &step.start { Some(ms) } else { None }
    }
    let late_start = |(index, step): (usize, &Step)| {
        let (own_ms, later) = (at_ms(step)?, || steps[index + 1..].iter().map_while(at_ms));
        // Steps begin in their order, so this one must not hold up a later one.
        let latest_ms = later().map(|ms| *ms.end()).fold(*own_ms.end(), u64::min);
        let reach_ms = latest_ms + step.for_ms.as_ref()?.end();
        let reached_ms = later().map(|ms| *ms.start()).filter(|ms| *ms < reach_ms).max()?;
        let start_ms = reached_ms.min(latest_ms);
        (start_ms > *own_ms.start()).then_some((index, start_ms))
    };
    steps.iter().enumerate().filter_map(late_start).collect()
}

fn keep_lowest<Key: Ord>(nodes: &mut Vec<u32>, key: impl Fn(u32) -> Key) {
    let lowest = nodes.iter().copied().map(&key).min();
    nodes.retain(|node| Some(key(*node)) == lowest);
}
