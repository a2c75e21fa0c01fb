//! Consensus: openraft bound to `storage`, `kv` and `peer`.
//!
//! The only crate that names openraft. It takes encoded proposals and returns the store's outcomes,
//! brings a node's store up to date for linearizable reads, and reports the leader.
//!
//! It is layered; a module imports only from its own layer and those below:
//!
//! ```text
//! node, offline    the crate's handles; the data directories of stopped nodes
//! members          membership changes and autopilot
//! leadership       when to campaign, leadership transfers, the causes of elections
//! option_exchange  the options of the other voters
//! health           heartbeats, failure detection, slow voters, the progress of replication
//! propose, read    the paths of a write and of a linearizable read
//! retention        when to take a snapshot, how much log to keep, and disk space
//! task_context     the parts of a running node that its tasks share
//! network          openraft's network, on the links of `mainstay_peer`
//! apply            the state machine and its snapshots
//! raft             openraft's types, runtime and log store, and its messages in the peer protocol
//! status           what a node reports: its status, the known leader, past elections
//! ```
//!
//! The other files at the root (`error`, `write_trace` and so on) are in the lowest layer.
//! The store itself, its cold values and its damage are in `mainstay_replica`, below this crate.
//! It repairs nothing: `mainstay_repair`, above it, gets a [`ClusterMember`] and [`RepairInput`]s.
//!
//! Start at the three handles in `node`: [`Log`], [`Replica`] and [`Cluster`]. A proposal goes from
//! [`Log::propose`], on a follower through `propose::forwarding`, to the leader's `propose::batcher`,
//! and from there to openraft, `raft::log_store`, the peers' log streams and `apply`.
//!
//! The crate decides nothing about users, requests, HTTP or keys, and uses the wall clock only for
//! what people read.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod apply;
mod batch_linger;
mod batch_window;
mod error;
mod health;
mod leadership;
mod members;
mod network;
mod node;
mod offline;
mod option_exchange;
mod planted_bugs;
mod propose;
mod raft;
mod read;
mod renewal_linger;
mod retention;
mod status;
mod task_context;
mod write_trace;

pub use error::{EnterError, ProposeError, ReadIndexError, RequestRejection, StartError};
pub use health::failure_detection::DetectorStatus;
#[cfg(any(test, feature = "fuzzing"))]
pub use network::fuzzing;
pub use network::repair_queue::RepairInput;
pub use node::{
    LocalNode,
    claim::{ClaimError, Entitlement},
    cluster::{
        Cluster, StatusChanges,
        reports::{IntegrityStatus, LinkProblems, Placement},
    },
    log::{Log, files::AppliedLogError},
    member::ClusterMember,
    open::OpenedNode,
    options::{BootstrapMode, FoundingGate, Options},
    replica::Replica,
};
pub use offline::initial_state::NewClusterError;
pub use offline::{
    founder::{DirectoryOwner, Founding},
    new_cluster::{ClusterSeed, NewCluster},
    stored_state::{AppliedPoint, OfflineState, OfflineStateError},
};
pub use propose::{
    format_upgrade::{BlockedFormatUpgrade, OtherSiteFormat},
    priority_lanes::ProposeOptions,
};
pub use raft::append_guard::AppendGuard;
pub use renewal_linger::RenewalLinger;
pub use retention::archive_floor::ArchiveFloor;
pub use retention::disk_space::frees_space;
pub use status::{
    Counters, LogFault, MemberStatus, RaftPosition, ReadOnlyReason, ReplicationFailure, Role,
    Status,
};

pub use write_trace::{StageTimes, TraceSpan, WRITE_STAGES, WriteRecorder, WriteStopwatch};
