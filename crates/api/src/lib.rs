//! The requests and answers of the native HTTP API, shared by the node and the client.
//!
//! Every JSON form is defined here once; `docs/http-api.md` describes the API. The types have plain
//! fields (`u64`, `Bytes`, the types of `mainstay_kv`), and [`As`] selects how a field is written.
//! Requests refuse unknown fields, because a misspelt condition must not be ignored. Answers may
//! have more fields than a client knows.
//!
//! [`ROUTES`] lists the operations. From it and the types, the feature `schema` generates the
//! OpenAPI document, which is committed; `scripts/generate-openapi.sh` renews it.
//!
//! This crate does no I/O.

/// The OpenAPI document.
pub const OPENAPI: &str = include_str!("../openapi.json");

mod auth;
mod autopilot;
mod backup;
mod base64_text;
mod capacity;
mod cluster;
mod detector;
mod drill;
mod encoding;
mod health;
mod import;
mod key_use;
mod keys;
mod lease;
mod member;
mod node;
#[cfg(feature = "schema")]
mod openapi;
mod outcome;
mod pair;
mod parameter;
mod problem;
mod protection;
mod reliability;
mod route;
mod routes;
mod settings;
mod sites;
mod txn;
mod watch;

pub use auth::{
    AuthChange, AuthChanged, AuthStatus, Keys, LoggedIn, LoginRequest, Password, Role, Roles, User,
    Users,
};
pub use autopilot::{Autopilot, AutopilotAdvice, AutopilotDecision};
pub use backup::{Backup, BackupPoint, BackupRange};
pub use base64_text::{FOR_URLS, decode as decode_base64};
pub use capacity::Capacity;
pub use cluster::{Cluster, Member, NodeState, SnapshotTaken};
pub use detector::{
    Election, ElectionPhases, FailureDetector, IgnoredHeartbeats, OwnReading, PeerReading,
};
pub use drill::{Drill, DrillStarted, Drills};
pub use encoding::{As, Base64, Decimal, Encoding};
pub use health::{AllVersions, Health, HealthCheck, Version};
pub use import::{ImportProgress, ImportRequest, ImportState};
pub use key_use::{KeyAuthor, KeyUse, KeyWatcher};
pub use keys::{CompactRequest, Compacted, Deleted, Page, Written};
pub use lease::{AtRevision, GrantRequest, Lease, LeaseGranted, Leases, SessionOpened};
pub use member::{LeaderChange, LeaderRequest, MemberChange, NewMember};
pub use node::{
    CertificateReport, DiskReport, FormatReport, HeldUpFormat, NodeReport, PeerReport, Span,
    StoreReport,
};
#[cfg(feature = "schema")]
pub use openapi::openapi;
pub use outcome::{TxnAnswer, TxnResult};
pub use pair::Pair;
pub use parameter::Parameter;
pub use problem::{Problem, ReadOnly, TookEffect};
pub use protection::{LimitReport, Protection, ProtectionChange};
pub use reliability::{
    Alert, BurnRate, CircuitBreaker, ErrorBudget, HealthMonitor, LatencyBudget, LatencyStage,
    MonitorCheck, Reliability, Uptime,
};
pub use route::{Content, Kind, Operation, Route};
pub use routes::ROUTES;
pub use settings::{AllSettings, SettingsChange};
pub use sites::{OtherSite, SiteHistoryEvent, SitePlan, SiteRequest, SiteStatus};
pub use txn::{MalformedTxn, TxnForm};
pub use watch::{Cancelled, Change, EventForm, Progress, StartCompacted};
