//! The store's commands, as they are sent and as they are stored in the log.
//!
//! The order of variants and fields is part of the log's format. The client exports this module, so
//! its enums get no variants. A new command is added at the end of [`SiteCommand`] or
//! [`AuthCommand`], together with the lowest replicated format in which it may be proposed.

pub(crate) mod compressed_values;
pub(crate) mod duplicate_keys;
pub(crate) mod envelope;
mod guard;
pub(crate) mod import;
pub(crate) mod validation;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::import::{Import, split_compaction};
use crate::{
    auth::AuthCommand,
    query::RangeQuery,
    settings::{SettingValues, Settings},
    site::SiteCommand,
};

pub use crate::key_range::{KeyRange, RangeEnd};

/// A command of the replicated state machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Advances the clock and expires what is due; changes nothing else.
    Tick,
    /// Writes one key.
    Put(Put),
    /// Deletes a range of keys.
    Delete(Delete),
    /// Evaluates compares and runs one of two lists of operations, all at one revision.
    Txn(Txn),
    /// Forgets versions that are not the newest of their key at `revision`.
    Compact {
        /// The lowest revision that stays readable.
        revision: u64,
    },
    /// Grants a lease.
    LeaseGrant {
        /// The requested id, or 0 to derive one from the entry.
        id: u64,
        /// Time to live in milliseconds; raised to the allowed minimum.
        ttl_ms: u64,
    },
    /// Ends a lease and deletes its keys, in one revision.
    LeaseRevoke {
        /// The lease.
        id: u64,
    },
    /// Renews leases, each to its full time to live.
    LeaseKeepAlive {
        /// The leases; each has its own result.
        ids: Vec<u64>,
    },
    /// Opens a session of numbered writes; its id is the sequence of this command.
    SessionOpen,
    /// Replaces all replicated settings; only the first settings of a cluster choose the format.
    /// [`Settings::change`] makes the command for a change of some.
    Configure(Settings),
    /// At a standby: applies the next envelope of the primary, its source.
    Replicated {
        /// The source's epoch.
        source_epoch: u64,
        /// The source's sequence after it.
        source_sequence: u64,
        /// The term of its entry in the source's log.
        source_term: u64,
        /// The source's envelope, encoded.
        envelope: Bytes,
    },
    /// Raises the format of the replicated rules, see [`Settings::format`]; no effect if it is that
    /// high.
    RaiseFormat {
        /// The number of the format.
        format: u64,
    },
    /// One step of an import from another store; needs format 2.
    Import(Import),
    /// Changes users, roles or permissions; needs format 3.
    Auth(AuthCommand),
    /// Acts on the cluster's role as primary or standby, or changes rules of both sites; needs
    /// format 3. Boxed: it is rare and large.
    Site(Box<SiteCommand>),
}

/// Writes one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The key; not empty.
    pub key: Bytes,
    /// The new value; `None` keeps the present one, and the key must exist.
    pub value: Option<Bytes>,
    /// The lease to attach, 0 for none; `None` keeps the present one, and the key must exist.
    pub lease: Option<u64>,
    /// Whether the response includes the previous pair.
    pub want_previous: bool,
}

/// Deletes a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The keys.
    pub range: KeyRange,
    /// Whether the response includes the deleted pairs.
    pub want_previous: bool,
}

/// A transaction: runs `success` if all compares hold, else `failure`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions; an empty list holds.
    pub compares: Vec<Compare>,
    /// Run if all conditions hold.
    pub success: Vec<Operation>,
    /// Run if one does not hold.
    pub failure: Vec<Operation>,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads; sees the writes of earlier operations of the transaction.
    Range(RangeQuery),
    /// Writes one key.
    Put(Put),
    /// Deletes a range.
    Delete(Delete),
    /// A nested transaction.
    Txn(#[serde(deserialize_with = "crate::txn_depth::deserialize_nested")] Txn),
}

