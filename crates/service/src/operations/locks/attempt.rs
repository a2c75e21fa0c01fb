//! The attempts of a request for a lock that has an idempotency key or a session number.
//!
//! All copies of the request share one attempt: one lease, and one position in the queue. An attempt
//! that was granted is the last one, so a copy that arrives after the release takes nothing. An
//! attempt that left the queue without the lock is followed by a new one, so a client can ask again
//! after `409 held`. The write that leaves the queue has an idempotency key too, and the store's record
//! of that write tells the two cases apart.

use mainstay_kv::Origin;

use crate::{
    context::RequestContext,
    operations::{Service, locks::request::LockRequest},
    request_id::RequestId,
};

/// One attempt of a retryable request for a lock. It derives the idempotency keys ([`Origin`]s) of
/// the attempt's writes, so that all copies of the request share those writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    request: RequestId,
    /// The store's sequence at which the previous attempt left the queue; 0 for the first attempt.
    number: u64,
}

impl Attempt {
    /// The request's newest attempt according to this node's store: the one that began when the
    /// request last left the queue. `None` if the request has neither an idempotency key nor a
    /// session number, so that its retries cannot be recognised.
    pub(super) fn current(
        service: &Service,
        context: &RequestContext,
        LockRequest { name, limit, lease, .. }: &LockRequest,
    ) -> Option<Self> {
        let request = context.request_id(&("acquire", name, limit, lease))?;
        let principal = service.principal(context);
        let number = service.replica().read(|store| {
            let last_leave = request.part(&"leave").last_change(store, &principal);
            last_leave.map_or(0, |write| write.sequence)
        });
        Some(Self { request, number })
    }

    /// The idempotency key (`Origin`) for the write that grants the lease of this lock attempt.
    ///
    /// The first attempt uses the key that the `client` sent. A later attempt needs a new lease, so
    /// it derives a new key from the attempt's number.
    pub(super) fn lease_origin(&self, client: &Origin) -> Origin {
        match self.number {
            0 => client.clone(),
            number => self.request.part(&"lease").origin(number),
        }
    }

    /// The idempotency key for the write that puts `key` into the queue. It depends on `value`,
    /// because a request with another value is not a retry: it replaces the value.
    pub(super) fn join_origin(&self, key: &[u8], value: Option<&[u8]>) -> Origin {
        self.request.part(&("join", key, value)).origin(self.number)
    }

    /// The idempotency key for the write that leaves the queue. `written` is the revision at which
    /// the leaving call last wrote its key.
    pub(super) fn leave_origin(&self, written: u64) -> Origin {
        self.request.part(&"leave").origin(written)
    }
}
