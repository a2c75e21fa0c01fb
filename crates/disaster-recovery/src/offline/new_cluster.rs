//! The one sequence that makes a new cluster from old data, behind `restore`, `recover` and
//! `force_new_cluster`.
//!
//! 1. The caller opens the [`Sources`] that it knows.
//! 2. [`NewClusterPlan::choose`] takes the state that was asked for, or else the newest one, and notes
//!    every [`Loss`] that the operator has not chosen by naming a point.
//! 3. The caller checks with [`OldMembers`](crate::OldMembers) that the old cluster has stopped, and gets the operator's
//!    consent to those losses.
//! 4. [`NewClusterPlan::create_cluster`] writes the cluster. It begins above all used numbers, and
//!    remembers how far the archive went. Before its first write, it ends the archive's last chain there,
//!    which only one cluster can do.
//!
//! Nothing is changed before the last step, and the archive is only read.
//!
//! ```text
//! access      who would get access back with an earlier state
//! choice      whether the directories or the archive give the state
//! comparison  which of a state and a time line has writes that the other lacks
//! loss        what would be given up
//! ```

mod access;
mod choice;
pub(crate) mod comparison;
mod loss;

use std::{path::Path, sync::Arc};

use mainstay_consensus::{ClusterSeed, NewCluster};
use mainstay_kv::{ClusterOrigin, SeenChain};
use mainstay_peer::member_record::MemberRecord;
use mainstay_world::{BoxFuture, with_causes};

pub use self::loss::{Loss, LossNotAccepted};
use self::{
    choice::{Choice, Chooser, ComparedLine},
    comparison::{Comparison, StatePlace, cluster_ids},
};
use crate::{
    ArchiveError, ArchiveFindings, ClusterName, Destination, EncryptionKeys, NewDirectoryError,
    OriginalArchive, ProgressReporter, RestoreFailure, RestoreSourceKind, RestoreSummary,
    RestoreTarget, RestoredCluster, SourceError, TimeLines, UsedNumbers, ValueScratch,
    archive::site_record::fingerprint,
    offline::{
        new_directory,
        quorum_loss::{OpenDirectory, QuorumRecovery},
    },
    restore::{findings::Placement, time_line::TimeLine},
};

/// Everything from which a new cluster could be made.
#[derive(Debug)]
pub struct Sources {
    /// What the operator has asked for.
    pub wanted: Wanted,
    /// The data directories of stopped nodes. [`Wanted::Recovery`] needs them.
    pub directories: Option<QuorumRecovery>,
    /// The archive that the new cluster is going to use.
    pub archive: OwnArchive,
    /// The cluster whose files the new one replaces, if there are any.
    pub replaced_cluster: Option<u64>,
    /// The site name of the new cluster, if its configuration is known.
    pub site: Option<String>,
}

/// The source that a command is about. It is used if the sources have diverged.
#[derive(Debug)]
pub enum Wanted {
    /// The data directories.
    Recovery,
    /// An archive.
    Archive {
        /// Its time lines.
        lines: TimeLines,
        /// The last cluster to consider; by default the last one of the node's time line.
        cluster: Option<ClusterName>,
        /// The point.
        target: RestoreTarget,
    },
    /// The state in a saved snapshot.
    Saved(Box<RestoredCluster>),
}

/// What is known of the archive that the new cluster is going to use.
#[derive(Debug, Clone)]
pub enum OwnArchive {
    /// Neither the old state nor an option names one.
    None,
    /// There is one, which could not be read.
    Unknown {
        /// Where it is.
        location: String,
        /// The reason.
        why: String,
    },
    /// It was read.
    Read(TimeLines),
}

impl Wanted {
    /// Whether the operator has named a state, and so accepts the loss of the writes after it.
    #[must_use]
    pub fn is_point_chosen(&self) -> bool {
        match self {
            Self::Recovery => false,
            Self::Archive { target, .. } => *target != RestoreTarget::Newest,
            Self::Saved(_) => true,
        }
    }
}

