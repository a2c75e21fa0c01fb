//! The errors of storage: at start (`open`), while it runs (`failure`), and the kinds of
//! `corruption` that both report.

pub(crate) mod corruption;
pub(crate) mod failure;
pub(crate) mod open;
