//! The tolerances of the checkers: clock errors and time limits.

/// The tolerances of the checkers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckerTolerances {
    /// The maximum error of a node's clock rate, in thousandths.
    pub clock_error_per_mille: u64,
    /// The maximum delay between the expiry of a lease and its end in a healthy cluster, in
    /// milliseconds.
    pub lease_end_ms: u64,
    /// The time limit for the first acknowledged write after a fault, in milliseconds.
    pub recovery_ms: u64,
    /// The same limit if only the leader's disk begins to hang.
    pub stalled_leader_ms: u64,
    /// The time for which a healthy node may refuse writes after a single fault, in milliseconds.
    pub healthy_node_ms: u64,
    /// What slow links and disks add to a failover, in milliseconds. The limits above include it.
    pub slower_ms: u64,
    /// The time limit for the cluster to recover after the last fault, in milliseconds.
    pub liveness_ms: u64,
    /// The minimum number of writes, and of reads, that must succeed within that limit.
    pub liveness_calls: u64,
    /// The maximum number of steps in the search for a linearization of the calls on one key.
    pub search_steps: u64,
}

impl Default for CheckerTolerances {
    fn default() -> Self {
        Self {
            clock_error_per_mille: 0,
            lease_end_ms: 2_000,
            recovery_ms: 5_000,
            stalled_leader_ms: 1_500,
            healthy_node_ms: 2_000,
            slower_ms: 0,
            liveness_ms: 20_000,
            liveness_calls: 3,
            search_steps: 5_000_000,
        }
    }
}

impl CheckerTolerances {
    /// The shortest time, in microseconds, in which a node's clock can advance by `ms`.
    #[must_use]
    pub const fn shortest_us(&self, ms: u64) -> u64 {
        ms.saturating_mul(1_000_000) / (1_000 + self.clock_error_per_mille)
    }

    /// The longest time, in microseconds, in which a node's clock can advance by `ms`.
    ///
    /// # Panics
    /// If the clock error allows a stopped clock, because then there is no upper bound.
    #[must_use]
    pub const fn longest_us(&self, ms: u64) -> u64 {
        assert!(self.clock_error_per_mille < 1_000, "a clock that stands still bounds nothing");
        ms.saturating_mul(1_000_000).div_ceil(1_000 - self.clock_error_per_mille)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_bounds_allow_for_the_clock_rate_error() {
        let exact = CheckerTolerances::default();
        assert_eq!((exact.shortest_us(10), exact.longest_us(10)), (10_000, 10_000));
        let wrong = CheckerTolerances { clock_error_per_mille: 250, ..exact };
        assert_eq!((wrong.shortest_us(10), wrong.longest_us(10)), (8_000, 13_334));
    }
}
