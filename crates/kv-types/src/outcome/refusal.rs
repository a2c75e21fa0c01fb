//! Why the store refuses a command. The order of variants and fields is part of the stored format.

use serde::{Deserialize, Serialize};

use crate::{auth::AuthRefusal, limits::LimitReached, query::QueryError};

/// Why a command was refused. A refused command only advances the clock.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// A key of no bytes.
    #[error("the key is empty")]
    KeyEmpty,
    /// A key over the limit.
    #[error("the key has {len} bytes, more than the {limit} of the setting key_bytes_max")]
    KeyTooLarge {
        /// Bytes of the key.
        len: u64,
        /// Bytes allowed.
        limit: u64,
    },
    /// A value over the limit.
    #[error("the value has {len} bytes, more than the {limit} of the setting value_bytes_max")]
    ValueTooLarge {
        /// Bytes of the value.
        len: u64,
        /// Bytes allowed.
        limit: u64,
    },
    /// A put that keeps the value or lease of a key that does not exist.
    #[error("there is no such key whose value or lease could be kept")]
    KeyNotFound,
    /// A transaction of too many operations.
    #[error(
        "the transaction has {count} operations, more than the {limit} of the setting \
         txn_operations_max; split it"
    )]
    TooManyOperations {
        /// Operations of the longest list.
        count: u64,
        /// Operations allowed.
        limit: u64,
    },
    /// A transaction that writes a key twice, or writes and deletes it.
    #[error("the transaction changes the same key twice")]
    DuplicateKey,
    /// A transaction nested too deep.
    #[error("transactions are nested more than {limit} deep")]
    TooDeep {
        /// Levels allowed.
        limit: u64,
    },
    /// A read or compaction of an unreadable revision.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// A lease that does not exist.
    #[error("there is no lease {id}")]
    LeaseNotFound {
        /// The requested lease.
        id: u64,
    },
    /// A lease id that is taken.
    #[error("lease {id} exists already")]
    LeaseExists {
        /// The requested lease.
        id: u64,
    },
    /// A time to live over the limit.
    #[error("a time to live of {ttl_ms} ms is longer than the {limit_ms} ms allowed")]
    LeaseTtlTooLarge {
        /// The requested time to live.
        ttl_ms: u64,
        /// The allowed time to live.
        limit_ms: u64,
    },
    /// The store is at its quota and the command would make it grow.
    #[error(
        "the store holds {bytes} bytes, and its setting quota_bytes is {quota_bytes}; the data is \
         safe, nothing was written: delete what is not needed, then compact, or raise the setting"
    )]
    SpaceExceeded {
        /// Bytes in the store.
        bytes: u64,
        /// Bytes allowed.
        quota_bytes: u64,
    },
    /// A session that has ended or never existed.
    #[error("session {session} has ended; open a new one and find out what its last writes did")]
    SessionEnded {
        /// The requested session.
        session: u64,
    },
    /// A numbered write whose outcome was dropped because the client stopped waiting for it.
    #[error("write {number} of the session was already acknowledged and forgotten")]
    SessionNumberForgotten {
        /// The number.
        number: u64,
    },
    /// More unacknowledged outcomes than a session keeps.
    #[error("the session awaits the outcomes of more than {limit} writes")]
    SessionWindowExceeded {
        /// Outcomes kept.
        limit: u64,
    },
    /// An idempotency key or session number used for another request.
    #[error("the idempotency key or number was used for another request")]
    KeyReused,
    /// An idempotency key that is empty or over 64 bytes.
    #[error("an idempotency key has 1 to 64 bytes, not {len}")]
    IdempotencyKeyLength {
        /// Bytes found.
        len: u64,
    },
    /// The table of idempotency keys has reached its share of the quota.
    #[error(
        "this client's share of the table of idempotency keys is full, so nothing was done; send the \
 write without a key, raise the setting idempotency_share_percent, or retry after {retry_after_ms} ms"
    )]
    IdempotencyTableFull {
        /// The time until the oldest key expires, in milliseconds.
        retry_after_ms: u64,
    },
    /// An invalid or inconsistent setting.
    #[error("the setting {name} cannot be {value}: {why}")]
    InvalidSetting {
        /// The setting.
        name: Box<str>,
        /// The requested value.
        value: u64,
        /// What is wrong with it.
        why: Box<str>,
    },
    /// A command that needs a newer replicated format than the cluster has.
    #[error("this cluster does not have that command")]
    Unsupported,
    /// More sessions than a store holds.
    #[error("there are {limit} sessions already; retry when some have ended")]
    TooManySessions {
        /// Sessions allowed.
        limit: u64,
    },
    /// More leases than a store holds.
    #[error("there are {limit} leases already; retry when some have ended")]
    TooManyLeases {
        /// Leases allowed.
        limit: u64,
    },
    /// A command whose response would be too large to send and keep. It changed nothing.
    #[error("the response would hold more than {limit} bytes; ask for less at once")]
    AnswerTooLarge {
        /// Bytes allowed.
        limit: u64,
    },
    /// The setting `read_only` is on.
    #[error(
        "an operator made the cluster read-only; the data is safe, reads go on, and writes are \
         taken again when an operator ends it: mainstay read-only off"
    )]
    ReadOnly,
    /// A refused step of an import.
    #[error(transparent)]
    Import(#[from] ImportRefusal),
    /// An import is running.
    #[error(
        "an import is filling this cluster; the data is safe, reads show what has arrived so far, \
         and writes are taken when it has ended: repeat mainstay import-etcd to go on with it, or \
         give it up with --abandon"
    )]
    Importing,
    /// Refused for reasons of authentication.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
    /// A command of a client at a site that is not the primary.
    #[error("this site is not the primary")]
    NotPrimary,
    /// A command that was made for another state of the site.
    #[error("the site has changed meanwhile")]
    SiteChanged,
    /// The data that a standby received does not reproduce the primary's state.
    #[error("the state does not have the hash that the primary recorded")]
    Diverged,
    /// A transaction whose compares and reads cover too many keys.
    #[error(
        "the transaction would visit more than {limit} keys, which would hold up all other writes; \
 nothing was done: compare and read narrower ranges, or read in a transaction that does not \
 write"
    )]
    TooManyVisits {
        /// Keys allowed.
        limit: u64,
    },
    /// The user has reached a limit of one of its roles, or its share of the store.
    #[error("{0}")]
    LimitReached(Box<LimitReached>),
}

