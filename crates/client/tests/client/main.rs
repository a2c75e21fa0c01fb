//! Tests of the client against a scripted node: what is retried, which endpoint is used after a
//! failure, and how watches resume.
//!
//! The node is a socket that reads requests and writes scripted replies, so a test controls every
//! byte. The black-box tests use real nodes. `released_api` is only compiled.

mod calls;
mod leader_changes;
mod limits;
mod older_nodes;
mod released_api;
mod scripted_node;
mod sessions_and_discovery;
mod watches;
