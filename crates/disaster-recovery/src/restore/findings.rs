//! What an archive holds, for a command that makes a new cluster: how far each history goes, which
//! numbers are used, and which rules are stored.
//!
//! `recover`, `restore` and the replacement of a site all decide by these findings. They take a
//! survey and a few reads for each history, however long that is.

use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join, stream};
use mainstay_kv::{HighWaterMarks, Store};
use mainstay_world::{BoxFuture, with_causes};

use crate::{
    ArchiveError, ArchiveSurvey, InheritedRules, UsedNumbers,
    archive::{
        point::RestorePoint,
        survey::{CHAINS_AT_ONCE, ListedHistory},
    },
    restore::history::{History, NewestPoints, readable},
};

/// What an archive holds of one cluster's history, and of the other clusters at the same URL.
#[derive(Debug, Clone)]
pub struct ArchiveFindings {
    /// Where the archive is.
    pub location: String,
    /// The end of the cluster's own history; `None` if the archive has nothing of it that can be read.
    pub own: Option<HistoryEnd>,
    /// The ends of the other histories, the one with the latest write first.
    pub others: Vec<HistoryEnd>,
    /// The newest rules that the archive has recorded for the cluster's own history.
    pub rules: Option<InheritedRules>,
    /// Why the archive may hold more than was found.
    pub unreadable: Option<String>,
    /// The numbers that any cluster at this URL has used.
    pub used: UsedNumbers,
}

/// What the state of a cluster says of the archive that the cluster used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginalArchive {
    /// Where it is. The settings of an object store, such as its endpoint, are not part of this.
    pub location: String,
    /// The cluster with which the state's history began.
    pub home: u64,
    /// The rules in that state.
    pub rules: InheritedRules,
}

impl OriginalArchive {
    /// That of a store of the cluster `cluster_id`; `None` if the store has no rules.
    pub(crate) fn of(store: &Store, cluster_id: u64) -> Option<Self> {
        let (rules, chain) = (&store.pair()?.rules, store.site().chain);
        Some(Self {
            location: rules.agreed.archive.clone()?,
            home: if chain.id == 0 { cluster_id } else { chain.home },
            rules: InheritedRules::of(rules),
        })
    }
}

/// The newest point of a history whose revision is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryEnd {
    /// The first chain of the history, which is what `--cluster` takes.
    pub first_chain: u64,
    /// The revision of the point.
    pub revision: u64,
    /// The time of its last write, in milliseconds since 1970.
    pub wall_ms: u64,
}

impl ArchiveFindings {
    /// Reads the findings for the history that a cluster or a chain of this id belongs to.
    ///
    /// # Errors
    /// [`ArchiveError`] if the store does not respond. An object that cannot be read is a finding.
    #[must_use]
    pub fn read(survey: &ArchiveSurvey, id: u64) -> BoxFuture<'_, Result<Self, ArchiveError>> {
        Box::pin(async move {
            let own = survey.history_of(id);
            let rules = async {
                let Some(own) = own else { return Ok(Ok(None)) };
                readable(survey.rules_of(own).await)
            };
            let reads: Vec<_> =
                survey.histories().iter().map(|history| newest_points(survey, history)).collect();
            let ends = stream::iter(reads).buffered(CHAINS_AT_ONCE).try_collect::<Vec<_>>();
            let (rules, ends) = try_join(rules, ends).await?;

            let mut findings = Self {
                location: survey.location().to_owned(),
                own: None,
                others: Vec::new(),
                unreadable: rules.as_ref().err().map(|error| with_causes(error)),
                rules: rules.ok().flatten().and_then(|record| record.inherited),
                used: UsedNumbers::default(),
            };
            // A pair counts its epochs by itself, and a cluster that replaces its primary goes on
            // with that count.
            let counts_all_epochs = !own.is_some_and(ListedHistory::is_paired);
            for (history, newest) in survey.histories().iter().zip(ends) {
                let is_own = own.is_some_and(|own| own.home == history.home);
                if is_own || counts_all_epochs {
                    findings.used.add_epoch(newest.epoch);
                }
                findings.add(history, &newest, is_own);
            }
            findings.others.sort_by_key(|end| std::cmp::Reverse(end.wall_ms));
            Ok(findings)
        })
    }

    fn add(&mut self, history: &ListedHistory, newest: &NewestPoints, is_own: bool) {
        if let Some(error) = &newest.unreadable {
            self.unreadable.get_or_insert_with(|| with_causes(error));
        }
        let revision = |point: &RestorePoint| point.state.map(|state| state.revision);
        let with_revision = newest.points.iter().filter(|point| point.state.is_some());
        let last_known = with_revision.max_by_key(|point| point.sequence);
        let last = newest.points.iter().max_by_key(|point| point.sequence);
        // A point without a time is that of a cluster without any entry.
        for point in last_known.into_iter().chain(last).filter(|point| point.wall_ms > 0) {
            let reached = HighWaterMarks {
                sequence: point.sequence,
                revision: revision(point).unwrap_or_default(),
            };
            self.used.add_point(reached, point.wall_ms);
        }
        let end = last_known.zip(history.chains.first()).map(|(point, first)| HistoryEnd {
            first_chain: first.id,
            revision: revision(point).unwrap_or_default(),
            wall_ms: point.wall_ms,
        });
        if is_own {
            self.own = end;
        } else {
            self.others.extend(end);
        }
    }

    /// The other history with the latest write, if that is later than `wall_ms`.
    #[must_use]
    pub fn other_written_after(&self, wall_ms: u64) -> Option<HistoryEnd> {
        self.others.first().copied().filter(|end| end.wall_ms > wall_ms)
    }
}

async fn newest_points(
    survey: &ArchiveSurvey,
    listed: &ListedHistory,
) -> Result<NewestPoints, ArchiveError> {
    let Some(first) = listed.chains.first() else { return Ok(NewestPoints::default()) };
    History::beginning_with(survey, first.id).await?.newest_points().await
}
