//! Writes a run down as a scenario file: its cluster, its clients, and each fault as a step.

use std::ops::RangeInclusive;

use mainstay_node::Profile;
use mainstay_tools::scenario::{
    ClientMix, Fault, Place, ScenarioFile, Simulation, Start, Step, Target, Topology,
};

use crate::{
    cluster::ClusterSpec,
    record::DrawnSpeeds,
    run::RunReport,
    simulated::addresses::host_name,
    timeline::{FaultKind, NodeNames, Role, TimelineNodeState, TimelineSpan},
    workload::Workload,
};

/// For how long a recording goes on after the violation, in milliseconds.
const MARGIN_MS: u64 = 500;

/// A scenario in the form in which it is shrunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// All but the steps.
    pub(crate) base: ScenarioFile,
    pub(crate) faults: Vec<RecordedFault>,
    /// The time after the last fault.
    pub(super) tail_ms: u64,
    /// Whether steps name nodes by their numbers. Roles stay meaningful with other seeds and commits.
    pub(super) is_by_number: bool,
    /// Whether the zones exist only to describe the distances that the seed drew.
    pub(super) has_drawn_distances: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordedFault {
    pub(super) fault: Fault,
    pub(super) by: Option<RangeInclusive<i64>>,
    pub(super) nodes: Vec<u32>,
    /// What those nodes were when it began.
    pub(super) roles: Vec<Target>,
    pub(super) at_ms: u64,
    pub(super) for_ms: u64,
}

impl Candidate {
    /// The run until `until_us`. `None` for two sites whose script is Rust: most of that is what an
    /// operator does, which is no step.
    pub(crate) fn record(run: &RunReport, until_us: u64) -> Option<Self> {
        let (spec, workload) = run.plan.draw();
        let mut base = match run.plan.scenario.file() {
            Some(scenario) => ScenarioFile {
                workload: Workload { has_local_readers: false, ..workload },
                ..scenario.file.clone()
            },
            None if spec.sites.is_some() => return None,
            None => describe(&spec, workload),
        };
        (base.summary, base.further_rounds, base.random) = (String::new(), 0, None);
        // The file states all that the seed has chosen, so that other seeds repeat it.
        base.workload.mix =
            Some(if base.workload.is_plain() { ClientMix::Plain } else { ClientMix::Default });
        let first_leaders =
            if spec.first_leaders.is_empty() { &[0][..] } else { &spec.first_leaders };
        base.topology.first_leaders =
            first_leaders.iter().map(|node| run.timeline.names.name(*node)).collect();
        base.simulation.start_delay_ms = Some(run.start_delay_ms);
        if let Some(scenario) = run.plan.scenario.file().filter(|_file| spec.sites.is_some()) {
            let variation = scenario.variation(run.plan.seed);
            base.simulation.has_slow_takeover = Some(variation.has_slow_takeover);
        }
        let speeds = run.speeds.iter().rfind(|speeds| speeds.at_us <= until_us);
        speeds.iter().for_each(|speeds| write_down(speeds, &mut base));
        base.simulation.has_cold_values = spec.has_cold_values;
        base.simulation.has_compression = spec.has_compression;
        base.simulation.has_task_delays = run.has_task_delays;
        let ms = |us: u64| us.saturating_sub(run.steps_began_us) / 1_000;
        let end_ms = ms(until_us.min(run.timeline.end_us())) + MARGIN_MS;
        let mut faults: Vec<RecordedFault> = Vec::new();
        for window in run.timeline.faults().into_iter().filter(|it| it.began_us <= until_us) {
            let (fault, by) = match window.fault.kind {
                FaultKind::Step(fault) => (fault, window.fault.by),
                FaultKind::OrderlyStop => (Fault::Kill, None),
                _ => continue,
            };
            let at_ms = ms(window.began_us);
            let for_ms = window.ended_us.map_or(end_ms, ms).min(end_ms).saturating_sub(at_ms);
            let nodes = window.fault.nodes;
            // What strikes several nodes at once is one step.
            match faults.last_mut().filter(|it| (it.fault, &it.by, it.at_ms) == (fault, &by, at_ms))
            {
                Some(same) => {
                    same.nodes.extend(nodes);
                    same.for_ms = same.for_ms.max(for_ms);
                }
                None if by == Some(0..=0) => {}
                None => faults.push(RecordedFault {
                    fault,
                    by,
                    nodes,
                    roles: Vec::new(),
                    at_ms,
                    for_ms,
                }),
            }
        }
        let spans = run.timeline.spans();
        for fault in &mut faults {
            fault.nodes.sort_unstable();
            fault.nodes.dedup();
            let shortest_ms = if fault.fault.fails_a_call() { shortest_fault_ms(&base) } else { 1 };
            fault.for_ms = fault.for_ms.max(shortest_ms);
            let leader = leader_at(&spans, &spec, run.steps_began_us + 1_000 * fault.at_ms);
            fault.roles = roles(&fault.nodes, leader, &spec);
        }
        let last_ms = faults.iter().map(|it| it.at_ms + it.for_ms).max().unwrap_or(0);
        let tail_ms = end_ms.saturating_sub(last_ms).max(MARGIN_MS);
        Some(Self {
            base,
            faults,
            tail_ms,
            is_by_number: false,
            has_drawn_distances: speeds.is_some(),
        })
    }

