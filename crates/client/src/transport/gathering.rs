//! The calls to one endpoint that are about to leave together. `retry::batch` sends them.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use mainstay_api::{BatchOperation, BatchResult};
use mainstay_world::Instant;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{error::Failure, response::Response};

/// The limits of a batch. With several batches in flight, the client and the node work at the same
/// time, and a larger one would save little.
const CALLS_MAX: usize = 128;
const BYTES_MAX: usize = 128 * 1024;

/// The batches that have not left yet, and the number of calls that could be in one.
#[derive(Default)]
pub(crate) struct Gathering {
    /// Ordinary and urgent calls, which never share a batch.
    calls: [AtomicUsize; 2],
    state: Mutex<OpenBatches>,
}

#[derive(Default)]
struct OpenBatches {
    /// Oldest first.
    batches: Vec<OpenBatch>,
    last_id: u64,
}

struct OpenBatch {
    id: u64,
    is_urgent: bool,
    calls: Vec<WaitingCall>,
    bytes: usize,
}

/// One attempt of a call in a batch.
pub(crate) struct WaitingCall {
    pub(crate) operation: BatchOperation,
    pub(crate) deadline: Instant,
    pub(crate) reply: ReplySender,
}

/// The result of an attempt; `None` tells the call to send a request of its own.
pub(crate) type BatchReply = Result<Option<Box<Response<BatchResult>>>, Failure>;
pub(crate) type ReplySender = oneshot::Sender<BatchReply>;

/// Counts a call as in flight until it is dropped.
pub(crate) struct InFlightCall<'a> {
    count: &'a AtomicUsize,
    /// Whether no other was in flight when it began.
    pub(crate) is_alone: bool,
}

impl Gathering {
    pub(crate) fn begin_call(&self, is_urgent: bool) -> InFlightCall<'_> {
        let count = &self.calls[usize::from(is_urgent)];
        InFlightCall { count, is_alone: count.fetch_add(1, Relaxed) == 0 }
    }

    /// Adds a call with keys and values of so many `bytes`. Returns the id of its batch, and
    /// whether that is a new one, which somebody has to send.
    pub(crate) fn join(&self, call: WaitingCall, bytes: usize, is_urgent: bool) -> (u64, bool) {
        let OpenBatches { batches, last_id } = &mut *self.state.lock();
        let newest = batches.iter_mut().rfind(|batch| batch.is_urgent == is_urgent);
        if let Some(batch) = newest.filter(|batch| !batch.is_full()) {
            batch.calls.push(call);
            batch.bytes += bytes;
            return (batch.id, false);
        }
        *last_id += 1;
        batches.push(OpenBatch { id: *last_id, is_urgent, calls: vec![call], bytes });
        (*last_id, true)
    }

    /// The number of calls in a batch, and whether it is full; `None` once it has left.
    pub(crate) fn size_of(&self, id: u64) -> Option<(usize, bool)> {
        let state = self.state.lock();
        let batch = state.batches.iter().rfind(|batch| batch.id == id)?;
        Some((batch.calls.len(), batch.is_full()))
    }

    /// Ends the gathering of a batch, and returns the calls that still wait for a result. A call
    /// that stops waiting and then still finds its batch here is therefore never sent.
    pub(crate) fn take(&self, id: u64) -> Vec<WaitingCall> {
        let taken = self.state.lock().batches.extract_if(.., |batch| batch.id == id).next();
        let mut calls = taken.map(|batch| batch.calls).unwrap_or_default();
        calls.retain(|call| !call.reply.is_closed());
        calls
    }
}

impl OpenBatch {
    const fn is_full(&self) -> bool {
        self.calls.len() >= CALLS_MAX || self.bytes >= BYTES_MAX
    }
}

impl Drop for InFlightCall<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Relaxed);
    }
}
