//! Background load, and the checks of what the cluster did with it.

pub(crate) mod write_history;
pub(crate) mod writer;