impl OwnArchive {
    /// Reads the archive at `url`, or else the `original` one if that is a directory. Of an object store
    /// a state knows only the bucket, and requests must not go to the wrong service.
    pub async fn read(
        url: Option<&str>,
        original: Option<&OriginalArchive>,
        keys: &EncryptionKeys,
    ) -> Self {
        let url = match (url, original) {
            (Some(url), _) => url,
            (None, Some(original)) if original.location.starts_with("file://") => {
                &original.location
            }
            (None, Some(original)) => {
                let why = "give its whole URL with --archive".to_owned();
                return Self::Unknown { location: original.location.clone(), why };
            }
            (None, None) => return Self::None,
        };
        match TimeLines::at_url(url, keys).await {
            Ok(lines) => Self::Read(lines),
            Err(error) => Self::Unknown { location: url.to_owned(), why: with_causes(&error) },
        }
    }

    const fn lines(&self) -> Option<&TimeLines> {
        if let Self::Read(lines) = self { Some(lines) } else { None }
    }
}

/// Why no state could be chosen. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The archive does not have the cluster.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// It does not respond.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The point cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreFailure),
}

/// The state of which a new cluster is going to be made, and what that gives up.
#[derive(Debug)]
pub struct NewClusterPlan {
    state: RestoredCluster,
    /// What the operator has to accept.
    pub losses: Vec<Loss>,
    /// What the cluster's archive holds, if it was read.
    pub findings: Option<ArchiveFindings>,
    /// Whether the node's directory has a restored or recovered cluster that has not taken a write.
    pub replaces_unused_cluster: bool,
    used: UsedNumbers,
    home: u64,
    origin: ClusterOrigin,
    member: MemberRecord,
    /// The directories of `state`, whose cold values stay there until the cluster is written.
    directories: Vec<OpenDirectory>,
}

/// What is known of the node that the new cluster replaces.
struct OldNode<'a> {
    cluster: Option<u64>,
    /// The ids under which an archive may know its time line.
    ids: Vec<u64>,
    site: Option<&'a str>,
}

impl NewClusterPlan {
    /// Takes a state from `sources`. `scratch` holds the large values of one that comes from an archive.
    ///
    /// # Errors
    /// [`PlanError`].
    ///
    /// # Panics
    /// If a recovery is wanted without directories.
    pub fn choose(
        sources: Sources,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> BoxFuture<'_, Result<Self, PlanError>> {
        Box::pin(async move {
            let Sources { wanted, directories, archive, replaced_cluster, site } = sources;
            let site = site.as_deref();
            let survivor = directories.as_ref().map(|it| (it.best(), &it.survivor.store));
            let own_cluster = survivor.map(|(best, _)| best.reading.directory().cluster_id);
            let own_cluster = own_cluster.or(replaced_cluster);
            let mut ids: Vec<u64> = own_cluster.into_iter().collect();
            if let (Some((_best, store)), Some(id)) = (survivor, own_cluster) {
                ids = cluster_ids(store, id);
            }
            let replaces_unused_cluster = survivor.is_some_and(|(_best, store)| {
                store.origin_if_unwritten().is_some() && store.pair().is_none()
            });
            let member = directories.as_ref().map(QuorumRecovery::member).unwrap_or_default();
            let mut used =
                directories.as_ref().map(QuorumRecovery::used_numbers).unwrap_or_default();

            let is_point_chosen = wanted.is_point_chosen();
            let chooser = Chooser { scratch, progress };
            let Choice { state, directories, compared, lacks_after, losses } = match wanted {
                Wanted::Saved(state) => Choice::of(*state),
                Wanted::Archive { lines, cluster, target } => {
                    let usual = lines.of_node(&ids, site);
                    let directories = directories.filter(|_it| !is_point_chosen);
                    chooser.for_restore(&lines, cluster, usual, target, directories).await?
                }
                Wanted::Recovery => {
                    let directories = directories.expect("a recovery has directories");
                    let own = archive.lines().and_then(|it| Some((it, it.of_clusters(&ids)?)));
                    chooser.for_recovery(own, directories).await?
                }
            };

            used.add(&state.used);
            let home = StatePlace::of(&state.store, state.summary.cluster_id).home;
            let origin = origin_without_archive(&state, own_cluster);
            let mut plan = Self {
                state,
                losses,
                findings: None,
                replaces_unused_cluster,
                used,
                home,
                origin,
                member,
                directories,
            };
            match archive {
                OwnArchive::Read(lines) => {
                    let node = OldNode { cluster: own_cluster, ids, site };
                    plan.continue_archive(&lines, node, compared, is_point_chosen).await?;
                }
                OwnArchive::Unknown { location, why } if !is_point_chosen => {
                    plan.losses.push(Loss::UnknownArchive { location, why });
                }
                OwnArchive::Unknown { .. } | OwnArchive::None => {}
            }
            plan.origin.kept_of_directory = lacks_after.or(plan.origin.kept_of_directory);
            Ok(plan)
        })
    }

