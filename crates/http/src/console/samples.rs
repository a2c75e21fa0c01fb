//! What the charts show: phi of every peer, rates and latencies of this node over 15 minutes.
//!
//! The node takes a reading once a second, so that a short silence of a peer is seen, and keeps the
//! worst phi of every five seconds.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_consensus::Consensus;
use mainstay_monitoring::{Metrics, RequestTotals};

/// The number of readings in one sample.
const LOOKS: u32 = 5;

/// The time between two samples.
pub(super) const STEP: Duration = Duration::from_secs(5);

/// The samples of 15 minutes.
pub(super) const SAMPLES: usize = 180;

/// A node during one step.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Sample {
    /// The highest phi of each peer.
    pub(super) phi: BTreeMap<u64, f64>,
    /// Answered requests of clients in a second.
    pub(super) requests: f64,
    /// Applied writes of this node's clients in a second.
    pub(super) writes: f64,
    /// 99 % of the requests were answered within this time, in milliseconds; `None` without any.
    pub(super) answered_ms: Option<f64>,
    /// The 99th percentile of the last 1,000 syncs, in milliseconds.
    pub(super) sync_ms: Option<f64>,
}

/// The samples of a node.
#[derive(Debug, Default)]
pub(crate) struct Samples(Mutex<Ring>);

#[derive(Debug, Default)]
struct Ring {
    samples: VecDeque<Sample>,
    /// The sample that is being taken, and the number of its readings so far.
    open: Sample,
    looks: u32,
    /// The counters at the end of the last sample.
    requests: RequestTotals,
    writes: u64,
}

impl Samples {
    /// Takes a reading of the node; called once a second.
    pub(crate) fn look(&self, consensus: &Consensus, metrics: &Metrics) {
        let mut ring = self.lock();
        if let Some(detection) = consensus.detection() {
            let phi = detection.peers.iter().filter_map(|peer| Some((peer.peer, peer.phi?)));
            ring.see(phi);
        }
        if ring.is_complete() {
            let syncs = consensus.storage().map(|storage| storage.sync_stats());
            let sync_ms =
                syncs.and_then(|syncs| syncs.recent_p99).map(mainstay_monitoring::milliseconds);
            ring.close(metrics.request_totals(), consensus.counters().proposals_committed, sync_ms);
        }
    }

    /// All samples, the oldest first.
    pub(super) fn all(&self) -> Vec<Sample> {
        self.lock().samples.iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Ring> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ring {
    fn see(&mut self, phi: impl Iterator<Item = (u64, f64)>) {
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
    fn close(&mut self, requests: RequestTotals, writes: u64, sync_ms: Option<f64>) {
        let seconds = STEP.as_secs_f64();
        let since = requests.since(&mem::replace(&mut self.requests, requests.clone()));
        let written = writes.saturating_sub(mem::replace(&mut self.writes, writes));
        let sample = Sample {
            requests: since.count() as f64 / seconds,
            writes: written as f64 / seconds,
            answered_ms: since.within_ms(0.99),
            sync_ms,
            ..mem::take(&mut self.open)
        };
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_keeps_its_worst_reading_and_the_ring_keeps_the_newest_samples() {
        let mut ring = Ring::default();
        for look in 0..5_u32 {
            ring.see([(7, if look == 2 { 9.5 } else { 0.5 })].into_iter());
            assert_eq!(ring.is_complete(), look == 4);
        }
        ring.close(RequestTotals::default(), 50, Some(1.0));
        let sample = &ring.samples[0];
        assert_eq!((sample.phi[&7], sample.writes, sample.answered_ms), (9.5, 10.0, None));
        for _step in 0..SAMPLES {
            ring.close(RequestTotals::default(), 50, None);
        }
        assert_eq!(ring.samples.len(), SAMPLES);
        assert!(ring.samples.iter().all(|sample| sample.phi.is_empty()));
    }
}
