//! What a node sees coming: slow voters, and the time until quota, disk or memory runs out.
//!
//! Consensus judges the voters. This module samples the headroom of each resource for [`trend`], and
//! keeps the samples in memory only.

mod trend;

use std::time::Duration;

use mainstay_api::{Forecast, SlowVoter, Warnings};
use mainstay_consensus::Consensus;
use mainstay_kv::Store;
use mainstay_service::MEMORY_SHED_PERCENT;
use mainstay_world::{Instant, memory_bytes_used, whole_ms};

use self::trend::Trend;
use crate::{
    member_names::MemberNames,
    milliseconds,
    reliability_state::{MonitoredNode, Reliability},
};

/// The time between two samples.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// The resources, by their names in the API.
pub(crate) const RESOURCES: [&str; 3] = ["quota", "disk", "memory"];

/// One sample of a resource, in bytes.
#[derive(Debug, Clone, Copy)]
struct Headroom {
    left: f64,
    /// The configured limit, 0 if there is none.
    limit: u64,
}

/// The trend of each of the [`RESOURCES`], and the limit under which it was measured.
#[derive(Debug)]
pub(crate) struct Forecaster {
    origin: Instant,
    trends: [(Trend, u64); RESOURCES.len()],
}

impl Forecaster {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now(), trends: Default::default() }
    }

    fn record(&mut self, samples: [Option<Headroom>; RESOURCES.len()]) {
        for ((trend, known_limit), sample) in self.trends.iter_mut().zip(samples) {
            let Some(Headroom { left, limit }) = sample else { continue };
            if std::mem::replace(known_limit, limit) != limit {
                *trend = Trend::default();
            }
            trend.record(self.origin.elapsed(), left);
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "numbers of bytes, which are not negative"
    )]
    fn forecasts(&self) -> Vec<Forecast> {
        let forecast = |(resource, (trend, _limit)): (&str, &(Trend, u64))| {
            let estimate = trend.estimate()?;
            let mut forecast = Forecast::default();
            resource.clone_into(&mut forecast.resource);
            forecast.runs_out_in_ms = whole_ms(estimate.runs_out_in);
            forecast.left_bytes = estimate.left as u64;
            forecast.bytes_per_hour = estimate.per_hour as u64;
            forecast.observed_ms = whole_ms(estimate.observed);
            Some(forecast)
        };
        RESOURCES.into_iter().zip(&self.trends).filter_map(forecast).collect()
    }
}

/// Takes a sample of each resource.
pub(crate) async fn sample(node: MonitoredNode<'_>) {
    if node.service.write_conditions().is_importing {
        // An import ends by itself, so its growth is no trend.
        node.reliability.state().forecaster = Forecaster::new();
        return;
    }
    let free_bytes = node.consensus.free_bytes().await;
    let space = node.consensus.read(Store::space);
    let below = |limit: u64, used: u64| Headroom { left: limit as f64 - used as f64, limit };
    let disk = node.consensus.storage().zip(free_bytes).map(|(storage, free)| {
        let (held, needed) = storage.space_held_and_needed(space.bytes);
        Headroom { left: free as f64 + held as f64 - needed as f64, limit: 0 }
    });
    let memory = node.service.load().memory_bytes_max.zip(memory_bytes_used());
    let memory = memory.map(|(limit, used)| below(limit / 100 * MEMORY_SHED_PERCENT, used));
    let quota = Some(below(space.quota_bytes, space.bytes));
    node.reliability.state().forecaster.record([quota, disk, memory]);
}

impl Reliability {
    /// The slow voters, the resources of this node that run out, and its preferred zone.
    pub fn warnings(&self, consensus: &Consensus) -> Warnings {
        let slow = consensus.slow_voters().into_iter().map(|(id, found)| {
            let mut slow = SlowVoter::default();
            (slow.id, slow.part) = (id, found.part.as_str().to_owned());
            [slow.recent_ms, slow.usual_ms, slow.peers_ms] =
                [found.recent_us, found.usual_us, found.peers_us]
                    .map(|us| milliseconds(Duration::from_micros(us)));
            slow
        });
        let others = consensus.voters_with_other_preference().into_iter();
        let mut warnings = Warnings::default();
        warnings.slow = slow.collect();
        warnings.forecasts = self.state().forecaster.forecasts();
        warnings.preferred_zone = consensus.preferred_zone().map(str::to_owned);
        warnings.other_preference =
            others.filter_map(|id| MemberNames::of(&consensus.status()).owned(id)).collect();
        warnings
    }
}
