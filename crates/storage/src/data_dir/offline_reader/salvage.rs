//! Reads what is intact in a directory that no start accepts. It changes nothing.
//!
//! Neither the record nor the vote is needed, and files of other nodes are left out.

use std::{cmp, sync::Arc};

use mainstay_codec::{FILE_HEADER_LEN, FileHeader, FileKind};
use mainstay_world::{Buggify, Disk};

use crate::{
    data_dir::{
        damaged::{DamagedDirectory, LostValues, SurveyOptions},
        inventory::{NODE_RECORD_FILE, list_files},
        node_record::{NodeRecord, NodeRecordError},
        offline_reader::{EntrySource, OfflineReadError, OfflineReader},
    },
    entry::{LogEntry, LogPosition},
    identity::Identity,
    options::StorageOptions,
    snapshot::snapshot_number,
    vote::vote_number,
    wal::{known_terms::TermSpan, reader::ReadError, segment::segment_id},
};

impl OfflineReader {
    /// The newest sound snapshot but `unusable_snapshot`, and the entries after it up to the first
    /// that is damaged or missing. Value files are not looked at. Also returns what is wrong with the
    /// directory, as clauses. If its record is lost, the node's name is empty.
    ///
    /// # Errors
    /// [`OfflineReadError`]: there is no file of a node, one has a newer format, or the disk fails.
    pub async fn salvage(
        disk: Arc<dyn Disk>,
        unusable_snapshot: Option<String>,
    ) -> Result<(Self, Vec<String>), OfflineReadError> {
        let mut faults = Vec::new();
        let mut names = list_files(&disk).await?;
        names.sort();
        let mut owners = Vec::new();
        for name in &names {
            owners.push(owner_of(&disk, name).await);
        }
        let record = choose_record(NodeRecord::load(&disk).await, &names, &owners, &mut faults)?;
        let identity = record.identity();
        let mut own_names = Vec::new();
        for (name, owner) in names.into_iter().zip(owners) {
            // The first vote is written before the node knows its cluster.
            if owner.is_some_and(|owner| owner != identity && owner.cluster_id != 0) {
                faults.push(format!("{name} belongs to another node"));
            } else {
                own_names.push(name);
            }
        }
        let options = SurveyOptions {
            identity,
            storage: StorageOptions::default(),
            buggify: Buggify::none(),
            unusable_snapshot,
            ignores_lost_vote: true,
            is_notable: |_entry| false,
        };
        let lost_values = LostValues::AreLeftToTheCaller;
        let files =
            DamagedDirectory::read_files(Arc::clone(&disk), own_names, options, lost_values)
                .await?;
        faults.extend(files.describe_damage());
        let prefix = files.intact_prefix();
        let end = prefix.last().map(|span| LogPosition { index: span.last, term: span.term });
        let last = end.or(files.covered());
        let by_index = |position: &LogPosition| position.index;
        let known_committed =
            files.committed().into_iter().chain(files.covered()).max_by_key(by_index);
        // What is committed beyond the intact entries is lost.
        let committed =
            known_committed.zip(last).map(|(known, last)| cmp::min_by_key(last, known, by_index));
        let reader = Self {
            disk,
            directory: record,
            vote: files.vote(),
            last,
            purged: files.covered(),
            committed,
            snapshot: files.snapshot_file(),
            torn_tail: None,
            entries: EntrySource::Prefix(Box::new(files), prefix),
        };
        Ok((reader, faults))
    }

    /// Gives the node a name, if the record of the directory has lost it.
    pub fn name_unless_named(&mut self, name: &str) {
        if self.directory.name.is_empty() {
            name.clone_into(&mut self.directory.name);
        }
    }
}

/// The record if it fits a log or snapshot; otherwise one for the owner of the newest of those.
fn choose_record(
    loaded: Result<Option<NodeRecord>, NodeRecordError>,
    names: &[String],
    owners: &[Option<Identity>],
    faults: &mut Vec<String>,
) -> Result<NodeRecord, OfflineReadError> {
    let with_data = names.iter().zip(owners).filter(|(name, _owner)| vote_number(name).is_none());
    let of_data: Vec<Identity> = with_data.filter_map(|(_name, owner)| *owner).collect();
    let (fault, Identity { cluster_id, node_id, epoch }) = match (loaded, of_data.last()) {
        (Ok(None), _) => return Err(OfflineReadError::Empty),
        (Ok(Some(record)), None) => return Ok(record),
        (Ok(Some(record)), _) if of_data.contains(&record.identity()) => {
            return Ok(record);
        }
        (Ok(Some(_foreign)), Some(owner)) => ("belongs to another node", *owner),
        (Err(error), Some(owner)) if error.is_damage() => ("is damaged or missing", *owner),
        (Err(error), _) => return Err(error.into()),
    };
    faults.push(format!("{NODE_RECORD_FILE} {fault}"));
    Ok(NodeRecord { node_id, cluster_id, epoch, name: String::new(), removed: false })
}

/// The node that the header of a segment, snapshot or vote names, if it can be read.
async fn owner_of(disk: &Arc<dyn Disk>, name: &str) -> Option<Identity> {
    let kind = (segment_id(name).map(|_id| FileKind::LogSegment))
        .or(snapshot_number(name).map(|_number| FileKind::Snapshot))
        .or(vote_number(name).map(|_number| FileKind::Vote))?;
    let file = disk.open(name).await.ok()?;
    let read = disk.read_at(file, 0, FILE_HEADER_LEN).await;
    drop(disk.close(file));
    // The survey refuses a newer format.
    let header = FileHeader::from_bytes(&read.ok()?, kind, u16::MAX).ok()?;
    Some(Identity::of(&header))
}

/// Entries of `spans` from `index` on.
pub(super) async fn entries(
    directory: &DamagedDirectory,
    spans: &[TermSpan],
    index: u64,
) -> Result<Vec<LogEntry>, ReadError> {
    let Some(span) = spans.iter().find(|span| (span.first..=span.last).contains(&index)) else {
        return Ok(Vec::new());
    };
    let read = directory.read(TermSpan { first: index, ..*span }).await;
    read.map_err(|source| ReadError::Read { file: "the log".to_owned(), offset: 0, source })
}