    /// Notes where the new cluster continues its own archive, and what it gives up of that.
    async fn continue_archive(
        &mut self,
        lines: &TimeLines,
        node: OldNode<'_>,
        compared: Option<ComparedLine>,
        is_point_chosen: bool,
    ) -> Result<(), ArchiveError> {
        let (store, cluster_id) = (&self.state.store, self.state.summary.cluster_id);
        let state_ids = cluster_ids(store, cluster_id);
        let own = lines.of_node(&[&node.ids[..], &state_ids].concat(), node.site);
        let placement = Placement::new(own, lines.of_clusters(&state_ids));
        self.used.add(&lines.used_numbers(own));
        self.origin.seen = Some(SeenChain::default());
        let both = placement.source.zip(lines.of_clusters(&node.ids));
        if self.directories.is_empty() && both.is_some_and(|(source, old)| source.id == old.id) {
            // The time line shows which of the directory's writes the state has.
            self.origin.kept_of_directory = None;
        }
        let findings = self.findings.insert(ArchiveFindings::of(lines, placement));
        let Some((own, continued)) = own.zip(placement.continued) else { return Ok(()) };
        let compared = match compared {
            Some(it) if it.location == findings.location && it.line == own.id => it.comparison,
            _ => Comparison::of_state(lines, own, store, cluster_id).await?,
        };
        if !is_point_chosen {
            self.losses.extend(archive_loss(findings, compared));
        }
        if is_other_site_primary(own, node.cluster, node.site) {
            self.losses.push(Loss::OtherSiteIsPrimary);
        }
        self.home = continued.newest_history().home;
        self.origin.time_line = continued.id;
        self.origin.chain = own.last_chain.map_or(0, |last| last.id);
        self.origin.seen = own.last_chain.map(|last| last.seen);
        if compared.archive_has_more && continued.id == own.id {
            self.origin.kept_sequence = compared.shared_sequence;
        } else if let Some(earlier) = store.origin()
            && store.site().chain.id == 0
            && continued.position_of(cluster_id).is_none()
        {
            // The state's own cluster has not entered the time line, so its sequence says nothing there.
            self.origin.kept_sequence = earlier.kept_sequence;
        }
        Ok(())
    }

    /// Whether the archive has writes that the directories lack, so that starting their nodes as they are
    /// would lose some. A standby, which catches up by itself, is not behind.
    #[must_use]
    pub fn are_directories_behind(&self) -> bool {
        let lacks_writes = self.losses.iter().any(|it| matches!(it, Loss::ArchivedWrites { .. }));
        (self.directories.is_empty() || lacks_writes)
            && !self.losses.contains(&Loss::OtherSiteIsPrimary)
    }

    /// The chosen state.
    #[must_use]
    pub const fn state(&self) -> &RestoreSummary {
        self.state.summary()
    }

    /// What the chosen state says of its archive; `None` if it has no stored rules.
    #[must_use]
    pub fn original_archive(&self) -> Option<OriginalArchive> {
        self.state.original_archive()
    }

    /// The lowest revision at which the new cluster begins.
    #[must_use]
    pub fn first_revision(&self) -> u64 {
        self.used.next_revision()
    }

