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
pub const RESOURCES: [Resource; 3] = [Resource::Quota, Resource::Disk, Resource::Memory];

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
            Some(Forecast {
                resource: resource.to_string(),
                runs_out_in_ms: whole_ms(estimate.runs_out_in),
                left_bytes: estimate.left as u64,
                bytes_per_hour: estimate.per_hour as u64,
                observed_ms: whole_ms(estimate.observed),
            })
        };
        RESOURCES.into_iter().zip(&self.trends).filter_map(forecast).collect()
    }
}

/// The warnings of a node with these forecasts.
pub(crate) fn report(replica: &Replica, cluster: &Cluster, forecasts: Vec<Forecast>) -> Warnings {
    let placement = cluster.placement();
    let slow = placement.slow_voters.into_iter().map(|(id, found)| {
        let [recent_ms, usual_ms, peers_ms] = [found.recent_us, found.usual_us, found.peers_us]
            .map(|us| milliseconds(Duration::from_micros(us)));
        SlowVoter { id, part: found.part.as_str().to_owned(), recent_ms, usual_ms, peers_ms }
    });
    let others = placement.voters_with_other_preference.into_iter();
    Warnings {
        slow: slow.collect(),
        forecasts,
        options: option_differences::of(replica, cluster),
        preferred_zone: placement.preferred_zone,
        other_preference: others
            .filter_map(|id| MemberNames::of(&cluster.status()).owned(id))
            .collect(),
    }
}
