//! The resources that a request uses on a node, as the limits count them.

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
