//! `mainstay man`: writes the manual pages of all commands, for packages.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use crate::exit::Exit;

#[derive(Debug, Args)]
pub(crate) struct ManArguments {
    /// An existing folder for mainstay.1, mainstay-get.1 and so on
    folder: PathBuf,
}

pub(crate) fn run(arguments: &ManArguments, all: clap::Command) -> anyhow::Result<Exit> {
    clap_mangen::generate_to(all, &arguments.folder)
        .with_context(|| format!("write manual pages to {}", arguments.folder.display()))?;
    Ok(Exit::Done)
}
