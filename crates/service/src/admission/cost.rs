//! The resources that a request uses on a node, as the limits count them.

/// A write takes one more place in the queue for every this many bytes.
pub(crate) const BYTES_PER_PLACE: usize = 4 * 1024;

/// What a request occupies while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    /// It is answered by this node alone: a stale read, or the start of a watch.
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

impl Cost {
    pub(super) const fn bytes(self) -> usize {
        match self {
            Self::Local | Self::Read => 0,
            Self::Write { bytes, .. } => bytes,
        }
    }

    pub(super) fn places(self) -> u32 {
        u32::try_from(self.bytes() / BYTES_PER_PLACE + 1).unwrap_or(u32::MAX)
    }
}
