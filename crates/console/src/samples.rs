//! What the charts show: phi of every peer, rates and latencies of this node over 15 minutes.
//!
//! The node takes a reading once a second, so that a short silence of a peer is seen, and keeps the
//! worst phi of every five seconds. Samples are kept in the node's history. They cause one write a
//! minute at most, and none while the node is idle.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use mainstay_consensus::{Cluster, Log};
use mainstay_failure_detector::Level;
use mainstay_monitoring::{RequestCounters, RequestTotals};
use mainstay_world::{History, wall_clock_ms, whole_ms};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The kind of records in the node's history: a time in milliseconds since 1970, and a sample.
const KIND: &str = "samples";

/// The beginnings of the routes that applications use. The console would otherwise chart itself.
const ROUTES: [&str; 5] = ["etcd", "/v1/kv", "/v1/txn", "/v1/leases", "/v1/sessions"];

/// More than any record has bytes.
const RECORD_BYTES_MAX: usize = 4 * 1024;

/// The samples that share a write: those of a minute.
const SAMPLES_PER_WRITE: u32 = 12;

/// An idle node stays below these: the requests a second of probes and scrapes, and a phi that is
/// only jitter.
const IDLE_REQUESTS: f64 = 2.0;
const IDLE_PHI: f64 = 8.0;

/// The number of readings in one sample.
const LOOKS: u32 = 5;

/// The time between two samples.
pub(super) const STEP: Duration = Duration::from_secs(5);

/// The samples of 15 minutes.
pub(super) const SAMPLES: usize = 180;

/// A node during one step.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ChartSample {
    /// The highest phi of each peer; infinite for one that has failed.
    pub(super) phi: BTreeMap<u64, f64>,
    /// Served requests of clients in a second.
    pub(super) requests: f64,
    /// Committed proposals of this node in a second, renewals of leases included.
    pub(super) writes: f64,
    /// 99 % of the requests were served within this time, in milliseconds; `None` without any.
    pub(super) answered_ms: Option<f64>,
    /// The 99th percentile of the last 1,000 syncs, in milliseconds.
    pub(super) sync_ms: Option<f64>,
}

/// The samples of a node.
pub(crate) struct ChartSamples {
    history: Arc<dyn History>,
    sampler: Mutex<ChartSampler>,
}

#[derive(Debug, Default)]
struct ChartSampler {
    /// The sample that is being taken, and the number of its readings so far.
    open: ChartSample,
    looks: u32,
    /// The counters at the end of the last sample.
    requests: RequestTotals,
    writes: u64,
    /// The samples since the first one that is worth a write; zero if there is none.
    unwritten: u32,
}

impl ChartSamples {
    pub(crate) fn new(history: Arc<dyn History>) -> Self {
        Self { history, sampler: Mutex::default() }
    }

    /// Takes a reading of the node; called once a second.
    pub(crate) fn poll(&self, log: &Log, cluster: &Cluster, requests: &RequestCounters) {
        let mut sampler = self.sampler.lock();
        if let Some(detection) = cluster.detection() {
            // A peer that was never heard has no phi, even when it has failed.
            let phi = detection.peers.iter().filter_map(|peer| match peer.level {
                Level::Failed => Some((peer.peer, f64::INFINITY)),
                _ => Some((peer.peer, peer.phi?)),
            });
            sampler.observe_phi(phi);
        }
        if sampler.is_complete() {
            let syncs = log.storage().map(|storage| storage.sync_stats());
            let sync_ms =
                syncs.and_then(|syncs| syncs.recent_p99).map(mainstay_monitoring::milliseconds);
            let writes = cluster.counters().proposals_committed;
            let is_counted = |route: &str| ROUTES.iter().any(|start| route.starts_with(start));
            let sample = sampler.close(requests.totals(is_counted), writes, sync_ms);
            self.store(wall_clock_ms(), &sample, sampler.is_write_due(&sample));
        }
    }

    fn store(&self, at_ms: u64, sample: &ChartSample, writes_now: bool) {
        let Ok(record) = mainstay_codec::encode(&(at_ms, sample)) else { return };
        if writes_now {
            self.history.append(KIND, record.into(), SAMPLES);
        } else {
            self.history.append_deferred(KIND, record.into(), SAMPLES);
        }
    }

