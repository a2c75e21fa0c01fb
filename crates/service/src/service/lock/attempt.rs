//! The attempts of a request for a lock that has an idempotency key or a session number.
//!
//! All copies of the request share one attempt: one lease, and one position in the queue. An attempt
//! that was granted is the last one, so a copy that arrives after the release takes nothing. An
//! attempt that left the queue without the lock is followed by a new one, so a client can ask again
//! after `409 held`. The write that leaves the queue has an idempotency key too, and the store's record
//! of that write tells the two cases apart.

use mainstay_kv::Origin;

use crate::{context::RequestContext, lock::LockRequest, request_id::RequestId, service::Service};

/// The idempotency keys for the writes of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    request: RequestId,
    /// The sequence of the write by which the attempt before it left the queue; 0 for the first.
    number: u64,
}

impl Attempt {
    /// The newest attempt that this node knows of; `None` if a retry cannot be recognised.
    pub(super) fn current(
        service: &Service,
        context: &RequestContext,
        LockRequest { name, limit, lease, .. }: &LockRequest,
    ) -> Option<Self> {
        let request = context.request_id(&("acquire", name, limit, lease))?;
        let principal = service.principal(context);
        let number = service.consensus().read(|store| {
            let left = request.part(&"leave").last_change(store, &principal);
            left.map_or(0, |applied| applied.sequence)
        });
        Some(Self { request, number })
    }

    /// For the grant of a new lease. The first attempt uses the `client`'s own key, as all releases
    /// do, so that a retry finds its lease on a node of any version.
    pub(super) fn of_lease(&self, client: &Origin) -> Origin {
        match self.number {
            0 => client.clone(),
            number => self.request.part(&"lease").origin(number),
        }
    }

    /// For joining the queue. A request with another value is no retry: it replaces the value.
    pub(super) fn of_join(&self, key: &[u8], value: Option<&[u8]>) -> Origin {
        self.request.part(&("join", key, value)).origin(self.number)
    }

    /// For leaving the queue, by the call that last wrote the key at the revision `written`.
    pub(super) fn of_leave(&self, written: u64) -> Origin {
        self.request.part(&"leave").origin(written)
    }
}
