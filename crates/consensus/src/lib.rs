//! Consensus: openraft bound to `storage`, `kv` and the peer protocol.
//!
//! The only crate that names openraft. It takes encoded proposals and returns the store's outcomes,
//! brings a node's store up to date for linearizable reads, and reports the leader.
//!
//! It is layered; a module imports only from its own layer and those below:
//!
//! ```text
//! node, offline    `Consensus`, the crate's handle; the data directories of stopped nodes
//! integrity        the comparison of state hashes, and the scrub
//! repair           what a node does about its damage, and the permit for that
//! recovery         the start on a damaged log or snapshot
//! members          membership changes and autopilot
//! leadership       failure detection, when to campaign, slow voters, leader transfer
//! propose, read    the paths of a write and of a linearizable read
//! log              log retention and disk space
//! peer             the peer protocol
//! apply            the state machine and its snapshots
//! values           cold values: loading them, moving them out, portable snapshots
//! raft             openraft's types, runtime and log store
//! ```
//!
//! The single files at the root (`error`, `status`, `quorum` and so on) are in the lowest layer.
//!
//! Start at [`Consensus`] in `node`. A proposal goes from [`Consensus::propose`], on a follower
//! through `propose::forwarding`, to the leader's `propose::batcher`, and from there to openraft,
//! `raft::log_store`, the peers' log streams and `apply`.
//!
//! The crate decides nothing about users, requests, HTTP or keys, and uses the wall clock only for
//! what people read.

mod agreement;
mod apply;
mod batch_linger;
mod damage;
mod error;
mod histogram;
mod integrity;
mod leader;
mod leadership;
mod log;
mod log_throttle;
mod members;
mod node;
mod offline;
mod peer;
mod propose;
mod quorum;
mod raft;
mod read;
mod recovery;
mod repair;
mod sabotage;
mod sample_buffer;
mod status;
mod values;
mod versions;
mod write_trace;

pub use agreement::{Confirmation, MemberIntegrity, UntrustedState};
pub use apply::{
    feed::{AppliedBatch, ApplyFeed, FeedSubscription},
    pinned_history::{HistoryError, PinnedKeyHistory},
    revision_authors::RevisionAuthor,
};
pub use damage::{Damage, DamageReports, FileDamage};
pub use error::{ProposeError, ReadIndexError, RequestRejection, StartError};
pub use histogram::{DurationCounts, DurationHistogram};
pub use integrity::scrub::{ScrubFailure, ScrubOptions, ScrubPart, ScrubPass};
pub use leadership::failure_detection::DetectorStatus;
pub use log::{archive_floor::ArchiveFloor, disk_space::frees_space};
pub use mainstay_failure_detector::{
    Adaptation, IgnoredCounts, Level, OwnHealth, OwnReading, Reading, Reason,
};
pub use node::{
    Consensus, StatusChanges,
    applied_log::AppliedLogError,
    claim::ClaimError,
    integrity::IntegrityStatus,
    options::{BootstrapMode, Options},
};
pub use offline::{
    founder::{DirectoryOwner, Founding},
    new_cluster::{ClusterSeed, NewCluster, NewClusterError},
    stored_state::{OfflineState, OfflineStateError, log_order_key},
};
#[cfg(any(test, feature = "fuzzing"))]
pub use peer::fuzzing;
pub use peer::{
    message::{
        AutopilotAction, AutopilotDecision, AutopilotState, BootstrapPeer, CompletedLeaderTransfer,
        Election, ElectionCause, ElectionPhases, HandOverError, MemberChange, MemberChangeKind,
        MemberOperation, MemberRequest, MembershipError, Recommendation, SlowPart, Slowness,
    },
    probe::{PeerProbe, probe_peer},
};
pub use propose::{
    format_upgrade::BlockedFormatUpgrade,
    priority_lanes::ProposeOptions,
    write_gate::{ARCHIVE_LAG_MAX, ArchiveAck, WriteGate, WriteGateConfig, WriteGateState},
};
pub use recovery::{ArchivedEntries, ArchivedLog, RecoveryOptions};
pub use repair::{
    events::{RepairEvent, RepairStep, record_repair_event, repair_events},
    mode::RepairMode,
    state::{RepairPhase, RepairStatus},
};
pub use status::{
    AppliedPosition, Counters, MemberRecord, MemberStatus, PeerByteCounts, RaftPosition,
    ReadOnlyReason, Reservation, Role, Status, peer_address_of,
};
pub use values::{
    load::{ValueError, apply_loading, load_pairs, load_values},
    mover::{MovableValues, ValueMover},
    snapshots::PortableSnapshot,
};
pub use versions::{PeerVersions, UnsupportedFormat, Versions};
pub use write_trace::{
    SpanContext, StageTimes, TraceSpan, WRITE_STAGES, WriteRecorder, WriteStopwatch,
};

/// The former name of [`BootstrapMode`].
#[deprecated(note = "renamed to `BootstrapMode`")]
pub type Birth = BootstrapMode;
