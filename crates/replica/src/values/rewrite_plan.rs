//! Decides which value files to rewrite, and how fast.
//!
//! The later a file is rewritten, the fewer live values have to be copied. So nothing is rewritten
//! until more than half of all bytes are garbage, and then only the sparsest files. Under random
//! updates these are a fifth live, where files that are half live would cost four times as much.
//! On a nearly full disk, and on request, that cost is paid for any file with some garbage.
//!
//! Every start begins a new file, and each keeps a descriptor, so small ones are merged.

use std::collections::BTreeSet;

use mainstay_storage::{ValueFile, ValueFiles};

/// A rewrite reads every version, so it frees at least this part of all value files.
const FREED_PART: u64 = 8;

/// A rewrite leaves the disk to others for this many times as long as it works, unless the files
/// have [`URGENT_FACTOR`] times the size of their live values or the disk is nearly full.
const PAUSE_FACTOR: u32 = 7;
const URGENT_FACTOR: u64 = 3;

/// The most that a rewrite with pauses copies; the next one may have become urgent.
const PAUSED_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Where all garbage is wanted, a file is still left if less than this part of it would be freed.
const GARBAGE_PART_MIN: u64 = 16;

/// The header and the padding of a file with one batch, which a new file would have as well.
const PADDING_BYTES_MAX: u64 = 1024;

/// Files below this part of the full size are merged, once there are [`SMALL_FILES_MIN`] of them.
const SMALL_PART: u64 = 4;
const SMALL_FILES_MIN: usize = 6;

/// What a rewrite is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RewriteGoal {
    /// To free this many bytes.
    Free(u64),
    /// To free what can be freed.
    FreeAll,
    /// To merge the files below this size.
    Merge(u64),
}

/// A finished value file that has live values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileUse {
    pub id: u64,
    bytes: u64,
    live_bytes: u64,
}

/// One rewrite.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RewritePlan {
    /// The ids of the files whose live values are copied.
    pub files: BTreeSet<u64>,
    /// See [`ValueMover::rewrite`](crate::ValueMover::rewrite).
    pub(crate) pause_factor: u32,
}

impl FileUse {
    pub(crate) fn of_all(files: &ValueFiles) -> Vec<Self> {
        let of = |file: &ValueFile| {
            let (id, bytes, live_bytes) = (file.id(), file.bytes(), file.live_bytes());
            (live_bytes > 0 && !file.is_being_written()).then_some(Self { id, bytes, live_bytes })
        };
        files.all().iter().filter_map(|file| of(file)).collect()
    }

    /// Whether rewriting it is of use for `goal`.
    const fn serves(&self, goal: RewriteGoal) -> bool {
        match goal {
            RewriteGoal::Free(_) => self.live_bytes < self.bytes / 2,
            RewriteGoal::FreeAll => {
                let garbage = self.bytes.saturating_sub(self.live_bytes);
                garbage > self.bytes / GARBAGE_PART_MIN && garbage > PADDING_BYTES_MAX
            }
            RewriteGoal::Merge(small_bytes) => self.bytes < small_bytes,
        }
    }
}

impl RewriteGoal {
    /// What a rewrite of `files`, which are full at `file_bytes`, is worth doing for, if anything.
    pub(crate) fn of(files: &[FileUse], file_bytes: u64, is_nearly_full: bool) -> Option<Self> {
        let count = |goal| files.iter().filter(|file| file.serves(goal)).count();
        if is_nearly_full {
            return (count(Self::FreeAll) > 0).then_some(Self::FreeAll);
        }
        let (bytes, live_bytes) = totals(files);
        let garbage = bytes.saturating_sub(live_bytes);
        let free = Self::Free(garbage.saturating_sub(live_bytes) + bytes / FREED_PART);
        let merge = Self::Merge(file_bytes / SMALL_PART);
        if garbage > live_bytes.max(file_bytes) && count(free) > 0 {
            Some(free)
        } else {
            (count(merge) >= SMALL_FILES_MIN).then_some(merge)
        }
    }
}

