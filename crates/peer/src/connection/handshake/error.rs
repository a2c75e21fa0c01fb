//! Why a peer connection is refused, or a handshake fails.

use mainstay_replica::versions::{VersionRange, protocol_advice};
use serde::{Deserialize, Serialize};

use crate::connection::frame::FrameError;

/// Why a connection is refused. `ours` describes the responding node, `theirs` the caller; a format
/// `_now` is the one that the store follows, 0 while it is empty.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum HandshakeRefusal {
    #[error("it belongs to cluster {theirs}, this node to cluster {ours}")]
    Cluster { ours: u64, theirs: u64 },
    #[error("it is in epoch {theirs}, this node in epoch {ours}")]
    Epoch { ours: u64, theirs: u64 },
    #[error(
        "it speaks peer protocol {}, this node {}; {}",
        VersionRange(theirs.0, theirs.1), VersionRange(ours.0, ours.1), protocol_advice(*theirs)
    )]
    Protocol { ours: (u16, u16), theirs: (u16, u16) },
    #[error("node {node_id} is known with another data directory")]
    Directory { node_id: u64 },
    #[error("that is this node itself; check the peer addresses")]
    Myself,
    #[error("this node's storage failed; it answers no peer until it is restarted")]
    StorageFailed,
    #[error("it was removed from the cluster, and a removed node is never admitted again")]
    Removed,
    #[error(
        "it applies format {} of the log{}, this node {}{}; run a version on both that knows the \
         format in force, one release apart at most",
        VersionRange(theirs.0, theirs.1), following(*theirs_now), VersionRange(ours.0, ours.1), following(*ours_now)
    )]
    Format { ours: (u64, u64), ours_now: u64, theirs: (u64, u64), theirs_now: u64 },
}

/// The format in force, as the end of a clause.
fn following(format: u64) -> String {
    if format == 0 { String::new() } else { format!(" and follows {format}") }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum HandshakeError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the other end does not speak the peer protocol")]
    NotAPeer,
    #[error(
        "the other end speaks peer protocol {}, this node {}; {}",
        VersionRange(theirs.0, theirs.1), VersionRange(ours.0, ours.1), protocol_advice(*theirs)
    )]
    Protocol { ours: (u16, u16), theirs: (u16, u16) },
    #[error("the peer {name} turned this node away: {refusal}")]
    Refused { name: String, refusal: HandshakeRefusal },
}

impl HandshakeError {
    /// Whether the two nodes run versions of the program that cannot work together.
    pub(crate) const fn is_version_mismatch(&self) -> bool {
        match self {
            Self::Protocol { .. } => true,
            Self::Refused { refusal, .. } => matches!(
                refusal,
                HandshakeRefusal::Protocol { .. } | HandshakeRefusal::Format { .. }
            ),
            Self::Frame(_) | Self::NotAPeer => false,
        }
    }
}
