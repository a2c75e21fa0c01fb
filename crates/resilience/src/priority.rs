//! The priority of a request: which requests are refused first under overload.
//!
//! Each priority may use a part of a limit, and the rest is reserved for the ones above it. So a
//! flood of low priority fills its part and is refused, while urgent requests still find room. One
//! shared limit with reserves, rather than one limit for each priority, leaves no room unused that
//! a higher priority could take.
//!
//! The priority does not order a queue and is not derived from a request here: only the caller
//! knows what its requests are for. Four levels as in Google's SRE book, chapter 21; the parts are
//! a choice of this crate.

/// The priority of a request, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Refused first: large scans, new subscriptions, batch jobs.
    Low,
    /// Ordinary requests.
    Normal,
    /// Requests that free resources or let others continue, such as deletions and unlocks.
    High,
    /// Requests whose refusal makes an overload worse: renewals, health checks, operators.
    Critical,
}

impl Priority {
    /// All priorities, in ascending order.
    pub const ALL: [Self; 4] = [Self::Low, Self::Normal, Self::High, Self::Critical];

    /// The part of `capacity` that this priority may use: 3/4, 7/8, 15/16 or all of it.
    ///
    /// The reserves are rounded down, so even a capacity of 1 can be used by everybody; from 16 on,
    /// every priority has a reserve.
    #[inline]
    #[must_use]
    pub const fn room(self, capacity: u32) -> u32 {
        let reserved = match self {
            Self::Low => capacity / 4,
            Self::Normal => capacity / 8,
            Self::High => capacity / 16,
            Self::Critical => 0,
        };
        capacity - reserved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_priority_never_has_less_room() {
        for capacity in 0..100 {
            let rooms = Priority::ALL.map(|priority| priority.room(capacity));
            assert!(rooms.is_sorted(), "{rooms:?}");
            assert_eq!(rooms[3], capacity);
            assert_eq!(rooms[0] == 0, capacity == 0, "nobody is locked out by a small limit");
        }
        assert_eq!(Priority::ALL.map(|priority| priority.room(16)), [12, 14, 15, 16]);
    }
}
