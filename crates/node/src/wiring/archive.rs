//! Wires the archive: opens its object store and starts archiving.

use std::{path::Path, sync::Arc};

use mainstay_admin::ArchiveAccess;
use mainstay_consensus::{ArchiveFloor, LocalNode};
use mainstay_disaster_recovery::{
    ArchivedLogCopy, Archiver, ArchiverOptions, EncryptedStore,
    store_url::{Environment, OpenError, open_with_mount_record},
};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;
use mainstay_repair::ArchivedLog;
use mainstay_storage::entry_names::ARCHIVE_DEVICE_FILE;
use mainstay_world::{ObjectStore, World};
use tracing::info;

use crate::{config::Config, fault_injection::FaultInjector};

/// Opens the object store that `config` names, with the credentials that this process has. Makes no
/// call, so an unreachable store does not prevent the node from starting.
/// A node that holds the lock of `node_dir` records the archive's file system there.
pub(crate) fn open_store(
    config: &Config,
    node_dir: Option<&Path>,
    faults: Option<&FaultInjector>,
) -> Result<Option<Arc<dyn ObjectStore>>, OpenError> {
    let Some(archive) = &config.archive else { return Ok(None) };
    let record = node_dir.map(|node_dir| node_dir.join(ARCHIVE_DEVICE_FILE));
    let mut store = open_with_mount_record(&archive.url, &Environment::of_process(), record)?;
    if let Some(faults) = faults {
        store = faults.store(store);
    }
    Ok(Some(store))
}

/// The floor that keeps log entries until they are archived, up to the configured size.
pub(crate) fn floor(config: &Config) -> ArchiveFloor {
    config
        .archive
        .as_ref()
        .map_or_else(ArchiveFloor::default, |archive| ArchiveFloor::new(archive.log_bytes))
}

/// The archive as a source of log entries that are damaged on this node.
pub(crate) fn log_copy(config: &Config, world: &World) -> Option<Arc<dyn ArchivedLog>> {
    let store = EncryptedStore::around(world.archive.clone()?, config.archive.as_ref()?.keys());
    Some(Arc::new(ArchivedLogCopy::new(store)))
}

/// How commands and jobs reach the archive, if there is one.
pub(crate) fn access(config: &Config) -> Option<ArchiveAccess> {
    let archive = config.archive.as_ref()?;
    let node_dir = find_node_dir(&config.data_dir).unwrap_or_else(|_error| config.data_dir.clone());
    Some(archive.access(config.program.clone(), node_dir.join("job")))
}

/// Starts archiving, if the node is configured to.
pub(crate) fn start(
    config: &Config,
    world: &World,
    LocalNode { log, replica, cluster }: &LocalNode,
    floor: ArchiveFloor,
) -> Option<Archiver> {
    let (archive, store) = (config.archive.as_ref()?, world.archive.clone()?);
    info!(archive = store.location(), "every change is archived");
    Some(Archiver::start(ArchiverOptions {
        log: log.clone(),
        replica: replica.clone(),
        cluster: cluster.clone(),
        store: EncryptedStore::following(store, archive.keys(), replica.gate().clone()),
        floor,
        interval: archive.interval,
        buggify: world.buggify.clone(),
    }))
}
