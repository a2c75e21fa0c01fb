//! Directories as plain files, to modify them and to test whether they can be opened.

use std::collections::BTreeMap;

use mainstay_storage::{LogEntry, OpenError, RecoveredState, Storage, StorageOptions};

use crate::{
    faulty_disk::FaultyDisk,
    harness::{OURS, append, entries, open, open_as, read_all, run_process, small},
};

pub(crate) type Files = BTreeMap<String, Vec<u8>>;

pub(crate) const SECTOR_LEN: usize = 512;

/// The files of a directory after `body` ran.
pub(crate) fn directory_after(body: impl AsyncFnOnce(&Storage)) -> Files {
    directory_with(small(), body)
}

pub(crate) fn directory_with(options: StorageOptions, body: impl AsyncFnOnce(&Storage)) -> Files {
    let disk = FaultyDisk::new(1);
    run_process(async {
        let (storage, _recovered) = open_as(&disk, OURS, options).await.expect("opens");
        body(&storage).await;
    });
    disk.directory().files()
}

pub(crate) fn disk_with(files: &Files) -> FaultyDisk {
    let disk = FaultyDisk::new(1);
    for (name, content) in files {
        disk.directory().put(name, content.clone());
    }
    disk
}

/// Opens the files and reads all entries.
pub(crate) fn try_open(files: &Files) -> Result<(RecoveredState, Vec<LogEntry>), OpenError> {
    let disk = disk_with(files);
    run_process(async {
        let (storage, recovered) = open(&disk).await?;
        let entries = read_all(&storage).await;
        Ok((recovered, entries))
    })
}

pub(crate) fn with(files: &Files, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Files {
    let mut files = files.clone();
    change(files.get_mut(name).expect("there is such a file"));
    files
}

/// A log of eight batches in one segment: the files, the segment's name, and the end of each frame.
pub(crate) fn eight_batches() -> (Files, String, Vec<usize>) {
    let options = StorageOptions { first_segment_bytes: 16 * 1024, ..small() };
    let files = directory_with(options, async |storage| {
        for index in 1..=8 {
            append(storage, entries(2 * index - 1..=2 * index, 1)).await.expect("appends");
        }
    });
    let name = newest_segment(&files);
    (files.clone(), name.clone(), frame_ends(&files[&name]))
}

/// The newest segment with a frame.
pub(crate) fn newest_segment(files: &Files) -> String {
    let mut segments = files.iter().filter(|(name, content)| {
        name.starts_with("log-") && content[SECTOR_LEN..].starts_with(b"MFRM")
    });
    segments.next_back().expect("there is a segment").0.clone()
}

pub(crate) fn frame_ends(segment: &[u8]) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut at = SECTOR_LEN;
    while segment[at..].starts_with(b"MFRM") {
        let len = u32::from_le_bytes(segment[at + 4..at + 8].try_into().expect("four bytes"));
        at += (40 + len as usize).next_multiple_of(SECTOR_LEN);
        ends.push(at);
    }
    ends
}

pub(crate) fn is_damaged(error: &OpenError, file: &str) -> bool {
    matches!(error, OpenError::Damaged { file: found, .. } if found == file)
}
