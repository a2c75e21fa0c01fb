//! Decides which value files to rewrite, and how fast.
//!
//! The later a file is rewritten, the fewer live values have to be copied. So nothing is rewritten
//! until the garbage is a third of the live values, and then only the sparsest files. Under random
//! updates these are a little more than half live, so each value is copied about once. On a nearly full disk, and on
//! request, any file with some garbage is rewritten.
//!
//! Every start begins a new file, and each keeps a descriptor, so small ones are merged.

use std::collections::BTreeSet;

use mainstay_storage::{ValueFile, ValueFiles};

/// A rewrite reads every version, so it frees at least this part of all value files.
const FREED_PART: u64 = 16;

/// The garbage that is left alone, in percent of the live values.
const GARBAGE_PERCENT_MAX: u64 = 33;

/// A rewrite leaves the disk to others for this many times as long as it works. For every
/// [`PERCENT_PER_STEP`] of further garbage that is once less, so that it keeps up with the writes.
const PAUSE_FACTOR: u32 = 7;
const PERCENT_PER_STEP: u64 = 8;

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
            RewriteGoal::Free(_) => {
                self.live_bytes * (100 + GARBAGE_PERCENT_MAX) < self.bytes * 100
            }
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
        let allowed = live_bytes * GARBAGE_PERCENT_MAX / 100;
        let free = Self::Free(garbage.saturating_sub(allowed) + bytes / FREED_PART);
        let merge = Self::Merge(file_bytes / SMALL_PART);
        if garbage > allowed.max(file_bytes) && count(free) > 0 {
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
        let pause_factor =
            if goal == RewriteGoal::FreeAll { 0 } else { pause_factor(bytes, live_bytes) };
        if pause_factor > 0 {
            room = room.min(PAUSED_BYTES_MAX);
        }
        files.retain(|file| file.serves(goal));
        files.sort_by_key(|file| file.live_bytes * 1_000 / file.bytes.max(1));
        let take = |file: &FileUse| {
            room = room.checked_sub(file.live_bytes).filter(|_room| wanted > 0)?;
            wanted = wanted.saturating_sub(file.bytes.saturating_sub(file.live_bytes));
            Some(file.id)
        };
        let files = files.iter().map_while(take).collect();
        Self { files, pause_factor }
    }
}

fn pause_factor(bytes: u64, live_bytes: u64) -> u32 {
    let garbage_percent = bytes.saturating_sub(live_bytes) * 100 / live_bytes.max(1);
    let steps = garbage_percent.saturating_sub(GARBAGE_PERCENT_MAX) / PERCENT_PER_STEP;
    PAUSE_FACTOR.saturating_sub(u32::try_from(steps).unwrap_or(u32::MAX))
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
    fn only_the_sparsest_files_are_rewritten_and_only_when_there_is_enough_garbage() {
        assert_eq!(plan(&[70, 50, 60, 100, 100], false, 1_000), None);
        assert_eq!(plan(&[10], false, 1_000), None, "less than a file is freed");
        assert_eq!(plan(&[70, 30, 70, 100, 100], false, 1_000), Some((vec![1], PAUSE_FACTOR)));
    }

    #[test]
    fn the_pauses_shrink_as_the_garbage_grows() {
        assert_eq!([100, 140, 160, 190].map(|bytes| pause_factor(bytes, 100)), [7, 7, 4, 0]);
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
