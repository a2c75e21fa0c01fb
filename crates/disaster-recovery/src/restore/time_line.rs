//! The time lines of an archive: which cluster continues which.
//!
//! A *history* is what one cluster, or one pair of sites, has archived. A restored or recovered cluster
//! ends the last chain of a history and begins its own, and such histories form a *time line*.
//! Revisions and sequences only grow along it, so a time or a revision names one point of it.
//!
//! The names of the succession records show the time lines, so only the end of each is read, however
//! many restores came before. Earlier releases wrote no such record. A history of theirs continues the
//! one that its oldest base names as its origin, if that had the same site name and had stopped by then.

use std::{collections::BTreeMap, fmt, sync::Arc};

use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join, stream};
use mainstay_kv::{EPOCH_JUMP, HighWaterMarks, SeenChain, StoreRestorer};
use mainstay_site_roles::chain_id;
use mainstay_world::BoxFuture;

use crate::{
    Archive, ArchiveError, ArchiveSurvey, RestoreTarget, UsedNumbers,
    archive::{
        Readable,
        lineage::ChainEnding,
        point::RestorePoint,
        readable,
        rules_record::RulesRecord,
        survey::{CHAINS_AT_ONCE, ListedHistory},
    },
    restore::history::{History, NewestPoints},
};

/// The most clusters in a row that are followed although they have archived nothing.
const EMPTY_SUCCESSORS_MAX: usize = 1_000;

/// The site is in one of the first chunks of a base.
const SITE_CHUNKS_MAX: usize = 3;

/// All time lines of an object store, as they were when it was read; cheap to clone.
#[derive(Clone)]
pub struct TimeLines {
    survey: Arc<ArchiveSurvey>,
    lines: Arc<[TimeLine]>,
}

/// Histories that continue each other.
pub(crate) struct TimeLine {
    /// The name of the time line in succession records.
    pub(crate) id: u64,
    /// Its histories, the oldest first; at least one.
    pub(crate) histories: Vec<ListedHistory>,
    /// The position of the last one that has data, or that cannot be read.
    newest: usize,
    /// The chains of that one.
    newest_chains: Arc<History>,
    points: NewestPoints,
    /// Where the clusters after that one have begun.
    successors: UsedNumbers,
    /// The chain that a successor has to end; `None` if an operator has given the time line up.
    pub(crate) last_chain: Option<LastChain>,
    rules: Readable<Option<RulesRecord>>,
}

/// The chain with which a time line ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastChain {
    pub(crate) id: u64,
    pub(crate) seen: SeenChain,
}

