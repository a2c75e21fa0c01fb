//! What the programs `mainstay` and `chaos` have besides a node. No node depends on it.
//!
//! | Module | Job |
//! |---|---|
//! | [`bench`] | puts load on a cluster, and measures it |
//! | [`canary`] | checks the guarantees of a running cluster |
//! | [`scenario`] | reads scenario files, and decides when their faults begin and end |
//! | [`process`] | what a program has once: allocator, event loop, log and signals |

pub mod bench;
pub mod canary;
pub mod process;
pub mod scenario;
