//! Black-box tests: they check the guarantees of the shipped program with real processes, some of
//! which are killed.
//!
//! Each module covers one topic. The harness is the library of this package. `docs/testing.md`
//! describes how to keep the logs of the nodes.

mod archive;
mod archived_points;
mod bad_requests;
mod bad_starts;
mod commands;
mod console;
mod curl;
mod dev;
mod doctor;
mod encryption;
mod etcd;
mod exactly_once;
mod full_disk;
mod grpc_restart;
mod half_done;
mod history;
mod holding;
mod joining;
mod kills;
mod large_responses;
mod leader_changes;
mod leases;
mod members;
mod monitoring;
mod peer_port;
mod permissions;
mod programs;
mod protection;
mod reads;
mod receiver;
mod recovery;
mod released;
mod reliability;
mod replaced_cluster;
mod restoring;
mod rolling_restart;
mod runbook;
mod rust_client;
mod same_options;
mod site_clients;
mod sites;
mod stalled_disk;
mod tls;
mod traces;
mod users;
mod watches;
mod webhooks;
mod wiped_folder;

/// The program under test, built together with the tests.
const PROGRAM: &str = env!("CARGO_BIN_EXE_mainstay-under-test");
