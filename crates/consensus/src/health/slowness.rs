//! Decides whether this voter's disk or links are much slower than its peers' and than its own past.
//!
//! Each node judges only itself, so there is one verdict on a voter. Time passes in intervals. The
//! *recent* value of a measurement is the median of the medians of the last [`WINDOW`] intervals.
//! Its *usual* value is the median of older intervals, and stays as it is while the voter is under
//! suspicion. A voter is slow if the recent value exceeds both the usual one and that of its peers
//! by a factor and by a floor, several times in a row. Half of both keeps the verdict.
//!
//! Pure: the caller supplies the samples of each interval and the reports of the other voters.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use mainstay_peer::message::{PlacementReport, SlowPart, Slowness};

/// The length of an interval.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// The number of intervals that count as recent.
const WINDOW: usize = 6;

/// There is a recent value only if half of the window has samples, and at least this many in all.
const SAMPLES_MIN: usize = 10;

/// The number of older intervals from which on there is a usual value.
const PAST_MIN: usize = 6;

/// After the first minute, one interval in this many is kept: one a minute.
const PAST_STRIDE: usize = 12;

/// The number of older intervals that are kept: six hours.
const PAST_MAX: usize = 360;

/// The factor by which a slow voter exceeds its past and its peers.
const RATIO: u64 = 5;

/// The least difference that matters for syncs, and for round trips, in microseconds.
const SYNC_FLOOR_US: u64 = 2_000;
const ROUND_TRIP_FLOOR_US: u64 = 10_000;

/// How often a heartbeat and its response wait for the event loop of one node. A sync waits once.
const ROUND_TRIP_WAITS: u64 = 4;

/// The number of intervals in a row after which a voter is reported as slow, and after which it is
/// cleared. The first covers the delay of reports, so that nobody is blamed when all slow down.
const REPORTED_AFTER: u32 = 4;
const CLEARED_AFTER: u32 = 6;

/// What a node has measured in one interval.
#[derive(Debug, Default)]
pub(crate) struct IntervalSamples {
    pub(crate) syncs: Vec<Duration>,
    /// The round trips to each of the other voters.
    pub(crate) round_trips: BTreeMap<u64, Vec<Duration>>,
    /// The delays of its timers.
    pub(crate) timer_delays: Vec<Duration>,
}

/// The measurements of one node, and the verdicts on it.
#[derive(Debug, Default)]
pub(crate) struct SlownessDetector {
    syncs: Series,
    round_trips: BTreeMap<u64, Series>,
    timer_delays: Series,
    disk: Verdict,
    links: Verdict,
}

impl SlownessDetector {
    /// Adds the `samples` of one interval, and judges whether the disk or the links of this node,
    /// whose id is `own`, are slow. `peers` are the current reports of the other voters. Returns
    /// the measurements and verdicts for this node's own report.
    pub(crate) fn end_interval(
        &mut self,
        own: u64,
        samples: &IntervalSamples,
        peers: &BTreeMap<u64, PlacementReport>,
    ) -> PlacementReport {
        // Each series of measurements has a recent value, and a usual one that it learns over time.
        // It learns only while there is no sign of slowness, so that slow times never become usual.
        let is_disk_normal = self.disk.is_normal();
        let are_links_normal = self.links.is_normal();
        self.syncs.record(&samples.syncs, is_disk_normal);
        self.timer_delays.record(&samples.timer_delays, is_disk_normal && are_links_normal);
        self.round_trips.retain(|peer, _series| samples.round_trips.contains_key(peer));
        for (peer, round_trips) in &samples.round_trips {
            self.round_trips.entry(*peer).or_default().record(round_trips, are_links_normal);
        }
        // `busy_us` is how much later than usual this node's timers fire. That delay comes from a
        // busy event loop and is part of every measurement. It is discounted, because the same load
        // would slow down the next leader as well.
        let delays = self.timer_delays.recent.zip(self.timer_delays.usual);
        let busy_us = delays.map_or(0, |(recent, usual)| recent.saturating_sub(usual));
        self.disk.update(self.slow_disk(peers, busy_us));
        self.links.update(self.slow_links(own, peers, busy_us));
        let round_trips = self.round_trips.iter();
        PlacementReport {
            sync_us: self.syncs.recent,
            round_trips_us: round_trips
                .filter_map(|(id, series)| Some((*id, series.recent?)))
                .collect(),
            slow: self.disk.reported.into_iter().chain(self.links.reported).collect(),
            ..PlacementReport::default()
        }
    }

    /// The evidence of a slow disk, if this node's recent syncs take far longer than both its usual
    /// ones and those of most `peers`. `busy_us` is the part of each time that a busy event loop
    /// explains.
    fn slow_disk(&self, peers: &BTreeMap<u64, PlacementReport>, busy_us: u64) -> Option<Slowness> {
        let (recent_us, usual_us) = self.syncs.recent.zip(self.syncs.usual)?;
        let peers_us = upper_median(peers.values().filter_map(|peer| peer.sync_us))?;
        self.disk
            .exceeds(recent_us.saturating_sub(busy_us), usual_us.max(peers_us), SYNC_FLOOR_US)
            .then_some(Slowness { part: SlowPart::Disk, recent_us, usual_us, peers_us })
    }

