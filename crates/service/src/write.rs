//! What the pipeline needs to know about writes: their commands and outputs, whether the node
//! accepts them, and which of them are timed or traced.

pub(crate) mod command;
pub(crate) mod read_only_mode;
pub(crate) mod sampler;
