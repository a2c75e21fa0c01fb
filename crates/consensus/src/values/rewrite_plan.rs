//! Decides which value files to rewrite, and how fast.
//!
//! The later a file is rewritten, the fewer live values have to be copied. So nothing is rewritten
//! until more than half of all bytes are garbage, and then only the sparsest files. Under random
//! updates these are a fifth live, where files that are half live would cost four times as much.

use std::collections::BTreeSet;

use mainstay_storage::ValueFile;

/// A rewrite reads every version, so it frees at least this part of all value files.
const FREED_PART: u64 = 8;

/// A rewrite leaves the disk to others for this many times as long as it works, unless the files
/// have [`URGENT_FACTOR`] times the size of their live values or the disk is nearly full.
const PAUSE_FACTOR: u32 = 7;
const URGENT_FACTOR: u64 = 3;

/// The most that a rewrite with pauses copies; the next one may have become urgent.
const PAUSED_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// A finished value file that has live values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileUse {
    pub(crate) id: u64,
    bytes: u64,
    live_bytes: u64,
}

/// One rewrite.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RewritePlan {
    /// The ids of the files whose live values are copied.
    pub(crate) files: BTreeSet<u64>,
    /// See [`ValueMover::rewrite`](crate::ValueMover::rewrite).
    pub(crate) pause_factor: u32,
}

impl FileUse {
    pub(crate) fn of(file: &ValueFile) -> Option<Self> {
        let (bytes, live_bytes) = (file.bytes(), file.live_bytes());
        (live_bytes > 0 && !file.is_being_written()).then(|| Self {
            id: file.id(),
            bytes,
            live_bytes,
        })
    }

    const fn is_sparse(&self) -> bool {
        self.live_bytes < self.bytes / 2
    }
}

impl RewritePlan {
    /// The bytes that a rewrite of `files` should free; `None` if it is not worth it, as with less
    /// than `garbage_min`.
    pub(crate) fn bytes_to_free(
        files: &[FileUse],
        garbage_min: u64,
        is_nearly_full: bool,
    ) -> Option<u64> {
        files.iter().find(|file| file.is_sparse())?;
        if is_nearly_full {
            return Some(u64::MAX);
        }
        let (bytes, live_bytes) = totals(files);
        let garbage = bytes.saturating_sub(live_bytes);
        (garbage > live_bytes.max(garbage_min)).then(|| garbage - live_bytes + bytes / FREED_PART)
    }

    /// The sparsest of `files` that free `wanted` bytes, as far as their live values fit into `room`.
    pub(crate) fn new(mut files: Vec<FileUse>, mut wanted: u64, mut room: u64) -> Self {
        let (bytes, live_bytes) = totals(&files);
        let is_urgent = wanted == u64::MAX || bytes / URGENT_FACTOR > live_bytes;
        if !is_urgent {
            room = room.min(PAUSED_BYTES_MAX);
        }
        files.retain(FileUse::is_sparse);
        files.sort_by_key(|file| file.live_bytes);
        let take = |file: &FileUse| {
            room = room.checked_sub(file.live_bytes).filter(|_room| wanted > 0)?;
            wanted = wanted.saturating_sub(file.bytes - file.live_bytes);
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

    /// The ids and the pause for files of 100 bytes, numbered from 0.
    fn plan(live_bytes: &[u64], is_nearly_full: bool, room: u64) -> Option<(Vec<u64>, u32)> {
        let file = |(id, &live_bytes)| FileUse { id, bytes: 100, live_bytes };
        let files: Vec<_> = (0..).zip(live_bytes).map(file).collect();
        let wanted = RewritePlan::bytes_to_free(&files, 100, is_nearly_full)?;
        let plan = RewritePlan::new(files, wanted, room);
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
        assert_eq!(plan(&[60, 100], true, 1_000), None);
    }

    #[test]
    fn a_disk_with_little_room_gets_the_files_that_cost_least() {
        for (room, ids) in [(4, &[][..]), (30, &[1, 2]), (65, &[0, 1, 2])] {
            assert_eq!(plan(&[40, 5, 20], true, room), Some((ids.to_vec(), 0)));
        }
    }
}
