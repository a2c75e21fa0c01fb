//! `mainstay restore`: makes a new cluster of any point of an archive, or of a saved snapshot.
//!
//! The state is restored first. Then the command shows what it is and what the new cluster
//! will be, asks for confirmation unless `--yes` was given, and writes it. The restore itself is in
//! `mainstay_disaster_recovery`.

mod etcd_database;
mod summary;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use mainstay_disaster_recovery::{
    ArchiveFindings, ClusterName, Destination, EncryptionKeys, ProgressReporter, RestoreFailure,
    RestoreSource, RestoreTarget, RestoredCluster, ValueScratch,
};
use mainstay_etcd_migration::data_dir::fence;
use mainstay_node::check_name;

use self::summary::RestorePlan;
use crate::{
    commands::recovery::{
        archive_comparison::ArchiveComparison,
        backup::KeyFileArgument,
        original_node::{OriginalNode, OriginalNodeArguments},
        progress_bar::RecoveryProgressBar,
        recover::confirm,
    },
    exit::{CommandRefused, Exit, UsageError},
    flags::point_in_time::parse_point_in_time,
    output::{
        Output, error_report,
        format::show_write_time,
        stdio::{line, show_json},
    },
};

/// The name of the first node if the directory's name cannot be one.
const NAME_DEFAULT: &str = "n1";

