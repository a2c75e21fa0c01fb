//! Decides when leadership returns to the preferred zone.
//!
//! A voter of that zone must have been heard without a break for [`READY_FOR`]. After a return that
//! was refused or did not last, the next one waits, twice as long each time. Every node follows
//! where the leader is, because any of them may lead next.

use std::{collections::BTreeMap, time::Duration};

use crate::Voter;

/// For how long a voter must have been heard.
const READY_FOR: Duration = Duration::from_secs(30);

/// A return has lasted if the leader stays in the zone for this long.
const LASTING: Duration = Duration::from_secs(10 * 60);

/// The pause after the first failed return, and the longest one.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(60 * 60);

/// The state of the returns to the preferred zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct ZoneReturn {
    /// Whether the last known leader was outside the zone.
    is_away: bool,
    /// When leadership returned, if it is in the zone and was seen to return.
    returned_at: Option<Duration>,
    backoff: Duration,
    not_before: Duration,
    /// Since when this leader has heard each voter of the zone, by its id and incarnation.
    heard_since: BTreeMap<(u64, u64), Duration>,
}

impl ZoneReturn {
    /// Records whether the leader is in the zone.
    pub(crate) fn follow_leader(&mut self, now: Duration, is_in_zone: bool) {
        let was_away = std::mem::replace(&mut self.is_away, !is_in_zone);
        if is_in_zone {
            self.returned_at = self.returned_at.or(was_away.then_some(now));
        } else if let Some(returned_at) = self.returned_at.take() {
            if now.saturating_sub(returned_at) < LASTING {
                self.back_off(now);
            } else {
                self.backoff = Duration::ZERO;
            }
        }
    }

    /// Records which voters of the zone this leader hears now.
    pub(crate) fn follow_voters<'a>(
        &mut self,
        now: Duration,
        heard: impl Iterator<Item = &'a Voter>,
    ) {
        let since = |process| (process, self.heard_since.get(&process).copied().unwrap_or(now));
        self.heard_since = heard.map(|voter| (voter.id, voter.incarnation)).map(since).collect();
    }

    /// Forgets those voters, because the leader has changed.
    pub(crate) fn forget_voters(&mut self) {
        self.heard_since.clear();
    }

    /// When leadership may return to `voter`.
    pub(crate) fn ready_at(&self, voter: &Voter) -> Duration {
        let ready_at =
            self.heard_since.get(&(voter.id, voter.incarnation)).map(|since| *since + READY_FOR);
        ready_at.unwrap_or(Duration::MAX).max(self.not_before)
    }

    /// Records a return that was refused or did not last.
    pub(crate) fn back_off(&mut self, now: Duration) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.not_before = now + self.backoff;
    }
}