impl TimeLines {
    /// Reads the time lines in the store of `archive`.
    ///
    /// # Errors
    /// [`ArchiveError`] if the store cannot be listed, or does not respond. An object that cannot be
    /// read is no error here.
    pub fn read(archive: &Archive) -> BoxFuture<'_, Result<Self, ArchiveError>> {
        Box::pin(async move {
            let survey = ArchiveSurvey::take(archive).await?;
            let reads: Vec<_> = recorded_lines(&survey)
                .into_iter()
                .map(|(id, histories)| TimeLine::read(&survey, id, histories))
                .collect();
            let lines = stream::iter(reads).buffered(CHAINS_AT_ONCE).try_collect().await?;
            let lines = join_by_origin(&survey, lines).await?.into();
            Ok(Self { survey: Arc::new(survey), lines })
        })
    }

    pub(crate) fn survey(&self) -> &ArchiveSurvey {
        &self.survey
    }

    pub(crate) fn all(&self) -> &[TimeLine] {
        &self.lines
    }

    /// The time lines that have data and have not been given up.
    pub(crate) fn current(&self) -> impl Iterator<Item = &TimeLine> {
        self.lines.iter().filter(|line| line.last_chain.is_some() && line.has_data())
    }

    /// The time line in which a cluster or a chain has this id.
    pub(crate) fn containing(&self, id: u64) -> Option<&TimeLine> {
        // A cluster that has only been named as a successor has no directory yet.
        let is_last = |line: &&TimeLine| line.last_chain.is_some_and(|last| last.id == id);
        let listed = || self.lines.iter().find(|line| line.position_of(id).is_some());
        self.current().find(is_last).or_else(listed)
    }

    /// The time line of the first of these clusters that has one.
    pub(crate) fn of_clusters(&self, clusters: &[u64]) -> Option<&TimeLine> {
        clusters.iter().find_map(|id| self.containing(*id))
    }

    /// The time line whose place a node takes that was in one of these clusters, and has this site name.
    /// That is not the one of those clusters if another cluster runs under the name by now.
    pub(crate) fn of_node(&self, clusters: &[u64], site: Option<&str>) -> Option<&TimeLine> {
        let by_id = self.of_clusters(clusters);
        let has_name = |line: &&TimeLine| match site {
            Some(site) => line.has_site(site),
            None => by_id.is_some_and(|own| own.shares_site_with(line)),
        };
        let mut named = self.current().filter(has_name);
        let by_name = named.next().filter(|_first| named.next().is_none());
        by_id.filter(|line| line.last_chain.is_some() && has_name(line)).or(by_name).or(by_id)
    }

    /// The numbers that any cluster in the store has used, for a cluster that continues `own`.
    pub(crate) fn used_numbers(&self, own: Option<&TimeLine>) -> UsedNumbers {
        // A pair counts its epochs by itself, and a cluster that replaces its primary goes on with
        // that count.
        let pair = own.filter(|own| own.newest_history().is_paired());
        let mut used = UsedNumbers::default();
        for line in self.all() {
            if pair.is_none_or(|pair| pair.id == line.id) {
                used.add_epoch(line.points.epoch);
            }
            used.add_points_of(&line.successors);
            // A point without a time is that of a cluster without any entry.
            let points = line.end().into_iter().chain(line.last_point());
            for point in points.filter(|point| point.wall_ms > 0) {
                let (sequence, revision) = (point.sequence, point.revision().unwrap_or(0));
                used.add_point(HighWaterMarks { sequence, revision }, point.wall_ms);
                // Each later cluster has begun one jump higher, even if it has archived nothing.
                let later = line.points.epoch.saturating_sub(line.newest_epoch());
                used.add_term(point.position.term.saturating_add(later.saturating_mul(EPOCH_JUMP)));
            }
        }
        used
    }

    /// The chains from `first` on, to the end of their history.
    pub(crate) async fn history_from(&self, first: u64) -> Result<Arc<History>, ArchiveError> {
        let read = self.lines.iter().find(|line| line.newest_history().first_chain() == first);
        match read {
            Some(line) => Ok(Arc::clone(&line.newest_chains)),
            None => History::beginning_with(&self.survey, first).await.map(Arc::new),
        }
    }

    /// The first chain of the history that has `target`: `first` itself, or that of a history before it.
    pub(super) async fn first_chain_for(
        &self,
        mut first: u64,
        target: RestoreTarget,
    ) -> Result<u64, ArchiveError> {
        for earlier in self.histories_before(first).iter().rev() {
            if target == RestoreTarget::Newest {
                break;
            }
            let history = self.history_from(earlier.first_chain()).await?;
            let points = history.newest_points().await?;
            let Some(end) = newest_known(&points) else {
                if points.unreadable.is_some() {
                    break;
                }
                continue;
            };
            // The state at its end was the newest one until a successor ended its chain.
            let until_ms = match &history.last().await?.ending {
                ChainEnding::Ended(marker, _at) => marker.wall_ms.max(end.wall_ms),
                _open => end.wall_ms,
            };
            let is_in_earlier = match (target, target.time()) {
                (RestoreTarget::Revision(wanted), _) => {
                    end.state.is_some_and(|state| wanted <= state.revision)
                }
                (_, time) => time.is_some_and(|time| time.wall_ms <= until_ms),
            };
            if !is_in_earlier {
                break;
            }
            first = earlier.first_chain();
        }
        Ok(first)
    }

    /// For each of these consecutive chains of a time line: the sequence after which its writes were given
    /// up, if a later one of them began with older data.
    pub(crate) fn kept_sequences(&self, chains: &[u64]) -> Vec<Option<u64>> {
        let records = self.survey.histories().iter().flat_map(|history| &history.successions);
        let records: BTreeMap<_, _> = records.map(|record| (record.chain, record)).collect();
        let (mut all, mut kept) = (Vec::new(), None);
        for chain in chains.iter().rev() {
            all.push(kept);
            // What a chain began with does not matter if the whole chain was given up.
            let record = records.get(chain);
            let record = record.filter(|it| kept.is_none_or(|kept| kept >= it.first_sequence));
            kept = record.map(|record| record.kept_sequence).or(kept);
        }
        all.reverse();
        all
    }

    /// The histories before the one that begins with the chain `first`, the oldest first.
    pub(crate) fn histories_before(&self, first: u64) -> &[ListedHistory] {
        let before = self.lines.iter().find_map(|line| {
            let position = line.histories.iter().position(|it| it.first_chain() == first)?;
            Some(&line.histories[..position])
        });
        before.unwrap_or_default()
    }
}

