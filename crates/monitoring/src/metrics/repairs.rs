//! Metrics of repairs. They come from the local history, since a repair may restart the node.

use std::fmt;

use mainstay_repair::RepairPhase;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn repairs(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let now = self.repairs.status().phase;
        let of =
            |phase: RepairPhase| ([("phase", phase.as_str().to_owned())], f64::from(phase == now));
        page.labelled_gauge(
            ("mainstay_repair_phase", "Whether the repair of this node is in this phase"),
            RepairPhase::ALL.map(of),
        )?;
        let events = self.repairs.event_count();
        page.counters(&[("mainstay_repair_events", "Steps of repairs on this node", events)])
    }
}