    /// The samples of the last 15 minutes, the oldest first; empty ones while the node was down.
    pub(super) fn all(&self) -> Vec<ChartSample> {
        self.until(wall_clock_ms())
    }

    fn until(&self, mut later_ms: u64) -> Vec<ChartSample> {
        let mut samples = Vec::new();
        for record in self.history.newest(KIND, SAMPLES) {
            let decoded =
                mainstay_codec::decode::<(u64, ChartSample)>(&record.bytes, RECORD_BYTES_MAX);
            let Ok((at_ms, sample)) = decoded else { continue };
            let steps = mem::replace(&mut later_ms, at_ms).saturating_sub(at_ms) / whole_ms(STEP);
            let absent = usize::try_from(steps.saturating_sub(1)).unwrap_or(SAMPLES);
            samples
                .resize(SAMPLES.min(samples.len().saturating_add(absent)), ChartSample::default());
            samples.push(sample);
        }
        samples.truncate(SAMPLES);
        samples.reverse();
        samples
    }
}

impl ChartSampler {
    fn observe_phi(&mut self, phi: impl Iterator<Item = (u64, f64)>) {
        for (peer, phi) in phi {
            let highest = self.open.phi.entry(peer).or_default();
            *highest = highest.max(phi);
        }
    }

    /// Counts a reading; returns whether it was the last one of the sample.
    fn is_complete(&mut self) -> bool {
        self.looks = (self.looks + 1) % LOOKS;
        self.looks == 0
    }

    #[expect(clippy::cast_precision_loss, reason = "counts within seconds are far below 2^53")]
    fn close(&mut self, requests: RequestTotals, writes: u64, sync_ms: Option<f64>) -> ChartSample {
        let seconds = STEP.as_secs_f64();
        let since = requests.since(&mem::replace(&mut self.requests, requests.clone()));
        let written = writes.saturating_sub(mem::replace(&mut self.writes, writes));
        ChartSample {
            requests: since.count() as f64 / seconds,
            writes: written as f64 / seconds,
            answered_ms: since.within_ms(0.99),
            sync_ms,
            ..mem::take(&mut self.open)
        }
    }

    /// Counts a sample; returns whether it and those before it should be written now.
    fn is_write_due(&mut self, sample: &ChartSample) -> bool {
        let is_idle = sample.writes == 0.0
            && sample.requests < IDLE_REQUESTS
            && sample.phi.values().all(|phi| *phi < IDLE_PHI);
        if is_idle && self.unwritten == 0 {
            return false;
        }
        self.unwritten = (self.unwritten + 1) % SAMPLES_PER_WRITE;
        self.unwritten == 0
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryHistory;

    use super::*;

    fn writing(writes: f64) -> ChartSample {
        ChartSample { writes, ..ChartSample::default() }
    }

    #[test]
    fn a_sample_keeps_its_worst_reading() {
        let mut sampler = ChartSampler::default();
        for poll in 0..5_u32 {
            sampler.observe_phi([(7, if poll == 2 { 9.5 } else { 0.5 })].into_iter());
            assert_eq!(sampler.is_complete(), poll == 4);
        }
        let sample = sampler.close(RequestTotals::default(), 50, Some(1.0));
        assert_eq!((sample.phi[&7], sample.writes, sample.answered_ms), (9.5, 10.0, None));
        assert_eq!(sampler.close(RequestTotals::default(), 50, None), ChartSample::default());
    }

    #[test]
    fn activity_is_written_within_a_minute_and_idleness_never() {
        let mut sampler = ChartSampler::default();
        let due = |step: &u32| sampler.is_write_due(&writing(f64::from(*step == 100)));
        assert_eq!((0..1_000).filter(due).collect::<Vec<_>>(), [111]);
    }

    #[test]
    fn samples_keep_their_time_across_a_downtime_and_expire() {
        let samples = ChartSamples::new(Arc::new(MemoryHistory::default()));
        for (at_ms, writes) in [(5_000, 1.0), (10_010, 2.0), (25_020, 3.0)] {
            samples.store(at_ms, &writing(writes), false);
        }
        assert_eq!(samples.until(26_000), [1.0, 2.0, 0.0, 0.0, 3.0].map(writing));
        assert_eq!(samples.until(1_000_000), vec![ChartSample::default(); SAMPLES]);
    }
}