    /// The epoch of the new cluster.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.used.next_epoch()
    }

    /// The name of the node whose directory was read; empty without one.
    #[must_use]
    pub fn node_name(&self) -> &str {
        &self.member.name
    }

    /// Fails if the plan gives up writes, and that was not accepted.
    ///
    /// # Errors
    /// [`LossNotAccepted`].
    pub fn check_loss(&self, accepts_loss: bool) -> Result<(), LossNotAccepted> {
        if accepts_loss || self.losses.is_empty() {
            return Ok(());
        }
        Err(LossNotAccepted(self.losses.clone()))
    }

    /// Calls `write` with the seed of the new cluster, whose first node is called `name`.
    pub async fn with_seed<T>(self, name: String, write: impl AsyncFnOnce(ClusterSeed) -> T) -> T {
        let Self { state, used, home, origin, member, directories: _with_cold_values, .. } = self;
        let seed = ClusterSeed {
            store: state.store,
            last: state.last,
            term: used.term,
            reached: used.reachable_now(),
            epoch: used.epoch,
            home,
            origin,
            member: MemberRecord { name, ..member },
        };
        write(seed).await
    }

    /// Writes the new cluster. The caller validates `name`, that of its node.
    ///
    /// # Errors
    /// [`NewDirectoryError`].
    pub async fn create_cluster(
        mut self,
        destination: &Destination,
        name: String,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<NewCluster, NewDirectoryError> {
        // The directory that is replaced is locked again for that.
        let replaced = self.directories.iter_mut();
        let replaced = replaced.filter(|it| is_same_file(&it.path, destination.path()));
        replaced.for_each(|directory| directory.lock = None);
        destination.check()?;
        let source = self.directories.first().map(|directory| directory.path.clone());
        let write = async |seed| {
            new_directory::create(destination, source.as_deref(), seed, progress).await
        };
        Box::pin(self.with_seed(name, write)).await
    }
}

/// The origin of a cluster with this `state`, as far as that is known without an archive. The cluster
/// replaces a directory of `replaced_cluster`, if any.
fn origin_without_archive(state: &RestoredCluster, replaced_cluster: Option<u64>) -> ClusterOrigin {
    let (store, cluster_id) = (&state.store, state.summary.cluster_id);
    let StatePlace { mut home, mut chain } = StatePlace::of(store, cluster_id);
    if cluster_id == 0 {
        // Restores of the same snapshot of etcd compete for the same place.
        chain = xxhash_rust::xxh3::xxh3_64(&store.hash().to_le_bytes());
        home = chain;
    }
    let kept_of_directory = if state.summary.kind == RestoreSourceKind::Directory {
        Some(store.sequence())
    } else {
        // The state of another cluster has none of the directory's writes.
        replaced_cluster.filter(|id| *id != cluster_id).map(|_other| 0)
    };
    let kept_sequence = store.sequence();
    ClusterOrigin { time_line: home, chain, kept_sequence, kept_of_directory, ..Default::default() }
}

/// What a state that was `compared` with its archive gives up of that.
fn archive_loss(findings: &ArchiveFindings, compared: Comparison) -> Option<Loss> {
    match (findings.own, &findings.unreadable) {
        (Some(end), _) if compared.archive_has_more => {
            Some(Loss::ArchivedWrites { revision: end.revision, wall_ms: end.wall_ms })
        }
        (_, Some(why)) => {
            Some(Loss::UnknownArchive { location: findings.location.clone(), why: why.clone() })
        }
        (_, None) => None,
    }
}

/// Whether `line` ends with a pair whose primary is not the site of this cluster id or of this name.
fn is_other_site_primary(line: &TimeLine, cluster_id: Option<u64>, site: Option<&str>) -> bool {
    let records = &line.newest_history().sites;
    let name = site.filter(|name| !name.is_empty()).map(fingerprint);
    let own = records.iter().filter(|record| {
        name.map_or(Some(record.cluster_id) == cluster_id, |name| record.site == name)
    });
    let own: Vec<u64> = own.map(|record| record.cluster_id).collect();
    line.is_pair() && !own.is_empty() && !own.iter().any(|id| line.is_last_chain_of(*id))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}
