//! Executes the commands in the pages of `docs/runbook/`.

pub(crate) mod page;
pub(crate) mod runner;
