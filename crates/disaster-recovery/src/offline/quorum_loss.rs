//! Reads the data directories of stopped nodes, as after a majority was lost.
//!
//! [`QuorumRecovery::of`] reads the directories and picks the one with the most complete log. A
//! [`NewClusterPlan`](crate::NewClusterPlan) compares that with the archive, and writes the new cluster.
//! The given directories are only read.
//!
//! [`relocation`] is for members that have only lost each other's addresses.

mod error;
pub(crate) mod old_members;
pub mod relocation;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use mainstay_consensus::OfflineState;
use mainstay_peer::{log_id::log_order_key, member_record::MemberRecord};
use mainstay_repair::Salvage;
use mainstay_storage::{LogPosition, OfflineReader};
use mainstay_world::DataDirLock;

use crate::{
    OriginalArchive, ProgressReporter, RestoreSourceKind, RestoredCluster, UsedNumbers,
    offline::{read_only, readable_bytes},
    restore::restored_cluster::StateSource,
};

pub use self::error::RecoveryError;

/// The data directories of stopped nodes, and the state of the cluster according to the most
/// complete one.
#[derive(Debug)]
pub struct QuorumRecovery {
    directories: Vec<OpenDirectory>,
    best: usize,
    pub(crate) survivor: OfflineState,
    /// The keys of `survivor` whose values cannot be read.
    lost_keys: Vec<Bytes>,
}

#[derive(Debug)]
pub(crate) struct OpenDirectory {
    pub(crate) path: PathBuf,
    pub(crate) reading: OfflineReader,
    /// What is wrong with it, as clauses. If anything is, only its intact prefix is read.
    pub(crate) damage: Vec<String>,
    /// Held until the survey is dropped; `None` if the directory has no lock file, or the caller
    /// holds the lock.
    pub(crate) lock: Option<DataDirLock>,
}

/// The intact prefix of one of the directories.
struct Candidate {
    at: usize,
    state: OfflineState,
    lost_keys: Vec<Bytes>,
}

impl Candidate {
    /// How much it keeps; a lost key counts like a lost revision.
    fn kept(&self) -> u64 {
        self.state.store.revision().saturating_sub(self.lost_keys.len() as u64)
    }
}

impl QuorumRecovery {
    /// Reads the directories of stopped nodes and picks the one with the most complete log. If one
    /// turns out to be damaged, this is [`Self::of_intact_prefixes`].
    ///
    /// # Errors
    /// [`RecoveryError`]: a directory is in use or has nothing intact, or the directories do not belong
    /// together.
    ///
    /// # Panics
    /// If `directories` is empty.
    pub async fn of(
        directories: &[PathBuf],
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        match Self::of_sound(directories, progress).await {
            Err(error) if error.is_of_files() => {
                Self::of_intact_prefixes(directories, progress).await
            }
            surveyed => surveyed,
        }
    }

    /// As [`Self::of`], but verifies every file, and takes the intact prefix that gives up least.
    /// [`RecoveryReport::directories`] says what is damaged.
    ///
    /// # Errors
    /// As [`Self::of`].
    ///
    /// # Panics
    /// If `directories` is empty.
    pub async fn of_intact_prefixes(
        directories: &[PathBuf],
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        let mut surveyed: Vec<OpenDirectory> = Vec::new();
        let mut whole = None::<Candidate>;
        let mut with_lost_keys = None::<Candidate>;
        for path in directories {
            let lock = DataDirLock::take_existing(path)?;
            let Salvage { reader, state, damage, lost_keys } =
                salvage_directory(path, progress).await?;
            let directory = OpenDirectory { path: path.clone(), reading: reader, damage, lock };
            for other in &surveyed {
                check_same_cluster(other, &directory)?;
            }
            let candidate = Candidate { at: surveyed.len(), state, lost_keys };
            if candidate.lost_keys.is_empty() {
                let both = whole.into_iter().chain([candidate]);
                whole = both.max_by_key(|candidate| log_order_key(Some(candidate.state.last)));
            } else {
                let both = with_lost_keys.into_iter().chain([candidate]);
                with_lost_keys = both.max_by_key(Candidate::kept);
            }
            surveyed.push(directory);
        }
        let best = with_lost_keys.into_iter().chain(whole).max_by_key(Candidate::kept);
        let Candidate { at: best, state: survivor, lost_keys } =
            best.expect("a survey is of at least one directory");
        Ok(Self { directories: surveyed, best, survivor, lost_keys })
    }

