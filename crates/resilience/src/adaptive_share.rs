//! An adaptive share: throttles busy clients while they slow down light ones.
//!
//! A [`FairQueue`](crate::FairQueue) bounds the wait for a permit, but a saturated server is slow
//! behind the queue, too. [`NeighbourLatency`] compares the latency of light clients with their
//! usual one, and [`AdaptiveShare`] turns its verdict into the permits that one client may hold.
//!
//! The cause may lie elsewhere, and a busy client may need the throughput that it asks for. So the
//! share always suffices for about 500 requests a second, and for working off the queue in half a
//! second: a client that sends as fast as it gets responses slows down, and one with a fixed rate
//! keeps it.

use std::{ops::RangeInclusive, time::Duration};

/// The number of latency samples for one verdict, and the window in which they must arrive, so that
/// an occasional probe does not count as a light client.
const SAMPLES: RangeInclusive<usize> = 5..=32;
const SAMPLES_WITHIN: Duration = Duration::from_millis(500);
/// The number of consecutive bad verdicts after which the lowest share is considered ineffective.
const INEFFECTIVE_MAX: u32 = 20;
/// The good verdicts in a row after which a lowered share rises again.
const HOLD: u32 = 5;

/// Requests a second, of all clients together, below which nobody is held back.
const BUSY_RATE: u64 = 1_000;
/// The concurrent demand of one client, in permits, below which no client is held back.
const BUSY_DEMAND: u64 = 16;
/// Requests a second that a client gets in any case.
const ASSURED_RATE: u64 = 500;
/// The share suffices to drain the queue this many times a second.
const DRAINS_PER_SECOND: u64 = 2;

/// The latency of light clients relative to their usual one. Of several verdicts, the greatest
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// There are no light clients.
    Absent,
    /// More latencies are needed.
    Pending,
    /// Their median latency is at most a quarter above the usual one.
    Well,
    /// It is higher, by this factor, rounded down.
    Slowed(u32),
}

/// The latency of light clients, for one kind of request.
#[derive(Debug, Default)]
pub struct NeighbourLatency {
    samples: Vec<Duration>,
    since: Duration,
    was_busy: bool,
    /// The bad verdicts at the lowest share since the last good one.
    ineffective: u32,
    are_present: bool,
    /// A moving average of the medians.
    usual: Option<Duration>,
}

impl NeighbourLatency {
    /// Whether it is worth timing another request.
    #[must_use]
    #[inline]
    pub const fn wants_sample(&self) -> bool {
        self.samples.len() < *SAMPLES.end()
    }

    /// Records the latency of a light client's request.
    pub fn record(&mut self, latency: Duration) {
        self.samples.extend(self.wants_sample().then_some(latency));
    }

    /// Judges the latencies since the last verdict; call it about ten times a second.
    pub fn judge(&mut self, pressure: Pressure, now: Duration) -> Verdict {
        self.was_busy |= pressure != Pressure::Calm;
        let has_enough = SAMPLES.contains(&self.samples.len());
        if !has_enough && now < self.since + SAMPLES_WITHIN {
            return if self.are_present { Verdict::Pending } else { Verdict::Absent };
        }
        self.samples.sort_unstable();
        let median = self.samples.get(self.samples.len() / 2).copied();
        let verdict = median.map_or(Verdict::Absent, |median| self.compare(median, pressure));
        self.samples.clear();
        (self.since, self.was_busy) = (now, false);
        // Clients that wait for each response send less while they are slowed.
        self.are_present = has_enough || (self.are_present && verdict > Verdict::Well);
        if self.are_present { verdict } else { Verdict::Absent }
    }

    /// Compares a median with the usual latency, and learns from it unless load has raised it.
    fn compare(&mut self, median: Duration, pressure: Pressure) -> Verdict {
        let usual = self.usual.get_or_insert(median);
        let is_slowed = median > *usual * 5 / 4;
        let times = u32::try_from(median.as_nanos() / usual.as_nanos().max(1)).unwrap_or(u32::MAX);
        let is_ineffective = is_slowed && pressure == Pressure::Exhausted;
        self.ineffective = if is_slowed { self.ineffective + u32::from(is_ineffective) } else { 0 };
        if !self.was_busy || median < *usual {
            *usual = (*usual * 7 + median) / 8;
        } else if self.ineffective > INEFFECTIVE_MAX {
            // Holding back does not help, so the server itself has become slower.
            (*usual, self.ineffective) = (median, 0);
        }
        if is_slowed { Verdict::Slowed(times) } else { Verdict::Well }
    }
}

/// The state of a share. Of several, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// No client floods the queue.
    Calm,
    /// The share cannot be lowered any further.
    Exhausted,
    /// The share can be lowered.
    Busy,
}

/// What a queue has done since its share was last adjusted.
#[derive(Debug, Clone, Copy)]
pub struct Traffic {
    /// The requests that ended, per second.
    pub rate: u64,
    /// The most permits that one client has wanted at a time.
    pub demand: u64,
    /// The permits in use now.
    pub used: u64,
    /// The requests that wait now.
    pub waiting: u64,
}

impl Traffic {
    const fn is_calm(self) -> bool {
        self.demand < BUSY_DEMAND || (self.rate < BUSY_RATE && self.waiting == 0)
    }

    /// The permits for the assured rate, rounded. By Little's law, they are proportional to the
    /// rate.
    fn share_min(self) -> u32 {
        let assured = ASSURED_RATE.max(self.waiting.saturating_mul(DRAINS_PER_SECOND));
        let places = assured.saturating_mul(self.used.max(1)).saturating_add(self.rate / 2)
            / self.rate.max(1);
        u32::try_from(places.max(1)).unwrap_or(u32::MAX)
    }
}

