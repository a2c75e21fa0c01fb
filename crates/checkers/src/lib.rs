//! Pure functions that find violations of the store's guarantees in what clients saw.
//!
//! The simulator and `mainstay canary` both record a [`history`] and give it to these checkers:
//! [`revisions`] and [`linearizability`] for the calls on keys, [`watches`], [`leases`] and
//! [`locks`]. They share the table of [`known_writes`], and report each [`Violation`] with its
//! [`Rule`]. [`failovers`] prepares the history of two sites for them. Checkers that need more than
//! the history, such as the state of Raft, are in the simulator. A load that only writes
//! keys and looks for them afterwards keeps a [`ledger`].
//!
//! This crate is internal: its interface may change in any version.

pub mod failovers;
pub mod history;
pub mod known_writes;
pub mod leases;
pub mod ledger;
pub mod linearizability;
pub mod locks;
pub mod revisions;
mod rules;
// The simulator's tests use it too.
#[doc(hidden)]
pub mod test_histories;
mod tolerances;
pub mod watches;

pub use rules::{Rule, Violation};
pub use tolerances::CheckerTolerances;
