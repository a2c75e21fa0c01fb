//! Offline recovery: creates a new cluster from the data directories of stopped nodes after a
//! majority was lost.
//!
//! [`QuorumRecovery::of`] reads the directories and picks the one with the most complete log. The
//! operator reviews what may be lost ([`QuorumRecovery::report`]) and decides.
//! [`QuorumRecovery::create_cluster`] writes the new cluster. The given directories are only read.
//!
//! [`QuorumRecovery::running_members`] checks whether members of the old cluster are still running.
//! The caller decides what to do about them, and asks the operator.
//!
//! [`in_place`] is the same recovery for a node that starts, in its own directory.
//! [`relocation`] is for members that have only lost each other's addresses.

mod error;
pub mod in_place;
pub mod relocation;
mod report;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use mainstay_consensus::{NewCluster, OfflineState};
use mainstay_peer::{
    log_id::log_order_key,
    member_record::MemberRecord,
    probe::{PeerProbe, probe_peer},
};
use mainstay_repair::Salvage;
use mainstay_storage::OfflineReader;
use mainstay_world::{DataDirLock, Net, timeout};

use crate::{
    ArchiveFindings, Destination, OriginalArchive, UsedNumbers,
    offline::{ProgressReporter, new_cluster, read_only, readable_bytes},
};

pub use self::{
    error::RecoveryError,
    report::{DirectoryReport, MemberReport, RecoveryReport, RunningMember},
};

/// The timeout for the response of a member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The data directories of stopped nodes, and the state of the cluster according to the most
/// complete one.
#[derive(Debug)]
pub struct QuorumRecovery {
    directories: Vec<OpenDirectory>,
    best: usize,
    survivor: OfflineState,
    /// The keys of `survivor` whose values cannot be read.
    lost_keys: Vec<Bytes>,
    /// The numbers that the archive has seen.
    archived: UsedNumbers,
}

#[derive(Debug)]
struct OpenDirectory {
    path: PathBuf,
    reading: OfflineReader,
    /// What is wrong with it, as clauses. If anything is, only its intact prefix is read.
    damage: Vec<String>,
    /// Held until the survey is dropped; `None` if the directory has no lock file, or the caller
    /// holds the lock.
    lock: Option<DataDirLock>,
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
        Ok(Self {
            directories: surveyed,
            best,
            survivor,
            lost_keys,
            archived: UsedNumbers::default(),
        })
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
        Ok(Self {
            directories: surveyed,
            best,
            survivor,
            lost_keys: Vec::new(),
            archived: UsedNumbers::default(),
        })
    }

    /// What the best directory says of the cluster's archive; `None` if it has no stored rules.
    #[must_use]
    pub fn original_archive(&self) -> Option<OriginalArchive> {
        let directory = self.directories[self.best].reading.directory();
        OriginalArchive::of(&self.survivor.store, directory.cluster_id)
    }

    /// Makes the new cluster begin above everything that an archive holds.
    pub fn consider(&mut self, findings: &ArchiveFindings) {
        self.archived.add(&findings.used);
    }

    fn used_numbers(&self) -> UsedNumbers {
        let epoch = self.directories[self.best].reading.directory().epoch;
        let mut used = UsedNumbers::of_store(&self.survivor.store, epoch);
        used.add(&self.archived);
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
        let (revision, used) = (survivor.store.revision(), self.used_numbers());
        RecoveryReport {
            cluster_id: directory.cluster_id,
            epoch: directory.epoch,
            best: self.best,
            members: members.collect(),
            is_quorum: survivor.is_quorum(&sound) && self.lost_keys.is_empty(),
            undecided: survivor.last.index.saturating_sub(committed),
            keys: survivor.store.key_count() - self.lost_keys.len() as u64,
            lost_keys: self.lost_keys.clone(),
            revision,
            revision_new: used.next_revision(),
            epoch_new: used.next_epoch(),
            wall_ms: survivor.store.wall_ms(),
            directories,
        }
    }

    /// The members of the old cluster whose peer addresses still respond, also as its successor.
    pub async fn running_members(&self, net: &Arc<dyn Net>) -> Vec<RunningMember> {
        let old = self.directories[self.best].reading.directory();
        let mut running_members = Vec::new();
        for record in self.survivor.members.values() {
            let address = &record.peer_address;
            let is_certain = match probe_peer(net, address, PROBE_TIMEOUT).await {
                PeerProbe::Nobody => continue,
                // The member has been recovered already; a second recovery would split the cluster.
                PeerProbe::Node { name, epoch, cluster_id, .. }
                    if name == record.name && cluster_id != 0 && epoch > old.epoch =>
                {
                    true
                }
                // A node of another cluster, or of none, now uses the member's address.
                PeerProbe::Node { cluster_id, .. } if cluster_id != old.cluster_id => continue,
                PeerProbe::Node { .. } => true,
                PeerProbe::Silent => false,
            };
            let (name, address) = (record.name.clone(), address.clone());
            running_members.push(RunningMember { name, address, is_certain });
        }
        running_members
    }

    /// The members without a given directory whose peer addresses neither accept nor refuse a
    /// connection, each as a clause. They are lost, or run where this machine cannot reach them.
    pub async fn unreachable_members(&self, net: &Arc<dyn Net>) -> Vec<String> {
        let members = self.report().members.into_iter().filter(|member| !member.is_given);
        let probes = members.map(|MemberReport { record, .. }| async move {
            let why = why_unreachable(net, &record.peer_address).await?;
            Some(format!("{} at {} ({why})", record.name, record.peer_address))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Writes the new cluster; a new directory must not exist. The default for `name` is the node name
    /// of the best directory; the caller validates another one.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub async fn create_cluster(
        mut self,
        destination: &Destination,
        name: Option<String>,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<NewCluster, RecoveryError> {
        match destination {
            Destination::NewDirectory(into) => new_cluster::check_is_free(into)?,
            // The directory that is replaced is locked again for that.
            Destination::InPlace(replaced) => {
                let replaced =
                    self.directories.iter_mut().filter(|it| is_same_file(&it.path, replaced));
                replaced.for_each(|directory| directory.lock = None);
            }
        }
        let used = self.used_numbers();
        let best = &self.directories[self.best];
        let directory = best.reading.directory();
        let term = best.reading.vote().map_or(0, |vote| vote.term);
        let OfflineState { mut store, last, members, .. } = self.survivor;
        if !best.damage.is_empty() {
            store.drop_keys_and_history(&self.lost_keys);
        }
        store.record_origin(directory.cluster_id);
        let record = members.get(&directory.node_id).cloned().unwrap_or_default();
        let name = name.unwrap_or_else(|| directory.name.clone());

        let member = MemberRecord { name, ..record };
        let seed = used.seed(store, last, term, member);
        Ok(new_cluster::create(destination, Some(&best.path), seed, progress).await?)
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

/// Why it is not known whether something listens at `address`.
async fn why_unreachable(net: &Arc<dyn Net>, address: &str) -> Option<String> {
    match timeout(PROBE_TIMEOUT, net.connect(address)).await {
        Ok(Ok(_stream)) => None,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_elapsed) => Some("no response".to_owned()),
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

#[cfg(test)]
mod tests {
    use mainstay_world::RealNet;

    use super::*;

    #[tokio::test]
    async fn only_a_refused_connection_shows_that_a_member_is_stopped() {
        let net: Arc<dyn Net> = Arc::new(RealNet);
        let listener = net.bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound").to_string();
        drop(listener);
        assert_eq!(why_unreachable(&net, &address).await, None);
        assert!(why_unreachable(&net, "127.0.0.1:no-port").await.is_some());
    }
}
