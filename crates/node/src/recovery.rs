//! Offline recovery: creates a new cluster from the data folders of stopped nodes after a majority
//! was lost.
//!
//! [`Survey::of`] reads the folders and picks the one with the most complete log. The operator
//! reviews what may be lost ([`Survey::findings`]) and decides. [`Survey::found`] writes the new
//! cluster (`new_folder`). The given folders are only read.
//!
//! [`Survey::answering`] checks whether members of the old cluster are still running. The caller
//! decides what to do about them, and asks the operator.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mainstay_consensus::{PeerAnswer, Seed, Survivor, SurvivorError, ask_peer, completeness};
use mainstay_kv::{EPOCH_JUMP, Reached};
use mainstay_storage::{FolderReading, FolderReadingError, LogPosition};
use mainstay_world::{FolderError, FolderLock, Net};

use crate::{
    config::{ConfigError, check_name},
    new_folder,
    offline::{read_only, readable_bytes},
};

pub use mainstay_consensus::{MemberRecord, NewCluster};

pub use crate::{new_folder::NewFolderError, offline::Progress};

/// The timeout for the answer of a member.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// The data folders of stopped nodes, and the state of the cluster according to the most complete
/// one.
#[derive(Debug)]
pub struct Survey {
    folders: Vec<SurveyedFolder>,
    best: usize,
    survivor: Survivor,
}

#[derive(Debug)]
struct SurveyedFolder {
    path: PathBuf,
    reading: FolderReading,
    /// Held until the survey is dropped; `None` if the folder has no lock file.
    _lock: Option<FolderLock>,
}

/// The result of a survey, for the operator to decide on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Findings {
    /// The id of the old cluster.
    pub cluster_id: u64,
    /// The epoch of the old cluster.
    pub epoch: u64,
    /// The given folders.
    pub folders: Vec<FolderFinding>,
    /// The index of the folder with the most complete log.
    pub best: usize,
    /// The members of the old cluster.
    pub members: Vec<MemberFinding>,
    /// Whether the given folders are those of a quorum of the voters. Then no acknowledged write is
    /// missing, and the nodes can simply be started.
    pub is_quorum: bool,
    /// The number of entries after the saved commit index of the best folder. The recovery keeps
    /// them, whether they were acknowledged or not.
    pub undecided: u64,
    /// The number of keys in the store.
    pub keys: u64,
    /// The store's revision.
    pub revision: u64,
    /// The minimum revision at which the new cluster starts.
    pub revision_new: u64,
    /// The wall clock at the last write, in milliseconds since 1970; 0 if there was none.
    pub wall_ms: u64,
}

/// One of the given folders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderFinding {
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
}

/// A member of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberFinding {
    /// The node id.
    pub id: u64,
    /// Its member record.
    pub record: MemberRecord,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether its folder is among the given ones.
    pub is_given: bool,
}

/// A member of the old cluster whose peer address still answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answering {
    /// Its name.
    pub name: String,
    /// The peer address.
    pub address: String,
    /// Whether the node identified itself. If not, something accepts connections at the address
    /// without answering.
    pub is_certain: bool,
}