/// The permits that one client may hold: at least halved while neighbours are slowed, raised by an
/// eighth while their latency is normal.
#[derive(Debug, Clone)]
pub struct AdaptiveShare {
    max: u32,
    share: u32,
    /// The good verdicts that are still needed before it is raised.
    hold: u32,
}

impl AdaptiveShare {
    /// A share that starts at `max`.
    #[must_use]
    pub const fn new(max: u32) -> Self {
        Self { max, share: max, hold: 0 }
    }

    /// The present share.
    #[must_use]
    pub const fn share(&self) -> u32 {
        self.share
    }

    /// For [`NeighbourLatency::judge`].
    #[must_use]
    pub fn pressure(&self, traffic: Traffic) -> Pressure {
        if traffic.is_calm() {
            Pressure::Calm
        } else if self.share <= traffic.share_min() {
            Pressure::Exhausted
        } else {
            Pressure::Busy
        }
    }

    /// Adjusts the share to a verdict.
    pub fn adjust(&mut self, verdict: Verdict, traffic: Traffic) {
        match verdict {
            Verdict::Slowed(_) => self.hold = HOLD,
            Verdict::Well => self.hold = self.hold.saturating_sub(1),
            Verdict::Absent | Verdict::Pending => {}
        }
        let wanted = match verdict {
            _ if traffic.is_calm() => self.max,
            Verdict::Absent => self.max,
            // Less than a doubled latency is ordinary variation and must not start the throttling.
            Verdict::Slowed(0 | 1) if self.share == self.max => self.max,
            Verdict::Well if self.hold == 0 => self.share.saturating_add(self.share.div_ceil(8)),
            Verdict::Well | Verdict::Pending => self.share,
            Verdict::Slowed(times) => self.share / times.max(2),
        };
        self.share = wanted.max(traffic.share_min()).min(self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server whose latency is `idle_us`, and 100 µs more for each running request.
    struct Server {
        idle_us: u64,
        neighbours: NeighbourLatency,
        share: AdaptiveShare,
        now: Duration,
    }

    impl Server {
        /// A server that has learned a usual latency of 2 ms.
        fn new() -> Self {
            let (neighbours, share) = (NeighbourLatency::default(), AdaptiveShare::new(256));
            let mut server = Self { idle_us: 2_000, neighbours, share, now: Duration::ZERO };
            server.run(1, 0, 100);
            server
        }

        /// Runs with a greedy client; returns the highest latency and its lowest rate.
        fn run(&mut self, seconds: u32, connections: u64, light_rate: u32) -> (u64, u64) {
            let (mut highest_us, mut lowest_rate) = (0, u64::MAX);
            for tick in 0..10 * seconds {
                let used = connections.min(self.share.share().into());
                let latency_us = self.idle_us + 100 * used;
                let rate = used * 1_000_000 / latency_us;
                for _request in tick * light_rate / 10..(tick + 1) * light_rate / 10 {
                    self.neighbours.record(Duration::from_micros(latency_us));
                }
                self.now += Duration::from_millis(100);
                let traffic =
                    Traffic { rate, demand: connections, used, waiting: connections - used };
                let verdict = self.neighbours.judge(self.share.pressure(traffic), self.now);
                self.share.adjust(verdict, traffic);
                (highest_us, lowest_rate) = (highest_us.max(latency_us), lowest_rate.min(rate));
            }
            (highest_us, lowest_rate)
        }
    }

    #[test]
    fn a_greedy_client_is_held_back_within_a_second_and_for_as_long_as_others_are_there() {
        let mut server = Server::new();
        assert_eq!(server.run(1, 300, 100).0, 27_600);
        let (latency_us, rate) = server.run(3_600, 300, 100);
        assert!(latency_us <= 4_000 && rate >= ASSURED_RATE, "{latency_us} µs, {rate}/s");
        server.run(1, 300, 0);
        assert_eq!(server.share.share(), 256);
    }

    #[test]
    fn an_occasional_probe_costs_a_busy_client_nothing() {
        let mut server = Server::new();
        server.run(1, 0, 5);
        assert_eq!(server.run(60, 300, 5), Server::new().run(60, 300, 0));
    }

    #[test]
    fn a_neighbour_that_sends_less_because_it_is_slowed_still_counts() {
        let mut server = Server::new();
        server.run(1, 300, 5);
        assert!(server.share.share() < 16, "{}", server.share.share());
    }

    #[test]
    fn nobody_is_held_back_without_both_a_flood_and_a_doubled_latency() {
        for (idle_us, connections) in [(8_000, 15), (2_000, 19)] {
            let mut server = Server { idle_us, ..Server::new() };
            server.run(1, connections, 100);
            assert_eq!(server.share.share(), 256, "{connections}");
        }
    }

    #[test]
    fn a_long_queue_is_worked_off_within_half_a_second() {
        let (_latency, rate) = Server::new().run(60, 4_000, 100);
        assert!(rate >= 2 * (4_000 - 256), "{rate}");
    }

    #[test]
    fn a_server_that_became_slower_keeps_the_assured_rate_and_learns_its_new_latency() {
        let mut server = Server { idle_us: 60_000, ..Server::new() };
        let (_latency, rate) = server.run(10, 300, 100);
        assert!(rate.abs_diff(2 * 300) < 100, "{rate}");
        let (_latency, rate) = server.run(60, 300, 100);
        assert!(rate >= 2 * ASSURED_RATE, "{rate}");
    }
}
