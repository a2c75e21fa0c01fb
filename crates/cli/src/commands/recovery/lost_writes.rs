//! `mainstay lost-writes`: prints the writes that a member has kept and its cluster has lost.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, ensure};
use clap::Args;
use mainstay_disaster_recovery::{KeptWrites, ProgressReporter};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;

use crate::{
    commands::recovery::{backup::KeyFileArgument, progress_bar::RecoveryProgressBar},
    exit::{CommandRefused, Exit},
    output::stdio::line,
};

#[derive(Debug, Args)]
#[command(
    after_help = "Prints one write a line, oldest first: time, user and command. The log has no \
    outcomes, so\nwrites that were refused are among them. docs/runbook/lost-writes.md has the whole \
    procedure."
)]
pub(crate) struct LostWritesArguments {
    /// The data directory of a stopped node, or a directory `before-forced-N` in it
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The archive, which shows what a failover or a restore has kept [default: the cluster's, if it is
    /// a directory]
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    #[command(flatten)]
    key_file: KeyFileArgument,
}

pub(crate) async fn run(arguments: LostWritesArguments) -> anyhow::Result<Exit> {
    let directory = arguments.data_dir.display();
    let failed = || format!("the lost writes in {directory} cannot be listed; nothing was changed");
    let node_dir = find_node_dir(&arguments.data_dir)?;
    let (url, keys) = (arguments.archive.as_deref(), arguments.key_file.read()?);
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let opened = Box::pin(KeptWrites::open(&node_dir, url, &keys, &progress)).await;
    let Some(mut writes) = opened.with_context(failed)? else {
        let why = format!(
            "the node of {directory} has reported no lost writes, and no failover or restore is known \
             to have given up any of its writes; mainstay repairs names a member that has lost some"
        );
        return Err(CommandRefused(why).into());
    };
    while let Some(lines) = writes.next_lines().await.with_context(failed)? {
        lines.iter().try_for_each(|write| line(write))?;
    }
    ensure!(
        !writes.is_incomplete,
        "the list may be incomplete: earlier writes, which are no longer in this log, may be lost, too; \
         mainstay recover makes a cluster with the whole state of this directory"
    );
    Ok(Exit::Done)
}
