//! Compares the state of an old cluster with a time line: which of the two has writes that the other
//! lacks.

use mainstay_kv::{SiteRole, Store};
use mainstay_site_roles::chain_id;
use mainstay_storage::LogEntry;

use crate::{
    Archive, ArchiveError, Segment, TimeLines,
    archive::{
        lineage::ChainEnding, log_copy::first_segment_where_not, point::RestorePoint, readable,
    },
    offline::quorum_loss::QuorumRecovery,
    restore::time_line::TimeLine,
};

/// How a state and a time line differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// Whether the state has writes that the time line lacks.
    pub(crate) state_has_more: bool,
    /// Whether the time line has writes that the state lacks.
    pub(crate) archive_has_more: bool,
    /// A sequence up to which both have the same writes.
    pub(crate) shared_sequence: u64,
    /// Whether both have other entries after that, under the same numbers.
    pub(crate) has_forked: bool,
}

/// Where a state lies in an archive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatePlace {
    /// The cluster or the pair of sites that it belongs to.
    pub(crate) home: u64,
    /// The chain that its cluster wrote or followed.
    pub(crate) chain: u64,
}

impl StatePlace {
    pub(crate) fn of(store: &Store, cluster_id: u64) -> Self {
        match store.site().chain {
            own if own.id == 0 => Self { home: cluster_id, chain: cluster_id },
            chain => Self { home: chain.home, chain: chain.id },
        }
    }
}

/// The ids under which an archive may know the time line of a state, the most telling first.
pub(crate) fn cluster_ids(store: &Store, cluster_id: u64) -> Vec<u64> {
    let StatePlace { home, chain } = StatePlace::of(store, cluster_id);
    let origin = store.origin().map(|origin| origin.chain);
    [home, chain, store.site().chain.home].into_iter().chain(origin).filter(|id| *id != 0).collect()
}

impl Comparison {
    /// Compares `store`, a state of the cluster `cluster_id`, by its sequence.
    pub(crate) async fn of_state(
        lines: &TimeLines,
        line: &TimeLine,
        store: &Store,
        cluster_id: u64,
    ) -> Result<Self, ArchiveError> {
        let own = StatePlace::of(store, cluster_id).chain;
        let is_archived = |chain| line.histories.iter().any(|it| it.position_of(chain).is_some());
        // A restored cluster that has archived nothing has the writes of the state that it was made of.
        let (chain, sequence, has_own_writes) = match store.origin() {
            _ if store.site().role == SiteRole::Filling => (own, 0, false),
            Some(origin) if !is_archived(own) && store.site().chain.id == 0 => {
                let is_continued =
                    line.id == origin.time_line || line.position_of(origin.time_line).is_some();
                let kept = if is_continued { origin.kept_sequence } else { 0 };
                (origin.chain, kept, store.origin_if_unwritten().is_none())
            }
            _ => (own, store.sequence(), false),
        };
        let is_last = line.last_chain.is_some_and(|last| last.id == own || last.id == chain);
        let archived = match line.position_of(chain) {
            Some(_history) => newest_point(&lines.survey().chain(chain)).await?,
            None => None,
        };
        let line_end = line.last_point().map_or(0, |end| end.sequence);
        let Some(archived) = archived else {
            // The chain that has just begun continues everything before it; any other is unrelated.
            let state_has_more = is_last || has_own_writes || sequence > 0 && store.revision() > 1;
            let shared_sequence = if is_last { sequence } else { 0 };
            return Ok(Self {
                state_has_more,
                archive_has_more: !is_last,
                shared_sequence,
                has_forked: false,
            });
        };
        Ok(Self {
            state_has_more: has_own_writes || sequence > archived.sequence,
            // A cluster that has taken over has later writes, and has given up no earlier ones.
            archive_has_more: line.last_chain.is_none_or(|last| last.id != own || own == chain)
                && line_end > sequence.min(archived.sequence),
            shared_sequence: sequence.min(archived.sequence),
            has_forked: false,
        })
    }

