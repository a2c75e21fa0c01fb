//! `chaos worker`: executes the runs requested on standard input, one for each line.

use std::process::ExitCode;

use anyhow::Context;

use crate::{panics, worker_pool};

pub(crate) fn work() -> anyhow::Result<ExitCode> {
    panics::keep();
    worker_pool::serve(std::io::stdin().lock(), std::io::stdout().lock())
        .context("serve the parent process")?;
    Ok(ExitCode::SUCCESS)
}
