//! Whether a link has lost packets recently.
//!
//! TCP hides a lost packet, but holds up everything behind it until it is sent again. So loss shows
//! as a round trip that is suddenly much longer than the one before, or as a call that fails. A link
//! that is always slow, or that is down, is not lossy.
//!
//! Pure: the caller supplies the time.

use std::time::Duration;

use mainstay_world::Instant;

/// A round trip was held up if it exceeds twice the one before by this much. A retransmission costs
/// at least another round trip, while jitter usually adds less.
const JUMP_MIN: Duration = Duration::from_millis(100);

/// For how long a link counts as lossy after that. It covers at least 15 heartbeats, and ends soon
/// enough that one fault does not hide the next.
const LOSSY_FOR: Duration = Duration::from_secs(3);

/// A loss so shortly before a silence may explain it. A leader sends 40 heartbeats in this time.
const EXPLAINS_SILENCE_FOR: Duration = Duration::from_secs(2);

/// The outcomes of the recent heartbeats on one link.
#[derive(Debug, Default)]
pub(super) struct LinkQuality {
    /// When the last response arrived, and its round trip.
    last_response: Option<(Instant, Duration)>,
    has_failed: bool,
    last_loss: Option<Instant>,
}

impl LinkQuality {
    pub(super) const fn record_failure(&mut self) {
        self.has_failed = true;
    }

    pub(super) fn record_response(&mut self, now: Instant, round_trip: Duration) {
        let has_failed = std::mem::take(&mut self.has_failed);
        // Failures before the first response only show that the peer has started later.
        let Some((_at, before)) = self.last_response.replace((now, round_trip)) else { return };
        if has_failed || round_trip >= 2 * before + JUMP_MIN {
            self.last_loss = Some(now);
        }
    }

    pub(super) fn is_lossy(&self, now: Instant) -> bool {
        self.last_loss.is_some_and(|at| now.since(at) < LOSSY_FOR)
    }

    pub(super) fn was_lossy_at_last_response(&self) -> bool {
        let times = self.last_response.zip(self.last_loss);
        times.is_some_and(|((at, _round_trip), loss)| at.since(loss) < EXPLAINS_SILENCE_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the link is lossy after each of these heartbeats, which are a second apart. They have
    /// a round trip in milliseconds, or fail.
    fn lossy_after(heartbeats: &[Option<u64>]) -> String {
        let (mut quality, mut now) = (LinkQuality::default(), Instant::now());
        let verdict = |heartbeat: &Option<u64>| {
            now += Duration::from_secs(1);
            match heartbeat {
                Some(ms) => quality.record_response(now, Duration::from_millis(*ms)),
                None => quality.record_failure(),
            }
            if quality.is_lossy(now) { 'L' } else { '.' }
        };
        heartbeats.iter().map(verdict).collect()
    }

    #[test]
    fn a_retransmission_makes_a_link_lossy_for_three_seconds() {
        assert_eq!(lossy_after(&[1, 201, 1, 1, 1].map(Some)), ".LLL.");
    }

    #[test]
    fn a_link_that_is_slow_and_jittery_is_not_lossy() {
        assert_eq!(lossy_after(&[300, 440, 290, 480].map(Some)), "....");
    }

    #[test]
    fn failed_heartbeats_count_only_between_two_responses() {
        assert_eq!(lossy_after(&[None, Some(1), None, None, Some(1)]), "....L");
    }
}
