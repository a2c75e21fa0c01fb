//! What operators can ask of a node, written once for the routes, the commands and the console.
//!
//! | Module | Job |
//! |---|---|
//! | `node` | the parts of a running node, and a [`Call`] to it |
//! | [`report`] | gathers what the node says about itself |
//! | `metrics` | that report and the node's counters as the page for Prometheus |
//! | [`tables`], `table` | that report as tables, which the terminal and the console draw |
//! | [`usage`] | who uses what: space by prefix, and load by client |
//! | [`operations`] | the changes that are done when their request is answered |
//! | [`jobs`], `job_table` | the work that takes long, with its progress |
//! | [`key_restore`] | compares two states of some keys, and undoes the difference |
//! | [`members`], `examiner` | ask the other members |
//! | `problem` | the errors of the native API |
//!
//! A front end parses its input, calls one function here, and prints the result. That function
//! authorizes the caller. A dry run takes the same path, so it is refused for the same reasons.
//! This crate knows neither axum nor clap.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod examiner;
mod job_table;
pub mod jobs;
pub mod key_restore;
pub mod members;
mod metrics;
mod node;
pub mod operations;
mod problem;
pub mod report;
mod table;
pub mod tables;
pub mod usage;

pub use examiner::{Examined, Examiner};
pub use metrics::MetricsFormat;
pub use node::{ArchiveAccess, Call, ConnectionCounts, Node, NodeParts};
pub use problem::{Problem, ProblemDetails, lock::lock_status};
pub use table::{Column, Table};
