//! The record that identifies a data directory: its permanent node id, and its cluster.
//!
//! It is a small file named `folder` (see `record_file`): the header has the kind "FOLD", cluster
//! id, node id and epoch, and the body the name and the removal mark in the codec's format.
//!
//! A directory without the record counts as new only if it has no log, vote or snapshot. Otherwise
//! the record was lost, and a node that generated a new id there would be a second node with the
//! same data.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileHeader, FileHeaderError, FileKind};
use mainstay_world::Disk;
use serde::{Deserialize, Serialize};

use crate::{
    data_dir::{
        inventory::{FileInventory, NODE_RECORD_FILE, list_files},
        peer_secret::PeerSecret,
    },
    disk::{record_file, retrying_disk::RetryingDisk},
    error::open::{FileAction, OpenError},
    identity::{Identity, remedy_for_header},
    snapshot::snapshot_number,
    vote::{VOTE_FORMAT, VoteFile, VoteRecord, vote_name, vote_number},
    wal::segment::segment_id,
};

/// The newest format of directory records that this program can read; it writes this format.
const DIRECTORY_FORMAT: u16 = 1;
/// The longest name of a node in bytes, which bounds the size of the file.
pub const NODE_NAME_BYTES_MAX: usize = 1024;
const BODY_LEN_MAX: usize = NODE_NAME_BYTES_MAX + 64;

/// The record of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// The id of the node, generated at random when the directory was created; never 0.
    pub node_id: u64,
    /// The cluster of the node; 0 while it has none.
    pub cluster_id: u64,
    /// The epoch of that cluster.
    pub epoch: u64,
    /// The node's name.
    pub name: String,
    /// Whether the node was removed from its cluster, which is permanent.
    pub removed: bool,
}

/// The content after the header.
#[derive(Serialize, Deserialize)]
struct NodeRecordBody {
    name: String,
    removed: bool,
}

/// Why the record of a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeRecordError {
    /// The record cannot be read from the disk.
    #[error("cannot {action} the directory record; nothing was changed")]
    Read {
        /// The call that failed.
        action: FileAction,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// The record belongs to another program or a newer version, or its header is damaged.
    #[error("the directory record cannot be used; nothing was changed, {}", remedy_for_header(.0))]
    Header(#[source] FileHeaderError),
    /// The checksum or the encoding is wrong.
    #[error(
        "the directory record is damaged; nothing was changed. A start with repair = \"on\" writes \
         it again if the vote is sound; see docs/runbook/damaged-data.md"
    )]
    Damaged,
    /// The record is missing in a directory that is not new.
    #[error(
        "the directory has no record of whose it is, but has the file {found}; see \
         docs/runbook/damaged-data.md"
    )]
    Missing {
        /// A file that exists only in directories with a record.
        found: String,
    },
}

impl NodeRecordError {
    /// Whether the record is damaged, unreadable or missing, as opposed to that of a newer version.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Read { action, .. } => *action == FileAction::Read,
            Self::Header(header) => {
                !matches!(header, FileHeaderError::NewerFormat { .. } | FileHeaderError::Cipher(_))
            }
            Self::Damaged | Self::Missing { .. } => true,
        }
    }
}

impl NodeRecord {
    /// The owner of the directory's files.
    #[must_use]
    pub const fn identity(&self) -> Identity {
        Identity { cluster_id: self.cluster_id, node_id: self.node_id, epoch: self.epoch }
    }

    /// Reads the record of the directory on `disk`; `None` if the directory is new. The returned
    /// record is durable.
    ///
    /// # Errors
    /// [`NodeRecordError`].
    pub async fn load(disk: &Arc<dyn Disk>) -> Result<Option<Self>, NodeRecordError> {
        let disk = RetryingDisk::over(Arc::clone(disk));
        let failed = |action| move |source| NodeRecordError::Read { action, source };
        let names = disk.list().await.map_err(failed(FileAction::LookFor))?;
        if !names.iter().any(|name| name == NODE_RECORD_FILE) {
            return match names.into_iter().find(|name| belongs_to_a_node(name)) {
                Some(found) => Err(NodeRecordError::Missing { found }),
                None => Ok(None),
            };
        }
        let file = disk.open(NODE_RECORD_FILE).await.map_err(failed(FileAction::Open))?;
        let read = disk.read_at(file, 0, record_file::BODY_AT + BODY_LEN_MAX + 1).await;
        drop(disk.close(file));
        let directory = Self::from_bytes(&read.map_err(failed(FileAction::Read))?)?;
        // The content was synced before the file got its name, but the name may not be durable yet.
        disk.sync_directory().await.map_err(failed(FileAction::Sync))?;
        Ok(Some(directory))
    }

