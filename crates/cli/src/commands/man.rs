//! `mainstay man`: writes the manual pages of all commands, for packages.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use crate::exit::Exit;

#[derive(Debug, Args)]
pub(crate) struct ManArguments {
    /// An existing directory for mainstay.1, mainstay-get.1 and so on
    directory: PathBuf,
}

pub(crate) fn run(arguments: &ManArguments, all: clap::Command) -> anyhow::Result<Exit> {
    clap_mangen::generate_to(all, &arguments.directory)
        .with_context(|| format!("write manual pages to {}", arguments.directory.display()))?;
    Ok(Exit::Done)
}