    /// Reads one directory that is open already, and that `path` names in messages.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub async fn of_reader(
        path: PathBuf,
        reading: OfflineReader,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        let directory = OpenDirectory { path, reading, damage: Vec::new(), lock: None };
        Self::of_open(vec![directory], progress).await
    }

    async fn of_sound(
        directories: &[PathBuf],
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        let mut surveyed: Vec<OpenDirectory> = Vec::new();
        for path in directories {
            let directory = read_directory(path, progress).await?;
            for other in &surveyed {
                check_same_cluster(other, &directory)?;
            }
            surveyed.push(directory);
        }
        Self::of_open(surveyed, progress).await
    }

    async fn of_open(
        surveyed: Vec<OpenDirectory>,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Self, RecoveryError> {
        let best = (0..surveyed.len())
            .max_by_key(|at| log_order_key(surveyed[*at].reading.last()))
            .expect("a survey is of at least one directory");
        let OpenDirectory { path, reading, .. } = &surveyed[best];
        progress.begin(format!("applying {}", path.display()), readable_bytes(path));
        let survivor = OfflineState::of(reading).await;
        progress.end();
        let survivor =
            survivor.map_err(|source| RecoveryError::Unusable { path: path.clone(), source })?;
        Ok(Self { directories: surveyed, best, survivor, lost_keys: Vec::new() })
    }

    /// What the best directory says of the cluster's archive; `None` if it has no stored rules.
    #[must_use]
    pub fn original_archive(&self) -> Option<OriginalArchive> {
        OriginalArchive::of(&self.survivor.store)
    }

    /// The users and roles in the best directory.
    #[must_use]
    pub fn auth(&self) -> Arc<mainstay_kv::Auth> {
        Arc::clone(self.survivor.store.auth())
    }

    /// The directory with the most complete log.
    pub(crate) fn best(&self) -> &OpenDirectory {
        &self.directories[self.best]
    }

    /// The numbers that the cluster of the best directory has used.
    pub(crate) fn used_numbers(&self) -> UsedNumbers {
        let reading = &self.best().reading;
        let mut used = UsedNumbers::of_store(&self.survivor.store, reading.directory().epoch);
        used.add_term(reading.vote().map_or(0, |vote| vote.term));
        used
    }

    /// The result of the survey.
    #[must_use]
    pub fn report(&self) -> RecoveryReport {
        let directories: Vec<_> = self
            .directories
            .iter()
            .map(|directory| DirectoryReport {
                damage: directory.damage.clone(),
                ..finding_of(&directory.path, &directory.reading)
            })
            .collect();
        let given: BTreeSet<u64> = directories
            .iter()
            .filter(|directory| !directory.removed)
            .map(|directory| directory.node_id)
            .collect();
        // A damaged directory may lack what its node has acknowledged.
        let sound = directories
            .iter()
            .filter(|directory| !directory.removed && directory.damage.is_empty());
        let sound: BTreeSet<u64> = sound.map(|directory| directory.node_id).collect();
        let survivor = &self.survivor;
        let members = survivor.members.iter().map(|(id, record)| MemberReport {
            id: *id,
            record: record.clone(),
            voter: survivor.is_voter(*id),
            is_given: given.contains(id),
        });
        let directory = self.directories[self.best].reading.directory();
        let committed = directories[self.best].committed.map_or(0, |committed| committed.index);
        RecoveryReport {
            cluster_id: directory.cluster_id,
            epoch: directory.epoch,
            best: self.best,
            members: members.collect(),
            is_quorum: survivor.is_quorum(&sound) && self.lost_keys.is_empty(),
            undecided: survivor.last.index.saturating_sub(committed),
            lost_keys: self.lost_keys.clone(),
            revision: survivor.store.revision(),
            wall_ms: survivor.store.wall_ms(),
            directories,
        }
    }

    /// The member record of the best directory's node.
    pub(crate) fn member(&self) -> MemberRecord {
        let directory = self.best().reading.directory();
        let record = self.survivor.members.get(&directory.node_id).cloned().unwrap_or_default();
        MemberRecord { name: directory.name.clone(), ..record }
    }

    /// The state of the best directory, and the directories, which hold its cold values.
    pub(crate) fn into_state(self) -> (RestoredCluster, Vec<OpenDirectory>) {
        let (used, best) = (self.used_numbers(), &self.directories[self.best]);
        let OfflineState { mut store, last, .. } = self.survivor;
        let revision = store.revision();
        if !best.damage.is_empty() {
            store.drop_keys_and_history(&self.lost_keys);
        }
        let source = StateSource {
            from: best.path.display().to_string(),
            kind: RestoreSourceKind::Directory,
            cluster_id: best.reading.directory().cluster_id,
            epoch: best.reading.directory().epoch,
        };
        let mut state = RestoredCluster::new(store, last, used, source);
        // Dropping keys takes revisions that the old cluster never had.
        state.summary.revision = revision;
        (state, self.directories)
    }
}

