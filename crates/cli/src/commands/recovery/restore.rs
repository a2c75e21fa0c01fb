//! `mainstay restore`: makes a new cluster of any point of an archive, or of a saved snapshot.
//!
//! The steps that it shares with `recover` are in `new_cluster`.

mod etcd_database;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use mainstay_disaster_recovery::{
    ClusterName, Destination, EncryptionKeys, Loss, OwnArchive, ProgressReporter, RestoreSource,
    RestoreTarget, RestoredCluster, Sources, ValueScratch, Wanted,
    quorum_loss::{QuorumRecovery, RecoveryError},
};
use mainstay_etcd_migration::data_dir::{fence, layout::find_node_dir};
use mainstay_world::{DataDirError, with_causes};

use crate::{
    commands::recovery::{
        backup::KeyFileArgument,
        new_cluster::{Request, source},
        original_node::{OriginalNode, OriginalNodeArguments},
        progress_bar::RecoveryProgressBar,
        recover::read_directories,
    },
    exit::{CommandRefused, Exit, UsageError},
    flags::point_in_time::parse_point_in_time,
    output::{Output, confirmation::check_can_ask, error_report},
};

#[derive(Debug, Args)]
#[command(
    after_help = "The archive stays as it is, and so does the old cluster unless --config names one \
    of its nodes.\nThen start the new node and let others join it.\ndocs/runbook/restored-cluster.md has the whole procedure."
)]
pub(crate) struct RestoreArguments {
    /// The archive, by its URL or directory, or a file of `mainstay` or `etcdctl snapshot save`
    /// [default: the archive of --config]
    #[arg(long, value_name = "URL|FILE", required_unless_present = "config")]
    from: Option<String>,
    /// Whose archive to take, if unrelated clusters have one there: an id, or a directory name
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterName>,
    /// The state at this revision [default: the newest]
    #[arg(long, value_name = "REVISION", conflicts_with = "time")]
    revision: Option<u64>,
    /// The state at this time, such as 2026-12-19T17:30:00Z or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_point_in_time)]
    time: Option<u64>,
    #[command(flatten)]
    key_file: KeyFileArgument,
    #[command(flatten)]
    node: OriginalNodeArguments,
    /// Where the new cluster's first node gets its data directory [default: that of --config]
    #[arg(long, value_name = "DIR", required_unless_present_any = ["dry_run", "config"])]
    into: Option<PathBuf>,
    /// What to call that node [default: as DIR]
    #[arg(long)]
    name: Option<String>,
    /// Restore everything, show what it is, and keep nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Go on although writes are given up that --revision, --time or a file does not account for, or
    /// access that was taken away comes back
    #[arg(long)]
    accept_loss: bool,
    /// Leave most processor time to other processes; restore drills do that
    #[arg(long, hide = true)]
    low_priority: bool,
}

/// Where and which state to restore.
#[derive(Debug)]
pub(crate) struct WantedState {
    /// The URL or directory of an archive, or a saved file.
    pub(crate) from: String,
    pub(crate) cluster: Option<ClusterName>,
    pub(crate) revision: Option<u64>,
    pub(crate) time: Option<u64>,
    pub(crate) keys: EncryptionKeys,
}

