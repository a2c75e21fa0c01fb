//! Runs with two sites, a witness and an object store.
//!
//! The hosts form three clusters of equal size. The checkers of a single cluster do not apply, since a
//! failover may lose writes; these runs have their own clients and rules.

pub(crate) mod clients;
pub(crate) mod failure_episodes;
pub(crate) mod operator_mistakes;
pub(crate) mod pair_driver;
