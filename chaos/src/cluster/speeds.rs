//! The usual speed of links and disks. It is no fault: a cluster has to work at any of them, within
//! bounds that follow from it.

use std::ops::RangeInclusive;

use mainstay_tools::scenario::LinkEnd;

use crate::{
    cluster::{Cluster, at},
    record::DrawnSpeeds,
    simulated::addresses::host_names,
    slowest_times::SlowestTimes,
    timeline::FaultKind,
};

/// The most jitter, in percent of a distance or of a sync.
const JITTER_PERCENT_MAX: u64 = 30;

impl Cluster {
    /// Draws the distance between each two places and the speed of each disk, up to the slowest
    /// times of the run. Nodes in one of `places` stay close to each other.
    pub(crate) fn draw_speeds(&mut self, places: &[Vec<u32>]) {
        let slowest = self.spec.slowest;
        if slowest == SlowestTimes::default() {
            return;
        }
        let (mut drawn, mut speeds) =
            (Vec::new(), DrawnSpeeds { at_us: self.now_us(), ..DrawnSpeeds::default() });
        for (number, one) in places.iter().enumerate() {
            for other in &places[..number] {
                let (least, most) = self.draw_range(slowest.round_trip_ms / 2);
                self.set_varying_distance(one, other, least..=most);
                drawn.push(format!("{} to {} {least}-{most}", host_names(other), host_names(one)));
                speeds.round_trips_ms.push((other[0], one[0], 2 * most));
            }
        }
        for node in self.all_hosts() {
            let (least, most) = self.draw_range(slowest.sync_ms);
            let sync_ms = least.max(1)..=most.max(2);
            self.set_sync_time(node, sync_ms.clone());
            speeds.sync_times_ms.push(sync_ms);
            drawn.push(format!("sync of node {node} {least}-{most}"));
        }
        self.record.lock().speeds.push(speeds);
        let drawn = format!("in ms: {}", drawn.join(", "));
        // A cluster that is founded at these speeds has nothing to recover from.
        if self.now_us() == 0 {
            self.note(format!("distances and syncs {drawn}"));
        } else {
            self.record_speed_change(&drawn);
        }
    }

    /// Sets how long a sync of the node's disk takes, for the rest of the run.
    pub fn set_sync_time(&mut self, node: u32, ms: RangeInclusive<u64>) {
        self.usual_disks[at(node)].sync_ms = ms;
        self.apply_disk(node);
    }

    /// Records that links or disks have another speed from now on.
    pub fn record_speed_change(&mut self, detail: &str) {
        let nodes: Vec<u32> = self.nodes().collect();
        self.record_instant_fault(FaultKind::SpeedChange, &nodes, detail);
    }

    /// Puts `ms` milliseconds in each direction between two groups of nodes, for the rest of the run.
    pub fn set_distance(&mut self, one: &[u32], other: &[u32], ms: u64) {
        self.set_varying_distance(one, other, ms..=ms);
    }

    pub(crate) fn set_varying_distance(
        &mut self,
        one: &[u32],
        other: &[u32],
        ms: RangeInclusive<u64>,
    ) {
        for pair in one.iter().flat_map(|from| other.iter().map(move |to| [*from, *to])) {
            let [from, to] = pair.map(LinkEnd::Node);
            self.distances_ms.insert((from.min(to), from.max(to)), ms.clone());
            self.apply_link(from, to);
        }
    }

    /// The least and the most of a time with jitter, often the slowest or the fastest one.
    fn draw_range(&mut self, ms_max: u64) -> (u64, u64) {
        let most = match self.pace_rng.below(4) {
            0 => 0,
            1 => self.pace_rng.between(0..=ms_max),
            _ => ms_max,
        };
        (most - most * self.pace_rng.between(0..=JITTER_PERCENT_MAX) / 100, most)
    }
}
