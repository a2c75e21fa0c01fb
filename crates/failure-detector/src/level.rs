//! The levels of suspicion of a peer.

/// The judgement of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// No heartbeat yet, and its time to join has not expired.
    Unheard,
    /// Its present silence is normal.
    Alive,
    /// Its silence passed the suspect threshold.
    Suspect,
    /// Its silence passed the failed threshold, or it never joined in time.
    Failed,
}

impl Level {
    /// The level in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unheard => "unheard",
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Failed => "failed",
        }
    }
}
