//! The one limit of a node's memory, and the share of it that each cache and backlog gets.
//!
//! The shares add up to more than the whole, because not all are full at once: admission refuses
//! requests when their sum nears the limit. Each share has a floor, below which the part would not
//! work, and a ceiling, above which more gains nothing. `docs/reference/node.md` lists them.

const MIB: u64 = 1024 * 1024;

/// The bytes that a node may use; by default it has no limit, and each part gets its ceiling.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryLimit(pub Option<u64>);

impl MemoryLimit {
    /// Recent large values, unless the option `value_cache_bytes` is set.
    #[must_use]
    pub fn value_cache_bytes(self) -> u64 {
        self.share(8, MIB, 128 * MIB)
    }

    /// The newest entries of the log, for followers and for applying.
    #[must_use]
    pub fn log_cache_bytes(self) -> usize {
        in_memory(self.share(16, MIB, 16 * MIB))
    }

    /// Entries that a follower has received and not yet synced.
    #[must_use]
    pub fn received_entry_bytes(self) -> usize {
        in_memory(self.share(8, 4 * MIB, 64 * MIB))
    }

    /// Entries that are decoded and applied at a time, with their values not compressed.
    #[must_use]
    pub fn decoded_entry_bytes(self) -> usize {
        in_memory(self.share(32, MIB, 16 * MIB))
    }

    /// Changes that wait for one reader of the feed.
    #[must_use]
    pub fn feed_backlog_bytes(self) -> u64 {
        self.share(8, 4 * MIB, 64 * MIB)
    }

    /// Compacted versions that are kept for readers of the whole history of a small store.
    #[must_use]
    pub fn retained_history_bytes(self) -> u64 {
        self.share(4, 16 * MIB, 256 * MIB)
    }

    /// Entries that a start has fetched for its damaged log. A node that lacks more takes a snapshot.
    #[must_use]
    pub fn fetched_entry_bytes(self) -> usize {
        in_memory(self.share(4, 16 * MIB, 256 * MIB))
    }

    /// Bodies of requests that have not arrived completely.
    #[must_use]
    pub fn request_body_bytes(self) -> usize {
        in_memory(self.share(8, 32 * MIB, 512 * MIB))
    }

    fn share(self, one_in: u64, floor: u64, ceiling: u64) -> u64 {
        self.0.map_or(ceiling, |limit| (limit / one_in).clamp(floor, ceiling))
    }
}

fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).expect("no ceiling is beyond the address space")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_follows_the_limit_between_its_floor_and_its_ceiling() {
        let limits = [None, Some(64 << 30), Some(256 * MIB), Some(1)].map(MemoryLimit);
        assert_eq!(
            limits.map(MemoryLimit::value_cache_bytes),
            [128 * MIB, 128 * MIB, 32 * MIB, MIB]
        );
    }

    #[test]
    fn all_that_a_follower_holds_while_it_catches_up_is_at_most_half_of_the_limit() {
        for bytes in [64 * MIB, 128 * MIB, 1024 * MIB] {
            let limit = MemoryLimit(Some(bytes));
            let entries = limit.log_cache_bytes()
                + limit.received_entry_bytes()
                + limit.decoded_entry_bytes();
            let held = entries as u64 + limit.value_cache_bytes() + limit.feed_backlog_bytes();
            assert!(held <= bytes / 2, "{held} of {bytes}");
        }
    }
}