/// One condition of a transaction. For a range, it must hold for every key in it; an empty range is
/// treated as one missing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys.
    pub range: KeyRange,
    /// How the key's attribute must relate to the operand.
    pub relation: Relation,
    /// The attribute and the operand.
    pub operand: Operand,
}

/// How an attribute must relate to its operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// Equal.
    Equal,
    /// Greater than the operand.
    Greater,
    /// Less than the operand.
    Less,
    /// Not equal.
    NotEqual,
}

/// The attribute that a condition tests, and the operand it is compared with.
///
/// A missing key has version, revisions and lease 0; a condition on its value never holds, whatever
/// the relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// The number of writes since the key was created.
    Version(i64),
    /// The revision that created the key.
    CreateRevision(i64),
    /// The revision that last wrote the key.
    ModRevision(i64),
    /// The value.
    Value(Bytes),
    /// The attached lease.
    Lease(i64),
}

impl Command {
    /// Whether the command is refused while the setting `read_only` is on. That applies to writes
    /// that clients initiate; lease renewals and revocations, sessions, the clock and operators'
    /// commands continue.
    #[must_use]
    pub fn is_held_back(&self) -> bool {
        match self {
            Self::Put(_)
            | Self::Delete(_)
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::Import(_)
            | Self::Replicated { .. } => true,
            Self::Txn(txn) => !txn.is_read_only(),
            Self::Tick
            | Self::LeaseRevoke { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::SessionOpen
            | Self::Configure(_)
            | Self::RaiseFormat { .. }
            | Self::Auth(_)
            | Self::Site(_) => false,
        }
    }

    /// Whether the command is refused during an import: everything that changes keys or leases,
    /// except the import itself.
    #[must_use]
    pub fn waits_for_import(&self) -> bool {
        match self {
            Self::Import(_) => false,
            Self::LeaseRevoke { .. } | Self::LeaseKeepAlive { .. } => true,
            Self::Site(command) => matches!(**command, SiteCommand::ExtendLease { .. }),
            other => other.is_held_back(),
        }
    }

    /// Whether the command is a compaction, or a step of an import that contains one.
    #[must_use]
    pub fn compacts(&self) -> bool {
        match self {
            Self::Compact { .. } => true,
            Self::Import(Import::Pairs { pairs, .. }) => split_compaction(pairs).1.is_some(),
            _ => false,
        }
    }

    /// Whether the command may attach a key to a lease, as taking a lock does.
    #[must_use]
    pub fn attaches_lease(&self) -> bool {
        match self {
            Self::Put(put) => put.lease > Some(0),
            Self::Txn(txn) => txn.attaches_lease(),
            _ => false,
        }
    }

    /// The first key that the command looks up, if it starts with a lookup.
    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        match self {
            Self::Put(put) => Some(&put.key),
            Self::Delete(delete) => Some(&delete.range.start),
            Self::Txn(txn) => txn.compares.first().map(|compare| &compare.range.start[..]),
            Self::Tick
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::SessionOpen
            | Self::Configure(_)
            | Self::Replicated { .. }
            | Self::RaiseFormat { .. }
            | Self::Import(_)
            | Self::Auth(_)
            | Self::Site(_) => None,
        }
    }
}

impl Command {
    /// The command that changes `values` and no other setting.
    #[must_use]
    pub fn change_settings(values: SettingValues) -> Self {
        Self::Site(Box::new(SiteCommand::ChangeSettings(values)))
    }
}

impl Txn {
    fn attaches_lease(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|operation| match operation {
            Operation::Put(put) => put.lease > Some(0),
            Operation::Txn(nested) => nested.attaches_lease(),
            Operation::Range(_) | Operation::Delete(_) => false,
        })
    }

    /// Whether neither branch writes; such a transaction is a read and needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|operation| match operation {
            Operation::Range(_) => true,
            Operation::Put(_) | Operation::Delete(_) => false,
            Operation::Txn(nested) => nested.is_read_only(),
        })
    }
}
