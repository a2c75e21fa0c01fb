//! The HTTP API of a real node: one member, real files, real sockets on loopback.

#![allow(clippy::disallowed_methods, reason = "a test is no node")]

mod administration;
mod bad_input;
mod conditions;
mod connections;
mod console;
mod disk;
mod dry_runs;
mod etcd;
mod harness;
mod health;
mod http2;
mod input;
mod keys;
mod leaders;
mod leases;
mod lifecycle;
mod listing;
mod members;
mod read_only;
mod requests;
mod routes;
mod tasks;
mod txn;
mod watches;
mod web_pages;