    /// Writes the record of a directory that enters its cluster. An empty vote is written first, so
    /// that a member without one is known to have lost it.
    ///
    /// # Errors
    /// As [`Self::save`].
    pub async fn save_as_member(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        let disk = RetryingDisk::over(Arc::clone(disk));
        let inventory = FileInventory::of(disk.list().await?);
        if inventory.segments.is_empty() {
            for name in &inventory.leftovers {
                disk.remove(name).await?;
            }
            // After a crash from here on, the directory can still enter any cluster.
            let owner = Identity { cluster_id: 0, node_id: self.node_id, epoch: 0 };
            let number = inventory.votes.last().map_or(1, |newest| newest + 1);
            VoteFile::create(&disk, &owner, number, &VoteRecord::NONE).await?.close();
            disk.sync_directory().await?;
        }
        self.save(&disk).await
    }

    /// Checks that the directory of a member has a vote.
    ///
    /// # Errors
    /// [`OpenError::Missing`] if not: its node does not know what it has promised.
    pub async fn require_vote(disk: &Arc<dyn Disk>) -> Result<(), OpenError> {
        let names = list_files(&RetryingDisk::over(Arc::clone(disk))).await?;
        if names.iter().any(|name| vote_number(name).is_some()) {
            return Ok(());
        }
        Err(OpenError::Missing { missing: "vote", present: "the record of a member" })
    }

    /// The record of the node `name` according to the header of its vote; `None` if the file
    /// `secret` names another owner. A directory with neither secret nor record was never finished.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn derive(disk: &Arc<dyn Disk>, name: &str) -> io::Result<Option<Self>> {
        let inventory = FileInventory::of(disk.list().await?);
        let Some(number) = inventory.votes.last() else { return Ok(None) };
        let file = disk.open(&vote_name(*number)).await?;
        let read = disk.read_at(file, 0, FILE_HEADER_LEN);
        drop(disk.close(file));
        let Ok(FileHeader { cluster_id, node_id, epoch, .. }) =
            FileHeader::from_bytes(&read.await?, FileKind::Vote, VOTE_FORMAT)
        else {
            return Ok(None);
        };
        let has_record = disk.list().await?.iter().any(|name| name == NODE_RECORD_FILE);
        let is_confirmed = match PeerSecret::owner(disk).await? {
            Some(owner) => owner == Identity { cluster_id, node_id, epoch },
            None => has_record && cluster_id != 0,
        };
        let name = name.to_owned();
        Ok(is_confirmed.then_some(Self { node_id, cluster_id, epoch, name, removed: false }))
    }

    /// Writes the record; it is durable when this returns.
    ///
    /// # Errors
    /// The error of the disk; the previous record may then still be in effect.
    ///
    /// # Panics
    /// If the name is longer than [`NODE_NAME_BYTES_MAX`].
    pub async fn save(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        record_file::replace(disk, NODE_RECORD_FILE, self.to_bytes()).await
    }

    fn to_bytes(&self) -> Bytes {
        assert!(
            self.name.len() <= NODE_NAME_BYTES_MAX,
            "a node's name has at most {NODE_NAME_BYTES_MAX} bytes"
        );
        let header = self.identity().header(FileKind::NodeRecord, DIRECTORY_FORMAT);
        let body = NodeRecordBody { name: self.name.clone(), removed: self.removed };
        let body = mainstay_codec::encode(&body).expect("a string and a flag have known lengths");
        record_file::to_bytes(&header, &body)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, NodeRecordError> {
        let header = FileHeader::from_bytes(bytes, FileKind::NodeRecord, DIRECTORY_FORMAT)
            .map_err(NodeRecordError::Header)?;
        let body = record_file::body(bytes).ok_or(NodeRecordError::Damaged)?;
        let body: NodeRecordBody = mainstay_codec::decode(body, BODY_LEN_MAX)
            .map_err(|_malformed| NodeRecordError::Damaged)?;
        Ok(Self {
            node_id: header.node_id,
            cluster_id: header.cluster_id,
            epoch: header.epoch,
            name: body.name,
            removed: body.removed,
        })
    }
}

/// Whether the file can only come from a node that had a record.
fn belongs_to_a_node(name: &str) -> bool {
    segment_id(name).is_some() || vote_number(name).is_some() || snapshot_number(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> NodeRecord {
        NodeRecord { node_id: 3, cluster_id: 7, epoch: 1, name: "a".to_owned(), removed: false }
    }

    #[test]
    fn golden_bytes_of_a_directory_record() {
        let bytes = directory().to_bytes();
        assert_eq!(&bytes[..14], b"MAINSTAYFOLD\x01\x00");
        assert_eq!(bytes[64..68], [3, 0, 0, 0]);
        assert_eq!(bytes[72..], [1, b'a', 0]);
        assert_eq!(NodeRecord::from_bytes(&bytes).expect("reads"), directory());
    }

    #[test]
    fn every_flipped_bit_and_every_prefix_is_refused() {
        let bytes = directory().to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(NodeRecord::from_bytes(&damaged).is_err(), "bit {bit} was not noticed");
        }
        for end in 0..bytes.len() {
            assert!(NodeRecord::from_bytes(&bytes[..end]).is_err(), "prefix of {end} bytes");
        }
    }
}
