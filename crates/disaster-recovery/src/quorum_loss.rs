//! Offline recovery: creates a new cluster from the data folders of stopped nodes after a majority
//! was lost.
//!
//! [`QuorumRecovery::of`] reads the folders and picks the one with the most complete log. The operator
//! reviews what may be lost ([`QuorumRecovery::report`]) and decides. [`QuorumRecovery::create_cluster`] writes the new
//! cluster. The given folders are only read.
//!
//! [`QuorumRecovery::running_members`] checks whether members of the old cluster are still running. The caller
//! decides what to do about them, and asks the operator.

mod error;
mod report;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mainstay_consensus::{
    MemberRecord, NewCluster, OfflineState, PeerProbe, Seed, completeness, probe_peer,
};
use mainstay_kv::{EPOCH_JUMP, Reached};
use mainstay_storage::OfflineReader;
use mainstay_world::{DataDirLock, Net};

use crate::offline::{Progress, new_cluster, read_only, readable_bytes};

pub use self::{
    error::RecoveryError,
    report::{Answering, Findings, FolderReport, MemberReport},
};

/// The timeout for the response of a member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The data folders of stopped nodes, and the state of the cluster according to the most complete
/// one.
#[derive(Debug)]
pub struct QuorumRecovery {
    folders: Vec<OpenFolder>,
    best: usize,
    survivor: OfflineState,
}

#[derive(Debug)]
struct OpenFolder {
    path: PathBuf,
    reading: OfflineReader,
    /// Held until the survey is dropped; `None` if the folder has no lock file.
    _lock: Option<DataDirLock>,
}

impl QuorumRecovery {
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
        let mut surveyed: Vec<OpenFolder> = Vec::new();
        for path in folders {
            let folder = read_folder(path, progress).await?;
            for other in &surveyed {
                check_same_cluster(other, &folder)?;
            }
            surveyed.push(folder);
        }
        let best = (0..surveyed.len())
            .max_by_key(|at| completeness(surveyed[*at].reading.last()))
            .expect("a survey is of at least one folder");
        let OpenFolder { path, reading, .. } = &surveyed[best];
        progress.begin(format!("applying {}", path.display()), readable_bytes(path));
        let survivor = OfflineState::of(reading).await;
        progress.end();
        let survivor =
            survivor.map_err(|source| RecoveryError::Unusable { path: path.clone(), source })?;
        Ok(Self { folders: surveyed, best, survivor })
    }

    /// The result of the survey.
    #[must_use]
    pub fn report(&self) -> Findings {
        let folders: Vec<_> =
            self.folders.iter().map(|folder| finding_of(&folder.path, &folder.reading)).collect();
        let given: BTreeSet<u64> =
            folders.iter().filter(|folder| !folder.removed).map(|folder| folder.node_id).collect();
        let survivor = &self.survivor;
        let members = survivor.members.iter().map(|(id, record)| MemberReport {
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

    /// The members of the old cluster whose peer addresses still respond.
    pub async fn running_members(&self, net: &Arc<dyn Net>) -> Vec<Answering> {
        let cluster_id = self.folders[self.best].reading.folder().cluster_id;
        let mut running_members = Vec::new();
        for record in self.survivor.members.values() {
            let address = &record.peer_address;
            let is_certain = match probe_peer(net, address, PROBE_TIMEOUT).await {
                PeerProbe::Nobody => continue,
                // A node of another cluster, or of none, now uses the member's address.
                PeerProbe::Node { cluster_id: create_cluster, .. }
                    if create_cluster != cluster_id =>
                {
                    continue;
                }
                PeerProbe::Node { .. } => true,
                PeerProbe::Silent => false,
            };
            let (name, address) = (record.name.clone(), address.clone());
            running_members.push(Answering { name, address, is_certain });
        }
        running_members
    }

    /// Writes the new cluster into the folder `into`, which must not exist. The default for `name`
    /// is the node name of the best folder; the caller validates another one.
    ///
    /// # Errors
    /// [`RecoveryError`]. The folder `into` does not exist then.
    pub async fn create_cluster(
        self,
        into: &Path,
        name: Option<String>,
        progress: &Arc<dyn Progress>,
    ) -> Result<NewCluster, RecoveryError> {
        new_cluster::check_is_free(into)?;
        let best = &self.folders[self.best];
        let folder = best.reading.folder();
        let term = best.reading.vote().map_or(0, |vote| vote.term);
        let OfflineState { mut store, last, members, .. } = self.survivor;
        store.record_origin(folder.cluster_id);
        let record = members.get(&folder.node_id).cloned().unwrap_or_default();
        let name = name.unwrap_or_else(|| folder.name.clone());

        let member = MemberRecord { name, ..record };
        let reached = Reached::default();
        let seed = Seed { store, last, term, reached, epoch: folder.epoch, member };
        Ok(new_cluster::create(into, seed, progress).await?)
    }
}

/// Summarizes a folder.
pub(crate) fn finding_of(path: &Path, reading: &OfflineReader) -> FolderReport {
    let folder = reading.folder();
    FolderReport {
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
) -> Result<OpenFolder, RecoveryError> {
    let lock = DataDirLock::take_existing(path)?;
    progress.begin(format!("reading {}", path.display()), readable_bytes(path));
    let reading = open_folder(path, progress).await?;
    if reading.folder().cluster_id == 0 {
        return Err(RecoveryError::NoCluster { path: path.to_path_buf() });
    }
    Ok(OpenFolder { path: path.to_path_buf(), reading, _lock: lock })
}

fn check_same_cluster(first: &OpenFolder, other: &OpenFolder) -> Result<(), RecoveryError> {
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
) -> Result<OfflineReader, RecoveryError> {
    let disk = read_only(path, progress)
        .map_err(|source| RecoveryError::Thread { path: path.to_path_buf(), source })?;
    let reading = OfflineReader::open(disk).await;
    progress.end();
    reading.map_err(|source| RecoveryError::Unreadable { path: path.to_path_buf(), source })
}
