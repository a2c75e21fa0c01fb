//! The repairs of this node, in the form of the API.

use mainstay_api::{RepairEvent, Repairs};
use mainstay_consensus::Consensus;

/// What the node's repair is doing, with at most `limit` events.
#[must_use]
pub fn repairs_report(consensus: &Consensus, limit: usize) -> Repairs {
    let status = consensus.repair_status();
    let mut report = Repairs::default();
    consensus.repair_mode().as_str().clone_into(&mut report.mode);
    (report.phase, report.detail) = (status.phase.as_str().to_owned(), status.text);
    report.kept_files = u32::try_from(consensus.kept_files()).unwrap_or(u32::MAX);
    for stored in consensus.repair_events(limit) {
        let mut event = RepairEvent::default();
        (event.at_ms, event.step, event.text) = (stored.wall_ms, stored.step, stored.text);
        report.events.push(event);
    }
    report
}