impl Refusal {
    /// Whether a repeated request gets this refusal again without being run. Refusals that may be
    /// temporary, or that concern the idempotency key or session itself, are not kept.
    #[must_use]
    pub const fn is_cached(&self) -> bool {
        match self {
            Self::KeyEmpty
            | Self::KeyTooLarge { .. }
            | Self::ValueTooLarge { .. }
            | Self::KeyNotFound
            | Self::TooManyOperations { .. }
            | Self::DuplicateKey
            | Self::TooDeep { .. }
            | Self::Query(_)
            | Self::LeaseNotFound { .. }
            | Self::LeaseExists { .. }
            | Self::LeaseTtlTooLarge { .. }
            | Self::InvalidSetting { .. }
            | Self::AnswerTooLarge { .. } => true,
            Self::SpaceExceeded { .. }
            | Self::ReadOnly
            | Self::Import(_)
            | Self::Importing
            | Self::Auth(_)
            | Self::SessionEnded { .. }
            | Self::SessionNumberForgotten { .. }
            | Self::SessionWindowExceeded { .. }
            | Self::KeyReused
            | Self::IdempotencyKeyLength { .. }
            | Self::IdempotencyTableFull { .. }
            | Self::Unsupported
            | Self::NotPrimary
            | Self::SiteChanged
            | Self::Diverged
            | Self::TooManyVisits { .. }
            | Self::LimitReached(_)
            | Self::TooManySessions { .. }
            | Self::TooManyLeases { .. } => false,
        }
    }
}

/// Why a step of an import was refused; it changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ImportRefusal {
    /// The store is not empty.
    #[error(
        "an import begins in an empty cluster, and this one has {keys} keys and {leases} leases"
    )]
    NotEmpty {
        /// Keys in the store.
        keys: u64,
        /// Leases in the store.
        leases: u64,
    },
    /// An import from another source is running.
    #[error("an import from cluster {source_id:x} was begun here and has not ended")]
    OtherSource {
        /// The source of the running import.
        source_id: u64,
    },
    /// No import is running.
    #[error("no import is going on")]
    NotBegun,
    /// The step does not continue at the store's revision.
    #[error("this step of the import follows revision {wanted}, and the store is at {revision}")]
    OutOfPlace {
        /// The revision that the step names.
        wanted: u64,
        /// The store's revision.
        revision: u64,
    },
    /// An item that no valid source can contain.
    #[error("number {at} of this step of the import cannot be: {why}")]
    Impossible {
        /// Its index in the step, from 0.
        at: u64,
        /// What is wrong with it.
        why: String,
    },
}
