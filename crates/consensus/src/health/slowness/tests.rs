//! Voters that exchange reports, with seeded samples.

use mainstay_world::Rng;

use crate::health::slowness::*;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// The typical durations of a voter, in microseconds. A round trip takes the sum of two distances.
#[derive(Debug, Clone, Copy)]
struct Voter {
    /// `None` if it syncs nothing.
    sync_us: Option<u64>,
    distance_us: u64,
    lag_us: u64,
}

const FAST: Voter = Voter { sync_us: Some(300), distance_us: 100, lag_us: 1_000 };
const SLOW_DISK: Voter = Voter { sync_us: Some(3_000), ..FAST };
const FAR: Voter = Voter { distance_us: 30_000, ..FAST };

struct Cluster {
    voters: Vec<Voter>,
    /// An additional delay of the link between the first two voters.
    first_link_us: u64,
    detectors: Vec<SlownessDetector>,
    reports: BTreeMap<u64, PlacementReport>,
    rng: Rng,
}

impl Cluster {
    /// Voters that have run for two minutes, in which nobody was named.
    fn of(voters: &[Voter]) -> Self {
        let mut cluster = Self {
            voters: voters.to_vec(),
            first_link_us: 0,
            detectors: voters.iter().map(|_voter| SlownessDetector::default()).collect(),
            reports: BTreeMap::new(),
            rng: Rng::new(7),
        };
        cluster.stays(2 * MINUTE, &[]);
        cluster
    }

    /// Samples with a jitter of 30 %, of which one in fifty takes twenty times as long.
    fn samples(&mut self, typical_us: u64) -> Vec<Duration> {
        let sample = |_number| {
            let outlier = if self.rng.one_in(50) { 20 } else { 1 };
            Duration::from_micros(typical_us * outlier * self.rng.between(70..=130) / 100)
        };
        (0..5).map(sample).collect()
    }

    /// Passes one interval, in which each voter knows the reports of the interval before. Returns
    /// who is named.
    fn step(&mut self) -> Vec<(u64, SlowPart)> {
        let (known, voters) = (self.reports.clone(), self.voters.clone());
        for (at, voter) in voters.iter().enumerate() {
            let mut samples = IntervalSamples {
                syncs: voter.sync_us.map(|us| self.samples(us)).unwrap_or_default(),
                timer_delays: self.samples(voter.lag_us),
                ..IntervalSamples::default()
            };
            for (to, peer) in voters.iter().enumerate().filter(|(to, _peer)| *to != at) {
                let link_us = if at + to == 1 { self.first_link_us } else { 0 };
                let round_trips = self.samples(voter.distance_us + peer.distance_us + link_us);
                samples.round_trips.insert(to as u64, round_trips);
            }
            let (id, mut peers) = (at as u64, known.clone());
            peers.remove(&id);
            self.reports.insert(id, self.detectors[at].end_interval(id, &samples, &peers));
        }
        let reports = self.reports.iter();
        reports.flat_map(|(id, report)| report.slow.iter().map(|slow| (*id, slow.part))).collect()
    }

    #[track_caller]
    fn stays(&mut self, seconds: u64, named: &[(u64, SlowPart)]) {
        for step in 0..seconds / INTERVAL.as_secs() {
            assert_eq!(self.step(), named, "after {step} intervals: {:?}", self.reports);
        }
    }

    #[track_caller]
    fn reaches(&mut self, seconds: u64, named: &[(u64, SlowPart)]) {
        let is_reached = (0..seconds / INTERVAL.as_secs()).any(|_step| self.step() == named);
        assert!(is_reached, "{:?}", self.reports);
    }
}

#[test]
fn nobody_is_named_in_a_day_of_jitter() {
    // These durations are above the floors, which would otherwise hide any jitter.
    let voter = Voter { sync_us: Some(8_000), distance_us: 20_000, ..FAST };
    Cluster::of(&[voter; 3]).stays(24 * HOUR, &[]);
}

#[test]
fn a_disk_that_becomes_ten_times_slower_is_named_within_a_minute_and_cleared_when_it_recovers() {
    for (voters, sync_us) in [(2, 300), (3, 300), (3, 8_000), (5, 300)] {
        let voter = Voter { sync_us: Some(sync_us), ..FAST };
        let mut cluster = Cluster::of(&vec![voter; voters]);
        cluster.voters[1].sync_us = Some(10 * sync_us);
        cluster.reaches(45, &[(1, SlowPart::Disk)]);
        cluster.voters[1] = voter;
        cluster.reaches(MINUTE, &[]);
        cluster.stays(5 * MINUTE, &[]);
    }
}

