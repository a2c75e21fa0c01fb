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
    ClusterName, ProgressReporter, RestoreSource, RestoreTarget, RestoredCluster, ValueScratch,
    check_destination,
};
use mainstay_etcd_migration::data_dir::fence;
use mainstay_node::check_name;

use crate::{
    commands::recovery::{
        backup::KeyFileArgument,
        recover::{RecoveryProgressBar, is_confirmed},
    },
    exit::{CommandRefused, Exit, UsageError},
    flags::point_in_time::parse_point_in_time,
    output::{
        Output,
        stdio::{BufferedStdout, line},
    },
};

/// The name of the first node if the directory's name cannot be one.
const NAME_DEFAULT: &str = "n1";

#[derive(Debug, Args)]
#[command(
    after_help = "The old cluster and the archive stay as they are. Then start the new node and let \
    others join it.\ndocs/guides/restore.md explains what happens to revisions, leases and sessions."
)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    source: RestoreSourceArguments,
    /// Where the new cluster's first node gets its data directory
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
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
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreSourceArguments {
    /// The archive, by its URL or directory, or a file of `mainstay` or `etcdctl snapshot save`
    #[arg(long, value_name = "URL|FILE")]
    pub(crate) from: String,
    /// Whose archive to take, if several clusters have one there: an id, or a directory name
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<ClusterName>,
    /// The state at this revision [default: the newest]
    #[arg(long, value_name = "REVISION", conflicts_with = "time")]
    pub(crate) revision: Option<u64>,
    /// The state at this time, such as 2026-12-19T17:30:00Z or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_point_in_time)]
    pub(crate) time: Option<u64>,
    #[command(flatten)]
    pub(crate) key_file: KeyFileArgument,
}

impl RestoreSourceArguments {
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
        let keys = self.key_file.read()?;
        match RestoreSource::find(&self.from, self.cluster, &keys).await? {
            RestoreSource::Archive(archive) => {
                Ok(RestoredCluster::of_archive(&archive, self.target(), scratch, progress).await?)
            }
            RestoreSource::File(_path) if self.target() != RestoreTarget::Newest => {
                let why = "a file has one state only: leave out --revision and --time, or give an \
                    archive with --from";
                Err(UsageError(why.to_owned()).into())
            }
            RestoreSource::File(path) => {
                Ok(RestoredCluster::of_file(&path, &keys, etcd_database::read, scratch, progress)
                    .await?)
            }
        }
    }

    fn target(&self) -> RestoreTarget {
        match (self.revision, self.time) {
            (Some(revision), _) => RestoreTarget::Revision(revision),
            (None, Some(time)) => RestoreTarget::Time(time),
            (None, None) => RestoreTarget::Newest,
        }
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
    if let Some(into) = &arguments.into {
        check_destination(into)?;
    }
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let into = arguments.into.as_deref();
    let scratch = into.map_or_else(ValueScratch::temporary, ValueScratch::beside);
    // Boxed, because the futures contain a whole store.
    let restoration = Box::pin(arguments.source.restore(scratch, &progress)).await?;
    let restored = restoration.summary().clone();
    if output != Output::Json {
        line(summary::text(&restored, into).trim_end())?;
    }
    let Some(into) = into.filter(|_into| !arguments.dry_run) else {
        if output == Output::Json {
            show_json(&summary::json(&restored, into, None))?;
        }
        return Ok(Exit::Done);
    };
    let question = format!("Make a new cluster in {}", into.display());
    if !arguments.yes && !is_confirmed(&question)? {
        return Err(CommandRefused("the answer was not yes: nothing was done".to_owned()).into());
    }
    let name = arguments.name.unwrap_or_else(|| name_for(into));
    check_name("name", &name)?;
    let new = Box::pin(restoration.create_cluster(into, name, &progress)).await?;
    match output {
        Output::Json => show_json(&summary::json(&restored, Some(into), Some(&new)))?,
        Output::Simple | Output::Table => line(summary::done(&restored, &new, into).trim_end())?,
    }
    Ok(Exit::Done)
}

/// The name of a directory, if a node can have it.
fn name_for(into: &Path) -> String {
    let name = into.file_name().and_then(|name| name.to_str());
    name.filter(|name| check_name("name", name).is_ok()).unwrap_or(NAME_DEFAULT).to_owned()
}

fn show_json(document: &serde_json::Value) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    screen.json(document)?;
    screen.finish()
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
