//! What admission control knows about a request: who sends it, and what it costs.

use std::net::IpAddr;

use crate::{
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
    /// The verified user. A name that is merely claimed must not spend that user's rate.
    pub(super) user: Option<&'a str>,
    /// A hash of the user, or else of the address without its port; the same on every node.
    pub(super) client: u64,
}

impl<'a> AdmissionRequest<'a> {
    pub(crate) fn new(
        context: &'a RequestContext,
        caller: Option<&'a Caller>,
        access: Access<'a>,
        cost: RequestCost,
    ) -> Self {
        let user = match caller {
            Some(Caller::User(rights)) => Some(rights.user.as_str()),
            Some(Caller::Anybody) | None => None,
        };
        let client = match (user, context.client.ip().to_canonical()) {
            // The highest bit keeps users and addresses apart.
            (Some(user), _) => hash(user.as_bytes()) | (1 << 63),
            (None, IpAddr::V4(address)) => hash(&address.octets()) >> 1,
            (None, IpAddr::V6(address)) => hash(&address.octets()) >> 1,
        };
        Self { context, access, cost, user, client }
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

/// FNV-1a, with the high bits folded into the low ones, by which a rollout selects clients.
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, step);
    hash ^ (hash >> 32)
}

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
