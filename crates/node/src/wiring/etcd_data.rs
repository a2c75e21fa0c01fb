//! Prepares a data directory that may be etcd's for the start.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_consensus::{BootstrapMode, Options};
use mainstay_etcd_migration::data_dir::{
    ConversionOptions, DataDirKind, complete, convert, fence, inspect,
    layout::{self, Layout},
    refuse_log_alone, refuse_undecided,
};
use mainstay_kv::Store;
use mainstay_repair::RepairMode;
use mainstay_storage::is_node_file;
use mainstay_world::{DataDirLock, Disk, LOCK_FILE, Listener, RealDisk, World, check_access};

use crate::{
    config::{Config, EtcdData},
    run_error::RunError,
    sole_member, systemd,
};

/// Where the node's files are, if it has access to them. Nothing is changed.
pub(crate) fn layout(config: &Config) -> Result<Layout, RunError> {
    // Every later step would fail, too, and blame what it was looking for.
    for directory in [config.data_dir.clone(), config.data_dir.join(layout::NODE_DIR)] {
        check_access(&directory, |name| name == LOCK_FILE || is_node_file(name))?;
    }
    refuse_undecided(&config.data_dir)?;
    Ok(Layout::of(&config.data_dir, config.etcd_data == EtcdData::Convert)?)
}

/// Locks the directory of the node's files, and returns it. Files that belong into `member` move
/// there first.
pub(crate) async fn lock_node_dir(config: &Config) -> Result<(PathBuf, DataDirLock), RunError> {
    let (data_dir, mut layout) = (&config.data_dir, layout(config)?);
    if matches!(layout, Layout::ToBeMoved | Layout::PartlyMoved) {
        let lock = DataDirLock::take(data_dir)?;
        if layout == Layout::ToBeMoved {
            sole_member::resume_force(data_dir, &lock)?;
            let disk = start_disk(data_dir, "move-disk")?;
            if inspect_and_fence(config, &disk).await? == DataDirKind::Native {
                fence::raise(data_dir, config.etcd_wal_dir.as_deref())?;
            }
        }
        layout::move_into_member(data_dir)?;
        layout = Layout::InMember;
    }
    let node_dir = layout.node_dir(data_dir);
    let lock = DataDirLock::take(&node_dir)?;
    if layout == Layout::InMember {
        layout::count_start(data_dir);
    }
    Ok((node_dir, lock))
}

/// The disks for the log and for snapshots. A node that repairs its files also restores their
/// directory.
pub(crate) fn start_disks(
    config: &Config,
    node_dir: &Path,
) -> Result<[Arc<dyn Disk>; 2], RunError> {
    let failed = |source| RunError::Disk { directory: node_dir.display().to_string(), source };
    let restored = (config.repair == RepairMode::On).then_some(config.data_dir.as_path());
    let disks = RealDisk::start_pair(node_dir, restored, ["log-disk", "snapshot-disk"]);
    Ok(disks.map_err(failed)?.map(|disk| Arc::new(disk) as _))
}

fn start_disk(node_dir: &Path, thread: &'static str) -> Result<Arc<dyn Disk>, RunError> {
    let failed = |source| RunError::Disk { directory: node_dir.display().to_string(), source };
    Ok(Arc::new(RealDisk::start(node_dir, thread).map_err(failed)?))
}

/// Refuses a directory in which the node would hide etcd's data. Where it takes the place of a
/// member of etcd, the options that name other members are outdated, and are dropped.
pub(crate) async fn check(
    config: &mut Config,
    disk: &Arc<dyn Disk>,
) -> Result<DataDirKind, RunError> {
    let kind = inspect_and_fence(config, disk).await?;
    if kind != DataDirKind::Native && config.etcd_data == EtcdData::Convert {
        config.birth = BootstrapMode::Resume;
    }
    Ok(kind)
}

async fn inspect_and_fence(config: &Config, disk: &Arc<dyn Disk>) -> Result<DataDirKind, RunError> {
    let (data_dir, wal_dir) = (&config.data_dir, config.etcd_wal_dir.as_deref());
    if let Some(wal_dir) = wal_dir {
        refuse_log_alone(data_dir, wal_dir, disk).await?;
    }
    let kind = inspect(data_dir, disk, config.etcd_data == EtcdData::Convert).await?;
    if kind == DataDirKind::Converted {
        complete(data_dir, disk).await?;
        fence::raise(data_dir, wal_dir)?;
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
        fence::check(&config.data_dir)?;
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
        fence_etcd_off(config)?;
    }
    Ok(store.map(Box::new))
}

/// Keeps etcd from starting on this directory; does nothing if the fence is there already.
///
/// A converted directory is fenced before consensus starts. A directory that etcd never used needs the
/// fence too, because an etcd with the same flags would found an empty cluster there. It is fenced after
/// the start, when it has its node record, since a fence without one is taken for a partial copy.
pub(crate) fn fence_etcd_off(config: &Config) -> Result<(), RunError> {
    if config.etcd_data == EtcdData::Convert {
        fence::raise(&config.data_dir, config.etcd_wal_dir.as_deref())?;
    }
    Ok(())
}
