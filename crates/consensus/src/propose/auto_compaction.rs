//! Compacts old revisions automatically, as the cluster's settings say.
//!
//! Two replicated settings control it: how many revisions stay readable, and for how long. The
//! leader checks once a second and proposes an ordinary compaction, so all replicas compact at the
//! same log entry. To know the age of a revision, every node records from time to time which
//! revision was the newest. These records are kept in memory only: after a restart of all nodes,
//! revisions stay for their full age once more, never shorter.
//!
//! A compaction is proposed only when it frees a tenth of what is kept; otherwise every write would
//! cause another entry. A node may also pause between compactions by the number of revisions, as
//! etcd does: under load that number is a history of seconds, too short for a paged list.

use std::{collections::VecDeque, time::Duration};

use mainstay_kv::{Proposal, Settings, command::Command};
use mainstay_world::{self as world, Instant};
use tracing::{debug, info};

use crate::{propose::batcher::ProposalQueue, task_context::NodeContext};

/// How often the task checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of revision records kept: one for each tenth of the age, plus a margin.
const NOTES_MAX: usize = 16;

/// The longest wait for a compaction to be applied.
const DEADLINE: Duration = Duration::from_secs(10);

pub(crate) struct AutoCompaction {
    pub(crate) node: NodeContext,
    pub(crate) proposals: ProposalQueue,
    /// The time between two compactions by the number of revisions.
    pub(crate) revision_interval: Duration,
}

impl AutoCompaction {
    /// Records the newest revision once a second until the node stops. On the leader, it also
    /// proposes a compaction when the store's history exceeds the configured length or age.
    pub(crate) async fn run(self) {
        let mut ages = RevisionsByTime::default();
        let mut pace = Pace::default();
        loop {
            world::sleep_aligned(CHECK_INTERVAL).await;
            let (mut settings, revision, compacted, is_importing) = self.node.store.read(|store| {
                let is_importing = store.import_source().is_some();
                (store.settings().clone(), store.revision(), store.compact_revision(), is_importing)
            });
            // The limit on the number of revisions is enforced only once per `revision_interval`.
            // In between, 0 switches it off in this copy of the settings.
            if !pace.is_due(self.revision_interval) {
                settings.compaction_revisions = 0;
            }
            let age_max = Duration::from_millis(settings.compaction_age_ms);
            let now = Instant::now();
            // Followers record the ages of revisions too, because they may become the leader.
            ages.note(now, revision, age_max);
            // The store rejects compactions while the cluster is read-only or imports data.
            if !self.node.leadership.borrow().leads || settings.read_only || is_importing {
                continue;
            }
            let newest_expired = ages.older_than(now, age_max);
            if let Some(target) = target(&settings, revision, compacted, newest_expired) {
                self.compact(target).await;
            }
        }
    }

    /// Proposes to compact the history below `revision`, waits for the outcome, and logs it.
    async fn compact(&self, revision: u64) {
        let proposal = Proposal::by_system(Command::Compact { revision });
        let body = proposal.to_bytes().expect("a number fits into an entry");
        let Ok(submitted) = self.proposals.submit(body) else { return };
        match world::timeout(DEADLINE, submitted.outcome).await {
            Ok(Ok(Ok(applied))) if applied.result.is_ok() => {
                info!(revision, "revisions below were compacted, as the settings say");
            }
            // Tried again at the next check, by this leader or another.
            other => debug!(revision, "no compaction: {other:?}"),
        }
    }
}

/// The revision to compact to: the higher of what the limit by number and the limit by age ask for.
/// `None` if neither is above `compacted`, the last compaction. `revision` is the newest revision,
/// and `newest_expired` the newest one that has reached the maximum age.
fn target(
    settings: &Settings,
    revision: u64,
    compacted: u64,
    newest_expired: Option<u64>,
) -> Option<u64> {
    let kept = settings.compaction_revisions;
    // A setting of 0 means that the number of revisions is not limited.
    let by_number = if kept > 0 { revision.saturating_sub(kept) } else { 0 };
    // A compaction by number must free a tenth of `kept`, or every write would cause one.
    let is_worthwhile = by_number >= compacted.saturating_add(kept.div_ceil(10));
    let by_number = is_worthwhile.then_some(by_number);
    by_number.max(newest_expired).filter(|target| *target > compacted)
}

/// Picks one check in each interval. It counts checks, so that an early wake-up skips none.
#[derive(Debug, Default)]
struct Pace {
    waited: Duration,
}

