//! The metrics of the archive, the site and the restore drills, on nodes that have them.

use mainstay_api::{BackupPoint, DrillPoint};

use super::page::{Page, seconds};
use crate::{
    node::Node,
    report::{archive_status, site_status},
};

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    drills(node, page);
    let Some(sites) = &node.sites else { return };
    let (backup, site) = (archive_status::of(node), site_status::of(sites));
    page.part(&backup);
    let help = "Whether the last attempt to use the archive failed";
    page.gauge("mainstay_archive_failing", help, backup.trouble.is_some());
    let segment = sites.archiver().status().newest_segment;
    page.gauge(
        "mainstay_archive_segment",
        "The sequence number of the latest upload to the archive",
        segment,
    );
    let time = |point: Option<BackupPoint>| seconds(point.map_or(0, |point| point.time_ms));
    let help = "The Unix time from which every later moment can be restored";
    page.gauge("mainstay_archive_restorable_from_seconds", help, time(backup.oldest));
    let help = "The Unix time of the newest write that can be restored";
    page.gauge("mainstay_archive_restorable_to_seconds", help, time(backup.newest));

    page.part(&site);
    let help = "Alarms that mainstay dr status shows";
    page.gauge("mainstay_site_alarms", help, site.alarms.len() as u64);
    let rto_ms = site.history.iter().rev().find_map(|event| event.rto_ms).unwrap_or(0);
    let help = "How long writes paused when this site last became the primary";
    page.gauge("mainstay_site_last_rto_seconds", help, seconds(rto_ms));
}

/// These are missing until the first drill of this node.
fn drills(node: &Node, page: &mut Page<'_>) {
    let drills = node.reliability.drills.newest(usize::MAX);
    let Some(latest) = drills.first() else { return };
    let help = "Whether the latest restore drill of this node failed";
    page.gauge("mainstay_restore_drill_failed", help, latest.error.is_some());
    let mut successes = drills.iter().filter(|drill| drill.error.is_none());
    let Some(success) = successes.clone().next() else { return };
    let newest = successes.find(|drill| drill.point() == DrillPoint::Newest).unwrap_or(success);
    let (began, help) = (
        seconds(success.started_ms),
        "When the latest successful restore drill of this node began",
    );
    page.gauge("mainstay_restore_drill_success_timestamp_seconds", help, began);
    let help = "How long the latest successful drill took to restore the newest state";
    page.gauge("mainstay_restore_drill_duration_seconds", help, seconds(newest.restore_ms));
    let help = "Seconds of writes that a restore would have lost in the latest restore drill";
    page.gauge("mainstay_restore_drill_lost_seconds", help, seconds(newest.lost_ms));
}
