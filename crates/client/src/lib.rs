//! The Rust client of Mainstay.
//!
//! A [`Client`] is configured with some endpoints of a cluster, discovers the others, and sends
//! requests to the leader; if a node cannot answer, it tries the next. It retries a request only if
//! that is safe. Reads can always be retried. A write can be retried if the node reported that it
//! had no effect, or if the cluster can recognise the repetition by its [`Origin`]: a number in a
//! session, which the client opens automatically, or an idempotency key. Any other lost answer
//! results in an error whose [`took_effect`](CallError::took_effect) is [`TookEffect::Unknown`],
//! and the caller has to find out. All waiting is limited by a deadline; retries have backoff with
//! jitter and a budget.
//!
//! Interrupted watches resume automatically ([`Watch`]), leases are renewed while their handle
//! exists ([`KeptLease`]), and [`Lock`]s and elections among programs ([`Office`]) have fencing
//! tokens. `docs/client.md` is the user guide, and `examples/` contains runnable programs.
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
//! Start reading at [`Client`]; `call.rs` implements a call.

mod answer;
mod auth;
mod autopilot;
mod backup;
mod call;
mod candidacy;
mod circuit;
mod client;
mod cluster;
mod cluster_calls;
mod credentials;
mod detector;
pub mod difference;
pub mod doctor;
mod endpoint;
mod endpoints;
mod error;
mod import;
mod json;
mod kept_lease;
mod key_use;
mod keys;
mod leader;
mod lease;
mod lock;
mod member;
mod node;
mod numbering;
mod options;
mod queue;
mod read_only;
mod refusals;
mod reliability;
mod sabotage;
mod session;
mod sites;
mod snapshot;
mod sse;
mod text;
mod transport;
mod txn;
mod watch;

pub use answer::{Answer, AnswerHeader, Staleness};
pub use candidacy::{Candidacy, Elected, ElectionWatch, Office};
pub use client::Client;
pub use cluster::{Cluster, Member, NodeState};
pub use credentials::Credentials;
pub use endpoint::{Endpoint, EndpointError};
pub use error::{CallError, Failure};
pub use json::{pair_json, txn_from_json, txn_outcome_json};
pub use kept_lease::KeptLease;
pub use keys::{Condition, Consistency, DeleteRequest, GetRequest, PageRequest, Pages, PutRequest};
pub use lock::{Lock, LockRequest};
pub use mainstay_api::{
    Alert, AuthChange, AuthChanged, AuthStatus, Autopilot, AutopilotAdvice, AutopilotDecision,
    Backup, BackupPoint, BackupRange, BurnRate, Capacity, CircuitBreaker, Compacted, Deleted,
    DiskReport, Drill, DrillStarted, Drills, Election, ElectionPhases, ErrorBudget,
    FailureDetector, FormatReport, Health, HealthCheck, HealthMonitor, HeldUpFormat,
    IgnoredHeartbeats, ImportProgress, ImportState, KeyAuthor, KeyUse, KeyWatcher, LatencyBudget,
    LatencyStage, LeaderChange, Lease, LeaseGranted, LimitReport, MemberChange, MonitorCheck,
    NewMember, NodeReport, OtherSite, OwnReading, Page, Password, PeerReading, PeerReport, Problem,
    Protection, ProtectionChange, ReadOnly, Refusals, RefusedRequest, Reliability, Role,
    SiteHistoryEvent, SitePlan, SiteRequest, SiteStatus, Span, StoreReport, TookEffect, TxnAnswer,
    Uptime, User, Version, Written, advice,
};
pub use mainstay_kv::{
    Event, EventKind, IMPORT_FORMAT, Import, ImportedLease, Origin, RevisionChanges,
    auth::{KeyAccess, Permission},
    command, outcome,
    query::{KeyValue, RangeQuery},
};
pub use numbering::fresh_key;
pub use options::ClientOptions;
pub use queue::QueueError;
pub use read_only::ReadOnlyChange;
pub use reliability::ForcedState;
pub use session::Session;
pub use sites::SiteOrder;
pub use snapshot::SnapshotStream;
pub use text::{NotText, decode_text};
pub use txn::TxnRequest;
pub use watch::{Watch, WatchError, WatchMessage, WatchRequest};
