//! The metrics of slow voters, forecasts and the preferred zone.

use std::{fmt, time::Duration};

use mainstay_api::SlowPart;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};
use crate::warnings::RESOURCES;

impl NodeMetricsCollector {
    pub(super) fn warnings(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let (warnings, status) =
            (self.reliability.warnings(&self.replica, &self.cluster), self.cluster.status());
        let slow = [SlowPart::Disk, SlowPart::Links].map(|part| {
            let is_slow =
                warnings.slow.iter().any(|it| it.id == status.node_id && it.part() == part);
            ([("part", part.to_string())], f64::from(is_slow))
        });
        let help = "Whether a part of this voter is much slower than its peers' and than it was";
        page.labelled_gauge(("mainstay_slow", help), slow)?;
        let left = RESOURCES.map(|resource| {
            let forecast = warnings.forecasts.iter().find(|it| it.resource() == resource);
            let left = forecast.map(|it| Duration::from_millis(it.runs_out_in_ms).as_secs_f64());
            ([("resource", resource.to_string())], left.unwrap_or(f64::INFINITY))
        });
        let help = "Time until a resource runs out at the present trend; infinite without one";
        page.labelled_gauge(("mainstay_runs_out_in_seconds", help), left)?;
        let Some(zone) = warnings.preferred_zone else { return Ok(()) };
        let leader = status.leader.and_then(|leader| status.members.get(&leader));
        let is_there = leader.is_some_and(|leader| leader.record.zone == zone);
        let help = "Whether the leader is in the zone that this node prefers";
        page.gauges(&[("mainstay_leader_in_preferred_zone", help, is_there.into())])
    }
}
