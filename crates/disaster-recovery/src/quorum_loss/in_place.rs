//! The option `force_new_cluster`: a starting node becomes the only member of a new cluster with its
//! data, in its own data directory.
//!
//! The directory may be a mount point and hold files of others, so it cannot be renamed. The new
//! cluster is written into a subdirectory instead, and the files are exchanged in two steps. The
//! subdirectory's name says which step is due, so any later start completes an interrupted exchange:
//!
//! 1. `forced-new`: the node's files move to `before-forced-N`, where they stay.
//! 2. `forced-moving`: the new files move up.
//!
//! The empty file `forced` records that the option has had its effect. It is deleted by the first
//! start without the option. So an option that is left in place does not split the cluster again
//! after others have joined.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::join;
use mainstay_consensus::NewCluster;
use mainstay_storage::is_node_file;
use mainstay_world::{DataDirLock, Net};
use tracing::{info, warn};

use super::{OpenDirectory, QuorumRecovery, RecoveryError, open_directory};
use crate::offline::{ProgressReporter, sync_parent};

const WRITTEN: &str = "forced-new";
const MOVING: &str = "forced-moving";
const BEFORE: &str = "before-forced-";
const MARKER: &str = "forced";

/// The record that identifies a data directory.
const RECORD: &str = "folder";

/// The most directories with earlier files.
const BEFORE_MAX: u32 = 1_000;

/// Why no new cluster was forced.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceError {
    /// Other members are running, and may still have a quorum or regain one.
    #[error(
        "force_new_cluster is refused, because the old cluster may live: {members}. Nothing was \
         changed. If a majority of its nodes can run, start them without the option; otherwise stop \
         every other node first"
    )]
    MembersRun {
        /// Their names and addresses.
        members: String,
    },
    /// The directory belongs to a node of another name.
    #[error(
        "force_new_cluster is refused: the data directory is that of {directory}, and this node is \
         called {wanted}. Nothing was changed; correct the name or the directory"
    )]
    OtherNode {
        /// The name in the directory.
        directory: String,
        /// The configured name.
        wanted: String,
    },
    /// The directory cannot be read, or the new cluster cannot be written.
    #[error(
        "force_new_cluster has failed, and the node's data is unchanged; if its files are damaged, \
         mainstay recover --accept-loss takes what is intact"
    )]
    Recovery(#[from] RecoveryError),
    /// A file cannot be moved, written or deleted.
    #[error(
        "force_new_cluster cannot change the files in {}; nothing is lost, and the next start \
         continues",
        path.display()
    )]
    Files {
        /// The data directory.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
}

/// Completes an interrupted exchange. Every start calls it before it looks at the directory.
///
/// # Errors
/// [`ForceError::Files`].
pub fn resume(data_dir: &Path, _lock: &DataDirLock) -> Result<(), ForceError> {
    exchange(data_dir).map_err(in_directory(data_dir))
}

/// Lets the option have an effect again; for a start without it.
///
/// # Errors
/// [`ForceError::Files`].
pub fn rearm(data_dir: &Path, _lock: &DataDirLock) -> Result<(), ForceError> {
    let marker = data_dir.join(MARKER);
    if !marker.try_exists().map_err(in_directory(data_dir))? {
        return Ok(());
    }
    fs::remove_file(&marker).and_then(|()| sync_parent(&marker)).map_err(in_directory(data_dir))
}

/// Makes the node `name` the only member of a new cluster, unless the previous start had the option,
/// too, or there are no other members. `net` must be without TLS: a member with which
/// no handshake succeeds may still be running.
///
/// # Errors
/// [`ForceError`].
pub async fn force(
    data_dir: &Path,
    _lock: &DataDirLock,
    name: &str,
    net: &Arc<dyn Net>,
) -> Result<(), ForceError> {
    let marker = data_dir.join(MARKER);
    if marker.try_exists().map_err(in_directory(data_dir))? {
        warn!(
            marker = %marker.display(),
            "force_new_cluster has no effect, because an earlier start has used it: remove the \
             option; to use it again, start once without it, or delete the marker"
        );
        return Ok(());
    }
    let progress: Arc<dyn ProgressReporter> = Arc::new(LoggedProgress);
    let Some(recovery) = survey(data_dir, name, &progress).await? else {
        info!("force_new_cluster has nothing to do: this node knows no other member");
        return mark(data_dir).map_err(in_directory(data_dir));
    };
    let (running, unreachable) =
        join(recovery.running_members(net), recovery.unreachable_members(net)).await;
    // A proxy may accept connections at this node's own address.
    let running = running.iter().filter(|member| member.name != name);
    let running: Vec<_> =
        running.map(|member| format!("{} answers at {}", member.name, member.address)).collect();
    if !running.is_empty() {
        return Err(ForceError::MembersRun { members: running.join(", ") });
    }
    for member in unreachable {
        warn!(
            "force_new_cluster cannot tell whether {member} still runs: make sure that it is stopped"
        );
    }
    let old = recovery.report();
    let new = recovery.create_cluster(&data_dir.join(WRITTEN), None, &progress).await?;
    exchange(data_dir).map_err(in_directory(data_dir))?;
    let NewCluster { cluster_id, revision, .. } = new;
    warn!(
        cluster_id,
        old_cluster_id = old.cluster_id,
        revision,
        old_revision = old.revision,
        "force_new_cluster: this node is now the only member of a new cluster; writes that it had \
         not received are lost, and other nodes join with empty data directories"
    );
    Ok(())
}

