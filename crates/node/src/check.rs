//! Finds what would stop a node at its start, without starting it.
//!
//! It opens what `lifecycle` opens, with the same functions, and changes no file. It also reads the
//! archive, and in a bucket creates and deletes one object. It does not read the log or ask other nodes.

use std::{error::Error, io, path::Path, sync::Arc};

use mainstay_consensus::{BootstrapMode, StartError};
use mainstay_disaster_recovery::{Archive, EncryptedStore, TimeLines, store_url::Location};
use mainstay_etcd_migration::data_dir::{ConversionError, DataDirKind, inspect, layout::Layout};
use mainstay_monitoring::Reliability;
use mainstay_storage::NodeRecord;
use mainstay_tls::{Certificates, TlsError, is_trusted_as_client};
use mainstay_world::{
    Buggify, DataDirError, DataDirLock, Disk, MemoryHistory, Net, ReadOnlyDisk, RealNet, Scope,
    World, with_causes,
};
use rustix::fs::{Access, access};

use crate::{
    config::{Config, EtcdData},
    join::join_user,
    listeners::{Listeners, bind_probes},
    removed_node::rejoins_if_removed,
    run_error::RunError,
    sole_member::founds_by_default,
    tls::{NodeTls, client_net},
    wiring::{archive, etcd_data, sites},
};

/// Checks the data directory, files and addresses that `config` names. The addresses are not
/// checked while a node or an etcd runs on that directory, because it uses them.
///
/// # Errors
/// The first error with which [`run`](crate::run) would refuse to start.
pub async fn check(config: &Config) -> Result<(), RunError> {
    Scope::production().run(Box::pin(open_all(config))).await
}

/// Whether `data_dir` belongs to a node that its cluster has removed. It is `false` for a directory that
/// cannot be read; starting a node there reports why.
pub async fn was_removed(data_dir: &Path) -> bool {
    let Ok(disk) = ReadOnlyDisk::start(data_dir, "check", Arc::new(|_bytes| {})) else {
        return false;
    };
    let disk: Arc<dyn Disk> = Arc::new(disk);
    matches!(NodeRecord::load(&disk).await, Ok(Some(record)) if record.removed)
}

async fn open_all(config: &Config) -> Result<(), RunError> {
    let (data_dir, layout) = (&config.data_dir, etcd_data::layout(config)?);
    let directory = &layout.node_dir(data_dir);
    let existing = nearest_writable(directory)?;
    let mut is_running =
        matches!(DataDirLock::take_existing(directory), Err(DataDirError::InUse { .. }));
    let disk = ReadOnlyDisk::start(existing, "check", Arc::new(|_bytes| {}))
        .map_err(|source| RunError::Disk { directory: directory.display().to_string(), source })?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    // Where the node's directory is missing, the one above it has no files of a node either.
    let kind = match layout {
        // It had passed these checks before its files began to move.
        Layout::PartlyMoved => Ok(None),
        _ if !data_dir.exists() => Ok(Some(DataDirKind::Native)),
        _ => inspect(data_dir, &disk, config.etcd_data == EtcdData::Convert).await.map(Some),
    };
    match kind {
        Ok(None | Some(DataDirKind::Unconverted)) => {}
        Err(ConversionError::InUse { .. }) => is_running = true,
        Err(refusal) => return Err(refusal.into()),
        Ok(Some(DataDirKind::Native | DataDirKind::Converted)) => {
            let record =
                if existing == directory { NodeRecord::load(&disk).await } else { Ok(None) };
            check_identity(config, record.map_err(StartError::from)?)?;
        }
    }

    let net: Arc<dyn Net> = Arc::new(RealNet);
    let tls = NodeTls::open(config, &net)?;
    check_peer_certificate(config)?;
    for listener in config.security.client.iter().chain(&config.security.peer) {
        listener.files.check_revocation_lists()?;
    }
    let mut world = World {
        log_disk: Arc::clone(&disk),
        snapshot_disk: disk,
        net: client_net(config, net)?,
        history: Arc::new(MemoryHistory::default()),
        archive: archive::open_store(config, None, None)?,
        buggify: Buggify::none(),
    };
    Reliability::open(config.name.clone(), config.reliability.clone(), &mut world)?;
    sites::witness_user(config)?;
    check_archive(config, &world).await?;
    if config.birth.join_url().is_some() {
        join_user(config.join_user_file.as_deref())?;
    }
    if !is_running {
        let _bound = Listeners::bind_with_tls(&RealNet, config, &tls).await?;
        bind_probes(&RealNet, config, &tls).await?;
    }
    Ok(())
}

/// Peers usually trust the same authorities, so they would refuse a certificate that this node refuses.
fn check_peer_certificate(config: &Config) -> Result<(), TlsError> {
    let security = &config.security;
    let checked = security.peer.as_ref().filter(|peer| peer.certificates != Certificates::NotAsked);
    match checked.map(|peer| security.files_to_dial_peers(peer)) {
        Some(files) if !is_trusted_as_client(&files) => Err(TlsError::Unusable {
            file: files.certificate.unwrap_or_default(),
            why: "peers would refuse it: no authority in peer_trusted_ca_file has issued it for \
                  clients and servers, or it has expired or was revoked"
                .to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Checks that this user can read the archive with the node's keys, and write to it.
async fn check_archive(config: &Config, world: &World) -> Result<(), RunError> {
    let (Some(options), Some(store)) = (&config.archive, &world.archive) else { return Ok(()) };
    let failed = |error: &dyn Error| RunError::ArchiveCheck {
        location: store.location().to_owned(),
        why: with_causes(error),
    };
    let store = EncryptedStore::around(Arc::clone(store), options.keys());
    let archive = Archive::new(store, 0).without_retries();
    // A test object would create the directory, which would then belong to whoever runs the check.
    if let Ok(Location::Directory(path)) = Location::parse(&options.url) {
        let existing = nearest_existing(&path);
        let access = access(existing, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK);
        access.map_err(|errno| {
            let why = format!(
                "this user cannot write to {}: {}",
                existing.display(),
                io::Error::from(errno)
            );
            failed(&io::Error::other(why))
        })?;
    } else {
        archive.check_create_only().await.map_err(|error| failed(&error))?;
    }
    TimeLines::read(&archive).await.map(drop).map_err(|error| failed(&error))
}

fn nearest_existing(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

/// `directory`, or the nearest one above it that exists; an error if this user cannot write there.
fn nearest_writable(directory: &Path) -> Result<&Path, DataDirError> {
    let existing = nearest_existing(directory);
    if !existing.is_dir() {
        return Err(DataDirError::NotADirectory { path: existing.to_owned() });
    }
    access(existing, Access::WRITE_OK | Access::EXEC_OK).map_err(|errno| {
        DataDirError::NotWritable { path: directory.to_owned(), source: io::Error::from(errno) }
    })?;
    Ok(existing)
}

fn check_identity(config: &Config, record: Option<NodeRecord>) -> Result<(), StartError> {
    match record {
        Some(record) if record.removed && rejoins_if_removed(config) => Ok(()),
        Some(record) if record.name != config.name => {
            Err(StartError::OtherNode { directory: record.name, wanted: config.name.clone() })
        }
        Some(record) if record.removed => Err(StartError::Removed),
        None if config.birth == BootstrapMode::Resume && !founds_by_default(config) => {
            Err(StartError::NoCluster)
        }
        Some(_) | None => Ok(()),
    }
}
