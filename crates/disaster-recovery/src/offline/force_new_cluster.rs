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

use mainstay_consensus::NewCluster;
use mainstay_storage::{NODE_RECORD_FILE as RECORD, entry_names::FORCED_MARKER};
use mainstay_world::{DataDirLock, Net};
use tracing::{info, warn};

use crate::{
    EncryptionKeys, LossNotAccepted, NewClusterPlan, OldMembers, OwnArchive, PlanError,
    ProgressReporter, Sources, ValueScratch, Wanted,
    directory_sync::sync_parent,
    offline::{
        exchange::{self, mark},
        new_directory::Destination,
        quorum_loss::{QuorumRecovery, RecoveryError, open_directory},
    },
};

/// What the option needs to know of the node's configuration.
#[derive(Debug, Clone, Copy)]
pub struct ForcedNode<'a> {
    /// The node's name.
    pub name: &'a str,
    /// Its site, or empty.
    pub site: &'a str,
    /// The URL of its archive, if it has one.
    pub archive: Option<&'a str>,
    /// The keys of that archive.
    pub keys: &'a EncryptionKeys,
}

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
    /// The new cluster would give up writes.
    #[error(
        "force_new_cluster is refused: {}. Nothing was changed; to go on at that price, remove the \
         option and run mainstay recover --accept-loss", .0.reasons()
    )]
    Loss(LossNotAccepted),
    /// The archive has stopped responding.
    #[error("force_new_cluster has failed, and the node's data is unchanged")]
    Plan(#[source] Box<PlanError>),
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

/// Makes `node` the only member of a new cluster, unless the previous start had the option,
/// too, or it is the only member already and its archive has nothing newer. `net` must be without TLS: a
/// member with which no handshake succeeds may still be running.
///
/// # Errors
/// [`ForceError`].
pub async fn force(
    data_dir: &Path,
    _lock: &DataDirLock,
    node: ForcedNode<'_>,
    net: &Arc<dyn Net>,
) -> Result<(), ForceError> {
    let name = node.name;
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
    let do_nothing = || {
        info!("force_new_cluster has nothing to do: this node knows no other member");
        mark(data_dir).map_err(in_directory(data_dir))
    };
    let Some(recovery) = survey(data_dir, name, &progress).await? else { return do_nothing() };
    let old = recovery.report();
    let found = OldMembers { directories: Some(&old), founders: &[] }.probe(net, None).await;
    // A proxy may accept connections at this node's own address.
    let running = found.running.iter().filter(|member| member.name != name);
    let running: Vec<_> = running.map(ToString::to_string).collect();
    if !running.is_empty() {
        return Err(ForceError::MembersRun { members: running.join(", ") });
    }
    for member in found.unreachable {
        warn!(
            "force_new_cluster cannot tell whether {member} still runs: make sure that it is stopped"
        );
    }
    let original = recovery.original_archive();
    let sources = Sources {
        wanted: Wanted::Recovery,
        archive: OwnArchive::read(node.archive, original.as_ref(), node.keys).await,
        directories: Some(recovery),
        replaced_cluster: None,
        site: Some(node.site.to_owned()),
    };
    // This process holds the lock, which a recovery in place would take.
    let staged = Destination::NewDirectory(exchange::staging_directory(data_dir));
    let scratch = ValueScratch::beside(staged.path());
    let plan = NewClusterPlan::choose(sources, scratch, &progress).await;
    let plan = plan.map_err(|error| ForceError::Plan(Box::new(error)))?;
    let is_alone = old.members.iter().map(|it| it.id).eq([old.directories[old.best].node_id]);
    if is_alone && !plan.are_directories_behind() {
        return do_nothing();
    }
    plan.check_loss(false).map_err(ForceError::Loss)?;
    let (old_revision, source) = (plan.state().revision, plan.state().from.clone());
    let creating = plan.create_cluster(&staged, name.to_owned(), &progress);
    let new = Box::pin(creating).await.map_err(RecoveryError::from)?;
    exchange::complete(data_dir).map_err(in_directory(data_dir))?;
    let NewCluster { cluster_id, revision, .. } = new;
    warn!(
        cluster_id,
        old_cluster_id = old.cluster_id,
        revision,
        old_revision,
        source,
        "force_new_cluster: this node is now the only member of a new cluster; writes that neither \
         it nor its archive had received are lost, and other nodes join with empty data directories"
    );
    Ok(())
}

/// Reads the directory. `None` if its node is in no cluster yet.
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
    Ok(Some(QuorumRecovery::of_reader(data_dir.to_path_buf(), reading, progress).await?))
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
