//! What a node sees coming: slow voters, and the time until quota, disk or memory runs out.
//!
//! Consensus judges the voters. The monitor samples the headroom of each resource for [`trend`];
//! the samples are kept in memory only.

pub(crate) mod option_differences;
mod trend;

use std::time::Duration;

use mainstay_api::{Forecast, Resource, SlowVoter, Warnings};
use mainstay_consensus::{Cluster, Replica};
use mainstay_world::{Instant, whole_ms};

use self::trend::Trend;
use crate::{member_names::MemberNames, milliseconds};

/// The resources for which there are forecasts.
pub(crate) const RESOURCES: [Resource; 3] = [Resource::Quota, Resource::Disk, Resource::Memory];

/// One sample of a resource, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Headroom {
    pub(crate) left: f64,
    /// The configured limit, 0 if there is none.
    pub(crate) limit: u64,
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

    pub(crate) fn record(&mut self, samples: [Option<Headroom>; RESOURCES.len()]) {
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
    pub(crate) fn forecasts(&self) -> Vec<Forecast> {
        let forecast = |(resource, (trend, _limit)): (Resource, &(Trend, u64))| {
            let estimate = trend.estimate()?;
            let mut forecast = Forecast::default();
            forecast.resource = resource.to_string();
            forecast.runs_out_in_ms = whole_ms(estimate.runs_out_in);
            forecast.left_bytes = estimate.left as u64;
            forecast.bytes_per_hour = estimate.per_hour as u64;
            forecast.observed_ms = whole_ms(estimate.observed);
            Some(forecast)
        };
        RESOURCES.into_iter().zip(&self.trends).filter_map(forecast).collect()
    }
}

/// The warnings of a node with these forecasts.
pub(crate) fn report(replica: &Replica, cluster: &Cluster, forecasts: Vec<Forecast>) -> Warnings {
    let placement = cluster.placement();
    let slow = placement.slow_voters.into_iter().map(|(id, found)| {
        let mut slow = SlowVoter::default();
        (slow.id, slow.part) = (id, found.part.as_str().to_owned());
        [slow.recent_ms, slow.usual_ms, slow.peers_ms] =
            [found.recent_us, found.usual_us, found.peers_us]
                .map(|us| milliseconds(Duration::from_micros(us)));
        slow
    });
    let others = placement.voters_with_other_preference.into_iter();
    let mut warnings = Warnings::default();
    warnings.slow = slow.collect();
    warnings.forecasts = forecasts;
    warnings.options = option_differences::of(replica, cluster);
    warnings.preferred_zone = placement.preferred_zone;
    warnings.other_preference =
        others.filter_map(|id| MemberNames::of(&cluster.status()).owned(id)).collect();
    warnings
}
