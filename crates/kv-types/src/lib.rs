//! The values that the store shares with its clients: keys, transactions, results and settings.
//!
//! They are separate from the state machine, `mainstay-kv`, so that a client does not compile it.
//! That crate exports them as part of its own interface. Their serde forms are stored in the log
//! and in snapshots, so the order of variants and fields must not change.
//!
//! | module | what it holds |
//! |---|---|
//! | [`command`], [`import`] | writes, and their validation as far as it is independent of the keys |
//! | [`query`], `key_range` | reads, and the keys that a read or a write names |
//! | [`outcome`], `event` | the results of writes, for the writer and for watchers |
//! | [`auth`] | permissions |
//! | `settings` | the replicated limits and timings |
//! | [`limits`] | the limits of roles, and the share of one client |
//! | [`lock_key`] | how the keys of locks are named |
//! | `txn_depth` | the limit on nesting while a transaction is decoded |

pub mod auth;
pub mod command;
mod event;
pub mod import;
mod key_range;
pub mod limits;
pub mod lock_key;
pub mod outcome;
pub mod query;
mod settings;
mod txn_depth;

pub use command::{
    Compare, Delete, Operand, Operation, Origin, Put, Relation, Txn,
    validation::{LOCK_RETRY_FORMAT, check_ttl},
};
pub use event::{Event, EventKind, RevisionChanges};
pub use import::{Import, ImportedLease};
pub use key_range::{KeyRange, RangeEnd};
pub use outcome::{DeleteOutcome, OperationOutcome, PutOutcome, TxnOutcome};
pub use query::{KeyValue, RangeOutcome, RangeQuery};
pub use settings::{LEASE_TTL_MS_MAX, SettingValues, Settings};
pub use txn_depth::TXN_DEPTH_MAX;
