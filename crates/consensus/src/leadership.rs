//! Starts elections and leadership transfers, and explains them afterwards.
//!
//! The decisions themselves are made by the pure crate `mainstay_leadership`. [`task`] gives it the
//! [`facts`], most of which come from `health`, and performs its steps. [`transfer`] transfers
//! leadership to another voter, and [`raft_observer`] follows openraft's metrics.
//! [`election_recorder`] explains each election, and `status::election_history` keeps the
//! explanations.

pub(crate) mod election_recorder;
pub(crate) mod facts;
pub(crate) mod raft_observer;
pub(crate) mod task;
pub(crate) mod transfer;
