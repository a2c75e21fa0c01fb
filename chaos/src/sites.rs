//! The episodes of runs with two sites, a witness and an object store.
//!
//! These runs have the same clients and checkers as those of one cluster. An episode begins with a
//! healthy pair and leaves its faults active; the `pair_driver` then ends them, undoes what an
//! operator has left wrong, and waits for a healthy pair again.

pub(crate) mod advised_operator;
pub(crate) mod failure_episodes;
pub(crate) mod operator_episodes;
pub(crate) mod operator_mistakes;
pub(crate) mod option_episodes;
pub(crate) mod pair_driver;
pub(crate) mod repeated_restores;
pub(crate) mod site_loss;
