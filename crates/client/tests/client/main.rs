//! Tests of the client against a scripted node: what is retried, which endpoint is used after a
//! failure, and how watches resume.
//!
//! The node reads requests from a stream in memory and writes scripted replies, and the clock is
//! paused, so a test controls every byte and every timeout. The black-box tests use real nodes and
//! sockets. `guide` compiles the Rust of the user guide.

mod batches;
mod calls;
mod guide;
mod leader_changes;
mod limits;
mod scripted_node;
mod sessions_and_discovery;
mod watches;
