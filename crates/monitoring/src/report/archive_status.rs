//! The state of the archive for the API, health checks, alerts and the console.

use mainstay_api::{Backup, BackupPoint, BackupRange};
use mainstay_consensus::Cluster;
use mainstay_disaster_recovery::{ArchiveStatus, Archiver, RestorePoint};
use mainstay_world::whole_ms;

/// The archive as this node sees it.
pub fn report(archiver: Option<&Archiver>, cluster: &Cluster) -> Backup {
    let status = archiver.map(Archiver::status).unwrap_or_default();
    let ArchiveStatus { oldest, newest_base, .. } = status;
    Backup {
        archive: archiver.map(|archiver| archiver.location().to_owned()),
        // `GET /v1/backup` adds these two from the configuration.
        url: None,
        keys: Vec::new(),
        chain: (status.chain != 0).then(|| format!("{:016x}", status.chain)),
        cluster_id: cluster.history_id(),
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

fn range([oldest, newest]: &[RestorePoint; 2]) -> BackupRange {
    BackupRange { oldest: point(*oldest), newest: point(*newest) }
}

/// A point of the archive as the API reports it.
pub fn point(point: RestorePoint) -> BackupPoint {
    BackupPoint {
        time_ms: point.wall_ms,
        revision: point.state.map(|state| state.revision),
        sequence: point.sequence,
        log_index: point.position.index,
    }
}

/// What is wrong with the archive, as a sentence for health checks.
pub fn problem(archiver: &Archiver) -> Option<String> {
    archiver.status().alarm.map(|alarm| format!("{alarm}; see mainstay backup status"))
}
