//! Repairs the damage that a node has found in its own state, without an operator.

pub(crate) mod events;
pub(crate) mod mode;
