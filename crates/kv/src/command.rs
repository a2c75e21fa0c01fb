//! The store's commands, as they are sent and as they are stored in the log.
//!
//! The order of variants and fields is part of the log's format. A new command is added at the end
//! of [`SiteCommand`] or [`AuthCommand`], together with the lowest replicated format in which it may
//! be proposed.

pub(crate) mod envelope;

use bytes::Bytes;
use mainstay_kv_types::{check_ttl, import::split_compaction};
use serde::{Deserialize, Serialize};

use crate::{
    Import, LOCK_RETRY_FORMAT, Refusal, SettingValues, Settings,
    auth::{AuthCommand, TOKEN_VERIFIERS_FORMAT},
    limits::LIMITS_FORMAT,
    pair::PAIR_FORMAT,
    site::SiteCommand,
};

pub use mainstay_kv_types::command::{
    Compare, Delete, KeyRange, Operand, Operation, Put, RangeEnd, Relation, Txn,
};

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
    /// [`Self::change_settings`] makes the command for a change of some.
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

impl Command {
    /// Validates the command against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the command would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        match self {
            Self::Put(put) => put.check(settings),
            Self::Delete(delete) => delete.range.check(),
            Self::Txn(txn) => txn.check(settings),
            Self::Configure(next) => next.check(),
            Self::Import(step) => step.check(settings),
            Self::Auth(command) => Ok(command.check(settings.format)?),
            Self::Replicated { .. } => Err(Refusal::Unsupported),
            Self::Site(command) => match &**command {
                SiteCommand::ChangePair { .. } | SiteCommand::RecordLoss(_)
                    if settings.format < PAIR_FORMAT =>
                {
                    Err(Refusal::Unsupported)
                }
                SiteCommand::ExtendLease { .. } if settings.format < LOCK_RETRY_FORMAT => {
                    Err(Refusal::Unsupported)
                }
                SiteCommand::AddTokenVerifier(_) if settings.format < TOKEN_VERIFIERS_FORMAT => {
                    Err(Refusal::Unsupported)
                }
                SiteCommand::ExpireLeasesOf(_) if settings.format < LIMITS_FORMAT => {
                    Err(Refusal::Unsupported)
                }
                SiteCommand::ExtendLease { ttl_ms, .. } => check_ttl(*ttl_ms),
                SiteCommand::ChangeSettings(values) => settings.with(values).map(drop),
                _ => Ok(()),
            },
            Self::Tick
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::SessionOpen
            | Self::RaiseFormat { .. } => Ok(()),
        }
    }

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
            Self::Site(command) => matches!(
                **command,
                SiteCommand::ExtendLease { .. } | SiteCommand::ExpireLeasesOf(_)
            ),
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

    /// The command that changes `values` and no other setting.
    #[must_use]
    pub fn change_settings(values: SettingValues) -> Self {
        Self::Site(Box::new(SiteCommand::ChangeSettings(values)))
    }
}