impl RewritePlan {
    /// The sparsest of `files` that reach `goal`, as far as their live values fit into `room`.
    pub(crate) fn new(mut files: Vec<FileUse>, goal: RewriteGoal, mut room: u64) -> Self {
        let (bytes, live_bytes) = totals(&files);
        let mut wanted = if let RewriteGoal::Free(bytes) = goal { bytes } else { u64::MAX };
        let is_urgent = goal == RewriteGoal::FreeAll || bytes / URGENT_FACTOR > live_bytes;
        if !is_urgent {
            room = room.min(PAUSED_BYTES_MAX);
        }
        files.retain(|file| file.serves(goal));
        files.sort_by_key(|file| file.live_bytes);
        let take = |file: &FileUse| {
            room = room.checked_sub(file.live_bytes).filter(|_room| wanted > 0)?;
            wanted = wanted.saturating_sub(file.bytes.saturating_sub(file.live_bytes));
            Some(file.id)
        };
        let files = files.iter().map_while(take).collect();
        Self { files, pause_factor: if is_urgent { 0 } else { PAUSE_FACTOR } }
    }
}

/// The bytes of the files, and those that are live.
fn totals(files: &[FileUse]) -> (u64, u64) {
    (files.iter().map(|it| it.bytes).sum(), files.iter().map(|it| it.live_bytes).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    /// The ids and the pause for full files of 100 KiB, numbered from 0.
    fn plan(live_kib: &[u64], is_nearly_full: bool, room_kib: u64) -> Option<(Vec<u64>, u32)> {
        let file = |(id, &live)| FileUse { id, bytes: 100 * KIB, live_bytes: live * KIB };
        let files: Vec<_> = (0..).zip(live_kib).map(file).collect();
        let goal = RewriteGoal::of(&files, 100 * KIB, is_nearly_full)?;
        let plan = RewritePlan::new(files, goal, room_kib * KIB);
        Some((Vec::from_iter(plan.files), plan.pause_factor))
    }

    #[test]
    fn only_the_sparsest_files_are_rewritten_and_only_when_most_bytes_are_garbage() {
        assert_eq!(plan(&[40, 10, 30, 100, 100], false, 1_000), None);
        assert_eq!(plan(&[10], false, 1_000), None, "less than a file is freed");
        assert_eq!(plan(&[40, 10, 30, 60, 100], false, 1_000), Some((vec![1], PAUSE_FACTOR)));
    }

    #[test]
    fn much_garbage_and_a_nearly_full_disk_leave_no_pauses() {
        assert_eq!(plan(&[10, 10, 10, 90], false, 1_000), Some((vec![0, 1, 2], 0)));
        assert_eq!(plan(&[40, 10, 30, 100, 100], true, 1_000), Some((vec![0, 1, 2], 0)));
    }

    #[test]
    fn a_nearly_full_disk_has_files_rewritten_that_are_mostly_live() {
        assert_eq!(plan(&[60, 90, 95, 100], true, 1_000), Some((vec![0, 1], 0)));
        assert_eq!(plan(&[95, 100], true, 1_000), None);
    }

    #[test]
    fn small_files_are_merged_once_there_are_several() {
        let file = |id, bytes| FileUse { id, bytes, live_bytes: bytes };
        let mut files: Vec<_> = (0..5).map(|id| file(id, KIB)).collect();
        files.push(file(5, 100 * KIB));
        assert_eq!(RewriteGoal::of(&files, 100 * KIB, false), None);
        files.push(file(6, KIB));
        let goal = RewriteGoal::of(&files, 100 * KIB, false).expect("six are small");
        assert_eq!(
            Vec::from_iter(RewritePlan::new(files, goal, u64::MAX).files),
            [0, 1, 2, 3, 4, 6]
        );
    }

    #[test]
    fn a_disk_with_little_room_gets_the_files_that_cost_least() {
        for (room, ids) in [(4, &[][..]), (30, &[1, 2]), (65, &[0, 1, 2])] {
            assert_eq!(plan(&[40, 5, 20], true, room), Some((ids.to_vec(), 0)));
        }
    }
}
