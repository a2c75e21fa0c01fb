//! Metrics of the comparison of state hashes and of the scrub.

use std::{fmt, time::Duration};

use mainstay_repair::ScrubPart;
use mainstay_replica::damage::Damage;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn integrity(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let status = self.cluster.integrity();
        let damaged = Damage::KINDS.iter().map(|kind| {
            let is_damaged = status.damage.iter().any(|damage| damage.kind() == *kind);
            ([("kind", (*kind).to_owned())], f64::from(is_damaged))
        });
        page.labelled_gauge(
            ("mainstay_damaged", "Whether this node has unrepaired damage"),
            damaged,
        )?;
        let passes = self.repairs.verified();
        let verified = ScrubPart::ALL.iter().map(|part| {
            let wall_ms = passes.get(part).map_or(0, |pass| pass.wall_ms);
            ([("part", part.as_str().to_owned())], Duration::from_millis(wall_ms).as_secs_f64())
        });
        let help = "When the scrub last found a part sound; 0 for never since the start";
        page.labelled_gauge(("mainstay_verified_timestamp_seconds", help), verified)?;
        page.gauges(&[(
            "mainstay_confirmed_sequence",
            "The newest sequence at which a majority of voters had this node's hash; 0 for none",
            status.confirmed.map_or(0, |confirmed| confirmed.sequence),
        )])
    }
}
