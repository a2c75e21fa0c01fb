//! Executing a call. `call` describes its request, `attempts` sends that until there is a response,
//! and `policy` says which failures are retried. `batchable` and `batch` send the attempts of
//! concurrent calls together.

mod attempts;
mod batch;
mod batchable;
mod call;
mod decode;
mod policy;

pub(crate) use self::{
    batchable::{BATCHED_BYTES_MAX, Batchable, OfResult, Reply, decode_result},
    call::Call,
    decode::malformed,
    policy::{CallKind, unsendable},
};
