//! Deterministic simulation: runs clusters of the real node with injected faults.
//!
//! The code of the node is unchanged. Only the implementations of the interfaces in
//! `mainstay_world` differ: network and time come from turmoil, the disk is simulated in memory
//! with its faults, each node has its own clock, and all random numbers derive from one seed. A run
//! is defined by a scenario and a seed. It returns the violations and a hash of all events, which
//! are the same for every run with this seed.
//!
//! Start at [`run::run`]. It builds a [`cluster`] on the [`simulated`] devices, starts the clients
//! of the [`workload`], and lets one of the [`scenarios`] inject faults through the [`driver`]; those
//! for two [`sites`] consist of episodes. The [`record`] collects the [`history`] of calls and the
//! [`timeline`] of events, which the pure [`checkers`] evaluate and the [`report`] shows.
//! [`planted_bugs`] prove that the checkers detect what they should, and `shrink` reduces a failing
//! run to a short scenario file.

// The flag is passed only to rustc. Rustdoc and documentation tests do not run the simulation.
#[cfg(not(any(tokio_unstable, doc, doctest)))]
compile_error!(
    "the simulated world needs seeded schedulers: build with --cfg tokio_unstable, which \
     .cargo/config.toml sets; a RUSTFLAGS variable in the environment overrides that file, so \
     unset it or add the flag to it"
);

mod arguments;
pub mod checkers;
pub mod cluster;
mod commands;
pub mod driver;
pub mod output;
pub mod panics;
pub mod planted_bugs;
pub mod record;
pub mod report;
pub mod run;
pub mod scenarios;
mod shrink;
pub mod simulated;
pub mod sites;
mod slowest_times;
pub mod timeline;
pub mod watchdog;
pub mod worker_pool;
pub mod workload;

pub use commands::main;
pub use mainstay_checkers::history;