    /// The evidence of slow links, if this node, whose id is `own`, is to blame for them. That
    /// takes at least two measured links, and each must meet both conditions:
    /// - This node finds the link far slower than it used to be.
    /// - The peer at the other end finds it far slower than that peer's other links.
    ///
    /// The evidence describes the fastest link. `busy_us` is the delay that a busy event loop
    /// explains.
    fn slow_links(
        &self,
        own: u64,
        peers: &BTreeMap<u64, PlacementReport>,
        busy_us: u64,
    ) -> Option<Slowness> {
        let is_slower = |us: u64, reference_us| {
            // A round trip waits for this node's event loop several times.
            let us = us.saturating_sub(busy_us.saturating_mul(ROUND_TRIP_WAITS));
            self.links.exceeds(us, reference_us, ROUND_TRIP_FLOOR_US)
        };
        let mut links = Vec::new();
        for (peer, report) in peers {
            // A peer that has just started has no opinion yet.
            let Some(measured_by_peer_us) = report.round_trips_us.get(&own) else { continue };
            let others = report.round_trips_us.iter().filter(|(id, _us)| **id != own);
            let peers_us = upper_median(others.map(|(_id, us)| *us))?;
            let series = self.round_trips.get(peer)?;
            let (recent_us, usual_us) = series.recent.zip(series.usual)?;
            if !is_slower(recent_us, usual_us) || !is_slower(*measured_by_peer_us, peers_us) {
                return None;
            }
            links.push(Slowness { part: SlowPart::Links, recent_us, usual_us, peers_us });
        }
        // A single slow link could as well be the fault of the peer.
        if links.len() < 2 {
            return None;
        }
        links.into_iter().min_by_key(|link| link.recent_us)
    }
}

/// One measurement over time, in microseconds.
#[derive(Debug, Default)]
struct Series {
    window: VecDeque<IntervalSummary>,
    past: VecDeque<u64>,
    /// The number of intervals since the last one that was added to the past.
    skipped: usize,
    recent: Option<u64>,
    usual: Option<u64>,
}

#[derive(Debug)]
struct IntervalSummary {
    /// `None` if the interval had no samples.
    median: Option<u64>,
    samples: usize,
}

impl Series {
    /// Adds the samples of one interval to the sliding window, and updates the recent value. That
    /// is the median of the intervals' medians, or `None` with too few samples. If `learns`, the
    /// interval that leaves the window counts towards the usual value.
    fn record(&mut self, samples: &[Duration], learns: bool) {
        let micros = |sample: &Duration| u64::try_from(sample.as_micros()).unwrap_or(u64::MAX);
        let median = lower_median(samples.iter().map(micros));
        self.window.push_back(IntervalSummary { median, samples: samples.len() });
        if self.window.len() > WINDOW {
            let oldest = self.window.pop_front().and_then(|interval| interval.median);
            if learns && let Some(oldest) = oldest {
                self.learn(oldest);
            }
        }
        let medians = || self.window.iter().filter_map(|interval| interval.median);
        let sample_count: usize = self.window.iter().map(|interval| interval.samples).sum();
        let is_enough = sample_count >= SAMPLES_MIN && medians().count() >= WINDOW / 2;
        self.recent = lower_median(medians()).filter(|_median| is_enough);
    }

    /// Adds the `median` of an old interval to `past`. The usual value is the median of `past`,
    /// once that has enough values. After the first [`PAST_STRIDE`] values, only every
    /// `PAST_STRIDE`th interval is added, so that `past` spans hours.
    fn learn(&mut self, median: u64) {
        self.skipped += 1;
        if self.past.len() >= PAST_STRIDE && self.skipped < PAST_STRIDE {
            return;
        }
        self.skipped = 0;
        if self.past.len() == PAST_MAX {
            self.past.pop_front();
        }
        self.past.push_back(median);
        if self.past.len() >= PAST_MIN {
            self.usual = lower_median(self.past.iter().copied());
        }
    }
}

/// Whether one part of the node is reported as slow.
#[derive(Debug, Default)]
struct Verdict {
    /// The newest evidence, while the part is reported as slow.
    reported: Option<Slowness>,
    /// The number of intervals in a row that contradict the verdict.
    contradictions: u32,
}

impl Verdict {
    /// Whether the part is neither reported as slow nor under suspicion.
    const fn is_normal(&self) -> bool {
        self.reported.is_none() && self.contradictions == 0
    }

    /// Whether the time `us` counts as slow: it is [`RATIO`] times `reference_us`, and at least
    /// `floor_us` more. While the part is reported as slow, half of that margin is enough, so that
    /// the verdict does not flap.
    fn exceeds(&self, us: u64, reference_us: u64, floor_us: u64) -> bool {
        let threshold =
            reference_us.saturating_mul(RATIO).max(reference_us.saturating_add(floor_us));
        let hysteresis = if self.reported.is_some() { (threshold - reference_us) / 2 } else { 0 };
        us >= threshold - hysteresis
    }

    /// Updates the verdict on the disk or the links with one interval's `evidence` of slowness;
    /// `None` if the interval was normal. The verdict changes only after several intervals in a row
    /// have contradicted it.
    fn update(&mut self, evidence: Option<Slowness>) {
        self.contradictions += 1;
        let is_reported_slow = self.reported.is_some();
        let confirms_verdict = evidence.is_some() == is_reported_slow;
        let needed_to_change = if is_reported_slow { CLEARED_AFTER } else { REPORTED_AFTER };
        if confirms_verdict || self.contradictions >= needed_to_change {
            *self = Self { reported: evidence, contradictions: 0 };
        }
    }
}

/// The median; of two middle values, the lower one. Used for a node's own times, so that doubt is
/// in its favour.
fn lower_median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    let middle = values.len().checked_sub(1)? / 2;
    Some(*values.select_nth_unstable(middle).1)
}

/// The median; of two middle values, the higher one. Used for the times of a node's peers, so that
/// doubt is in the node's favour.
fn upper_median(values: impl Iterator<Item = u64>) -> Option<u64> {
    // Subtracting from the maximum reverses the order.
    lower_median(values.map(|value| u64::MAX - value)).map(|value| u64::MAX - value)
}

#[cfg(test)]
mod tests;
