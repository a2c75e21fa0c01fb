//! What admission control knows about a request: who sends it, and what it costs.

use std::sync::Arc;

use crate::{
    accounts::Account,
    auth::{authorizer::Caller, rules::Access},
    context::{Priority, RequestContext},
};

/// The largest urgent write. A larger one, such as a step of an import, would hold the others up.
const URGENT_BYTES_MAX: usize = 64 * 1024;

/// A request as admission control sees it.
#[derive(Debug)]
pub(crate) struct AdmissionRequest<'a> {
    pub(super) context: &'a RequestContext,
    pub(super) access: Access<'a>,
    pub(super) cost: RequestCost,
    /// The account of the verified user, or else of the address. A name that is merely claimed must
    /// not spend that user's rate.
    pub(super) account: &'a Arc<Account>,
    /// Whether a role of the user has limits.
    pub(super) is_limited: bool,
}

impl<'a> AdmissionRequest<'a> {
    pub(crate) fn new(
        context: &'a RequestContext,
        (caller, account): (Option<&Caller>, &'a Arc<Account>),
        access: Access<'a>,
        cost: RequestCost,
    ) -> Self {
        Self { context, access, cost, account, is_limited: caller.is_some_and(Caller::is_limited) }
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.context.priority == Priority::Urgent && self.cost.bytes() <= URGENT_BYTES_MAX
    }

    /// The percentage of the memory limit from which this request is shed; `None` for writes that
    /// do not grow the store, since they may free memory.
    pub(super) fn shed_from(&self) -> Option<u64> {
        match (self.context.priority, self.cost) {
            (_, RequestCost::Write { grows: false, .. }) => None,
            (Priority::Scan, _) => Some(MEMORY_SHED_PERCENT),
            _ => Some(MEMORY_FULL_PERCENT),
        }
    }
}

/// The percentage of the memory limit from which on the first requests are refused.
pub const MEMORY_SHED_PERCENT: u64 = 85;

/// The percentage from which on all requests are refused, except writes that may free memory.
pub(super) const MEMORY_FULL_PERCENT: u64 = 95;

/// A write takes one more slot in the queue for every this many bytes.
pub(crate) const BYTES_PER_SLOT: usize = 4 * 1024;

/// What a request occupies while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestCost {
    /// It is served by this node alone: a stale read, or the start of a watch.
    Local,
    /// It waits for a read index.
    Read,
    /// It waits for an entry in the log.
    Write {
        /// The size of its keys and values.
        bytes: usize,
        /// Whether it may make the store grow.
        grows: bool,
    },
}

impl RequestCost {
    pub(super) const fn bytes(self) -> usize {
        match self {
            Self::Local | Self::Read => 0,
            Self::Write { bytes, .. } => bytes,
        }
    }

    pub(super) fn slots(self) -> u32 {
        u32::try_from(self.bytes() / BYTES_PER_SLOT + 1).unwrap_or(u32::MAX)
    }
}
