//! The damage that a running node has found in its own state, until it is repaired.
//!
//! Whatever finds damage reports it here; the repair, the status and the checks that keep a wrong
//! store from serving subscribe.

use std::{fmt, mem::discriminant};

use tokio::sync::watch;
use tracing::error;

/// Damage to the state of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Damage {
    /// The store's hash differs from that of a majority at the same sequence.
    Diverged {
        /// The sequence at which the hashes were compared.
        sequence: u64,
    },
    /// The store in memory does not match its own hash.
    Memory {
        /// Which part of it, for people.
        location: String,
    },
    /// The newest snapshot cannot be read.
    Snapshot(FileDamage),
    /// A frame of the log cannot be read.
    Log(FileDamage),
    /// The vote or the record of the directory cannot be read, or one copy of the vote.
    SmallFile(FileDamage),
    /// A cold value cannot be read; only the requests for it fail.
    Value(FileDamage),
    /// The next committed entry needs such a value, so the store stays behind.
    NeededValue(FileDamage),
}

/// Where a file of the data directory is damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDamage {
    /// The file's name.
    pub file: String,
    /// The offset of the damaged record in bytes.
    pub offset: u64,
}

impl Damage {
    /// Whether the store in memory may give wrong responses.
    #[must_use]
    pub const fn affects_store(&self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::Memory { .. } | Self::NeededValue(_))
    }

    /// Every name that [`Self::kind`] can return.
    pub const KINDS: &'static [&'static str] =
        &["diverged", "memory", "snapshot", "log", "small_files", "values"];

    /// The kind in one word, as the API and the metrics show it.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Diverged { .. } => "diverged",
            Self::Memory { .. } => "memory",
            Self::Snapshot(_) => "snapshot",
            Self::Log(_) => "log",
            Self::SmallFile(_) => "small_files",
            Self::Value(_) | Self::NeededValue(_) => "values",
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged { sequence } => {
                write!(formatter, "the store differs from the majority's at sequence {sequence}")
            }
            Self::Memory { location } => write!(formatter, "memory is damaged in {location}"),
            Self::NeededValue(FileDamage { file, offset }) => {
                write!(
                    formatter,
                    "the next entry needs a value of {file}, which is damaged at byte {offset}"
                )
            }
            Self::Snapshot(FileDamage { file, offset })
            | Self::Value(FileDamage { file, offset })
            | Self::Log(FileDamage { file, offset })
            | Self::SmallFile(FileDamage { file, offset }) => {
                write!(formatter, "{file} is damaged at byte {offset}")
            }
        }
    }
}

/// The unrepaired damage of a node, at most one report of each kind. Clones share the reports.
#[derive(Debug, Clone, Default)]
pub struct DamageReports(watch::Sender<Vec<Damage>>);

impl DamageReports {
    /// Reports damage, unless some of its kind is reported already; returns whether it is new.
    #[expect(clippy::must_use_candidate, reason = "most callers only report")]
    pub fn report(&self, damage: Damage) -> bool {
        self.0.send_if_modified(|reports| {
            let is_new = reports.iter().all(|known| discriminant(known) != discriminant(&damage));
            if is_new {
                error!(%damage, serves = !damage.affects_store(), "this node has found damage");
            }
            reports.extend(is_new.then_some(damage));
            is_new
        })
    }

    /// Removes a report after its repair.
    pub fn resolve(&self, damage: &Damage) {
        self.0.send_modify(|reports| reports.retain(|known| known != damage));
    }

    /// The present reports, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Damage> {
        self.0.borrow().clone()
    }

    /// The damage for which the store must serve nothing, if there is any; cheap enough for every
    /// request.
    #[must_use]
    pub fn of_store(&self) -> Option<Damage> {
        self.0.borrow().iter().find(|damage| damage.affects_store()).cloned()
    }

    /// Returns when the store must serve nothing; never if the node stops before.
    pub fn store_damaged(&self) -> impl Future<Output = Damage> + Send + use<> {
        let mut reports = self.subscribe();
        async move {
            loop {
                let found =
                    reports.borrow_and_update().iter().find(|it| it.affects_store()).cloned();
                match found {
                    Some(damage) => return damage,
                    None if reports.changed().await.is_err() => std::future::pending().await,
                    None => {}
                }
            }
        }
    }

    /// The reports, oldest first.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Vec<Damage>> {
        self.0.subscribe()
    }
}
