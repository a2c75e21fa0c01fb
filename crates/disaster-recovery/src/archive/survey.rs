//! Finds out which clusters have archived to a store, and which chains each history consists of.
//!
//! Names tell that: the id of a chain is derived from its cluster and its epoch, and the site records
//! of a pair name its clusters. So a survey takes one listing call for each thousand objects, or for
//! each chain if those are larger. It reads no object, and needs no key.
//!
//! Only if a chain belongs to no recorded cluster, as in an archive of an early release, are the end
//! markers of all chains read to find its place.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use mainstay_site_roles::chain_id;
use mainstay_world::BoxFuture;

use crate::{
    Archive, ArchiveError,
    archive::{
        lineage::ChainEnding,
        object_names::cluster_of,
        rules_record::RulesRecord,
        site_record::{SiteRecord, fingerprint},
        succession_record::SuccessionRecord,
    },
};

/// How many chains are read at the same time.
pub(crate) const CHAINS_AT_ONCE: usize = 16;

/// A change of roles raises the epoch by two at most, so the number of chains limits the epochs that
/// are tried. This many more allow for chains that are in another store.
const EXTRA_EPOCHS: u64 = 4_096;

/// The histories in a store.
#[derive(Debug, Clone)]
pub(crate) struct ArchiveSurvey {
    /// Any chain of the store, whose settings apply to all calls.
    archive: Archive,
    histories: Vec<ListedHistory>,
}

/// The chains of one cluster, or of one pair of sites.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListedHistory {
    /// The cluster with which it began.
    pub(crate) home: u64,
    /// The chains that have objects in this store, the oldest first.
    pub(crate) chains: Vec<ListedChain>,
    /// The clusters that have archived it.
    pub(crate) sites: Vec<SiteRecord>,
    /// Its chains that began with old data.
    pub(crate) successions: Vec<SuccessionRecord>,
    /// The name of the newest record of its rules.
    rules_record: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListedChain {
    /// Zero for the chain with which the history began.
    pub(crate) epoch: u64,
    pub(crate) id: u64,
}

impl ArchiveSurvey {
    /// Surveys the store of `archive`.
    ///
    /// # Errors
    /// [`ArchiveError`] if the store cannot be listed.
    pub(crate) fn take(archive: &Archive) -> BoxFuture<'_, Result<Self, ArchiveError>> {
        Box::pin(async move {
            let overview = archive.overview().await?;
            let mut histories = recorded_histories(&overview.records);
            let mut unplaced = overview.chains.clone();
            for history in histories.values_mut() {
                history.take_own_chains(&mut unplaced, overview.chains.len());
            }
            if !unplaced.is_empty() {
                let links = read_links(archive, &overview.chains).await?;
                place_by_links(&mut histories, unplaced, &links);
            }
            let mut histories: Vec<_> = histories.into_values().collect();
            histories.iter_mut().for_each(|history| history.chains.sort_unstable());
            Ok(Self { archive: archive.clone(), histories })
        })
    }

    /// All histories, including those of which this store has only the records.
    pub(crate) fn histories(&self) -> &[ListedHistory] {
        &self.histories
    }

    /// The history in which a cluster or a chain has this id.
    pub(crate) fn history_of(&self, id: u64) -> Option<&ListedHistory> {
        let with_chain = self.histories.iter().find(|history| history.position_of(id).is_some());
        with_chain.or_else(|| self.histories.iter().find(|history| history.has_cluster(id)))
    }

    /// The chains that have not ended.
    pub(crate) async fn open_chains(&self) -> Result<Vec<u64>, ArchiveError> {
        let mut open = Vec::new();
        for newest in self.histories.iter().filter_map(|history| history.chains.last()) {
            if self.chain(newest.id).end().await?.is_none() {
                open.push(newest.id);
            }
        }
        Ok(open)
    }

    /// The chains that a cluster has begun by taking over.
    pub(crate) fn chains_written_by(&self, cluster_id: u64) -> Vec<u64> {
        let chains = self.histories.iter().flat_map(|history| &history.chains);
        let own = chains.filter(|chain| chain.id == chain_id(cluster_id, chain.epoch));
        own.map(|chain| chain.id).collect()
    }

    /// The newest recorded rules of a history, if it has any.
    pub(crate) async fn rules_of(
        &self,
        history: &ListedHistory,
    ) -> Result<Option<RulesRecord>, ArchiveError> {
        let Some(name) = &history.rules_record else { return Ok(None) };
        RulesRecord::read(&self.archive, name).await.map(Some)
    }

    /// The chain with this id in the surveyed store.
    pub(crate) fn chain(&self, id: u64) -> Archive {
        self.archive.sibling(id)
    }

    /// The location of the store, for messages.
    pub(crate) fn location(&self) -> &str {
        self.archive.location()
    }
}

impl ListedHistory {
    pub(crate) fn position_of(&self, chain_id: u64) -> Option<usize> {
        self.chains.iter().position(|chain| chain.id == chain_id)
    }

