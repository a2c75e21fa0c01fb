//! What a node says about itself: its facts, and its state in the forms of the API. It judges
//! nothing; the table in `diagnosis` says what follows from each fact.

pub mod archive_status;
pub mod cluster_status;
pub mod detector_status;
pub mod facts;
pub mod integrity_status;
pub mod measurements;
pub mod pair_status;
pub mod repairs;
pub mod site_status;

use mainstay_api::{AllSettings, CertificateReport, Report};
use mainstay_disaster_recovery::Sites;

use crate::MonitoredNode;

/// The numbers of elections and of repair events in a report.
const ELECTIONS_MAX: usize = 100;
const REPAIR_EVENTS_MAX: usize = 50;

/// The body of `GET /v1/node/report`; `free_bytes` is the free space on the disk.
pub fn of(
    node: MonitoredNode<'_>,
    certificates: Vec<CertificateReport>,
    free_bytes: Option<u64>,
) -> Report<AllSettings> {
    let mut report = present_state(node, certificates, free_bytes);
    report.detector = detector_status::of(node.cluster, ELECTIONS_MAX);
    report.repairs = repairs::repairs_report(node.repairs, REPAIR_EVENTS_MAX);
    report
}

/// The same without the failure detector and past events, which no alert depends on.
pub fn present_state(
    node: MonitoredNode<'_>,
    certificates: Vec<CertificateReport>,
    free_bytes: Option<u64>,
) -> Report<AllSettings> {
    let (site, alarms) = node.sites.map(site_status::with_alarms).unzip();
    let facts = facts::all(node, alarms.unwrap_or_default(), &certificates);
    let cluster = cluster_status::of(node, &certificates);
    let mut report = Report::new(cluster, measurements::of(node, certificates, free_bytes));
    (report.facts, report.site) = (facts, site);
    report.backup = archive_status::report(node.sites.map(Sites::archiver), node.cluster);
    report.warnings = node.reliability.warnings(node.replica, node.cluster);
    report.times = detector_status::times(node.cluster);
    report.integrity = integrity_status::of(node.cluster, node.repairs);
    report.repairs = repairs::repairs_report(node.repairs, 0);
    report
}