/// Summarizes a directory.
pub(crate) fn finding_of(path: &Path, reading: &OfflineReader) -> DirectoryReport {
    let directory = reading.directory();
    DirectoryReport {
        path: path.to_path_buf(),
        node_id: directory.node_id,
        name: directory.name.clone(),
        last: reading.last(),
        committed: reading.committed(),
        torn: reading.torn_tail().is_some(),
        removed: directory.removed,
        damage: Vec::new(),
    }
}

async fn read_directory(
    path: &Path,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<OpenDirectory, RecoveryError> {
    let lock = DataDirLock::take_existing(path)?;
    progress.begin(format!("reading {}", path.display()), readable_bytes(path));
    let reading = open_directory(path, progress).await?;
    if reading.directory().cluster_id == 0 {
        return Err(RecoveryError::NoCluster { path: path.to_path_buf() });
    }
    Ok(OpenDirectory { path: path.to_path_buf(), reading, damage: Vec::new(), lock })
}

async fn salvage_directory(
    path: &Path,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<Salvage, RecoveryError> {
    let disk = read_only(path, progress)
        .map_err(|source| RecoveryError::Thread { path: path.to_path_buf(), source })?;
    progress.begin(format!("verifying {}", path.display()), readable_bytes(path));
    let salvage = Salvage::of(disk).await;
    progress.end();
    salvage.map_err(|source| RecoveryError::NotSalvaged { path: path.to_path_buf(), source })
}

fn check_same_cluster(first: &OpenDirectory, other: &OpenDirectory) -> Result<(), RecoveryError> {
    let (one, two) = (first.reading.directory(), other.reading.directory());
    if (one.cluster_id, one.epoch) != (two.cluster_id, two.epoch) {
        return Err(RecoveryError::OtherCluster {
            first: first.path.clone(),
            first_cluster: one.cluster_id,
            first_epoch: one.epoch,
            other: other.path.clone(),
            other_cluster: two.cluster_id,
            other_epoch: two.epoch,
        });
    }
    if one.node_id == two.node_id {
        let (first, other) = (first.path.clone(), other.path.clone());
        return Err(RecoveryError::SameNode { first, other, name: one.name.clone() });
    }
    Ok(())
}

/// Opens the directory read-only, and ends the step of `progress` that the caller has begun.
pub(crate) async fn open_directory(
    path: &Path,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<OfflineReader, RecoveryError> {
    let disk = read_only(path, progress)
        .map_err(|source| RecoveryError::Thread { path: path.to_path_buf(), source })?;
    let reading = OfflineReader::open(disk).await;
    progress.end();
    reading.map_err(|source| RecoveryError::Unreadable { path: path.to_path_buf(), source })
}

/// The result of a survey, for the operator to decide on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The id of the old cluster.
    pub cluster_id: u64,
    /// The epoch of the old cluster.
    pub epoch: u64,
    /// The given directories.
    pub directories: Vec<DirectoryReport>,
    /// The index of the directory with the most complete log.
    pub best: usize,
    /// The members of the old cluster.
    pub members: Vec<MemberReport>,
    /// Whether the given directories are sound, and those of a quorum of the voters. Then no
    /// acknowledged write is missing, and the nodes can simply be started.
    pub is_quorum: bool,
    /// The number of entries after the saved commit index of the best directory. The recovery keeps
    /// them, whether they were acknowledged or not.
    pub undecided: u64,
    /// The keys whose values cannot be read.
    pub lost_keys: Vec<Bytes>,
    /// The store's revision.
    pub revision: u64,
    /// The wall clock at the last write, in milliseconds since 1970; 0 if there was none.
    pub wall_ms: u64,
}

/// One of the given directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryReport {
    /// Its path.
    pub path: PathBuf,
    /// The id of its node.
    pub node_id: u64,
    /// The name of its node.
    pub name: String,
    /// The last entry of its log.
    pub last: Option<LogPosition>,
    /// The saved commit index.
    pub committed: Option<LogPosition>,
    /// Whether the last write was torn by a power loss or is damaged. It is ignored.
    pub torn: bool,
    /// Whether the node was removed from its cluster.
    pub removed: bool,
    /// What is wrong with it, as clauses. If anything is, [`Self::last`] is its last intact entry.
    pub damage: Vec<String>,
}

/// A member of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberReport {
    /// The node id.
    pub id: u64,
    /// Its member record.
    pub record: MemberRecord,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether its directory is among the given ones.
    pub is_given: bool,
}