impl WantedState {
    /// Reads the time lines of the archive, or the state in the file.
    pub(crate) async fn open(
        &self,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> anyhow::Result<Wanted> {
        if fence::hides(Path::new(&self.from)) {
            let why = "that is a directory of Mainstay, where etcd's database gets no writes and is \
                no backup; save the present state with `mainstay snapshot save`, or use `mainstay \
                recover` on the directory";
            return Err(CommandRefused(why.to_owned()).into());
        }
        let (cluster, target) = (self.cluster, target(self.revision, self.time));
        match RestoreSource::find(&self.from, &self.keys).await? {
            RestoreSource::Archive(lines) => Ok(Wanted::Archive { lines, cluster, target }),
            RestoreSource::File(_path) if target != RestoreTarget::Newest => {
                let why = "a file has one state only: leave out --revision and --time, or give an \
                    archive with --from";
                Err(UsageError(why.to_owned()).into())
            }
            RestoreSource::File(path) => {
                let reading = RestoredCluster::of_file(
                    &path,
                    &self.keys,
                    etcd_database::read,
                    scratch,
                    progress,
                );
                // Boxed, because the future contains a whole store.
                Ok(Wanted::Saved(Box::new(Box::pin(reading).await?)))
            }
        }
    }
}

/// The point that the flags `--revision` and `--time` name.
pub(super) const fn target(revision: Option<u64>, time: Option<u64>) -> RestoreTarget {
    match (revision, time) {
        (Some(revision), _) => RestoreTarget::Revision(revision),
        (None, Some(time)) => RestoreTarget::Time(time),
        (None, None) => RestoreTarget::Newest,
    }
}

pub(crate) async fn run(arguments: RestoreArguments, output: Output) -> anyhow::Result<Exit> {
    check_can_ask(output, arguments.yes, arguments.dry_run)?;
    if arguments.low_priority {
        mainstay_world::lower_priority();
    }
    let node = arguments.node.read(&arguments.key_file)?;
    let (mut destination, mut name) = (node.destination(arguments.into.clone())?, arguments.name);
    if let Some((directory, its_name)) = waiting_node(arguments.into.as_deref()).await {
        (destination, name) = (Some(directory), name.or(Some(its_name)));
    }
    if let Some(destination) = &destination {
        // A dry run may look at the archive of a node that is still running.
        let needs_node_stopped = matches!(destination, Destination::InPlace(_));
        if !(arguments.dry_run && needs_node_stopped) {
            destination.check()?;
        }
    }
    let Some(from) = arguments.from.or(node.archive.clone()) else {
        let why = "the configuration file names no archive; give one, or a saved file, with --from";
        return Err(UsageError(why.to_owned()).into());
    };
    let RestoreArguments { cluster, revision, time, dry_run, yes, accept_loss, .. } = arguments;
    let state = WantedState { from, cluster, revision, time, keys: node.keys.clone() };
    let (is_configured, progress) =
        (arguments.into.is_none(), Arc::new(RecoveryProgressBar::default()));
    let request = Request {
        node,
        destination,
        is_configured,
        name,
        dry_run,
        yes,
        accept_loss,
        output,
        progress,
    };
    if is_configured && !dry_run {
        check_old_cluster_is_stopped(&request.node).await?;
    }
    let (sources, unread) = Box::pin(sources(&state, &request)).await?;
    // Reading a second state takes as long as the restore, and cannot matter once a loss is accepted.
    let mut newest_auth = None;
    if sources.wanted.is_point_chosen() && !accept_loss {
        newest_auth =
            Box::pin(sources.newest_archived_auth(request.scratch(), &request.progress)).await;
        if newest_auth.is_none() {
            let directory = Box::pin(own_directory(&request)).await;
            newest_auth = directory.ok().flatten().map(|directory| directory.auth());
        }
    }
    let archive_url = request.node.archive.as_deref().unwrap_or(&state.from);
    let has_url = request.node.archive.is_some() || !matches!(sources.wanted, Wanted::Saved(_));
    let mut planned = request.plan(sources, has_url.then_some(archive_url)).await?;
    planned.plan.losses.extend(unread);
    if let Some(newest) = &newest_auth {
        planned.plan.compare_access(newest);
    }
    let restored = planned.plan.state();
    request.show(&planned, &source::text(restored))?;
    let (document, headline) =
        (source::json(restored), format!("Restored: {}.\n", source::point(restored)));
    request.carry_out(planned, document, &headline).await
}

/// The directory `into` and the name of its node, if that node was started and is in no cluster. So it
/// holds no data, as when the node waits beside the archive of a lost cluster.
async fn waiting_node(into: Option<&Path>) -> Option<(Destination, String)> {
    let directory = Destination::InPlace(find_node_dir(into?).ok()?);
    let node = directory.present_node().await.filter(|node| node.cluster_id == 0)?;
    Some((directory, node.name))
}

/// A node cannot start as the first one of a new cluster while its old peers run, and those may still
/// acknowledge writes.
async fn check_old_cluster_is_stopped(node: &OriginalNode) -> Result<(), CommandRefused> {
    let running = node.old_members(None).await.running;
    if running.is_empty() {
        return Ok(());
    }
    let running: Vec<_> =
        running.iter().map(|it| format!("{} ({})", it.name, it.address)).collect();
    Err(CommandRefused(format!(
        "other nodes of the old cluster are still running: {}. Nothing was done. Stop them first, or \
         write the new cluster to another directory with --into",
        running.join(", ")
    )))
}

/// Opens the wanted source, the node's own archive if that is another one, and the node's directory.
/// Also returns the loss if that directory matters and cannot be read.
async fn sources(
    state: &WantedState,
    request: &Request,
) -> anyhow::Result<(Sources, Option<Loss>)> {
    let Request { node, destination, progress, .. } = request;
    let wanted = state.open(request.scratch(), progress).await?;
    let url = node.archive.as_deref();
    let archive = match &wanted {
        Wanted::Archive { lines, .. } if url.is_none_or(|url| url == state.from) => {
            OwnArchive::Read(lines.clone())
        }
        Wanted::Saved(saved) => {
            OwnArchive::read(url, saved.original_archive().as_ref(), &node.keys).await
        }
        _ => OwnArchive::read(url, None, &node.keys).await,
    };
    let mut replaced_cluster = None;
    if let Some(destination) = destination {
        replaced_cluster =
            destination.present_node().await.map(|it| it.cluster_id).filter(|id| *id != 0);
    }
    let read = if wanted.is_point_chosen() { Ok(None) } else { own_directory(request).await };
    let (directories, unread) = match read {
        Ok(directories) => (directories, None),
        Err(error) => (None, Some(Loss::UnknownDirectory { why: with_causes(&error) })),
    };
    Ok((Sources { wanted, directories, archive, replaced_cluster, site: node.site() }, unread))
}

/// The directory that the new cluster replaces, which may have later writes than the archive. `None` if
/// it has no data, or if a dry run finds its node running.
async fn own_directory(request: &Request) -> Result<Option<QuorumRecovery>, RecoveryError> {
    let Some(destination @ Destination::InPlace(path)) = &request.destination else {
        return Ok(None);
    };
    if destination.present_node().await.is_some_and(|node| node.cluster_id == 0) {
        return Ok(None);
    }
    let paths = std::slice::from_ref(path);
    match read_directories(paths, request.accept_loss, &request.progress).await {
        Err(error) if error.is_without_data() => Ok(None),
        Err(RecoveryError::Directory(why @ DataDirError::InUse { .. })) if request.dry_run => {
            let text = format!("the node's data directory is not compared: {why}");
            error_report::note(&text, request.output);
            Ok(None)
        }
        read => read.map(Some),
    }
}
