//! Says what is damaged when a start has failed, and chooses the remedy. Pure.
//!
//! The remedy that gives up least comes first. The node record (the file `folder`) is derived from
//! the node's other files. Log and snapshot are completed from the copies of other members. Only if
//! that is impossible is the directory given up. No remedy deletes a damaged file.

use mainstay_consensus::StartError;

use crate::{mode::RepairMode, record::Action};

/// How often one remedy is applied in one start. Damage to a snapshot's content shows only after the
/// log is repaired, and takes two attempts to be told from a read error.
const APPLICATIONS_MAX: usize = 5;

/// What keeps a directory from starting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartDamage {
    /// The node record is damaged, unreadable or missing.
    Record,
    /// The vote, the log, a snapshot or a value file is damaged, unreadable or missing.
    Files,
    /// This snapshot has the right checksums at its ends, and yet cannot be loaded.
    Snapshot(String),
}

impl StartDamage {
    /// The kind of damage that has caused `error`. `None` if it is no damage: the files are another
    /// node's or a newer version's, the disk is full, or the options are wrong.
    #[must_use]
    pub fn of(error: &StartError) -> Option<Self> {
        match error {
            StartError::Directory(error) => error.is_damage().then_some(Self::Record),
            StartError::Storage(error) => error.is_damage().then_some(Self::Files),
            StartError::Snapshot { file, .. } => Some(Self::Snapshot(file.clone())),
            _ => None,
        }
    }
}

/// What to do before the directory is opened again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// [`StartRepair::rewrite_record`](crate::StartRepair::rewrite_record).
    RewriteRecord,
    /// [`StartRepair::fetch_copies`](crate::StartRepair::fetch_copies).
    FetchCopies {
        /// A snapshot that counts as damaged even if all its checksums are right.
        unusable_snapshot: Option<String>,
    },
    /// [`StartRepair::rebuild`](crate::StartRepair::rebuild).
    Rebuild,
    /// The start is refused; with `repair = "on"`, this would be applied.
    Observe(Box<Self>),
    /// The start is refused.
    Refuse,
}

impl Remedy {
    /// What the node does, worded to follow "this node would".
    pub(super) const fn description(&self) -> &'static str {
        match self {
            Self::RewriteRecord => "write the record of its directory again",
            Self::FetchCopies { .. } => {
                "fetch what it has lost from the other members or the archive"
            }
            Self::Rebuild => Action::Rebuild.description(),
            Self::Observe(_) | Self::Refuse => "refuse to start",
        }
    }
}

/// How a remedy has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was applied, or was not needed after all.
    Applied,
    /// It cannot help with this damage, and has changed nothing.
    Impossible,
}

/// An earlier attempt of the same start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tried {
    /// Why it failed.
    pub damage: StartDamage,
    /// What was done about that.
    pub remedy: Remedy,
    /// How that ended.
    pub outcome: Outcome,
}

/// What the choice depends on, besides the damage and the earlier attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartFacts {
    pub(super) mode: RepairMode,
    /// Whether the files have writes that the cluster has lost, so that they must stay as they are.
    pub(super) keeps_lost_writes: bool,
}

impl StartFacts {
    /// Whether the node may complete its log with entries from its peers.
    pub(super) fn may_fetch(self) -> bool {
        self.mode == RepairMode::On && !self.keeps_lost_writes
    }
}

/// Chooses what to do about the `damage` that has made a start fail. A repair of the files in place
/// comes first. Once that is used up, the node gives up its directory and rejoins, unless it holds
/// writes that its cluster has lost. `tried` has the earlier attempts of this start, oldest first.
#[must_use]
pub fn remedy(damage: &StartDamage, facts: StartFacts, tried: &[Tried]) -> Remedy {
    let fetch_copies = |unusable_snapshot| {
        // The mode is applied last, so that `observe` names the remedy that `on` would choose.
        let may_fetch = StartFacts { mode: RepairMode::On, ..facts }.may_fetch();
        may_fetch.then_some(Remedy::FetchCopies { unusable_snapshot })
    };
    let in_place = match damage {
        StartDamage::Record => Some(Remedy::RewriteRecord),
        StartDamage::Files => fetch_copies(None),
        // A snapshot counts as unusable only at its second failure, since one may be a read error.
        StartDamage::Snapshot(name) => {
            let has_failed_before = tried.last().is_some_and(|last| last.damage == *damage);
            fetch_copies(has_failed_before.then(|| name.clone()))
        }
    };
    let rebuild = (!facts.keeps_lost_writes).then_some(Remedy::Rebuild);
    let chosen = in_place.into_iter().chain(rebuild).find(|remedy| !is_used_up(remedy, tried));
    match (facts.mode, chosen) {
        (RepairMode::On, Some(remedy)) => remedy,
        (RepairMode::Observe, Some(remedy)) => Remedy::Observe(Box::new(remedy)),
        (RepairMode::Off, _) | (_, None) => Remedy::Refuse,
    }
}

