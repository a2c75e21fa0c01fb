//! Consensus: openraft bound to `storage`, `kv` and the peer protocol.
//!
//! The only crate that names openraft. It takes encoded proposals and returns the store's outcomes,
//! brings a node's store up to date for linearizable reads, and reports the leader.
//!
//! It is layered; a module imports only from its own layer and those below:
//!
//! ```text
//! node, offline    `Consensus`, the crate's handle; the data directories of stopped nodes
//! integrity        the comparison of state hashes and logs with other members
//! repair           what the repair of a node needs: its record, its grant, its handle
//! startup_repair   the start on a damaged log or snapshot
//! members          membership changes and autopilot
//! leadership       failure detection, when to campaign, slow voters, leader transfer
//! propose, read    the paths of a write and of a linearizable read
//! log              log retention and disk space
//! node_handle      the parts of a running node that its tasks share
//! peer             the peer protocol
//! apply            the state machine and its snapshots
//! raft             openraft's types, runtime and log store
//! ```
//!
//! The single files at the root (`error`, `status`, `quorum` and so on) are in the lowest layer.
//! The store itself, its cold values and its damage are in `mainstay_replica`, below this crate.
//!
//! Start at [`Consensus`] in `node`. A proposal goes from [`Consensus::propose`], on a follower
//! through `propose::forwarding`, to the leader's `propose::batcher`, and from there to openraft,
//! `raft::log_store`, the peers' log streams and `apply`.
//!
//! The crate decides nothing about users, requests, HTTP or keys, and uses the wall clock only for
//! what people read.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod apply;
mod apply_lag;
mod batch_linger;
mod error;
mod integrity;
mod leader;
mod leadership;
mod log;
mod members;
mod network;
mod node;
mod node_handle;
mod offline;
mod planted_bugs;
mod propose;
mod raft;
mod read;
pub mod repair;
mod startup_repair;
mod status;
mod write_trace;

pub use error::{EnterError, ProposeError, ReadIndexError, RequestRejection, StartError};
pub use leadership::failure_detection::DetectorStatus;
pub use log::{archive_floor::ArchiveFloor, disk_space::frees_space};
pub use mainstay_failure_detector::{
    Adaptation, IgnoredCounts, Level, OwnHealth, OwnReading, Reading, Reason,
};
pub use mainstay_kv::ArchiveAck;
pub use mainstay_peer::{
    entry::log_order_key,
    member_record::{MemberRecord, Reservation, peer_address_of},
    message::{
        AutopilotAction, AutopilotDecision, AutopilotState, BootstrapPeer, CompletedLeaderTransfer,
        Election, ElectionCause, ElectionPhases, HandOverError, MemberChange, MemberChangeKind,
        MemberOperation, MemberRequest, MembershipError, Recommendation, SlowPart, Slowness,
        SpanContext,
    },
    probe::{PeerProbe, probe_peer},
    timeouts::{MeasuredTimes, ROUND_TRIP_MAX, SYNC_MAX},
    traffic::PeerByteCounts,
};
pub use mainstay_replica::{
    agreement::{Confirmation, MemberIntegrity, UntrustedState},
    damage::{Damage, DamageReports, FileDamage, LostWrites},
    feed::{AppliedBatch, ApplyFeed, FeedSubscription},
    histogram::{DurationCounts, DurationHistogram},
    pinned_history::{HistoryError, PinnedKeyHistory},
    proposed_options::{LeadObstacle, ProposedOptions, VoterOptions},
    revision_authors::RevisionAuthor,
    shared_store::AppliedPosition,
    values::{
        load::{ValueError, apply_loading, load_pairs, load_values},
        mover::{MovableValues, ValueMover},
        snapshots::PortableSnapshot,
    },
    versions::{PeerVersions, UnsupportedFormat, Versions},
    write_gate::{ARCHIVE_LAG_MAX, RulesInForce, WriteGate, WriteGateConfig, WriteGateState},
};
#[cfg(any(test, feature = "fuzzing"))]
pub use network::fuzzing;
pub use node::{
    Consensus, StatusChanges,
    applied_log::AppliedLogError,
    claim::ClaimError,
    integrity::IntegrityStatus,
    options::{BootstrapMode, Options},
};
pub use offline::initial_state::NewClusterError;
pub use offline::{
    founder::{DirectoryOwner, Founding},
    new_cluster::{ClusterSeed, NewCluster},
    stored_state::{OfflineState, OfflineStateError},
};
pub use propose::{
    format_upgrade::{BlockedFormatUpgrade, OtherSiteFormat},
    priority_lanes::ProposeOptions,
};
pub use repair::scrub::{ScrubFailure, ScrubOptions, ScrubPart, ScrubPass};
pub use repair::{
    events::{RepairEvent, RepairStep, record_repair_event, repair_events},
    mode::RepairMode,
    record::recorded_loss,
    state::{RepairPhase, RepairStatus},
};
pub use startup_repair::{ArchivedEntries, ArchivedLog, StartupRepairOptions};
pub use status::{Counters, MemberStatus, RaftPosition, ReadOnlyReason, Role, Status};

pub use write_trace::{StageTimes, TraceSpan, WRITE_STAGES, WriteRecorder, WriteStopwatch};