#[derive(Debug, Args)]
#[command(
    after_help = "The archive stays as it is, and so does the old cluster unless --config names one \
    of its nodes.\nThen start the new node and let others join it.\ndocs/guides/restore.md explains what happens to revisions, leases and sessions."
)]
pub(crate) struct RestoreArguments {
    /// The archive, by its URL or directory, or a file of `mainstay` or `etcdctl snapshot save`
    /// [default: the archive of --config]
    #[arg(long, value_name = "URL|FILE", required_unless_present = "config")]
    from: Option<String>,
    /// Whose archive to take, if several clusters have one there: an id, or a directory name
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
    /// Do not ask
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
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
    /// Restores the wanted state.
    pub(crate) async fn restore(
        &self,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> anyhow::Result<RestoredCluster> {
        if fence::hides(Path::new(&self.from)) {
            let why = "that is a directory of Mainstay, where etcd's database gets no writes and is \
                no backup; save the present state with `mainstay snapshot save`, or use `mainstay \
                recover` on the directory";
            return Err(CommandRefused(why.to_owned()).into());
        }
        match RestoreSource::find(&self.from, self.cluster, &self.keys).await? {
            RestoreSource::Archive(archive) => {
                Ok(RestoredCluster::of_archive(&archive, self.target(), scratch, progress).await?)
            }
            RestoreSource::File(_path) if self.target() != RestoreTarget::Newest => {
                let why = "a file has one state only: leave out --revision and --time, or give an \
                    archive with --from";
                Err(UsageError(why.to_owned()).into())
            }
            RestoreSource::File(path) => Ok(RestoredCluster::of_file(
                &path,
                &self.keys,
                etcd_database::read,
                scratch,
                progress,
            )
            .await?),
        }
    }

    const fn target(&self) -> RestoreTarget {
        target(self.revision, self.time)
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
    if output == Output::Json && !arguments.yes && !arguments.dry_run {
        let why = "with --output json nobody is asked: give --dry-run to look, or --yes to do it";
        return Err(UsageError(why.to_owned()).into());
    }
    if arguments.low_priority {
        mainstay_world::lower_priority();
    }
    let node = arguments.node.read(&arguments.key_file)?;
    let destination = node.destination(arguments.into.clone())?;
    if let Some(destination) = &destination {
        // A dry run may look at the archive of a node that is still running.
        let needs_node_stopped = matches!(destination, Destination::InPlace(_));
        if !(arguments.dry_run && needs_node_stopped) {
            destination.check()?;
        }
    }
    if !arguments.dry_run && arguments.into.is_none() {
        check_old_cluster_is_stopped(&node).await?;
    }
    let wanted = wanted_state(&arguments, &node, destination.as_ref()).await?;
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let into = destination.as_ref().map(Destination::path);
    let scratch = into.map_or_else(ValueScratch::temporary, ValueScratch::beside);
    // Boxed, because the futures contain a whole store.
    let restoration = Box::pin(wanted.restore(scratch, &progress)).await;
    let is_point_refused = restoration.as_ref().is_err_and(|error| error.is::<RestoreFailure>());
    if is_point_refused && let Some(hint) = name_all_clusters(&wanted).await {
        error_report::note(&hint, output);
    }
    let mut restoration = restoration?;
    let archive = compare_with_archive(&mut restoration, &wanted, &node).await;
    let plan = RestorePlan {
        restored: restoration.summary().clone(),
        original: restoration.original_archive().cloned(),
        archive,
        destination,
    };
    if output != Output::Json {
        line(plan.text().trim_end())?;
    }
    let Some(destination) = plan.destination.as_ref().filter(|_it| !arguments.dry_run) else {
        if output == Output::Json {
            show_json(&plan.json(None))?;
        }
        return Ok(Exit::Done);
    };
    let question = format!("Make a new cluster in {}", destination.path().display());
    confirm(&question, arguments.yes)?;
    let name = arguments.name.or(node.name()).unwrap_or_else(|| name_for(destination.path()));
    check_name("name", &name)?;
    let new = Box::pin(restoration.create_cluster(destination, name, &progress)).await?;
    match output {
        Output::Json => show_json(&plan.json(Some(&new)))?,
        Output::Simple | Output::Table => {
            let is_configured = arguments.into.is_none();
            line(summary::done(&plan.restored, &new, destination, is_configured).trim_end())?;
        }
    }
    Ok(Exit::Done)
}

/// A node cannot start as the first one of a new cluster while its old peers run, and those may still
/// acknowledge writes.
async fn check_old_cluster_is_stopped(node: &OriginalNode) -> Result<(), CommandRefused> {
    let running = node.running_peers().await;
    if running.is_empty() {
        return Ok(());
    }
    Err(CommandRefused(format!(
        "other nodes of the old cluster are still running: {}. Nothing was done. Stop them first, or \
         write the new cluster to another directory with --into",
        running.join(", ")
    )))
}

/// A list of the clusters in the archive, if it has several. A point that one of them lacks may be in
/// another, as after an earlier recovery.
async fn name_all_clusters(wanted: &WantedState) -> Option<String> {
    // No cluster has the id 0, so all of them count as others.
    let ends = ArchiveFindings::at_url(&wanted.from, 0, &wanted.keys).await.ok()?.others;
    let clusters = ends.iter().map(|end| {
        format!("\n  --cluster {}, last written {}", end.first_chain, show_write_time(end.wall_ms))
    });
    let text = "note: the archive has several clusters, and another one may have this point:";
    (ends.len() > 1).then(|| text.to_owned() + &clusters.collect::<String>())
}

/// The source that the options name. Of several clusters in an archive, the default is that of the node
/// whose files are replaced.
async fn wanted_state(
    arguments: &RestoreArguments,
    node: &OriginalNode,
    destination: Option<&Destination>,
) -> Result<WantedState, UsageError> {
    let Some(from) = arguments.from.clone().or(node.archive.clone()) else {
        let why = "the configuration file names no archive; give one, or a saved file, with --from";
        return Err(UsageError(why.to_owned()));
    };
    let cluster = match (arguments.cluster, destination) {
        (None, Some(destination)) => {
            destination.present_cluster().await.map(ClusterName::preferring)
        }
        (given, _) => given,
    };
    let RestoreArguments { revision, time, .. } = *arguments;
    Ok(WantedState { from, cluster, revision, time, keys: node.keys.clone() })
}

/// What the cluster's archive holds. That is read now unless it is the source of the restore.
async fn compare_with_archive(
    restoration: &mut RestoredCluster,
    wanted: &WantedState,
    node: &OriginalNode,
) -> ArchiveComparison {
    let is_source = node.archive.as_ref().is_none_or(|url| *url == wanted.from);
    if let Some(findings) = restoration.findings().filter(|_findings| is_source) {
        return ArchiveComparison::of(findings.clone(), &wanted.from, node);
    }
    let (original, cluster_id) = (restoration.original_archive(), restoration.summary().cluster_id);
    let comparison = ArchiveComparison::read(node, original, cluster_id).await;
    if let Some(findings) = comparison.findings() {
        restoration.consider(findings.clone());
    }
    comparison
}

/// The name of a directory, if a node can have it.
fn name_for(into: &Path) -> String {
    let name = into.file_name().and_then(|name| name.to_str());
    name.filter(|name| check_name("name", name).is_ok()).unwrap_or(NAME_DEFAULT).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_after_its_directory_if_that_is_a_valid_name() {
        assert_eq!(name_for(Path::new("/var/lib/mainstay/n3")), "n3");
        assert_eq!(name_for(Path::new("/data/my directory")), NAME_DEFAULT);
        assert_eq!(name_for(Path::new("/")), NAME_DEFAULT);
    }
}
