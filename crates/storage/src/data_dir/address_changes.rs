//! The file `addresses`: new peer addresses of members, which the cluster has not stored yet.
//!
//! It exists only until the cluster has. Its header names no node, since it outlasts the node id if
//! the directory is rebuilt.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_codec::{FileHeader, FileKind};
use mainstay_world::Disk;
use serde::{Deserialize, Serialize};

use crate::{disk::record_file, identity::Identity};

/// The newest format of the file that this program can read; it writes this format.
const FORMAT: u16 = 1;
/// The name of the file with the new addresses.
pub const FILE_NAME: &str = "addresses";
const BODY_LEN_MAX: usize = 64 * 1024;

/// A member that is at another peer address than the one in its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    /// The member.
    pub node_id: u64,
    /// The address in its record.
    pub from: String,
    /// Where it is now.
    pub to: String,
}

impl AddressChange {
    /// Reads the changes; there are none if the file is missing, or of another cluster or epoch.
    ///
    /// # Errors
    /// The error of the disk; `InvalidData` if the file is damaged or of a newer format.
    pub async fn load_all(disk: &Arc<dyn Disk>, identity: &Identity) -> io::Result<Vec<Self>> {
        let Some(bytes) = record_file::read(disk, FILE_NAME, BODY_LEN_MAX).await? else {
            return Ok(Vec::new());
        };
        from_bytes(&bytes, identity)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is damaged"))
    }

    /// Replaces the file, or removes it if there are no changes; durable when this returns.
    ///
    /// # Errors
    /// The error of the disk; the previous changes may then still be in effect.
    pub async fn save_all(
        changes: &[Self],
        disk: &Arc<dyn Disk>,
        identity: &Identity,
    ) -> io::Result<()> {
        if !changes.is_empty() {
            return record_file::replace(disk, FILE_NAME, to_bytes(changes, identity)).await;
        }
        match disk.remove(FILE_NAME).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => disk.sync_directory().await,
        }
    }
}

fn header(identity: &Identity) -> FileHeader {
    Identity { node_id: 0, ..*identity }.header(FileKind::AddressChanges, FORMAT)
}

fn to_bytes(changes: &[AddressChange], identity: &Identity) -> Bytes {
    let body = mainstay_codec::encode(&changes).expect("its fields have known lengths");
    record_file::to_bytes(&header(identity), &body)
}

fn from_bytes(bytes: &[u8], identity: &Identity) -> Option<Vec<AddressChange>> {
    let found = FileHeader::from_bytes(bytes, FileKind::AddressChanges, FORMAT).ok()?;
    let changes = mainstay_codec::decode(record_file::body(bytes)?, BODY_LEN_MAX).ok()?;
    Some(if found == header(identity) { changes } else { Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_addresses_have_golden_bytes_and_count_only_whole_and_in_their_cluster() {
        let own = Identity { cluster_id: 7, node_id: 3, epoch: 1 };
        let changes = vec![AddressChange { node_id: 4, from: "a:1".into(), to: "b:2".into() }];
        let bytes = to_bytes(&changes, &own);
        assert_eq!(&bytes[..14], b"MAINSTAYADDR\x01\x00");
        assert_eq!(&bytes[72..], b"\x01\x04\x03a:1\x03b:2");
        assert_eq!(from_bytes(&bytes, &Identity { node_id: 9, ..own }), Some(changes));
        for other in [Identity { cluster_id: 8, ..own }, Identity { epoch: 2, ..own }] {
            assert_eq!(from_bytes(&bytes, &other), Some(Vec::new()));
        }
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert_eq!(from_bytes(&damaged, &own), None, "byte {at}");
            assert_eq!(from_bytes(&bytes[..at], &own), None, "{at} bytes");
        }
    }
}
