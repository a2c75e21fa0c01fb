//! Cuts and delays the connections of a node that `mainstay dev` has started.
//!
//! `dev` writes the [`InjectedFaults`] of the whole cluster to a file. The [`FaultInjector`] of each
//! node follows that file, and wraps the node's network and object store. A node without the path of
//! such a file has no injector.
//!
//! Only the node that dials knows both ends of a connection, so it applies the faults of both
//! directions. A cut holds bytes back and closes nothing, as a network does that drops packets.

mod faults;
mod injector;
mod link;
mod stream;

pub use faults::{InjectedFault, InjectedFaults, LinkEffect, LinkFault, Party};
pub use injector::{FaultInjector, READ_INTERVAL};