impl fmt::Debug for TimeLines {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("TimeLines").field(&self.survey.location()).finish()
    }
}

impl TimeLine {
    async fn read(
        survey: &ArchiveSurvey,
        id: u64,
        histories: Vec<ListedHistory>,
    ) -> Result<Self, ArchiveError> {
        let read = async |position: usize| {
            let listed: &ListedHistory = &histories[position];
            let chains = async {
                let chains = History::beginning_with(survey, listed.first_chain()).await?;
                chains.newest_points().await.map(|points| (Arc::new(chains), points))
            };
            try_join(chains, async { readable(survey.rules_of(listed).await) }).await
        };
        let mut newest = histories.len() - 1;
        let ((mut newest_chains, mut points), mut rules) = read(newest).await?;
        let (last_chain, mut successors) = last_chain(survey, id, &newest_chains).await?;
        successors.add_epoch(points.epoch);
        while newest > 0 && newest_known(&points).is_none() && points.unreadable.is_none() {
            newest -= 1;
            ((newest_chains, points), rules) = read(newest).await?;
            if let ChainEnding::Ended(end, _at) = &newest_chains.last().await?.ending {
                successors.add_successor(end);
            }
        }
        points.epoch = points.epoch.max(successors.epoch);
        Ok(Self { id, histories, newest, newest_chains, points, successors, last_chain, rules })
    }

    /// The last history that has data.
    pub(crate) fn newest_history(&self) -> &ListedHistory {
        &self.histories[self.newest]
    }

    /// The epoch of its last chain with objects.
    fn newest_epoch(&self) -> u64 {
        self.points.written_epoch
    }

    /// The newest point whose revision is known.
    pub(crate) fn end(&self) -> Option<&RestorePoint> {
        newest_known(&self.points)
    }

    /// The newest point.
    pub(crate) fn last_point(&self) -> Option<&RestorePoint> {
        self.points.points.iter().max_by_key(|point| point.sequence)
    }

    /// Why it may go on beyond that.
    pub(crate) const fn unreadable(&self) -> Option<&ArchiveError> {
        self.points.unreadable.as_ref()
    }

    /// The newest recorded rules, or why they cannot be read.
    pub(crate) fn rules(&self) -> Result<Option<&RulesRecord>, &ArchiveError> {
        self.rules.as_ref().map(Option::as_ref)
    }

    pub(crate) fn has_data(&self) -> bool {
        self.end().is_some() || self.unreadable().is_some()
    }

    /// Whether it ends with a pair of sites that has not been dissolved. Only an operator's forced
    /// failover replaces the primary of such a pair.
    pub(crate) fn is_pair(&self) -> bool {
        let has_left = self.rules().is_ok_and(|rules| rules.is_some_and(|rules| rules.has_left));
        self.newest_history().is_paired() && !has_left
    }

    pub(crate) fn has_site(&self, name: &str) -> bool {
        self.histories.iter().any(|history| history.has_site(name))
    }

    /// Whether their last clusters have archived under the same site name, as far as that is recorded.
    pub(crate) fn shares_site_with(&self, other: &Self) -> bool {
        self.newest_history().shares_site_with(other.newest_history())
    }

    /// The position of the history in which a cluster or a chain has this id.
    pub(crate) fn position_of(&self, id: u64) -> Option<usize> {
        self.histories.iter().position(|history| history.contains(id))
    }

    /// Whether this cluster writes its last chain, or is about to.
    pub(crate) fn is_last_chain_of(&self, cluster_id: u64) -> bool {
        let epochs = [self.newest_epoch(), self.points.epoch];
        self.last_chain.is_some_and(|last| {
            last.id == cluster_id || epochs.iter().any(|it| last.id == chain_id(cluster_id, *it))
        })
    }

    /// Whether a history that began at `began_ms` from the data of `origin` continues this time line.
    fn is_continued_by(&self, head: &ListedHistory, origin: u64, began_ms: u64) -> bool {
        self.position_of(origin).is_some()
            && self.newest_history().shares_site_with(head)
            && !self.is_pair()
            && self.last_point().is_some_and(|end| end.wall_ms <= began_ms)
    }
}

fn newest_known(points: &NewestPoints) -> Option<&RestorePoint> {
    points.points.iter().filter(|point| point.state.is_some()).max_by_key(|point| point.sequence)
}

