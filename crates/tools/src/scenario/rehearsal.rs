//! Plays the steps of a file on a simple model of a cluster, to find those without an effect before
//! anything runs.
//!
//! The model knows only which nodes run and which one leads. Elections and writes take no time in it.

use std::collections::{BTreeMap, BTreeSet};

use crate::scenario::{
    fault::Fault,
    file::ScenarioFile,
    player::{Action, ClusterView, Injection, MissedStep, Player},
    step::COUNT_MAX,
    topology::{Place, Target, WITNESS},
    variation::{SYSTEMATIC_SEEDS, Variation, in_turn},
};

/// A rehearsal ends after so many actions and pauses; later steps are checked only when they run.
const ACTIONS_MAX: usize = 5_000;

/// The steps that had no effect in a rehearsal.
#[derive(Debug, Default)]
pub(crate) struct MissedSteps {
    /// They have none with any seed.
    pub(crate) always: Vec<MissedStep>,
    /// They have none with some seeds, for example because another node leads.
    pub(crate) sometimes: Vec<MissedStep>,
}

/// Rehearses the file with each systematic seed.
pub(crate) fn missed_steps(file: &ScenarioFile) -> MissedSteps {
    let mut by_step: BTreeMap<usize, Vec<MissedStep>> = BTreeMap::new();
    for seed in 1..=SYSTEMATIC_SEEDS {
        let mut missed = rehearse(file, seed).1;
        missed.sort_by_key(|missed| missed.step);
        missed.dedup_by_key(|missed| missed.step);
        missed.into_iter().for_each(|missed| by_step.entry(missed.step).or_default().push(missed));
    }
    let mut steps = MissedSteps::default();
    for missed in by_step.into_values() {
        let is_always = missed.len() as u64 == SYSTEMATIC_SEEDS;
        let list = if is_always { &mut steps.always } else { &mut steps.sometimes };
        list.extend(missed.into_iter().next());
    }
    steps
}

/// Plays the steps once. Returns each action with its time in milliseconds, and the missed steps.
pub(crate) fn rehearse(file: &ScenarioFile, seed: u64) -> (Vec<(u64, Action)>, Vec<MissedStep>) {
    // Random faults need not have an effect, and no step can rely on them.
    let file = &ScenarioFile { random: None, ..file.clone() };
    let variation = Variation::new(file, seed);
    let mut player = Player::new(file, seed, variation.case);
    let mut cluster = ModelCluster::new(file, variation.first_leaders[0]);
    let (mut actions, mut missed) = (Vec::new(), Vec::new());
    for _action in 0..ACTIONS_MAX {
        let Some(action) = player.poll(&cluster) else {
            let Some(next_ms) = player.next_due_ms(cluster.now_ms) else { break };
            cluster.now_ms = next_ms;
            continue;
        };
        let step = match &action {
            Action::Begin(injection) => injection.step,
            Action::NoEffect(missed) => Some(missed.step),
            Action::End(_) | Action::NoWrites(_) => None,
        };
        // The model cannot tell whether an earlier fault has caused a failover.
        let needs_roles =
            |step: usize| file.steps[step].on.iter().any(Target::depends_on_the_primary);
        if file.topology.has_sites && !actions.is_empty() && step.is_some_and(needs_roles) {
            break;
        }
        match &action {
            Action::Begin(injection) => {
                missed
                    .extend(cluster.why_no_effect(injection).and_then(|why| injection.missed(why)));
                cluster.active.push(injection.clone());
                if injection.fault == Fault::LostDisk {
                    cluster.lost_disks.extend(&injection.nodes);
                }
            }
            Action::End(injection) => cluster.active.retain(|active| active.id != injection.id),
            Action::NoEffect(step) => missed.push(step.clone()),
            Action::NoWrites(_) => {}
        }
        cluster.elect(seed);
        actions.push((cluster.now_ms, action));
    }
    (actions, missed)
}

#[derive(Default)]
struct ModelCluster {
    now_ms: u64,
    places: Vec<Place>,
    /// The nodes of the cluster that takes writes.
    voters: Vec<u32>,
    leader: Option<u32>,
    active: Vec<Injection>,
    lost_disks: BTreeSet<u32>,
}

impl ModelCluster {
    fn new(file: &ScenarioFile, leader: u32) -> Self {
        let (places, mut voters) = (file.topology.places(), file.topology.nodes_by_zone());
        voters.retain(|node| places[*node as usize].cluster == 0);
        Self { places, voters, leader: Some(leader), ..Self::default() }
    }

    fn has_fault(&self, node: u32, is_meant: fn(Fault) -> bool) -> bool {
        self.active.iter().any(|active| is_meant(active.fault) && active.nodes.contains(&node))
    }

    /// Replaces a leader that a fault has taken out. The seed chooses among the possible successors.
    fn elect(&mut self, seed: u64) {
        let is_majority = |nodes: &[u32]| 2 * nodes.len() > self.voters.len();
        let mut running = self.voters.clone();
        running.retain(|node| self.is_up(*node));
        let mut healthy = running.clone();
        healthy.retain(|node| !self.has_fault(*node, Fault::takes_nodes_out));
        let candidates = if is_majority(&healthy) { healthy } else { running };
        if self.leader.is_none_or(|leader| !candidates.contains(&leader)) {
            self.leader = is_majority(&candidates).then(|| *in_turn(&candidates, seed / 2));
        }
    }

