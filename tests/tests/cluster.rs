//! Black-box tests: they check the guarantees of the shipped program with real processes, some of
//! which are killed.
//!
//! Each module covers one topic. The harness is the library of this package. `docs/internals/testing.md`
//! describes how to keep the logs of the nodes.

mod api;
mod cli;
mod client_load;
mod cold_values;
mod compression;
mod disaster_recovery;
mod etcd_conversion;
mod etcd_machine;
mod etcd_swap;
mod failover;
mod fake_server;
mod http_receiver;
mod manual;
mod membership;
mod mistakes;
mod monitoring;
mod released;
mod runbook;
mod rust_client;
mod security;
mod sharing;