/// The histories of each time line that the records show, by its id. Each has a chain.
fn recorded_lines(survey: &ArchiveSurvey) -> BTreeMap<u64, Vec<ListedHistory>> {
    let mut lines: BTreeMap<u64, Vec<ListedHistory>> = BTreeMap::new();
    for history in survey.histories() {
        let id = history.succession().map_or(history.home, |record| record.time_line);
        lines.entry(id).or_default().push(history.clone());
    }
    lines.retain(|_id, histories| histories.iter().any(|history| !history.chains.is_empty()));
    for histories in lines.values_mut() {
        histories.sort_by_key(|history| history.succession().map(|record| record.first_sequence));
    }
    lines
}

/// The chain that a successor of `history` in the time line `line` has to end, and where the clusters on the
/// way have begun. Those that have ended a chain and have archived nothing are found only by their end markers.
async fn last_chain(
    survey: &ArchiveSurvey,
    line: u64,
    history: &History,
) -> Result<(Option<LastChain>, UsedNumbers), ArchiveError> {
    let last = history.last().await?;
    let (mut chain, mut ending) = (last.archive.clone(), last.ending.clone());
    let mut successors = UsedNumbers::default();
    if let ChainEnding::Open { number, .. } = ending {
        // These are the objects that a restore reads, so nothing later counts as seen.
        let base_index = last.bases.last().map_or(0, |base| base.index);
        let seen = SeenChain { segment: number, base_index };
        return Ok((Some(LastChain { id: chain.cluster_id(), seen }), successors));
    }
    for _successor in 0..EMPTY_SUCCESSORS_MAX {
        let ChainEnding::Ended(end, _at) = ending else {
            let seen = readable(chain.extent().await)?.unwrap_or_default();
            return Ok((Some(LastChain { id: chain.cluster_id(), seen }), successors));
        };
        successors.add_successor(&end);
        let record = survey.history_of(end.successor).and_then(ListedHistory::succession);
        let has_other_data = record.is_some_and(|record| record.time_line != line);
        if !end.ends_history() || end.successor == 0 || has_other_data {
            break;
        }
        chain = survey.chain(end.successor);
        ending = chain.ending().await?;
    }
    Ok((None, successors))
}

/// Appends each time line that an earlier release has begun with a restore to the one that it continues.
async fn join_by_origin(
    survey: &ArchiveSurvey,
    lines: Vec<TimeLine>,
) -> Result<Vec<TimeLine>, ArchiveError> {
    if lines.len() < 2 {
        return Ok(lines);
    }
    let reads: Vec<_> = lines.iter().map(|line| beginning(survey, &line.histories[0])).collect();
    let beginnings: Vec<_> = stream::iter(reads).buffered(CHAINS_AT_ONCE).try_collect().await?;
    let mut lines: Vec<_> = beginnings.into_iter().zip(lines).collect();
    lines.sort_by_key(|(beginning, _line)| *beginning);
    let mut joined: Vec<TimeLine> = Vec::new();
    for (beginning, mut line) in lines {
        let earlier = beginning.and_then(|(began_ms, origin)| {
            joined.iter().position(|it| it.is_continued_by(&line.histories[0], origin, began_ms))
        });
        if let Some(earlier) = earlier.map(|position| joined.remove(position)) {
            line.newest += earlier.histories.len();
            line.histories.splice(..0, earlier.histories);
        }
        joined.push(line);
    }
    Ok(joined)
}

/// If a history began with a restore: the time of its oldest base, and the origin that this names.
async fn beginning(
    survey: &ArchiveSurvey,
    history: &ListedHistory,
) -> Result<Option<(u64, u64)>, ArchiveError> {
    let chain = survey.chain(history.home);
    let reading = async {
        let Some(name) = chain.bases().await?.into_iter().next() else { return Ok(None) };
        let base = chain.base(&name).await?;
        // A cluster that was founded has the epoch 1.
        if base.written_by.epoch == 1 {
            return Ok(None);
        }
        let (mut reader, mut restorer) = (chain.read_base(&base), StoreRestorer::new());
        for _chunk in 0..SITE_CHUNKS_MAX {
            if reader.next_chunk().await?.is_none_or(|chunk| restorer.push(&chunk).is_err()) {
                break;
            }
        }
        Ok(Some((name.wall_ms, restorer.site().chain.home)))
    };
    Ok(readable(reading.await)?.ok().flatten())
}
