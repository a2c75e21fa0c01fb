//! Tests of the commands of the program.

mod authority;
mod canary;
pub(crate) mod commands;
mod config_check;
mod config_init;
pub(crate) mod dev;
mod distant_nodes;
pub(crate) mod doctor;
pub(crate) mod etcd_flags;
pub(crate) mod lock_and_elect;
pub(crate) mod refused_starts;
mod slips;
pub(crate) mod workstation;
