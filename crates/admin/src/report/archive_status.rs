//! The state of the archive, and the stored rules of it and of the pair of sites.

use mainstay_api::{Backup, BackupPoint, BackupRange, PairSite, PairStatus};
use mainstay_disaster_recovery::{ArchiveStatus, Archiver, RestorePoint};
use mainstay_monitoring::option_differences;
use mainstay_world::{wall_clock_ms, whole_ms};

use crate::node::Node;

/// The archive as this node sees it.
pub(crate) fn of(node: &Node) -> Backup {
    let archiver = node.archiver();
    let status = archiver.map(Archiver::status).unwrap_or_default();
    let ArchiveStatus { oldest, newest_base, .. } = status;
    Backup {
        archive: archiver.map(|archiver| archiver.location().to_owned()),
        url: node.archive.as_ref().map(|archive| archive.url.clone()),
        keys: key_names(node),
        chain: (status.chain != 0).then(|| format!("{:016x}", status.chain)),
        cluster_id: node.cluster.history_id(),
        archives: status.archives,
        oldest: oldest.map(point),
        newest: status.newest_restorable().map(point),
        earlier: status.earlier.iter().map(range).collect(),
        audit_age_ms: status.inventory_taken_at.map(|at| whole_ms(at.elapsed())),
        newest_base: newest_base.map(point),
        lag_ms: status.lag.as_secs_f64() * 1000.0,
        log_bytes: archiver.map_or(0, Archiver::unarchived_bytes),
        log_bytes_max: archiver.map_or(0, |archiver| archiver.log_bytes_max()),
        failures: status.failures,
        gaps: status.gaps,
        trouble: status.error,
        successor: status.end.map(|end| end.successor),
    }
}

/// The entries of the node's key file, first the one that writes.
fn key_names(node: &Node) -> Vec<String> {
    let Some(archive) = &node.archive else { return Vec::new() };
    let (mut keys, pair) = (archive.key_names.clone(), node.replica.gate().pair());
    if let Some(in_use) = pair.rules.key_overriding_clear(&keys) {
        keys.retain(|key| key != in_use);
        keys.insert(0, in_use.to_owned());
    }
    keys
}

/// Looks at the archive, if there is one.
pub(super) async fn take_inventory(node: &Node) {
    if let Some(archiver) = node.archiver() {
        archiver.take_inventory().await;
    }
}

fn range([oldest, newest]: &[RestorePoint; 2]) -> BackupRange {
    BackupRange { oldest: point(*oldest), newest: point(*newest) }
}

/// A point of the archive as the API reports it.
pub(crate) fn point(point: RestorePoint) -> BackupPoint {
    BackupPoint {
        time_ms: point.wall_ms,
        revision: point.state.map(|state| state.revision),
        sequence: point.sequence,
        log_index: point.position.index,
    }
}

/// What is wrong with the archive, as a sentence for health checks.
pub(super) fn problem(archiver: &Archiver) -> Option<String> {
    archiver.status().alarm.map(|alarm| format!("{alarm}; see mainstay backup status"))
}

/// The rules as this node has them.
pub(super) fn pair(node: &Node) -> PairStatus {
    let (replica, cluster, sites) = (&node.replica, &node.cluster, node.sites.as_ref());
    let pair = replica.gate().pair();
    let rules = pair.rules.clone();
    let paused_until_ms = sites.and_then(|sites| sites.observations().witness.paused_until_ms);
    let sites = rules.sites.into_iter().map(|stored| {
        let mut site = PairSite::default();
        (site.name, site.cluster_id) = (stored.name, stored.cluster_id);
        site
    });
    let mut status = PairStatus::default();
    status.stored = pair.version > 0;
    status.is_primary = replica.primary_epoch().is_ok();
    status.node = cluster.own_record().name;
    status.sites = sites.collect();
    status.archive = rules.agreed.archive;
    status.archive_keys = pair.rules.archive_keys().unwrap_or_default();
    status.archive_ack = rules.archive_ack.as_str().to_owned();
    status.archive_days = rules.archive_days;
    status.archive_daily_days = rules.archive_daily_days;
    status.witness_cluster_id = rules.witness.as_ref().and_then(|witness| witness.cluster_id);
    status.witness = rules.witness.map(|witness| witness.endpoints).unwrap_or_default();
    status.failover = pair.rules.failover_in_force().as_str().to_owned();
    status.failover_paused_ms = paused_until_ms.map(|ms| ms.saturating_sub(wall_clock_ms()));
    status.permit_ttl_ms = rules.permit_ttl_ms;
    status.differences = option_differences(replica, cluster);
    status
}
