//! Wires the archive: opens its object store, starts archiving, and reports its status.

use std::sync::Arc;

use mainstay_api::{Backup, BackupPoint, BackupRange};
use mainstay_consensus::{ArchiveFloor, Consensus};
use mainstay_disaster_recovery::{ArchiveStatus, Archiver, ArchiverTask, EncryptedStore, Point};
use mainstay_object_store::{Environment, OpenError, open};
use mainstay_world::{ObjectStore, World, whole_ms};
use tracing::info;

use crate::config::Config;

/// Opens the object store that `config` names, with the credentials that this process has. Makes no
/// call, so an unreachable store does not prevent the node from starting.
pub(crate) fn open_store(config: &Config) -> Result<Option<Arc<dyn ObjectStore>>, OpenError> {
    let Some(archive) = &config.archive else { return Ok(None) };
    let store = open(&archive.url, &Environment::of_process())?;
    Ok(Some(EncryptedStore::around(store, archive.keys())))
}

/// The floor that keeps log entries until they are archived, up to the configured size.
pub(crate) fn floor(config: &Config) -> ArchiveFloor {
    config
        .archive
        .as_ref()
        .map_or_else(ArchiveFloor::default, |archive| ArchiveFloor::new(archive.log_bytes))
}

/// Starts archiving, if the node is configured to.
pub(crate) fn start(
    config: &Config,
    world: &World,
    consensus: &Consensus,
    floor: ArchiveFloor,
) -> Option<Archiver> {
    let (archive, store) = (config.archive.as_ref()?, world.archive.clone()?);
    info!(archive = store.place(), "every change is archived");
    Some(Archiver::start(ArchiverTask {
        consensus: consensus.clone(),
        store,
        floor,
        retention: archive.retention,
        interval: archive.interval,
        buggify: world.buggify.clone(),
    }))
}

/// The archive as this node sees it.
pub(crate) fn report(archiver: Option<&Archiver>, consensus: &Consensus) -> Backup {
    let status = archiver.map(Archiver::status).unwrap_or_default();
    let ArchiveStatus { oldest, newest_base, .. } = status;
    let chain = consensus.site().chain;
    Backup {
        archive: archiver.map(|archiver| archiver.place().to_owned()),
        // `GET /v1/backup` adds these two from the configuration.
        url: None,
        keys: Vec::new(),
        chain: (status.chain != 0).then(|| format!("{:016x}", status.chain)),
        cluster_id: if chain.id == 0 { consensus.status().cluster_id } else { chain.home },
        archives: status.archives,
        oldest: oldest.map(point),
        newest: status.newest_restorable().map(point),
        earlier: status.earlier.iter().map(range).collect(),
        audit_age_ms: status.audited_at.map(|at| whole_ms(at.elapsed())),
        newest_base: newest_base.map(point),
        lag_ms: status.lag.as_secs_f64() * 1000.0,
        log_bytes: archiver.map_or(0, Archiver::unarchived_bytes),
        log_bytes_max: archiver.map_or(0, |archiver| archiver.log_bytes_max()),
        failures: status.failures,
        gaps: status.gaps,
        trouble: status.trouble,
        successor: status.end.map(|end| end.successor),
    }
}

fn range([oldest, newest]: &[Point; 2]) -> BackupRange {
    BackupRange { oldest: point(*oldest), newest: point(*newest) }
}

pub(crate) fn point(point: Point) -> BackupPoint {
    BackupPoint {
        time_ms: point.wall_ms,
        revision: point.state.map(|state| state.revision),
        sequence: point.sequence,
        log_index: point.position.index,
    }
}

/// What is wrong with the archive, as a sentence for health checks.
pub(crate) fn trouble(archiver: &Archiver) -> Option<String> {
    archiver.status().alarm.map(|alarm| format!("{alarm}; see mainstay backup status"))
}
