//! The option `force_new_cluster`: a starting node becomes the only member of a new cluster with its
//! data, in its own data directory.
//!
//! The empty file `forced` records that the option has had its effect. It is deleted by the first
//! start without the option. So an option that is left in place does not split the cluster again
//! after others have joined.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::join;
use mainstay_consensus::NewCluster;
use mainstay_storage::{NODE_RECORD_FILE as RECORD, entry_names::FORCED_MARKER};
use mainstay_world::{DataDirLock, Net};
use tracing::{info, warn};

use super::{OpenDirectory, QuorumRecovery, RecoveryError, open_directory};
use crate::offline::{
    ProgressReporter,
    exchange::{self, mark},
    new_cluster::Destination,
    sync_parent,
};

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
    exchange::complete(data_dir).map_err(in_directory(data_dir))
}

/// Lets the option have an effect again; for a start without it.
///
/// # Errors
/// [`ForceError::Files`].
pub fn rearm(data_dir: &Path, _lock: &DataDirLock) -> Result<(), ForceError> {
    let marker = data_dir.join(FORCED_MARKER);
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
    let marker = data_dir.join(FORCED_MARKER);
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
    // This process holds the lock, which a recovery in place would take.
    let staged = Destination::NewDirectory(exchange::staging_directory(data_dir));
    let new = recovery.create_cluster(&staged, None, &progress).await?;
    exchange::complete(data_dir).map_err(in_directory(data_dir))?;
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
        OpenDirectory { path: data_dir.to_path_buf(), reading, damage: Vec::new(), lock: None };
    let recovery = QuorumRecovery::of_open(vec![directory], progress).await?;
    let is_alone = recovery.survivor.members.keys().eq([&record.node_id]);
    Ok((!is_alone).then_some(recovery))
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
