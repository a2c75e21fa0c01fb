//! The replicated state machine of Mainstay: keys with history, leases, transactions, sessions.
//!
//! A log entry carries an [`Envelope`], [`Store::apply`] turns it into an [`Applied`], and all
//! replicas that applied the same entries hold the same state, with the same [hash](Store::hash).
//! The data model is etcd's: one revision for each writing transaction, old revisions readable
//! until compacted, watches from any readable revision.
//!
//! ```text
//!   Envelope --> Store::apply --> Applied          entries, in the order of the log
//!                  |
//!                  +-- prepare*, tidy              what large deletions do before and after it
//!                  +-- range, read, changes, lease reads, while no entry is being applied
//!                  +-- snapshot_*, StoreRestorer    the state as chunks of bytes, and back
//!                  +-- history_*                   all versions at one point in time, in order
//!                  +-- placement, missing_values   values out of memory, and back for an entry
//!                  +-- Scrub                       memory against the hash
//! ```
//!
//! Invariants:
//!
//! - `apply` depends on the entry and the state only. Limits, quotas and retention are
//!   [`Settings`], which are replicated state; time is the replicated clock, which advances by the
//!   stamps of entries.
//! - It never fails and never panics, whatever the envelope: a command that cannot run has a
//!   [`Refusal`] as its outcome.
//! - A rule in `apply` changes only together with [`Settings::format`], never with the version
//!   of a program.
//!
//! This crate knows no network, disk, clock, thread or log line, and no Raft: terms are numbers to
//! it. It stores [users and permissions](auth) and leaves the checks to its owner. The values that it
//! shares with clients are defined in [`mainstay_kv_types`] and exported here.
//!
//! | module | what it holds |
//! |---|---|
//! | [`command`], [`outcome`], [`query`] | log entries and their validation, their results, and reads |
//! | `store` | [`Store`]: applying entries, transactions, reads, snapshots, the scrub |
//! | `mvcc` | the keys with their versions: ranges, events for watches, compaction |
//! | `index`, `version_log` | what `mvcc` is made of: a trie of keys, and all versions in order |
//! | `cold` | values that are in a file of the owner, and how reads get them |
//! | `lease`, `session`, [`auth`] | the other tables; `session` also has the idempotency keys |
//! | [`limits`], `user_totals` | the limits of roles, and what each user holds of a table |
//! | [`lock_key`] | how the keys of locks are named |
//! | `site` | the role as primary or standby |
//! | `origin` | the cluster that a restored one continues |
//! | `pair` | the stored rules of an archive and of a pair of sites |
//! | [`text`] | keys and commands in words |
//! | `state_hash` | the hash by which replicas are compared |
//!
//! Start reading at `store/apply.rs`, then `mvcc.rs`.

pub mod auth;
mod cold;
pub mod command;
mod index;
mod key;
mod lease;
mod losses;
mod mvcc;
mod origin;
mod pair;
mod session;
mod site;
mod state_hash;
mod store;
pub mod text;
mod user_totals;
mod version_log;

pub use auth::{
    AUTH_FORMAT, Auth, AuthCommand, AuthRefusal, Grants, REVOCATIONS_FORMAT,
    TOKEN_VERIFIERS_FORMAT, TokenVerifier,
};
pub use cold::{
    COLD_FORMAT, ColdValue, LoadedValues, MissingValues, StoredPair, StoredRange, StoredValue,
    ValueReference,
};
pub use command::envelope::compressed_values::CompressedValue;
pub use command::envelope::{
    ClockStamp, ENVELOPE_BYTES_MAX, ENVELOPE_FORMAT, Envelope, EnvelopeError, Proposal,
    WALL_SKEW_MS_MAX,
};
pub use command::{Command, Compare, Delete, Operand, Operation, Put, Relation, Txn};
pub use lease::{LEASES_MAX, LeaseView};
pub use losses::RecordedLoss;
pub use mainstay_kv_types::{
    Event, EventKind, KeyRange, LEASE_TTL_MS_MAX, LOCK_RETRY_FORMAT, Origin, RangeEnd,
    RevisionChanges, SettingValues, Settings, TXN_DEPTH_MAX,
    import::{FOLLOW_FORMAT, IMPORT_FORMAT, Import, ImportedLease},
    limits, lock_key, outcome, query,
};
pub use mvcc::changes::{Changes, PartlyReadRevision};
pub use mvcc::stored_changes::{StoredChanges, StoredRevision};
pub use origin::{ClusterOrigin, SeenChain};
pub use outcome::{
    Applied, DeleteOutcome, ImportRefusal, KeepAlive, OperationOutcome, Outcome, PutOutcome,
    Refusal, TxnOutcome,
};
pub use pair::{
    ArchiveAck, CLEAR_ENTRY, FailoverMode, PAIR_FORMAT, Pair, PairOptions, PairRules, PairSite,
    PairWitness,
};
pub use query::{
    KeyValue, PartialCount, QueryError, RangeOutcome, RangeQuery, SortOrder, SortTarget,
};
pub use session::idempotency::IDEMPOTENCY_KEY_LEN_MAX;
pub use session::{SESSION_BYTES_MAX, SESSION_OUTCOMES_MAX, SESSIONS_MAX};
pub use site::HighWaterMarks;
pub use site::{
    Chain, DRAINING_FORMAT, PrimaryBaseSnapshot, Site, SiteChange, SiteCommand, SiteEvent,
    SiteEventKind, SiteLogPosition, SiteRole, Successor, Takeover,
};
pub use store::QuotaUsage;
pub use store::txn::{ComparedPart, OUTCOME_BYTES_MAX};
pub use store::{
    ENDED_LEASES_MAX, SETTINGS_FORMAT, Store,
    bulk_delete::PreparedDeletes,
    deferred_drop::DeferredDrop,
    epoch::EPOCH_JUMP,
    history_walk::{HistoryIterator, HistoryIteratorInvalidated, HistoryVersion},
    limits::{SpaceParts, UserHoldings},
    scrub::{CorruptionLocation, Scrub, ScrubProgress},
    snapshot::{
        SnapshotIterator,
        format::SNAPSHOT_FORMAT,
        restore::{
            RestoreError, SnapshotPosition, StoreRestorer, history::HistoryLoader,
            measure::SnapshotMeasure,
        },
        stored_chunk::StoredChunk,
    },
    value_placement::{ValueBatch, ValuePlacement},
    version_walk::{VersionWalk, WalkedVersion},
};
pub use version_log::{ReleasedVersions, value_totals::COLD_LEN_MIN};