    /// Compares the best of `directories`. Its log and its state hashes also show what a sequence cannot:
    /// entries that were never committed, disks that were rolled back, and a state that is wrong.
    pub(crate) async fn of_directory(
        lines: &TimeLines,
        line: &TimeLine,
        directories: &QuorumRecovery,
    ) -> Result<Self, ArchiveError> {
        let (reading, state) = (&directories.best().reading, &directories.survivor);
        let cluster_id = reading.directory().cluster_id;
        let by_sequence = Self::of_state(lines, line, &state.store, cluster_id).await?;
        let chain = state.store.site().chain;
        // The log of a standby has other entries than the chain that it follows.
        let is_writer = chain.id == 0 || chain.id == chain_id(cluster_id, chain.epoch);
        let archive = lines.survey().chain(StatePlace::of(&state.store, cluster_id).chain);
        let end = if is_writer { newest_point(&archive).await? } else { None };
        let Some(end) = end else { return Ok(by_sequence) };
        let committed = reading.committed().map_or(0, |committed| committed.index);
        let last_shared = last_shared_index(&archive, directories, end.position.index).await?;
        if let Some(index) = last_shared {
            let shared_sequence = state.store.sequence().saturating_sub(state.last.index - index);
            // Entries beyond the commit index that a later leader has replaced were never acknowledged.
            let state_has_more = index < committed || state.last.term > end.position.term;
            return Ok(Self {
                state_has_more,
                archive_has_more: true,
                shared_sequence,
                has_forked: true,
            });
        }
        let at_end = state.points.iter().rfind(|point| point.index <= end.position.index);
        let is_wrong = at_end.zip(end.state).is_some_and(|(own, archived)| {
            own.sequence == end.sequence && own.hash != archived.hash
        });
        Ok(Self { archive_has_more: by_sequence.archive_has_more || is_wrong, ..by_sequence })
    }
}

/// The newest point of a chain that can be read.
async fn newest_point(chain: &Archive) -> Result<Option<RestorePoint>, ArchiveError> {
    let (ending, base) = futures_util::try_join!(chain.ending(), chain.newest_base())?;
    let base = base.map(|base| base.at);
    Ok(match ending {
        // Later bases are those of a cluster that had been replaced.
        ChainEnding::Ended(_end, at) => Some(at).filter(|at| at.sequence > 0),
        ChainEnding::Open { at, .. } => base.into_iter().chain([at]).max_by_key(|at| at.sequence),
        ChainEnding::Empty | ChainEnding::Unknown(_) => base,
    })
}

/// If the log of the best directory and `chain` differ up to the index `last`: the index before the first
/// entry that is known to differ. Logs that differ once never agree again.
async fn last_shared_index(
    chain: &Archive,
    directories: &QuorumRecovery,
    last: u64,
) -> Result<Option<u64>, ArchiveError> {
    let reading = &directories.best().reading;
    let differs = async |index: u64| -> Result<bool, ArchiveError> {
        let is_before = |segment: &Segment| segment.to.position.index < index;
        let segment = readable(first_segment_where_not(chain, is_before).await)?.ok().flatten();
        let archived = segment.iter().flat_map(|it| it.entries()).find(|it| it.index == index);
        let own = reading.entries(index).await.ok().and_then(|entries| entries.into_iter().next());
        // The archive leaves out the content of entries that mean nothing in another cluster.
        let is_other = |(archived, own): (&LogEntry, LogEntry)| {
            archived.term != own.term
                || !archived.payload.is_empty() && archived.payload != own.payload
        };
        Ok(archived.zip(own.filter(|own| own.index == index)).is_some_and(is_other))
    };
    let mut shared = reading.purged().map_or(0, |purged| purged.index);
    let mut different = last.min(directories.survivor.last.index);
    if different <= shared || !differs(different).await? {
        return Ok(None);
    }
    while shared + 1 < different {
        let middle = shared.midpoint(different);
        if differs(middle).await? { different = middle } else { shared = middle }
    }
    Ok(Some(shared))
}
