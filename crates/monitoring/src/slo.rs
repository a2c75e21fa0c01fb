//! Service level objectives: the error budget of requests and the latency budget of writes.

pub(crate) mod availability;
pub(crate) mod ledger;
pub(crate) mod percent;
pub(crate) mod write_latency;