/// Reads the directory. `None` if it knows no other member.
async fn survey(
    data_dir: &Path,
    name: &str,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<Option<QuorumRecovery>, ForceError> {
    if !data_dir.join(RECORD).try_exists().map_err(in_directory(data_dir))? {
        return Ok(None);
    }
    let reading = open_directory(data_dir, progress).await?;
    let record = reading.directory().clone();
    if record.name != name {
        return Err(ForceError::OtherNode { directory: record.name, wanted: name.to_owned() });
    }
    if record.cluster_id == 0 || reading.last().is_none() {
        return Ok(None);
    }
    let directory =
        OpenDirectory { path: data_dir.to_path_buf(), reading, damage: Vec::new(), _lock: None };
    let recovery = QuorumRecovery::of_open(vec![directory], progress).await?;
    let is_alone = recovery.survivor.members.keys().eq([&record.node_id]);
    Ok((!is_alone).then_some(recovery))
}

/// Does what remains of the exchange, if one has begun.
fn exchange(data_dir: &Path) -> io::Result<()> {
    let (written, moving) = (data_dir.join(WRITTEN), data_dir.join(MOVING));
    if written.try_exists()? {
        let before = before_directory(data_dir)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&before)?;
        sync_parent(&before)?;
        move_node_files(data_dir, &before)?;
        fs::rename(&written, &moving)?;
        sync_parent(&moving)?;
        info!("the node's earlier files stay in {BEFORE}* until you delete them");
    }
    if moving.try_exists()? {
        move_node_files(&moving, data_dir)?;
        mark(data_dir)?;
        fs::remove_dir_all(&moving)?;
        sync_parent(&moving)?;
    }
    Ok(())
}

/// The first directory for earlier files without a complete set of them.
fn before_directory(data_dir: &Path) -> io::Result<PathBuf> {
    for path in (1..=BEFORE_MAX).map(|number| data_dir.join(format!("{BEFORE}{number}"))) {
        if !path.join(RECORD).try_exists()? {
            return Ok(path);
        }
    }
    Err(io::Error::other(format!("there are too many directories {BEFORE}*")))
}

/// Moves the files of a node durably, the record last.
fn move_node_files(from: &Path, to: &Path) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_node_file(&name) {
            names.push(name);
        }
    }
    names.sort_by_key(|name| name == RECORD);
    for name in names {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    sync_parent(&to.join(RECORD))?;
    sync_parent(&from.join(RECORD))
}

fn mark(data_dir: &Path) -> io::Result<()> {
    let marker = data_dir.join(MARKER);
    fs::write(&marker, "")?;
    sync_parent(&marker)
}

fn in_directory(data_dir: &Path) -> impl FnOnce(io::Error) -> ForceError {
    let path = data_dir.to_path_buf();
    move |source| ForceError::Files { path, source }
}

/// Logs the beginning of each step.
struct LoggedProgress;

impl ProgressReporter for LoggedProgress {
    fn begin(&self, what: String, bytes: u64) {
        info!(bytes, "force_new_cluster: {what}");
    }

    fn begin_steps(&self, what: String, steps: u64) {
        info!(steps, "force_new_cluster: {what}");
    }

    fn advance(&self, _bytes: u64) {}

    fn end(&self) {}
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const FILES: [&str; 3] = ["log-00000000000000000001", "vote-00000000000000000001", RECORD];

    /// The content of all files below `directory`, by their relative paths.
    fn contents(directory: &Path) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(directory).expect("lists").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() {
                let inner = contents(&entry.path()).into_iter();
                all.extend(inner.map(|(path, text)| (format!("{name}/{path}"), text)));
            } else {
                all.insert(name, fs::read_to_string(entry.path()).expect("reads"));
            }
        }
        all
    }

    #[test]
    fn an_exchange_is_completed_wherever_it_was_interrupted() {
        let mut renames: Vec<_> =
            FILES.map(|name| (name.to_owned(), format!("{BEFORE}2/{name}"))).into();
        renames.push((WRITTEN.to_owned(), MOVING.to_owned()));
        renames.extend(FILES.map(|name| (format!("{MOVING}/{name}"), name.to_owned())));
        for done in 0..=renames.len() {
            let directory = tempfile::tempdir().expect("a directory");
            let data_dir = directory.path();
            let mut wanted = BTreeMap::from([(MARKER.to_owned(), String::new())]);
            let mut write = |path: &str, text: &str, ends_at: &str| {
                let path = data_dir.join(path);
                fs::create_dir_all(path.parent().expect("has one")).expect("is made");
                fs::write(path, text).expect("is written");
                wanted.insert(ends_at.to_owned(), text.to_owned());
            };
            for name in FILES {
                write(name, "old", &format!("{BEFORE}2/{name}"));
                write(&format!("{WRITTEN}/{name}"), "new", name);
            }
            for stays in [
                "LOCK",
                "secret.key",
                "log-config.yaml",
                "member/snap/db",
                "before-forced-1/folder",
            ] {
                write(stays, "stays", stays);
            }
            fs::create_dir(data_dir.join(format!("{BEFORE}2"))).expect("is made");
            for (from, to) in &renames[..done] {
                fs::rename(data_dir.join(from), data_dir.join(to)).expect("is moved");
            }
            for _start in 0..2 {
                exchange(data_dir).expect("completes");
                assert_eq!(contents(data_dir), wanted, "after {done} renames");
            }
        }
    }
}
