//! `mainstay lost-writes`: prints the writes that a member has kept and its cluster has lost.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use mainstay_disaster_recovery::KeptWrites;
use mainstay_etcd_migration::data_dir::layout::find_node_dir;

use crate::{
    exit::{CommandRefused, Exit},
    output::stdio::{line, note},
};

#[derive(Debug, Args)]
#[command(
    after_help = "Prints one write a line, oldest first: time, user and command. The log has no \
    outcomes, so\nwrites that were refused are among them. docs/runbook/lost-writes.md has the whole \
    procedure."
)]
pub(crate) struct LostWritesArguments {
    /// The data directory of the stopped node that has reported the loss
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

pub(crate) async fn run(arguments: LostWritesArguments) -> anyhow::Result<Exit> {
    let directory = arguments.data_dir.display();
    let failed = || format!("the lost writes in {directory} cannot be listed; nothing was changed");
    let node_dir = find_node_dir(&arguments.data_dir)?;
    let Some(mut writes) = KeptWrites::open(&node_dir).await.with_context(failed)? else {
        let why = format!(
            "the node of {directory} has reported no lost writes; mainstay repairs names the member \
             that has"
        );
        return Err(CommandRefused(why).into());
    };
    if writes.is_incomplete {
        note(
            "earlier writes may be lost, too, which are no longer in this log; mainstay recover \
             makes a cluster with the whole state of this directory",
        );
    }
    while let Some(lines) = writes.next_lines().await.with_context(failed)? {
        lines.iter().try_for_each(|write| line(write))?;
    }
    Ok(Exit::Done)
}