    pub(super) fn drop_drawn_distances(&mut self) {
        if std::mem::take(&mut self.has_drawn_distances) {
            self.base.topology.zones.clear();
            self.base.topology.round_trips_ms.clear();
        }
    }

    pub(crate) fn file(&self) -> ScenarioFile {
        let topology = Topology { is_numbered_by_zone: true, ..self.base.topology.clone() };
        let names = NodeNames::new(topology.places());
        let (mut steps, mut previous) = (Vec::new(), &[][..]);
        for fault in &self.faults {
            let on = if fault.roles == [Target::All] {
                vec![Target::All]
            } else if self.is_by_number && !self.base.topology.has_sites {
                fault.nodes.iter().map(|node| Target::Node(names.name(*node))).collect()
            } else if fault.nodes == previous {
                vec![Target::Same]
            } else {
                fault.roles.clone()
            };
            previous = &fault.nodes;
            steps.push(Step {
                start: Start::At(fault.at_ms..=fault.at_ms),
                faults: vec![fault.fault],
                on,
                by: fault.by.clone(),
                for_ms: Some(fault.for_ms..=fault.for_ms),
                ..Step::EMPTY
            });
        }
        steps.push(Step { for_ms: Some(self.tail_ms..=self.tail_ms), ..Step::EMPTY });
        ScenarioFile { steps, ..self.base.clone() }
    }

    /// Moves the faults forward, so that no time without one is longer than `gap_ms`.
    pub(super) fn close_gaps(&mut self, gap_ms: u64) {
        let (mut busy_until_ms, mut saved_ms) = (0, 0);
        for fault in &mut self.faults {
            saved_ms += fault.at_ms.saturating_sub(busy_until_ms + gap_ms);
            busy_until_ms = busy_until_ms.max(fault.at_ms + fault.for_ms);
            fault.at_ms -= saved_ms;
        }
    }

    pub(super) fn use_three_nodes(&mut self) {
        let topology = &mut self.base.topology;
        let fits = self.faults.iter().all(|fault| fault.roles.len() < 3);
        if fits && topology.zones.is_empty() && !self.is_by_number {
            topology.nodes = topology.nodes.min(3);
        }
    }
}

/// A shorter fault could fit between two calls, and so have no effect with some seeds.
pub(super) fn shortest_fault_ms(file: &ScenarioFile) -> u64 {
    let (round_trip_ms, sync_ms) = file.slowest_ms();
    2 * file.workload.pause_ms.end() + 4 * (round_trip_ms + sync_ms)
}

