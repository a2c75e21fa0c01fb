//! Prepares a data directory that may be etcd's for the start.

use std::sync::Arc;

use mainstay_consensus::{BootstrapMode, Options};
use mainstay_etcd_migration::data_dir::{
    ConversionOptions, DataDirKind, complete, convert, fence, inspect, prepare, refuse_partial,
};
use mainstay_kv::Store;
use mainstay_world::{Disk, Listener, World};

use crate::{
    config::{Config, EtcdData},
    run_error::RunError,
    systemd,
};

/// Refuses a directory in which the node would hide etcd's data. Where it takes the place of a
/// member of etcd, the options that name other members are outdated, and are dropped.
pub(crate) async fn check(
    config: &mut Config,
    disk: &Arc<dyn Disk>,
) -> Result<DataDirKind, RunError> {
    let may_convert = config.etcd_data == EtcdData::Convert;
    let wal_dir = config.etcd_wal_dir.as_deref();
    refuse_partial(&config.data_dir, wal_dir, disk).await?;
    let kind = inspect(&config.data_dir, disk, may_convert).await?;
    if kind == DataDirKind::Converted {
        complete(&config.data_dir, disk).await?;
        fence::raise(&config.data_dir, wal_dir)?;
    }
    if kind != DataDirKind::Native && may_convert {
        config.birth = BootstrapMode::Resume;
    }
    Ok(kind)
}

/// Converts etcd's data if that is due, and fences etcd off. Returns the store that it has written.
pub(crate) async fn convert_if_due(
    config: &Config,
    options: &Options,
    world: &World,
    peer_listener: &mut dyn Listener,
) -> Result<Option<Box<Store>>, RunError> {
    let mut store = None;
    if config.etcd_data == EtcdData::Convert
        && inspect(&config.data_dir, &world.log_disk, true).await? == DataDirKind::Unconverted
    {
        prepare(&config.data_dir)?;
        let conversion = ConversionOptions {
            data_dir: config.data_dir.clone(),
            wal_dir: config.etcd_wal_dir.clone(),
            disk: Arc::clone(&world.snapshot_disk),
            net: Arc::clone(&world.net),
            record: options.member_record(0),
            settings: options.settings.clone(),
            is_forced_alone: config.force_new_cluster,
            // Otherwise systemd would end the node while it waits for the other members.
            on_waiting: || systemd::notify(systemd::SystemdState::Converting),
        };
        store = convert(conversion, peer_listener).await?;
    }
    // Also without data of etcd: one that returned with the same flags would found an empty cluster.
    if config.etcd_data == EtcdData::Convert {
        fence::raise(&config.data_dir, config.etcd_wal_dir.as_deref())?;
    }
    Ok(store.map(Box::new))
}
