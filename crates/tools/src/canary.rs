//! `mainstay canary`: checks linearizability, watches and leases of a live cluster through every
//! node.
//!
//! It works in rounds. Each has keys of its own and a history of bounded length, and nothing of it
//! is kept, so the memory does not grow with time. Start reading at [`Canary::round`]:
//!
//! 1. `discovery` finds the members and a client for each; `prefix` checks that the keys are free.
//! 2. `workload` sends the requests, which `recorder` executes with [`calls`] and records.
//! 3. `verdict` gives the history to the checkers that the simulator uses.
//! 4. The [`RoundReport`] goes into the [`Summary`], the [`Metrics`] and, after a violation,
//!    [`save_history`].

pub mod calls;
mod discovery;
mod history_files;
mod metrics;
mod metrics_listener;
mod prefix;
mod recorder;
mod report;
mod rounds;
mod verdict;
mod workload;

pub use history_files::save_history;
pub use metrics::Metrics;
pub use metrics_listener::serve_metrics;
pub use prefix::Prefix;
pub use report::{Check, Finding, NodeReport, NodeTotals, RoundReport, RoundResult, Summary};
pub use rounds::{Canary, Refusal};
