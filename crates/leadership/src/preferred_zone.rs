//! Spaces out the returns of leadership to the preferred zone.
//!
//! After a return that was refused or did not last, the next one waits, twice as long each time.
//! Every node follows where the leader is, because any of them may lead next.
//!
//! The zone is an option of each node, so nodes may disagree. A leader transfers leadership only to a
//! voter that is in the zone and prefers it too, which has no reason to pass leadership on.

use std::time::Duration;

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
    /// The earliest time for the next return.
    pub(crate) not_before: Duration,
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

    /// Records a return that was refused or did not last.
    pub(crate) fn back_off(&mut self, now: Duration) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.not_before = now + self.backoff;
    }
}