    /// Whether it is the history of a pair of sites.
    pub(crate) fn is_paired(&self) -> bool {
        self.sites.iter().any(|record| record.is_paired)
    }

    /// The record by which its first cluster continues another history.
    pub(crate) fn succession(&self) -> Option<&SuccessionRecord> {
        self.successions.iter().find(|record| record.chain == self.home)
    }

    /// Its oldest chain in this store.
    pub(crate) fn first_chain(&self) -> u64 {
        self.chains.first().map_or(self.home, |chain| chain.id)
    }

    /// Whether one of its clusters has archived with this site name.
    pub(crate) fn has_site(&self, name: &str) -> bool {
        self.sites.iter().any(|record| record.site == fingerprint(name))
    }

    /// Whether both have archived with the same site name. Early releases recorded no name.
    pub(crate) fn shares_site_with(&self, other: &Self) -> bool {
        let has_name = |record: &SiteRecord| other.sites.iter().any(|it| it.site == record.site);
        self.sites.is_empty() || other.sites.is_empty() || self.sites.iter().any(has_name)
    }

    /// Whether one of its clusters or chains has this id.
    pub(crate) fn contains(&self, id: u64) -> bool {
        self.position_of(id).is_some() || self.has_cluster(id)
    }

    fn has_cluster(&self, cluster_id: u64) -> bool {
        self.home == cluster_id || self.sites.iter().any(|record| record.cluster_id == cluster_id)
    }

    /// Moves the chains of its recorded clusters out of `unplaced`.
    fn take_own_chains(&mut self, unplaced: &mut BTreeSet<u64>, chains_in_store: usize) {
        if unplaced.remove(&self.home) {
            self.chains.push(ListedChain { epoch: 0, id: self.home });
        }
        let clusters: BTreeSet<u64> = self.sites.iter().map(|record| record.cluster_id).collect();
        for epoch in 1..=2 * chains_in_store as u64 + EXTRA_EPOCHS {
            if unplaced.is_empty() {
                return;
            }
            let ids = clusters.iter().map(|cluster_id| chain_id(*cluster_id, epoch));
            let found = ids.filter(|id| unplaced.remove(id));
            self.chains.extend(found.map(|id| ListedChain { epoch, id }));
        }
    }
}

/// A history without chains for each directory that has any of these records.
fn recorded_histories(records: &[String]) -> BTreeMap<u64, ListedHistory> {
    let mut histories: BTreeMap<u64, ListedHistory> = BTreeMap::new();
    for name in records {
        let Some(home) = cluster_of(name) else { continue };
        let history = histories.entry(home).or_insert_with(|| empty_history(home));
        history.sites.extend(SiteRecord::parse(home, name));
        history.successions.extend(SuccessionRecord::parse(home, name));
        if RulesRecord::is_named(home, name) {
            // The names come in ascending order.
            history.rules_record = Some(name.clone());
        }
    }
    histories
}

fn empty_history(home: u64) -> ListedHistory {
    ListedHistory { home, ..ListedHistory::default() }
}

/// What the end marker of a chain says of the chain after it.
struct Link {
    previous: u64,
    epoch: u64,
}

/// The link to each chain that an end marker names. A marker that cannot be read is left out.
async fn read_links(
    archive: &Archive,
    chains: &BTreeSet<u64>,
) -> Result<BTreeMap<u64, Link>, ArchiveError> {
    if chains.len() < 2 {
        return Ok(BTreeMap::new());
    }
    let reads = stream::iter(chains.clone()).map(|previous| async move {
        let ending = archive.sibling(previous).ending().await?;
        let ChainEnding::Ended(end, _at) = ending else { return Ok(None) };
        if !end.leads_on_from(0) {
            return Ok(None);
        }
        let epoch = end.successor_epoch;
        Ok::<_, ArchiveError>(Some((chain_id(end.successor, epoch), Link { previous, epoch })))
    });
    let links: Vec<_> = reads.buffered(CHAINS_AT_ONCE).try_collect().await?;
    Ok(links.into_iter().flatten().collect())
}

/// Adds each chain to the history of the chain before it. A chain without one begins a history.
fn place_by_links(
    histories: &mut BTreeMap<u64, ListedHistory>,
    unplaced: BTreeSet<u64>,
    links: &BTreeMap<u64, Link>,
) {
    let with_epoch = |id| ListedChain { epoch: links.get(&id).map_or(0, |link| link.epoch), id };
    // In the order of their epochs, each chain comes after the one that it continues.
    for chain in unplaced.into_iter().map(with_epoch).collect::<BTreeSet<_>>() {
        let continued = links.get(&chain.id).and_then(|link| {
            histories.values().find(|history| history.position_of(link.previous).is_some())
        });
        let home = continued.map_or(chain.id, |history| history.home);
        histories.entry(home).or_insert_with(|| empty_history(home)).chains.push(chain);
    }
}