impl Pace {
    /// Called once per [`CHECK_INTERVAL`]. Returns whether `interval` has passed since it last
    /// returned `true`. Time is measured by counting the calls.
    fn is_due(&mut self, interval: Duration) -> bool {
        self.waited += CHECK_INTERVAL;
        let is_due = self.waited >= interval;
        if is_due {
            self.waited = Duration::ZERO;
        }
        is_due
    }
}

/// The newest revision at several points in time.
#[derive(Debug, Default)]
struct RevisionsByTime {
    /// Oldest first; both ascend.
    notes: VecDeque<(Instant, u64)>,
}

impl RevisionsByTime {
    /// Records that `revision` is the newest at `now`, at most ten times per `age_max`, the age at
    /// which revisions are compacted. An `age_max` of 0 means no limit, which needs no records.
    fn note(&mut self, now: Instant, revision: u64, age_max: Duration) {
        if age_max.is_zero() {
            self.notes.clear();
            return;
        }
        if self.notes.back().is_some_and(|(last, _revision)| now.since(*last) < age_max / 10) {
            return;
        }
        if self.notes.len() == NOTES_MAX {
            // Losing the oldest record is safe: at worst, a compaction comes later.
            self.notes.pop_front();
        }
        self.notes.push_back((now, revision));
    }

    /// The newest revision that is known to be at least `age` old. Drops the records before it.
    fn older_than(&mut self, now: Instant, age: Duration) -> Option<u64> {
        let old_notes = self.notes.partition_point(|(noted, _revision)| now.since(*noted) >= age);
        self.notes.drain(..old_notes.checked_sub(1)?);
        self.notes.front().map(|(_noted, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeping(revisions: u64) -> Settings {
        Settings { compaction_revisions: revisions, ..Settings::default() }
    }

    #[test]
    fn nothing_is_compacted_unless_a_setting_asks_for_it() {
        assert_eq!(target(&Settings::default(), 1_000_000, 0, None), None);
    }

    #[test]
    fn the_configured_number_of_revisions_is_kept_with_up_to_a_tenth_more() {
        for (revision, compacted, expected) in [
            (50, 0, None),
            (109, 0, None),
            (110, 0, Some(10)),
            (119, 10, None),
            (120, 10, Some(20)),
            (100_000, 10, Some(99_900)),
        ] {
            let found = target(&keeping(100), revision, compacted, None);
            assert_eq!(found, expected, "at revision {revision}, compacted to {compacted}");
        }
    }

    #[test]
    fn revisions_are_counted_at_the_end_of_each_interval_and_by_default_at_every_check() {
        let due = |seconds| {
            let mut pace = Pace::default();
            (1..=900).filter(|_check| pace.is_due(Duration::from_secs(seconds))).collect::<Vec<_>>()
        };
        assert_eq!(due(300), [300, 600, 900]);
        assert_eq!(due(1).len(), 900);
    }

    #[test]
    fn whichever_setting_frees_more_wins_and_nothing_is_compacted_twice() {
        assert_eq!(target(&keeping(100), 200, 0, Some(150)), Some(150));
        assert_eq!(target(&keeping(100), 300, 0, Some(150)), Some(200));
        assert_eq!(target(&Settings::default(), 300, 150, Some(150)), None);
    }

    #[test]
    fn a_revision_is_kept_for_the_configured_age_and_at_most_a_tenth_longer() {
        let age = Duration::from_secs(100);
        let start = Instant::now();
        let mut ages = RevisionsByTime::default();
        for second in 0..1_000_u64 {
            let now = start + Duration::from_secs(second);
            // One revision a second: revision r is `second - r` old.
            ages.note(now, second, age);
            let old = ages.older_than(now, age);
            assert!(old.is_none_or(|old| second - old >= 100), "{old:?} at {second}");
            if second >= 110 {
                assert!(old.is_some_and(|old| second - old <= 110), "{old:?} at {second}");
            }
            assert!(ages.notes.len() <= NOTES_MAX);
        }
    }

    #[test]
    fn setting_the_age_to_zero_clears_the_revision_records() {
        let mut ages = RevisionsByTime::default();
        let now = Instant::now();
        ages.note(now, 1, Duration::from_secs(1));
        ages.note(now, 1, Duration::ZERO);
        assert_eq!(ages.older_than(now, Duration::ZERO), None);
    }
}
