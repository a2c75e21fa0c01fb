//! Classifies the files of a directory by their names, and removes those of an unfinished one.

use std::{io, sync::Arc};

use mainstay_world::Disk;

use crate::{
    data_dir::{
        address_changes::FILE_NAME as ADDRESSES, markers::Marker, peer_secret::FILE_NAME as SECRET,
        repair_record::FILE_NAME as REPAIRS,
    },
    disk::{probe::PROBE, record_file::TEMPORARY},
    error::open::{FileAction, OpenError},
    snapshot::snapshot_number,
    values::{value_file_id, value_file_name},
    vote::{vote_name, vote_number},
    wal::{
        reserve::is_reserve_name,
        segment::{segment_id, segment_name},
    },
};

/// The name of the file with the record of a directory.
pub const NODE_RECORD_FILE: &str = "folder";

/// The files of a directory by kind. Unknown files are ignored.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FileInventory {
    /// Numbers of the vote files, oldest first.
    pub(crate) votes: Vec<u64>,
    /// Ids of the segments, oldest first.
    pub(crate) segments: Vec<u64>,
    /// Numbers and names of the snapshots.
    pub(crate) snapshots: Vec<(u64, String)>,
    /// Ids of the value files.
    pub(crate) value_files: Vec<u64>,
    /// Temporary files that were never completed, and those of the reserve.
    pub(crate) leftovers: Vec<String>,
    pub(crate) has_probe: bool,
    /// An id above those of all segments in the directory, including unfinished ones.
    pub(crate) next_segment: u64,
}

/// The names of all files in the data directory.
pub(crate) async fn list_files(disk: &Arc<dyn Disk>) -> Result<Vec<String>, OpenError> {
    disk.list().await.map_err(|source| OpenError::file(FileAction::List, "the directory", source))
}

impl FileInventory {
    pub(crate) fn of(names: Vec<String>) -> Self {
        let mut inventory = Self { next_segment: 1, ..Self::default() };
        for name in names {
            let finished = name.strip_suffix(TEMPORARY);
            let subject = finished.unwrap_or(&name);
            let (segment, vote) = (segment_id(subject), vote_number(subject));
            let snapshot = snapshot_number(subject);
            if let Some(id) = segment {
                inventory.next_segment = inventory.next_segment.max(id.saturating_add(1));
            }
            if finished.is_some() {
                let is_unfinished = segment.is_some() || vote.is_some() || snapshot.is_some();
                if is_unfinished || is_reserve_name(subject) {
                    inventory.leftovers.push(name);
                }
                continue;
            }
            inventory.segments.extend(segment);
            inventory.votes.extend(vote);
            inventory.value_files.extend(value_file_id(&name));
            inventory.has_probe |= name == PROBE;
            if let Some(number) = snapshot {
                inventory.snapshots.push((number, name));
            }
        }
        inventory.segments.sort_unstable();
        inventory.votes.sort_unstable();
        inventory
    }

    /// An id above those of all value files.
    pub(crate) fn next_value_file(&self) -> u64 {
        self.value_files.iter().max().map_or(1, |id| id.saturating_add(1))
    }
}

/// Whether a node keeps its identity, log, vote, state or reserve in a file of this name, finished or not.
#[must_use]
pub fn is_node_file(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY).unwrap_or(name);

    [NODE_RECORD_FILE, SECRET, PROBE, REPAIRS, ADDRESSES].contains(&name)
        || [Marker::Superseded.name(), Marker::Copied.name()].contains(&name)
        || is_state_file(name)
        || is_reserve_name(name)
}

/// Whether it is the name of a finished segment, vote or snapshot, or of a value file.
#[must_use]
pub fn is_state_file(name: &str) -> bool {
    segment_id(name).or(vote_number(name)).or(value_file_id(name)).is_some()
        || is_snapshot_file(name)
}

/// Whether it is the name of a finished segment of the log.
#[must_use]
pub fn is_segment_file(name: &str) -> bool {
    segment_id(name).is_some()
}

/// Whether it is the name of a finished snapshot.
#[must_use]
pub fn is_snapshot_file(name: &str) -> bool {
    snapshot_number(name).is_some()
}

/// Removes log, votes and state from a directory that never got its record, so that it can be
/// written again. Other files stay.
///
/// # Errors
/// The error of the disk; `AlreadyExists` if the directory has a record.
pub async fn remove_unrecorded_files(disk: &Arc<dyn Disk>) -> io::Result<()> {
    let names = disk.list().await?;
    if names.iter().any(|name| name == NODE_RECORD_FILE) {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let FileInventory { votes, segments, snapshots, value_files, mut leftovers, .. } =
        FileInventory::of(names);
    leftovers.extend(votes.into_iter().map(vote_name));
    leftovers.extend(segments.into_iter().map(segment_name));
    leftovers.extend(snapshots.into_iter().map(|(_number, name)| name));
    leftovers.extend(value_files.into_iter().map(value_file_name));
    for name in leftovers {
        disk.remove(&name).await?;
    }
    disk.sync_directory().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_classified_by_name_and_foreign_ones_are_ignored() {
        let names = [
            "LOCK",
            "folder",
            "log-00000000000000000003",
            "log-00000000000000000007.tmp",
            "notes.tmp",
            "probe",
            "snapshot-none-none-0000000002",
            "vote-00000000000000000004",
        ];
        let inventory = FileInventory::of(names.map(str::to_owned).to_vec());
        let expected = FileInventory {
            votes: vec![4],
            segments: vec![3],
            snapshots: vec![(2, "snapshot-none-none-0000000002".to_owned())],
            leftovers: vec!["log-00000000000000000007.tmp".to_owned()],
            value_files: Vec::new(),
            has_probe: true,
            next_segment: 8,
        };
        assert_eq!(inventory, expected);
    }
}
