//! Executes the commands in the pages of the manual, above all those of the runbook.

mod config_block;
pub(crate) mod page;
pub(crate) mod runner;
mod service_user;