    fn may_lose_disk(&self, node: u32) -> bool {
        let cluster_of = |node: u32| self.places[node as usize].cluster;
        let others = self
            .lost_disks
            .iter()
            .filter(|other| **other != node && cluster_of(**other) == cluster_of(node));
        2 * (others.count() + 1) < self.voters.len()
    }

    /// Why the layout leaves no room for this fault, if that is so.
    fn why_no_effect(&self, Injection { fault, nodes, .. }: &Injection) -> Option<&'static str> {
        let all: Vec<u32> = (0..).take(self.places.len()).collect();
        let is_witness = |node: &u32| self.places[*node as usize].cluster == WITNESS;
        match fault {
            Fault::Bridge if fault.links(nodes, &all).is_empty() => {
                Some("it needs exactly one node, in a cluster of three or more")
            }
            Fault::LostDisk | Fault::BitFlip
                if !nodes.iter().any(|node| self.may_lose_disk(*node)) =>
            {
                Some("no majority of intact disks would be left")
            }
            _ if fault.is_between_nodes() && all.len() == 1 => Some("there is no other node"),
            _ if fault.is_on_all_by_default() && nodes.iter().all(is_witness) => {
                Some("the witness has neither clients nor an object store")
            }
            _ => None,
        }
    }
}

impl ClusterView for ModelCluster {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn primary(&self) -> u32 {
        0
    }

    fn leader(&self) -> Option<u32> {
        self.leader
    }

    fn is_up(&self, node: u32) -> bool {
        !self.has_fault(node, Fault::keeps_down)
    }

    fn acknowledged(&self) -> u64 {
        self.now_ms * u64::from(COUNT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn parse(text: &str) -> ScenarioFile {
        ScenarioFile::parse(text, Path::new("my.toml")).expect(text)
    }

    #[test]
    fn a_step_that_cannot_have_an_effect_gets_a_warning_with_its_line() {
        let sites = "topology.sites = { primary = 'a', standby = 'b', witness = 'c' }";
        let n1_is_down = "{ fault = 'kill', on = 'n1', for = '5s' },";
        for (head, earlier, step, why) in [
            ("topology.nodes = 1", "", "fault = 'partition', on = 'all'", "there is no other node"),
            ("topology.nodes = 1", "", "fault = 'kill', on = 'follower'", "no such node runs"),
            ("topology.nodes = 2", "", "fault = 'lost-disk', on = 'n1'", "no majority of intact"),
            (
                "",
                "{ fault = 'lost-disk', on = 'n1', for = '1s' },",
                "fault = 'lost-disk', on = 'n2'",
                "no majority",
            ),
            ("", "", "fault = 'bridge', on = ['n1', 'n2']", "it needs exactly one node"),
            ("", "", "fault = 'pause', on = ['follower', 'follower', 'follower']", "no such node"),
            ("", "", "fault = 'delay', on = 'n1', for = '0s'", "none of its nodes runs"),
            ("", n1_is_down, "at = '1s', fault = 'hold', on = 'same', for = '1s'", "none of its"),
            ("", "{ fault = 'kill', on = 'all' },", "fault = 'hold', on = 'leader'", "there is no"),
            (sites, "", "fault = 'store-outage', on = 'wa'", "the witness has neither"),
        ] {
            let file = parse(&format!("{head}\nstep = [{earlier}\n{{ {step} }}]"));
            let [warning] = &file.warnings[..] else { panic!("{step}: {:?}", file.warnings) };
            assert_eq!(warning.line, 3);
            assert!(warning.cause.contains(&format!("can have no effect: {why}")), "{warning}");
            assert!(file.needs_effect(file.steps.len() - 1));
        }
    }

    #[test]
    fn a_step_whose_effect_depends_on_the_first_leader_gets_no_warning_and_fails_no_run() {
        let file = parse(
            "step = [
                { fault = 'kill', on = 'leader', for = '5s' },
                { at = '1s', fault = 'pause', on = 'n2', for = '1s' },
            ]",
        );
        assert_eq!(file.warnings, []);
        assert_eq!([file.needs_effect(0), file.needs_effect(1)], [true, false]);
    }

    #[test]
    fn steps_that_follow_a_possible_failover_are_not_judged() {
        let file = parse(
            "topology.sites = { primary = 'a', standby = 'b', witness = 'c' }
            step = [
                { fault = 'kill', on = 'primary' },
                { at = '30s', fault = 'kill', on = 'leader', for = '1s' },
            ]",
        );
        assert_eq!(file.warnings, []);
    }

    #[test]
    fn the_rehearsal_of_the_longest_possible_file_ends() {
        let step = "{ fault = 'kill', on = 'leader', for = '24h', repeat = 1000 },";
        assert_eq!(parse(&format!("rounds = 1000\nstep = [{}]", step.repeat(20))).warnings, []);
    }
}
