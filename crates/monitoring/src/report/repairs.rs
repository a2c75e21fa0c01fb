//! The repairs of this node, in the form of the API.

use mainstay_api::{RepairEvent, Repairs};

/// What the node's repair is doing, with at most `limit` events.
#[must_use]
pub fn repairs_report(repairs: &mainstay_repair::Repairs, limit: usize) -> Repairs {
    let status = repairs.status();
    let mut report = Repairs::default();
    repairs.mode().as_str().clone_into(&mut report.mode);
    (report.phase, report.detail) = (status.phase.as_str().to_owned(), status.text);
    report.kept_files = u32::try_from(repairs.kept_files()).unwrap_or(u32::MAX);
    for stored in repairs.events(limit) {
        let mut event = RepairEvent::default();
        (event.at_ms, event.step, event.text) = (stored.wall_ms, stored.step, stored.text);
        report.events.push(event);
    }
    report
}