/// Adds the speeds to a file. Distances lie between zones, so each node gets a zone of its own.
fn write_down(speeds: &DrawnSpeeds, file: &mut ScenarioFile) {
    let zone = |node: u32| format!("zone{}", node + 1);
    let nodes = 0..file.topology.nodes;
    file.topology.zones = nodes.clone().map(|node| (zone(node), 1)).collect();
    let round_trips = speeds.round_trips_ms.iter();
    file.topology.round_trips_ms =
        round_trips.map(|(one, other, ms)| (zone(*one), zone(*other), *ms)).collect();
    file.simulation.sync_times_ms =
        nodes.map(host_name).zip(speeds.sync_times_ms.clone()).collect();
}

/// The node of the sites that led in the highest term just before `at_us`.
fn leader_at(spans: &[Vec<TimelineSpan>], spec: &ClusterSpec, at_us: u64) -> Option<u32> {
    let leaders = (0..).zip(spans).filter_map(|(node, spans)| {
        let span = spans.iter().rfind(|span| span.from_us < at_us)?;
        let TimelineNodeState::Up { role: Role::Leader, term } = span.state else { return None };
        spec.topology().serves_clients(node).then_some((term, node))
    });
    leaders.max().map(|(_term, node)| node)
}

fn roles(nodes: &[u32], leader: Option<u32>, spec: &ClusterSpec) -> Vec<Target> {
    let in_zone = |zone: &String| {
        let all = (0..).zip(&spec.places).filter(|(_node, own)| own.zone == *zone);
        !zone.is_empty() && all.map(|(node, _zone)| node).eq(nodes.iter().copied())
    };
    let has_leader = leader.is_some_and(|leader| nodes.contains(&leader));
    if nodes.len() >= spec.nodes as usize {
        return vec![Target::All];
    }
    if let Some(Place { zone, .. }) = spec.places.iter().find(|place| in_zone(&place.zone)) {
        let is_of_leader = has_leader && spec.sites.is_none();
        return vec![if is_of_leader { Target::ZoneOfLeader } else { Target::Zone(zone.clone()) }];
    }
    let mut roles: Vec<_> = nodes
        .iter()
        .map(|node| match spec.sites {
            Some(_) if spec.topology().serves_clients(*node) => {
                Target::Node(spec.places[*node as usize].name.clone())
            }
            Some(_) => Target::Witness,
            None if Some(*node) == leader => Target::Leader,
            None => Target::Follower,
        })
        .collect();
    roles.dedup_by(|one, other| *one == Target::Witness && one == other);
    roles
}

/// The cluster and the clients of a scenario in Rust, as far as a file can say them.
fn describe(spec: &ClusterSpec, given: Workload) -> ScenarioFile {
    let mut file = ScenarioFile::default();
    if spec.profile == Profile::Wan {
        file.options.set_default("profile", "wan");
    }
    file.options.has_archive = spec.is_archived;
    file.topology.nodes = spec.nodes;
    file.topology.latency_ms = spec.link_ms_min..=spec.link_ms_max;
    let is_usual = spec.log_bytes_min == ClusterSpec::default().log_bytes_min;
    let snapshot_after_bytes = u32::try_from(spec.log_bytes_min).ok().filter(|_bytes| !is_usual);
    file.simulation = Simulation { snapshot_after_bytes, ..Simulation::default() };
    file.workload = Workload { writers: given.writers.max(1), ..given };
    file
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn drawn_distances_and_sync_times_are_written_so_that_they_can_be_read_back() {
        let round_trips_ms = vec![(0, 1, 280), (0, 2, 0), (1, 2, 78)];
        let speeds =
            DrawnSpeeds { at_us: 0, round_trips_ms, sync_times_ms: vec![1..=2, 350..=500, 1..=2] };
        let mut file = ScenarioFile::default();
        write_down(&speeds, &mut file);
        let read =
            ScenarioFile::parse(&file.to_string(), Path::new("shrunk.toml")).expect("is valid");
        let places = read.topology.places();
        assert_eq!(read.topology.one_way_ms(&places[2], &places[1]), 39);
        assert_eq!(read.simulation.sync_times_ms["n2"], 350..=500);
        assert_eq!(read.slowest_ms(), (280, 500));
    }
}
