//! The one limit of a node's memory, and the share of it that each cache and backlog gets.
//!
//! The shares add up to more than the whole, because not all are full at once: admission refuses
//! requests when their sum nears the limit. Each share has a floor, below which the part would not
//! work, and a ceiling, above which more gains nothing.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;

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

/// The memory of a running node and its child processes; clones share it.
#[derive(Debug, Clone, Default)]
pub struct MemoryBudget(Arc<BudgetState>);

#[derive(Debug, Default)]
struct BudgetState {
    /// 0 for none.
    limit: AtomicU64,
    children: Mutex<Vec<Arc<Child>>>,
}

#[derive(Debug)]
struct Child {
    reserved_bytes: u64,
    /// 0 until it has started.
    process_id: AtomicU64,
}

/// The memory that is set aside for a child process, until this is dropped.
#[derive(Debug)]
pub struct ChildReservation {
    budget: MemoryBudget,
    child: Arc<Child>,
}

impl MemoryBudget {
    /// The limit now.
    #[must_use]
    pub fn limit(&self) -> MemoryLimit {
        MemoryLimit(Some(self.0.limit.load(Relaxed)).filter(|limit| *limit > 0))
    }

    /// Changes the limit.
    pub fn set_limit(&self, limit: MemoryLimit) {
        self.0.limit.store(limit.0.unwrap_or(0), Relaxed);
    }

    /// Sets `bytes` aside for a child process, if all children together then have at most
    /// `spare_bytes`.
    ///
    /// # Errors
    /// The bytes that the other children have.
    pub fn reserve_for_child(&self, bytes: u64, spare_bytes: u64) -> Result<ChildReservation, u64> {
        let mut children = self.0.children.lock();
        let reserved: u64 = children.iter().map(|child| child.reserved_bytes).sum();
        if reserved + bytes > spare_bytes {
            return Err(reserved);
        }
        let child = Arc::new(Child { reserved_bytes: bytes, process_id: AtomicU64::new(0) });
        children.push(Arc::clone(&child));
        Ok(ChildReservation { budget: self.clone(), child })
    }

    /// The memory that the child processes use now, as far as it counts against the limit. A limit
    /// below that of the container is the node's alone, and its children have the difference to
    /// themselves.
    #[must_use]
    pub fn child_bytes(&self) -> u64 {
        let children = self.0.children.lock().clone();
        if children.is_empty() {
            return 0;
        }
        let used = children.iter().filter_map(|child| {
            mainstay_world::memory_bytes_used_by(child.process_id.load(Relaxed))
        });
        let beyond_limit = mainstay_world::memory_bytes_max()
            .zip(self.limit().0)
            .map_or(0, |(all, own)| all.saturating_sub(own));
        used.sum::<u64>().saturating_sub(beyond_limit)
    }
}

impl ChildReservation {
    /// Names the process, so that what it really uses counts for the node.
    pub fn started(&self, process_id: Option<u32>) {
        self.child.process_id.store(process_id.unwrap_or(0).into(), Relaxed);
    }
}

impl Drop for ChildReservation {
    fn drop(&mut self) {
        self.budget.0.children.lock().retain(|child| !Arc::ptr_eq(child, &self.child));
    }
}

fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).expect("no ceiling is beyond the address space")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_processes_share_the_spare_memory() {
        let budget = MemoryBudget::default();
        let drill = budget.reserve_for_child(700, 1_300).expect("fits");
        assert_eq!(budget.reserve_for_child(700, 1_300).err(), Some(700));
        drop(drill);
        assert!(budget.reserve_for_child(700, 1_300).is_ok());
    }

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
