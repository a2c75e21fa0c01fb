//! `mainstay completion`: the completion script of a shell.

use clap::Args;
use clap_complete::Shell;

use crate::{exit::Exit, output::stdio};

#[derive(Debug, Args)]
pub(crate) struct CompletionArguments {
    /// The shell, as in: source <(mainstay completion bash)
    shell: Shell,
}

pub(crate) fn run(arguments: &CompletionArguments, mut all: clap::Command) -> anyhow::Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut all, "mainstay", &mut script);
    stdio::print(str::from_utf8(&script)?)?;
    Ok(Exit::Done)
}
