//! The requests and answers of the native HTTP API, shared by the node and the client.
//!
//! Every JSON form is defined here once; `docs/http-api.md` describes the API. The types have plain
//! fields (`u64`, `Bytes`, the types of `mainstay_kv`), and [`As`] selects how a field is written.
//! Requests refuse unknown fields, because a misspelt condition must not be ignored. Answers may
//! have more fields than a client knows.
//!
//! [`OPENAPI`] describes the operations. `scripts/generate-openapi.sh` generates it from the node's
//! routes and these types, to which the feature `schema` adds their JSON Schema.
//!
//! This crate does no I/O.

/// The OpenAPI document.
pub const OPENAPI: &str = include_str!("../openapi.json");

/// The OpenAPI document, parsed.
#[cfg(feature = "schema")]
#[must_use]
pub fn openapi() -> serde_json::Value {
    serde_json::from_str(OPENAPI).expect("the document is JSON")
}

pub mod advice;
mod auth;
mod autopilot;
mod backup;
mod base64_text;
mod capacity;
mod cluster;
mod detector;
mod doctor;
mod drill;
mod encoding;
mod health;
mod import;
mod key_use;
mod keys;
mod lease;
mod member;
mod node;
mod outcome;
mod pair;
mod problem;
mod protection;
mod refusal;
mod released_routes;
mod reliability;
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
pub use cluster::{Cluster, Member, Members, NodeState, SnapshotTaken};
pub use detector::{
    Election, ElectionPhases, FailureDetector, IgnoredHeartbeats, OwnReading, PeerReading,
};
pub use doctor::{Diagnosis, Finding};
pub use drill::{Drill, DrillStarted, Drills};
pub use encoding::{As, Base64, Decimal, Encoding};
pub use health::{AllVersions, Health, HealthCheck, Version};
pub use import::{ImportProgress, ImportRequest, ImportState};
pub use key_use::{KeyAuthor, KeyUse, KeyWatcher};
pub use keys::{
    CompactRequest, Compacted, Deleted, KeysRestored, Page, RestoreKeysRequest, Written,
};
pub use lease::{AtRevision, GrantRequest, Lease, LeaseGranted, Leases, SessionOpened};
pub use member::{LeaderChange, LeaderRequest, MemberChange, NewMember};
pub use node::{
    CertificateReport, DiskReport, FormatReport, HeldUpFormat, NodeReport, PeerReport, Span,
    StoreReport,
};
pub use outcome::{TxnAnswer, TxnResult};
pub use pair::Pair;
pub use problem::{Problem, ReadOnly, TookEffect};
pub use protection::{LimitReport, Protection, ProtectionChange};
pub use refusal::{Refusals, RefusedRequest};
#[expect(deprecated, reason = "only its users are to be warned")]
pub use released_routes::{Content, Kind, Operation, Parameter, ROUTES, Route};
pub use reliability::{
    Alert, BurnRate, CircuitBreaker, ErrorBudget, HealthMonitor, LatencyBudget, LatencyStage,
    MonitorCheck, Reliability, Uptime,
};
pub use settings::{AllSettings, SettingsChange};
pub use sites::{OtherSite, SiteHistoryEvent, SitePlan, SiteRequest, SiteStatus};
pub use txn::{MalformedTxn, TxnForm};
pub use watch::{Cancelled, Change, EventForm, Progress, StartCompacted};
