//! Every name that the released client exported.

#![expect(unused_imports, reason = "the names only have to exist")]

use mainstay_client::{
    Alert, Answer, AnswerHeader, AuthChange, AuthChanged, AuthStatus, Autopilot, AutopilotAdvice,
    AutopilotDecision, Backup, BackupPoint, BurnRate, CallError, Candidacy, Capacity,
    CircuitBreaker, Client, ClientOptions, Cluster, Compacted, Condition, Consistency, Credentials,
    DeleteRequest, Deleted, DiskReport, Drill, DrillStarted, Drills, Elected, Election,
    ElectionPhases, ElectionWatch, Endpoint, EndpointError, ErrorBudget, Event, EventKind, Failure,
    FailureDetector, ForcedState, FormatReport, GetRequest, Health, HealthCheck, HealthMonitor,
    HeldUpFormat, IMPORT_FORMAT, IgnoredHeartbeats, Import, ImportProgress, ImportState,
    ImportedLease, KeptLease, KeyAccess, KeyAuthor, KeyUse, KeyValue, KeyWatcher, LatencyBudget,
    LatencyStage, LeaderChange, Lease, LeaseGranted, LimitReport, Lock, LockRequest, Member,
    MemberChange, MonitorCheck, NewMember, NodeReport, NodeState, NotText, Office, Origin,
    OtherSite, OwnReading, Page, PageRequest, Pages, Password, PeerReading, PeerReport, Permission,
    Problem, Protection, ProtectionChange, PutRequest, QueueError, RangeQuery, ReadOnly,
    ReadOnlyChange, Reliability, RevisionChanges, Role, Session, SiteHistoryEvent, SiteOrder,
    SitePlan, SiteRequest, SiteStatus, SnapshotStream, Span, Staleness, StoreReport, TookEffect,
    TxnAnswer, TxnRequest, Uptime, User, Version, Watch, WatchError, WatchMessage, WatchRequest,
    Written, command, decode_text, fresh_key, outcome, pair_json, txn_from_json, txn_outcome_json,
};
