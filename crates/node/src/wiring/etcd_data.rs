//! Starts a node in a data directory that may be etcd's.

use std::sync::Arc;

use mainstay_consensus::{BootstrapMode, Consensus, MemberRecord, Options};
use mainstay_etcd_migration::data_dir::{
    ConversionOptions, DataDirKind, complete, convert, fence, inspect, prepare, refuse_partial,
};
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

/// Starts consensus, after converting etcd's data if that is due, and fencing etcd off.
pub(crate) async fn start_consensus(
    config: &Config,
    options: Options,
    world: World,
    mut peer_listener: Box<dyn Listener>,
) -> Result<Consensus, RunError> {
    let mut store = None;
    if config.etcd_data == EtcdData::Convert
        && inspect(&config.data_dir, &world.log_disk, true).await? == DataDirKind::Unconverted
    {
        prepare(&config.data_dir)?;
        let Options { name, peer_address, client_urls, zone, site, version, settings, .. } =
            options.clone();
        let record = MemberRecord {
            name,
            peer_address,
            client_urls,
            zone,
            site,
            version,
            ..Default::default()
        };
        let conversion = ConversionOptions {
            data_dir: config.data_dir.clone(),
            wal_dir: config.etcd_wal_dir.clone(),
            disk: Arc::clone(&world.snapshot_disk),
            net: Arc::clone(&world.net),
            record,
            settings,
            is_forced_alone: config.force_new_cluster,
            // Otherwise systemd would end the node while it waits for the other members.
            on_waiting: || systemd::notify(systemd::SystemdState::Converting),
        };
        store = convert(conversion, peer_listener.as_mut()).await?;
    }
    // Also without data of etcd: one that returned with the same flags would found an empty cluster.
    if config.etcd_data == EtcdData::Convert {
        fence::raise(&config.data_dir, config.etcd_wal_dir.as_deref())?;
    }
    Ok(Consensus::start_with_store(options, world, peer_listener, store).await?)
}
