//! Asks the operator before a command does something that cannot be undone.

use std::io::{self, BufRead as _, Write as _};

use crate::{
    exit::{CommandRefused, UsageError},
    output::Output,
};

/// Fails if the command would have to ask, and its output is for a program.
pub(crate) fn check_can_ask(output: Output, yes: bool, dry_run: bool) -> Result<(), UsageError> {
    if output == Output::Json && !yes && !dry_run {
        let why = "with --output json nobody is asked: give --dry-run to look, or --yes to do it";
        return Err(UsageError(why.to_owned()));
    }
    Ok(())
}

/// Asks for confirmation unless `--yes` was given, and refuses to go on without it.
pub(crate) fn confirm(question: &str, has_yes: bool) -> anyhow::Result<()> {
    if !has_yes && !is_confirmed(question)? {
        return Err(CommandRefused("the answer was not yes: nothing was done".to_owned()).into());
    }
    Ok(())
}

/// Asks for confirmation. Every response except `yes` declines.
pub(crate) fn is_confirmed(what: &str) -> anyhow::Result<bool> {
    let mut error = io::stderr().lock();
    write!(error, "{what}? Type yes to go on: ")?;
    error.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
