//! Clusters of real nodes in one process: real sockets, real directories, one runtime a node.
//!
//! What consensus promises to the crates above it, and what it relies on in openraft, each as a
//! test. Killing a node here is dropping its runtime: sockets close, nothing is written any more.
//! Who leads after a fault, why and how soon, is tested in the simulator.

#![allow(clippy::disallowed_methods, reason = "a test is no node")]

mod founding;
mod full_disk;
mod hand_over;
mod members;
mod node;
mod recovery;
mod stalling_disk;
mod survivors;
mod versions;
mod writes;
