//! The requests and responses of the native HTTP API, shared by the node and the client.
//!
//! Every JSON form is defined here once; `docs/programs/http.md` describes the API. The types have plain
//! fields (`u64`, `Bytes`, the types of `mainstay_kv_types`), and [`As`] selects how a field is written.
//! Requests refuse unknown fields, because a misspelt condition must not be ignored. Responses may
//! have more fields than a client knows.
//!
//! [`OPENAPI`] describes the operations. `scripts/generate-openapi.sh` generates it from the node's
//! routes and these types, to which the feature `schema` adds their JSON Schema.
//!
//! The modules follow the routes: `store`, `auth`, `cluster`, `node`, `disaster_recovery`, `jobs`,
//! `usage` and `doctor`. `report` joins those about one node, `report_part` declares where their
//! fields are shown, `problem` has the errors, `states` the enums for roles and causes, and
//! `encoding` the encodings of fields. This crate does no I/O.

/// The OpenAPI document.
pub const OPENAPI: &str = include_str!("../openapi.json");

/// The OpenAPI document, parsed.
#[cfg(feature = "schema")]
#[must_use]
pub fn openapi() -> serde_json::Value {
    serde_json::from_str(OPENAPI).expect("the document is JSON")
}

mod auth;
mod cluster;
mod disaster_recovery;
mod doctor;
mod encoding;
pub mod error_advice;
mod jobs;
mod node;
mod problem;
mod report;
mod report_part;
mod states;
mod store;
mod string_enum;
mod understood;
mod usage;

pub use auth::{
    AuthChange, AuthChanged, AuthStatus, Keys, LoggedIn, LoginRequest, Password, PermissionRequest,
    Role, Roles, User, Users,
};
pub use cluster::times::{RoundTrip, Times};
pub use cluster::{
    Cluster, Member, Members, NodeState, SnapshotTaken,
    autopilot::{Autopilot, AutopilotAdvice, AutopilotDecision},
    failure_detector::{
        Election, ElectionPhases, FailureDetector, IgnoredHeartbeats, OwnReading, PeerReading,
    },
    membership::{LeaderChange, LeaderRequest, MemberChange, NewMember},
    settings::{AllSettings, SettingsChange},
    status::{ClusterStatus, ConditionReport, MemberResults, MemberSummary, SiteSummary},
};
pub use disaster_recovery::{
    archive_contents::{BackupVerification, BaseList, ListedBase, LostWrite, LostWritePage},
    backup::{Backup, BackupPoint, BackupRange},
    drills::{Drill, DrillStarted, Drills},
    pair::{PairPlan, PairSite, PairStatus, PauseRequest, RulesRequest, WitnessRequest},
    sites::{
        OtherSite, SiteHistoryEvent, SitePlan, SiteRequest, SiteStatus, WitnessStatus, WitnessVoter,
    },
};
pub use doctor::{DoctorReport, Finding, Verdict};
pub use encoding::{
    As, Base64, Decimal, Encoding, SentKey,
    lenient_base64::{FOR_URLS, decode as decode_base64, encode_key, may_be_plain_text},
};
pub use jobs::{Job, JobList, JobProgress, JobState};
pub use node::{
    CertificateReport, DiskReport, FormatReport, HeldUpFormat, NodeReport, PeerReport, Span,
    StoreReport,
    capacity::Capacity,
    health::{Health, HealthCheck, Version},
    integrity::{DamageReport, Integrity, MemberDamage, Scrubbed, VerifiedPart},
    key_use::{KeyAuthor, KeyUse, KeyWatcher},
    overload_protection::{LimitReport, Protection, ProtectionChange},
    refusals::{Refusals, RefusedRequest},
    reliability::{
        Alert, BurnRate, CircuitBreaker, ErrorBudget, HealthMonitor, LatencyBudget, LatencyStage,
        MonitorCheck, Reliability, Uptime,
    },
    repairs::{RepairEvent, Repairs},
    warnings::{Forecast, OptionDifference, SlowVoter, Warnings},
};
pub use problem::{ErrorCode, Problem, ReadOnly, TookEffect};
pub use report::{Fact, Report};
pub use report_part::{Field, ReportPart, Unit, Value};
pub use states::{
    cluster::{CancelReason, ElectionCause, MemberChangeKind, MemberRole, ScoreReason},
    node::{
        BreakerState, BudgetKind, DamageKind, RepairPhase, RepairStep, Resource, SlowPart, Urgency,
    },
    sites::{DrillPoint, FailoverState, SiteEventKind, SiteRole},
};
pub use store::{
    batch::{
        BATCH_OPERATIONS_MAX, BatchDelete, BatchGet, BatchKeepAlive, BatchOperation, BatchPut,
        BatchRequest, IDEMPOTENCY_KEY_BYTES_MAX,
    },
    batch_result::{BatchDeleted, BatchFound, BatchResponse, BatchResult, BatchWritten},
    import::{ImportProgress, ImportRequest, ImportState},
    key_restore::{KeyChange, KeyRestoreRequest, KeyRestoreResult},
    keys::{CompactRequest, Compacted, Consistency, Deleted, KeysRestored, Page, Pair, Written},
    lease::{AtRevision, GrantRequest, Lease, LeaseGranted, Leases, LeasesRevoked, SessionOpened},
    lock::{LockGranted, LockHolder, LockList, LockStatus},
    text_fields::MalformedTxn,
    txn::TxnForm,
    txn_result::{TxnResponse, TxnResult},
    watch::{Cancelled, Change, EventForm, InitialState, Progress, StartCompacted, WatchProgress},
};
pub use understood::Understood;
pub use usage::{ClientUsage, NodeUsage, RoleUsage, SpaceKind, SpaceUsage, Usage};
