//! Why a peer connection is refused, or a handshake fails.

use serde::{Deserialize, Serialize};

use crate::{peer::frame::FrameError, versions::VersionRange};

/// Why a connection is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum HandshakeRefusal {
    /// The two belong to different clusters.
    #[error("it belongs to cluster {theirs}, this node to cluster {ours}")]
    Cluster {
        /// The responding node's cluster.
        ours: u64,
        /// The calling node's cluster.
        theirs: u64,
    },
    /// The two are in different epochs: one was restored, the other was not.
    #[error("it is in epoch {theirs}, this node in epoch {ours}")]
    Epoch {
        /// The responding node's epoch.
        ours: u64,
        /// The calling node's epoch.
        theirs: u64,
    },
    /// No protocol is spoken by both.
    #[error(
        "it speaks peer protocol {}, this node {}; upgrade the older of the two, one release at a \
         time", VersionRange(theirs.0, theirs.1), VersionRange(ours.0, ours.1)
    )]
    Protocol {
        /// Those of the responding node.
        ours: (u16, u16),
        /// Those of the calling node.
        theirs: (u16, u16),
    },
    /// The caller's folder is not the one that is recorded for its id.
    #[error("node {node_id} is known with another data folder")]
    Folder {
        /// The calling node.
        node_id: u64,
    },
    /// The caller is the node itself, because an address is wrong.
    #[error("that is this node itself; check the peer addresses")]
    Myself,
    /// The responding node's storage has failed for good.
    #[error("this node's storage failed; it answers no peer until it is restarted")]
    StorageFailed,
    /// The caller was removed from the cluster.
    #[error("it was removed from the cluster, and a removed node is never admitted again")]
    Removed,
    /// A node cannot apply the format that the other one follows, or they have none in common.
    #[error(
        "it applies format {} of the log{}, this node {}{}; run a version on both that knows the \
         format in force, one release apart at most",
        VersionRange(theirs.0, theirs.1), following(*theirs_now), VersionRange(ours.0, ours.1), following(*ours_now)
    )]
    Format {
        /// The formats that the responding node supports.
        ours: (u64, u64),
        /// The format that its store follows, 0 while that is empty.
        ours_now: u64,
        /// The formats that the calling node supports.
        theirs: (u64, u64),
        /// The format that its store follows, 0 while that is empty.
        theirs_now: u64,
    },
}

/// The format in force, as the end of a clause.
fn following(format: u64) -> String {
    if format == 0 { String::new() } else { format!(" and follows {format}") }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The connection broke.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The other end is not a Mainstay peer.
    #[error("the other end does not speak the peer protocol")]
    NotAPeer,
    /// The nodes have no common protocol, so the rest of the other's frame cannot be read.
    #[error(
        "the other end speaks peer protocol {}, this node {}; upgrade the older of the two, one \
         release at a time", VersionRange(theirs.0, theirs.1), VersionRange(ours.0, ours.1)
    )]
    Protocol {
        /// Those of this node.
        ours: (u16, u16),
        /// Those of the other end.
        theirs: (u16, u16),
    },
    /// The other node refused the connection.
    #[error("the peer {name} turned this node away: {refusal}")]
    Refused {
        /// The peer's name.
        name: String,
        /// Why.
        refusal: HandshakeRefusal,
    },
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
