//! The damage that a running node has found in its own state, until it is repaired.
//!
//! Whatever finds damage reports it here; the repair, the status and the checks that keep a wrong
//! store from serving subscribe.

use std::{fmt, mem::discriminant};

use mainstay_storage::ReadError;
use mainstay_world::ErrorClass;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::error;

/// The most damaged files in the list; a later scrub finds the others again.
const FILE_REPORTS_MAX: usize = 256;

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
    /// This node has committed entries that its leader lacks, and none is known to be a client's write.
    Forked(Fork),
    /// Some of those entries are clients' writes. It is never repaired.
    LostWrites(LostWrites),
}

/// What is known of the committed entries that only this node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fork {
    /// Nothing yet.
    Unexamined,
    /// They are the cluster's own, such as ticks of its clock, so the log can be replaced.
    WithoutClientWrites,
}

/// The committed part of a node's log that its cluster has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrites {
    /// The last entry that the leader is known to have as well.
    pub shared_index: Option<u64>,
    /// No earlier revision is lost; `None` if that is not known of any.
    pub first_revision: Option<u64>,
    /// The last revision of this node.
    pub last_revision: u64,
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
        matches!(
            self,
            Self::Diverged { .. }
                | Self::Memory { .. }
                | Self::NeededValue(_)
                | Self::Forked(_)
                | Self::LostWrites(_)
        )
    }

    /// Whether both are one item of the list: in the same file, or of the same kind in the store.
    pub fn is_same_item(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
            && (self.affects_store() || self.file() == other.file())
    }

    /// The name of the damaged file.
    pub fn file(&self) -> Option<&str> {
        match self {
            Self::Snapshot(place)
            | Self::Log(place)
            | Self::SmallFile(place)
            | Self::Value(place)
            | Self::NeededValue(place) => Some(&place.file),
            Self::Diverged { .. } | Self::Memory { .. } | Self::Forked(_) | Self::LostWrites(_) => {
                None
            }
        }
    }

    /// Every name that [`Self::kind`] can return.
    pub const KINDS: &'static [&'static str] =
        &["diverged", "memory", "snapshot", "log", "small_files", "values", "lost_writes"];

    /// The kind in one word, as the API and the metrics show it.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Diverged { .. } | Self::Forked(_) => "diverged",
            Self::Memory { .. } => "memory",
            Self::Snapshot(_) => "snapshot",
            Self::Log(_) => "log",
            Self::SmallFile(_) => "small_files",
            Self::Value(_) | Self::NeededValue(_) => "values",
            Self::LostWrites(_) => "lost_writes",
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged { sequence } => {
                write!(formatter, "the store differs from the majority's at sequence {sequence}")
            }
            Self::Forked(fork) => {
                let known = match fork {
                    Fork::Unexamined => "is being compared",
                    Fork::WithoutClientWrites => "no client's write among them",
                };
                write!(
                    formatter,
                    "the log has committed entries that the leader lacks, and {known}"
                )
            }
            Self::Memory { location } => write!(formatter, "memory is damaged in {location}"),
            Self::LostWrites(LostWrites { first_revision, last_revision, .. }) => {
                formatter
                    .write_str("the cluster has lost acknowledged writes that this node has")?;
                match first_revision {
                    Some(first) if first > last_revision => {
                        write!(formatter, ", which changed no key")
                    }
                    Some(first) => {
                        write!(formatter, ", among its revisions {first} to {last_revision}")
                    }
                    None => write!(formatter, ", among its revisions up to {last_revision}"),
                }
            }
            Self::NeededValue(FileDamage { file, offset }) => {
                write!(
                    formatter,
                    "the next entry needs a value of {file}, which is damaged at byte {offset}"
                )
            }
            Self::Snapshot(FileDamage { file, offset })
            | Self::Value(FileDamage { file, offset })
            | Self::Log(FileDamage { file, offset })
            | Self::SmallFile(FileDamage { file, offset }) => match offset {
                0 => write!(formatter, "{file} is damaged or missing"),
                offset => write!(formatter, "{file} is damaged at byte {offset}"),
            },
        }
    }
}

/// The unrepaired damage of a node, with one report for each file. Clones share the reports.
#[derive(Debug, Clone, Default)]
pub struct DamageReports(watch::Sender<Vec<Damage>>);

impl DamageReports {
    /// Reports damage, unless that item is reported already; returns whether it is new.
    #[expect(clippy::must_use_candidate, reason = "most callers only report")]
    pub fn report(&self, damage: Damage) -> bool {
        self.0.send_if_modified(|reports| {
            let has_room = reports.len() < FILE_REPORTS_MAX || damage.affects_store();
            let is_new = has_room && !reports.iter().any(|known| known.is_same_item(&damage));
            if is_new {
                error!(%damage, serves = !damage.affects_store(), "this node has found damage");
            }
            reports.extend(is_new.then_some(damage));
            is_new
        })
    }

    /// Reports damage to the log that a read has met, if the `error` shows any.
    pub fn report_read(&self, error: &ReadError) {
        let (file, offset) = match error {
            ReadError::Damaged { file, offset, .. } => (file, offset),
            ReadError::Read { file, offset, source }
                if ErrorClass::of(source) == ErrorClass::Permanent =>
            {
                (file, offset)
            }
            ReadError::Read { .. } | ReadError::Purged { .. } => return,
        };
        self.report(Damage::Log(FileDamage { file: file.clone(), offset: *offset }));
    }

    /// Reports lost writes, or what has become known about them. They come first in the list.
    pub fn report_loss(&self, lost: LostWrites) {
        self.report_first(Damage::LostWrites(lost));
    }

    /// The same for a log that contradicts the leader's, unless it is known to have lost writes.
    pub fn report_fork(&self, fork: Fork) {
        if self.loss().is_none() {
            self.report_first(Damage::Forked(fork));
        }
    }

    /// Replaces what was known about the fork, and the divergence that it explains.
    fn report_first(&self, damage: Damage) {
        error!(%damage, serves = false, "this node has found damage");
        self.0.send_modify(|reports| {
            reports.retain(|known| {
                !matches!(
                    known,
                    Damage::Diverged { .. } | Damage::Forked(_) | Damage::LostWrites(_)
                )
            });
            reports.insert(0, damage);
        });
    }

    /// Whether the log has committed entries that a leader lacks. The node then takes no part in Raft.
    pub fn is_forked(&self) -> bool {
        matches!(self.0.borrow().first(), Some(Damage::Forked(_) | Damage::LostWrites(_)))
    }

    /// The lost writes that this node has.
    pub fn loss(&self) -> Option<LostWrites> {
        match self.0.borrow().first() {
            Some(Damage::LostWrites(lost)) => Some(*lost),
            Some(_) | None => None,
        }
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
