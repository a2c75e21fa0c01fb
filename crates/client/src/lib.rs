//! The Rust client of Mainstay.
//!
//! A [`Client`] is configured with some endpoints of a cluster, discovers the others, and sends
//! requests to the leader; if a node cannot respond, it tries the next. It retries a request only if
//! that is safe. Reads can always be retried. A write can be retried if the node reported that it
//! had no effect, or if the cluster can recognise the repetition by its [`Origin`]: a number in a
//! session, which the client opens automatically, or an idempotency key. Any other lost response
//! results in an error whose [`took_effect`](CallError::took_effect) is [`TookEffect::Unknown`],
//! and the caller has to find out. All waiting is limited by a deadline; retries have backoff with
//! jitter and a budget.
//!
//! Interrupted watches resume automatically ([`Watch`]), leases are renewed while their handle
//! exists ([`LeaseKeepAlive`]), and [`Lock`]s and elections among programs ([`Leadership`]) have
//! fencing tokens. `docs/programs/clients.md` is the user guide, and `examples/` contains runnable programs.
//!
//! All communication uses [`mainstay_world::Net`], so the same client works with a simulated
//! network. TLS is a property of that network; a user's name and password are set with
//! `Client::with_credentials`.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use mainstay_client::{Client, ClientOptions, PutRequest, WatchMessage, WatchRequest};
//! use mainstay_world::RealNet;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let options = ClientOptions::new(vec!["http://127.0.0.1:2379".parse()?]);
//! let client = Client::new(Arc::new(RealNet), options);
//!
//! let written = client.put(PutRequest::new("config/colour", "blue")).await?;
//! println!("written at revision {}", written.value.revision);
//!
//! if let Some(pair) = client.get("config/colour").await?.value {
//!     println!("it is {:?} since revision {}", pair.value, pair.mod_revision);
//! }
//!
//! let mut watch = client.watch(WatchRequest::prefix("config/")).await?;
//! while let WatchMessage::Change(change) = watch.next().await? {
//!     println!("{} events at revision {}", change.events.len(), change.revision);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Modules
//!
//! Start reading at [`Client`], then at `retry`. From the top down:
//!
//! - [`doctor`] examines a cluster for its [`diagnosis`]; `recipes` has locks, elections,
//!   self-renewing leases and the cache of a prefix.
//! - `kv` and `admin` have the methods of [`Client`]. Each builds a `Call` and decodes its response.
//! - `retry` executes a call, and decides whether, when and where to send it again. Concurrent
//!   attempts of small calls share a request (`retry::batch`).
//! - `transport` selects an endpoint and exchanges one request with it.

mod admin;
mod client;
mod credentials;
pub mod doctor;
mod endpoint;
mod error;
mod json;
mod kv;
mod options;
mod recipes;
mod response;
mod retry;
mod transport;
mod write_origin;

pub use admin::{
    node::ForcedBreakerState, read_only::ReadOnlyChange, sites::SiteCommand,
    snapshot::SnapshotStream,
};
pub use client::Client;
pub use credentials::Credentials;
pub use endpoint::{Endpoint, EndpointError};
pub use error::{CallError, Failure};
pub use json::{pair_json, txn_from_json, txn_outcome_json};
pub use kv::{
    keys::{Condition, DeleteRequest, GetRequest, PageRequest, Pages, PutRequest},
    session::Session,
    txn::TxnRequest,
    watch::{Watch, WatchError, WatchMessage, WatchRequest},
};
pub use mainstay_api::{
    Alert, AuthChange, AuthChanged, AuthStatus, Autopilot, AutopilotAdvice, AutopilotDecision,
    Backup, BackupPoint, BackupRange, BackupVerification, BaseList, BreakerState, BudgetKind,
    BurnRate, CancelReason, Capacity, CircuitBreaker, ClientUsage, Cluster, Compacted, Consistency,
    DamageKind, DamageReport, Deleted, DiskReport, Drill, DrillPoint, DrillStarted, Drills,
    Election, ElectionCause, ElectionPhases, ErrorBudget, ErrorCode, Fact, FailoverState,
    FailureDetector, Forecast, FormatReport, Health, HealthCheck, HealthMonitor, HeldUpFormat,
    IgnoredHeartbeats, ImportProgress, ImportState, Integrity, Job, JobList, JobProgress, JobState,
    KeyAuthor, KeyChange, KeyRestoreRequest, KeyRestoreResult, KeyUse, KeyWatcher, LatencyBudget,
    LatencyStage, LeaderChange, Lease, LeaseGranted, LeasesRevoked, LimitReport, ListedBase,
    LockHolder, LockList, LockStatus, LostWrite, LostWritePage, Member, MemberChange,
    MemberChangeKind, MemberDamage, MemberResults, MemberRole, MonitorCheck, NewMember, NodeReport,
    NodeState, OptionDifference, OtherSite, OwnReading, Page, PairPlan, PairSite, PairStatus,
    Password, PauseRequest, PeerReading, PeerReport, Problem, Protection, ProtectionChange,
    ReadOnly, Refusals, RefusedRequest, Reliability, RepairEvent, RepairPhase, RepairStep, Repairs,
    Report, Resource, Role, RoleUsage, RoundTrip, RulesRequest, ScoreReason, Scrubbed,
    SiteEventKind, SiteHistoryEvent, SitePlan, SiteRequest, SiteRole, SiteStatus, SlowPart,
    SlowVoter, SpaceKind, SpaceUsage, Span, StoreReport, Times, TookEffect, TxnResponse, Uptime,
    Urgency, Usage, User, VerifiedPart, Version, Warnings, WitnessRequest, WitnessStatus,
    WitnessVoter, Written, error_advice,
};
pub use mainstay_diagnosis as diagnosis;
pub use mainstay_kv_types::{
    Event, EventKind, Import, ImportedLease, Origin, RevisionChanges,
    auth::{KeyAccess, Permission},
    command, lock_key, outcome,
    query::{KeyValue, RangeQuery},
};
pub use options::ClientOptions;
pub use recipes::{
    cache::PrefixCache,
    election::{CampaignRequest, ElectedLeader, ElectionWatch, Leadership},
    lease_keep_alive::LeaseKeepAlive,
    lock::{Lock, LockRequest},
    wait_queue::QueueError,
};
pub use response::{Response, ResponseMetadata, Staleness};
pub use write_origin::fresh_key;