#[test]
fn a_fault_never_becomes_the_usual_state_and_a_partial_recovery_keeps_the_verdict() {
    let mut cluster = Cluster::of(&[FAST; 3]);
    cluster.voters[0] = SLOW_DISK;
    cluster.reaches(45, &[(0, SlowPart::Disk)]);
    cluster.stays(HOUR, &[(0, SlowPart::Disk)]);
    cluster.voters[0].sync_us = Some(1_900);
    cluster.stays(10 * MINUTE, &[(0, SlowPart::Disk)]);
}

#[test]
fn short_bursts_and_differences_below_the_floor_name_nobody() {
    let mut cluster = Cluster::of(&[Voter { sync_us: Some(50), ..FAST }; 3]);
    for _burst in 0..10 {
        cluster.voters[0].sync_us = Some(50_000);
        cluster.stays(15, &[]);
        cluster.voters[0].sync_us = Some(50);
        cluster.stays(MINUTE, &[]);
    }
    cluster.voters[0] = Voter { sync_us: Some(1_000), distance_us: 5_000, ..FAST };
    cluster.stays(5 * MINUTE, &[]);
}

#[test]
fn nobody_is_named_when_all_or_most_slow_down() {
    for slow in [2, 3] {
        let mut cluster = Cluster::of(&[FAST; 3]);
        for at in 0..slow {
            cluster.voters[at] = Voter { sync_us: Some(30_000), ..FAR };
            cluster.stays(5, &[]);
        }
        cluster.stays(10 * MINUTE, &[]);
    }
}

#[test]
fn a_voter_that_has_always_been_far_or_slow_is_named_only_when_it_gets_much_worse() {
    let mut cluster = Cluster::of(&[FAST, SLOW_DISK, FAR]);
    cluster.stays(10 * MINUTE, &[]);
    cluster.voters[2].distance_us *= 10;
    cluster.reaches(50, &[(2, SlowPart::Links)]);
}

#[test]
fn slow_links_are_blamed_on_the_voter_that_all_others_find_slow() {
    for voters in [3, 5] {
        let mut cluster = Cluster::of(&vec![FAST; voters]);
        cluster.voters[2] = FAR;
        cluster.reaches(50, &[(2, SlowPart::Links)]);
        cluster.detectors[0] = SlownessDetector::default();
        cluster.stays(10 * MINUTE, &[(2, SlowPart::Links)]);
    }
}

#[test]
fn a_single_slow_link_is_blamed_on_neither_end() {
    for voters in [2, 3] {
        let mut cluster = Cluster::of(&vec![FAST; voters]);
        cluster.first_link_us = 50_000;
        cluster.stays(5 * MINUTE, &[]);
    }
}

#[test]
fn a_busy_event_loop_is_neither_a_slow_disk_nor_a_slow_link() {
    let mut cluster = Cluster::of(&[FAST; 3]);
    cluster.voters[0] = Voter { sync_us: Some(5_300), distance_us: 20_000, lag_us: 6_000 };
    cluster.stays(10 * MINUTE, &[]);
}

#[test]
fn without_a_past_or_without_samples_there_is_no_verdict() {
    let mut cluster = Cluster::of(&[FAST; 3]);
    cluster.voters[0] = Voter { sync_us: SLOW_DISK.sync_us, ..FAR };
    cluster.detectors[0] = SlownessDetector::default();
    cluster.stays(5 * MINUTE, &[]);

    let mut cluster = Cluster::of(&[FAST; 3]);
    cluster.voters[0] = SLOW_DISK;
    cluster.reaches(45, &[(0, SlowPart::Disk)]);
    cluster.voters.fill(Voter { sync_us: None, ..FAST });
    cluster.reaches(MINUTE, &[]);
}

#[test]
fn extreme_figures_of_a_peer_cause_no_panic() {
    let mut cluster = Cluster::of(&[FAST; 3]);
    for us in [0, u64::MAX] {
        let round_trips_us = (0..3).map(|id| (id, us)).collect();
        let report = PlacementReport { sync_us: Some(us), round_trips_us, ..Default::default() };
        cluster.reports = (0..3).map(|id| (id, report.clone())).collect();
        assert_eq!(cluster.step(), []);
    }
}
