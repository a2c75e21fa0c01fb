//! The leader's reading of the replicated clock.
//!
//! The clock is a count of milliseconds in the store. A new leader continues from the store's value
//! after the first entry of its own term. From there it adds the monotonic time during which a
//! quorum followed it: up to the last acknowledgement plus one leader lease. Time without a quorum
//! is not counted, so an outage expires no lease, and a leader that lost its quorum cannot run
//! ahead. Counting too little is always safe: leases then live longer.
//!
//! Pure: the caller supplies the time.

use std::time::Duration;

use mainstay_world::{Instant, whole_ms};

/// The clock of one leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplicatedClock {
    /// The term it is valid for.
    term: u64,
    /// The store's clock when the leadership began, in milliseconds.
    base_ms: u64,
    /// Time that was covered since.
    covered: Duration,
    /// The time up to which the clock has been evaluated, whether that time counted or not.
    evaluated_until: Instant,
    /// The end of the time that the acknowledgements seen so far cover.
    known_lease_end: Instant,
}

impl ReplicatedClock {
    /// The clock of a leader of `term` that takes over at `base_ms`.
    pub(crate) const fn take_over(term: u64, base_ms: u64, now: Instant) -> Self {
        Self { term, base_ms, covered: Duration::ZERO, evaluated_until: now, known_lease_end: now }
    }

    /// The term the clock is valid for.
    pub(crate) const fn term(&self) -> u64 {
        self.term
    }

    /// Advances the clock by the time up to `now` during which a quorum followed this leader.
    ///
    /// `quorum_acked` is the send time of the newest message that a quorum has acknowledged. The
    /// quorum follows this leader from then on for one `leader_lease`. Time outside such spans is
    /// skipped, so that an outage expires no client's lease.
    ///
    /// Must be called several times per `leader_lease`, because each call sees only the newest
    /// acknowledgement.
    pub(crate) fn observe(&mut self, now: Instant, quorum_acked: Instant, leader_lease: Duration) {
        let lease_end = quorum_acked + leader_lease;
        // First the rest of the lease that earlier acknowledgements gave, then the new lease.
        // `count` moves `evaluated_until` forward, so that no time is counted twice.
        self.count(self.evaluated_until, self.known_lease_end.min(now));
        self.count(quorum_acked.max(self.evaluated_until), lease_end.min(now));
        self.known_lease_end = self.known_lease_end.max(lease_end);
        // A gap before this acknowledgement is skipped for good. Entries have been stamped without
        // it, so it must not be counted later.
        self.evaluated_until = self.evaluated_until.max(quorum_acked.min(now));
    }

    /// Adds the time between `from` and `until` to the clock, if there is any.
    fn count(&mut self, from: Instant, until: Instant) {
        assert!(from >= self.evaluated_until, "no time is counted twice");
        if until > from {
            self.covered += until.since(from);
            self.evaluated_until = until;
        }
    }

    /// Milliseconds of the replicated clock.
    pub(crate) fn time_ms(&self) -> u64 {
        let covered = whole_ms(self.covered);
        self.base_ms.saturating_add(covered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(300);

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[tokio::test]
    async fn time_covered_by_a_quorum_is_added_to_the_stores_clock() {
        let start = Instant::now();
        let mut clock = ReplicatedClock::take_over(3, 1_000, start);
        clock.observe(start, start, LEASE);
        for step in 1..=10 {
            let now = start + ms(50 * step);
            clock.observe(now, now - ms(5), LEASE);
        }
        assert_eq!((clock.term(), clock.time_ms()), (3, 1_500));
    }

    #[tokio::test]
    async fn without_a_quorum_time_stops_one_lease_after_the_last_acknowledgement() {
        let start = Instant::now();
        let mut clock = ReplicatedClock::take_over(1, 0, start);
        for step in 1..=100 {
            clock.observe(start + ms(50 * step), start, LEASE);
        }
        assert_eq!(clock.time_ms(), 300);
    }

    #[tokio::test]
    async fn an_outage_is_not_counted_when_the_quorum_comes_back() {
        let start = Instant::now();
        let mut clock = ReplicatedClock::take_over(1, 0, start);
        clock.observe(start, start, LEASE);
        clock.observe(start + ms(100), start + ms(100), LEASE);
        for step in 1..=100 {
            clock.observe(start + ms(100 + 50 * step), start + ms(100), LEASE);
        }
        assert_eq!(clock.time_ms(), 400);
        let soon = start + ms(650);
        let mut early = clock.clone();
        early.observe(soon, start + ms(640), LEASE);
        assert_eq!(early.time_ms(), 410, "a short outage was counted");
        let back = start + ms(6_000);
        clock.observe(back + ms(20), back, LEASE);
        assert_eq!(clock.time_ms(), 420, "the outage was counted");
    }

    #[tokio::test]
    async fn a_pause_is_not_counted_after_entries_were_stamped_without_it() {
        let start = Instant::now();
        let mut clock = ReplicatedClock::take_over(1, 0, start);
        let back = start + ms(5_000);
        clock.observe(back, back, LEASE);
        assert_eq!(clock.time_ms(), 0);
        clock.observe(back + ms(50), back + ms(50), LEASE);
        assert_eq!(clock.time_ms(), 50, "a lease that was just granted would end early");
    }

    #[tokio::test]
    async fn time_never_goes_back() {
        let start = Instant::now();
        let mut clock = ReplicatedClock::take_over(1, 0, start);
        clock.observe(start + ms(100), start + ms(90), LEASE);
        let before = clock.time_ms();
        clock.observe(start + ms(50), start, LEASE);
        assert_eq!(clock.time_ms(), before);
    }
}