/// The recovery was refused or failed. The given folders are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A folder is in use or cannot be read.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The OS could not start a thread for reading or writing a folder.
    #[error("cannot read {}", path.display())]
    Thread {
        /// The folder.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// A folder is damaged, empty, or has a newer format.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unreadable {
        /// The folder.
        path: PathBuf,
        /// The reason.
        #[source]
        source: FolderReadingError,
    },
    /// The entries of a folder cannot be applied to a store.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unusable {
        /// The folder.
        path: PathBuf,
        /// The reason.
        #[source]
        source: SurvivorError,
    },
    /// The node of a folder was never in a cluster.
    #[error(
        "{} never was in a cluster, so there is nothing to recover; leave it out",
        path.display()
    )]
    NoCluster {
        /// The folder.
        path: PathBuf,
    },
    /// The folders belong to different clusters, or to different epochs of one cluster.
    #[error(
        "{} is of cluster {first_cluster} in epoch {first_epoch}, {} of cluster \
         {other_cluster} in epoch {other_epoch}; give folders of one cluster only",
        first.display(), other.display()
    )]
    OtherCluster {
        /// The first folder.
        first: PathBuf,
        /// Its cluster.
        first_cluster: u64,
        /// Its epoch.
        first_epoch: u64,
        /// The folder that does not match the first one.
        other: PathBuf,
        /// Its cluster.
        other_cluster: u64,
        /// Its epoch.
        other_epoch: u64,
    },
    /// Two folders belong to the same node.
    #[error(
        "{} and {} are of the same node {name}; give one of them",
        first.display(), other.display()
    )]
    SameNode {
        /// One folder.
        first: PathBuf,
        /// The other.
        other: PathBuf,
        /// The node's name.
        name: String,
    },
    /// The name for the new node is invalid.
    #[error(transparent)]
    Name(#[from] ConfigError),
    /// The new cluster cannot be written.
    #[error(transparent)]
    NewFolder(#[from] NewFolderError),
}

impl Survey {
    /// Reads the folders of stopped nodes and picks the one with the most complete log.
    ///
    /// # Errors
    /// [`RecoveryError`]: a folder is in use or damaged, or the folders do not belong together.
    ///
    /// # Panics
    /// If `folders` is empty.
    pub async fn of(
        folders: &[PathBuf],
        progress: &Arc<dyn Progress>,
    ) -> Result<Self, RecoveryError> {
        let mut surveyed: Vec<SurveyedFolder> = Vec::new();
        for path in folders {
            let folder = read_folder(path, progress).await?;
            for other in &surveyed {
                check_they_go_together(other, &folder)?;
            }
            surveyed.push(folder);
        }
        let best = (0..surveyed.len())
            .max_by_key(|at| completeness(surveyed[*at].reading.last()))
            .expect("a survey is of at least one folder");
        let SurveyedFolder { path, reading, .. } = &surveyed[best];
        progress.begin(format!("applying {}", path.display()), readable_bytes(path));
        let survivor = Survivor::of(reading).await;
        progress.end();
        let survivor =
            survivor.map_err(|source| RecoveryError::Unusable { path: path.clone(), source })?;
        Ok(Self { folders: surveyed, best, survivor })
    }

    /// The result of the survey.
    #[must_use]
    pub fn findings(&self) -> Findings {
        let folders: Vec<_> =
            self.folders.iter().map(|folder| finding_of(&folder.path, &folder.reading)).collect();
        let given: BTreeSet<u64> =
            folders.iter().filter(|folder| !folder.removed).map(|folder| folder.node_id).collect();
        let survivor = &self.survivor;
        let members = survivor.members.iter().map(|(id, record)| MemberFinding {
            id: *id,
            record: record.clone(),
            voter: survivor.is_voter(*id),
            is_given: given.contains(id),
        });
        let folder = self.folders[self.best].reading.folder();
        let committed = folders[self.best].committed.map_or(0, |committed| committed.index);
        let revision = survivor.store.revision();
        Findings {
            cluster_id: folder.cluster_id,
            epoch: folder.epoch,
            best: self.best,
            members: members.collect(),
            is_quorum: survivor.is_quorum(&given),
            undecided: survivor.last.index.saturating_sub(committed),
            keys: survivor.store.key_count(),
            revision,
            revision_new: revision + EPOCH_JUMP,
            wall_ms: survivor.store.wall_ms(),
            folders,
        }
    }

    /// The members of the old cluster whose peer addresses still answer.
    pub async fn answering(&self, net: &Arc<dyn Net>) -> Vec<Answering> {
        let cluster_id = self.folders[self.best].reading.folder().cluster_id;
        let mut answering = Vec::new();
        for record in self.survivor.members.values() {
            let address = &record.peer_address;
            let is_certain = match ask_peer(net, address, ANSWER_DEADLINE).await {
                PeerAnswer::Nobody => continue,
                // A node of another cluster, or of none, now uses the member's address.
                PeerAnswer::Node { cluster_id: found, .. } if found != cluster_id => continue,
                PeerAnswer::Node { .. } => true,
                PeerAnswer::Silent => false,
            };
            let (name, address) = (record.name.clone(), address.clone());
            answering.push(Answering { name, address, is_certain });
        }
        answering
    }

    /// Writes the new cluster into the folder `into`, which must not exist. The default for `name`
    /// is the node name of the best folder.
    ///
    /// # Errors
    /// [`RecoveryError`]. The folder `into` does not exist then.
    pub async fn found(
        self,
        into: &Path,
        name: Option<String>,
        progress: &Arc<dyn Progress>,
    ) -> Result<NewCluster, RecoveryError> {
        new_folder::check_is_free(into)?;
        let best = &self.folders[self.best];
        let folder = best.reading.folder();
        let term = best.reading.vote().map_or(0, |vote| vote.term);
        let Survivor { mut store, last, members, .. } = self.survivor;
        store.note_origin(folder.cluster_id);
        let record = members.get(&folder.node_id).cloned().unwrap_or_default();
        let name = name.unwrap_or_else(|| folder.name.clone());
        check_name("name", &name)?;
        let member = MemberRecord { name, ..record };
        let reached = Reached::default();
        let seed = Seed { store, last, term, reached, epoch: folder.epoch, member };
        Ok(new_folder::found(into, seed, progress).await?)
    }
}

/// Summarizes a folder.
pub(crate) fn finding_of(path: &Path, reading: &FolderReading) -> FolderFinding {
    let folder = reading.folder();
    FolderFinding {
        path: path.to_path_buf(),
        node_id: folder.node_id,
        name: folder.name.clone(),
        last: reading.last(),
        committed: reading.committed(),
        torn: reading.torn_tail().is_some(),
        removed: folder.removed,
    }
}

async fn read_folder(
    path: &Path,
    progress: &Arc<dyn Progress>,
) -> Result<SurveyedFolder, RecoveryError> {
    let lock = FolderLock::take_existing(path)?;
    progress.begin(format!("reading {}", path.display()), readable_bytes(path));
    let reading = open_folder(path, progress).await?;
    if reading.folder().cluster_id == 0 {
        return Err(RecoveryError::NoCluster { path: path.to_path_buf() });
    }
    Ok(SurveyedFolder { path: path.to_path_buf(), reading, _lock: lock })
}

fn check_they_go_together(
    first: &SurveyedFolder,
    other: &SurveyedFolder,
) -> Result<(), RecoveryError> {
    let (one, two) = (first.reading.folder(), other.reading.folder());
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

/// Opens the folder read-only, and ends the step of `progress` that the caller has begun.
pub(crate) async fn open_folder(
    path: &Path,
    progress: &Arc<dyn Progress>,
) -> Result<FolderReading, RecoveryError> {
    let disk = read_only(path, progress)
        .map_err(|source| RecoveryError::Thread { path: path.to_path_buf(), source })?;
    let reading = FolderReading::open(disk).await;
    progress.end();
    reading.map_err(|source| RecoveryError::Unreadable { path: path.to_path_buf(), source })
}
