//! `mainstay etcd`, and the program under the name `etcd`: runs one node, configured as etcd is.
//!
//! The flags have Go's syntax, so they are not parsed by clap but by `etcd_flags`. The node then
//! runs as with `serve`. The commands for before and after that are its children.

pub(crate) mod check;
pub(crate) mod revert;

use std::{env, ffi::OsString, path::Path};

use clap::Args;

use crate::{
    commands::serve,
    etcd_flags::{self, Request, help},
    exit::Exit,
    output::stdio::line,
};

/// The name of both the command and the program that it replaces.
const NAME: &str = "etcd";

/// Lists the command in the help and the manual pages. It is recognised before clap runs.
#[derive(Debug, Args)]
pub(crate) struct EtcdArguments {
    /// The flags of etcd 3.4 to 3.7; `mainstay etcd --help` lists them
    #[arg(value_name = "FLAG", allow_hyphen_values = true, trailing_var_arg = true)]
    pub(crate) words: Vec<OsString>,
}

/// The flags for etcd, if this process was started as `etcd` or as `mainstay etcd`.
pub(crate) fn words_of_process() -> Option<Vec<OsString>> {
    let mut words = env::args_os();
    let has_the_name = Path::new(&words.next()?).file_name().is_some_and(|name| name == NAME);
    (has_the_name || words.next()? == NAME).then(|| words.collect())
}

/// `version` is that of Mainstay.
pub(crate) fn run(words: &[OsString], version: &str) -> anyhow::Result<Exit> {
    let environment: Vec<_> = env::vars_os().collect();
    match etcd_flags::interpret(words, &environment)? {
        Request::Help => line(&help::help())?,
        Request::Version => line(&help::version(version))?,
        Request::Serve(config) => return serve::run_node(*config),
    }
    Ok(Exit::Done)
}