/// Whether a remedy of this kind has turned out to be impossible, or has been applied too often, in
/// the attempts that were `tried` before.
fn is_used_up(remedy: &Remedy, tried: &[Tried]) -> bool {
    let kind = std::mem::discriminant(remedy);
    let same = || tried.iter().filter(|earlier| std::mem::discriminant(&earlier.remedy) == kind);
    same().count() >= APPLICATIONS_MAX
        || same().any(|earlier| earlier.outcome == Outcome::Impossible)
}

#[cfg(test)]
mod tests {
    use mainstay_storage::{FileAction, NodeRecordError, OpenError};

    use super::{Outcome::*, Remedy::*, StartDamage::*, *};

    const ON: StartFacts = StartFacts { mode: RepairMode::On, keeps_lost_writes: false };
    const FETCH: Remedy = FetchCopies { unusable_snapshot: None };

    fn snapshot(name: &str) -> StartDamage {
        Snapshot(name.to_owned())
    }

    fn tried(damage: StartDamage, remedy: Remedy, outcome: Outcome) -> Tried {
        Tried { damage, remedy, outcome }
    }

    #[test]
    fn the_remedy_that_gives_up_least_comes_first() {
        let without_a = FetchCopies { unusable_snapshot: Some("a".to_owned()) };
        let no_vote = tried(Files, FETCH, Impossible);
        let table = [
            (Record, vec![], RewriteRecord),
            (Record, vec![tried(Record, RewriteRecord, Impossible)], Rebuild),
            (Files, vec![], FETCH),
            (Files, vec![tried(Record, RewriteRecord, Applied)], FETCH),
            (Files, vec![tried(Files, FETCH, Applied); APPLICATIONS_MAX - 1], FETCH),
            (Files, vec![tried(Files, FETCH, Applied); APPLICATIONS_MAX], Rebuild),
            (Files, vec![no_vote.clone()], Rebuild),
            (Files, vec![no_vote, tried(Files, Rebuild, Impossible)], Refuse),
            (snapshot("a"), vec![], FETCH),
            (snapshot("a"), vec![tried(Files, FETCH, Applied)], FETCH),
            (snapshot("a"), vec![tried(snapshot("b"), FETCH, Applied)], FETCH),
            (snapshot("a"), vec![tried(snapshot("a"), FETCH, Applied)], without_a),
        ];
        for (damage, earlier, expected) in table {
            assert_eq!(remedy(&damage, ON, &earlier), expected, "{damage:?} after {earlier:?}");
        }
    }

    #[test]
    fn the_mode_and_lost_writes_rule_remedies_out() {
        let keeps = StartFacts { keeps_lost_writes: true, ..ON };
        let table = [
            (Files, StartFacts { mode: RepairMode::Off, ..ON }, Refuse),
            (Record, StartFacts { mode: RepairMode::Off, ..ON }, Refuse),
            (Files, StartFacts { mode: RepairMode::Observe, ..ON }, Observe(Box::new(FETCH))),
            (Files, keeps, Refuse),
            (snapshot("a"), keeps, Refuse),
            (Record, keeps, RewriteRecord),
        ];
        for (damage, facts, expected) in table {
            assert_eq!(remedy(&damage, facts, &[]), expected, "{damage:?} with {facts:?}");
        }
    }

    #[test]
    fn every_start_ends_however_often_its_remedies_seem_to_work() {
        let mut earlier = Vec::new();
        for damage in [Record, Files, snapshot("a")].into_iter().cycle() {
            match remedy(&damage, ON, &earlier) {
                Refuse => return,
                chosen => earlier.push(tried(damage, chosen, Applied)),
            }
            assert!(earlier.len() <= 3 * APPLICATIONS_MAX, "{earlier:?}");
        }
    }

    #[test]
    fn files_of_a_newer_version_and_wrong_options_are_no_damage() {
        let missing = OpenError::Missing { missing: "vote", present: "a log" };
        let full = OpenError::NoRoom {
            action: FileAction::Write,
            file: String::new(),
            source: std::io::ErrorKind::StorageFull.into(),
        };
        let table = [
            (StartError::Directory(NodeRecordError::Damaged), Some(Record)),
            (StartError::Storage(missing), Some(Files)),
            (StartError::Storage(full), None),
            (StartError::Unusable { why: String::new() }, None),
            (StartError::NoCluster, None),
            (StartError::Removed, None),
        ];
        for (error, expected) in table {
            assert_eq!(StartDamage::of(&error), expected, "{error}");
        }
    }
}
