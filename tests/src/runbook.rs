//! Executes the commands in the pages of `docs/runbook/`.

mod config_block;
pub(crate) mod page;
pub(crate) mod runner;
mod service_user;
