//! The file `repairs`: one record of the layers above about the repairs of this directory.
//!
//! It exists only after a repair was attempted. Its header names no node, since it outlasts the node
//! id if the directory is rebuilt.

use std::{io, sync::Arc};

use mainstay_codec::{FileHeader, FileKind};
use mainstay_world::Disk;

use crate::{disk::record_file, identity::Identity};

/// The newest format of the file that this program can read; it writes this format.
const FORMAT: u16 = 1;
pub(crate) const FILE_NAME: &str = "repairs";

/// The size limit of the record in bytes.
pub const REPAIR_RECORD_BYTES_MAX: usize = 64 * 1024;

/// Reads the record; `None` if there is no such file.
///
/// # Errors
/// The error of the disk; `InvalidData` if the file is damaged.
pub async fn load_repair_record(disk: &Arc<dyn Disk>) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = record_file::read(disk, FILE_NAME, REPAIR_RECORD_BYTES_MAX).await? else {
        return Ok(None);
    };
    let header = FileHeader::from_bytes(&bytes, FileKind::RepairRecord, FORMAT).ok();
    let body = header.and_then(|_header| record_file::body(&bytes));
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file repairs is damaged");
    body.map(|body| Some(body.to_vec())).ok_or_else(damaged)
}

/// Replaces the record; it is durable when this returns.
///
/// # Errors
/// The error of the disk; the previous record may then still be in effect.
pub async fn save_repair_record(disk: &Arc<dyn Disk>, body: &[u8]) -> io::Result<()> {
    if body.len() > REPAIR_RECORD_BYTES_MAX {
        return Err(io::Error::other("the record of repairs is too large"));
    }
    let nobody = Identity { cluster_id: 0, node_id: 0, epoch: 0 };
    let header = nobody.header(FileKind::RepairRecord, FORMAT);
    record_file::replace(disk, FILE_NAME, record_file::to_bytes(&header, body)).await
}

#[cfg(test)]
mod tests {
    use mainstay_world::RealDisk;

    use super::*;

    #[tokio::test]
    async fn the_file_has_golden_bytes_and_every_flipped_byte_is_noticed() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "log").expect("a thread"));
        assert_eq!(load_repair_record(&disk).await.expect("looks"), None);
        save_repair_record(&disk, b"abc").await.expect("writes");
        assert_eq!(load_repair_record(&disk).await.expect("reads"), Some(b"abc".to_vec()));
        let path = directory.path().join(FILE_NAME);
        let bytes = std::fs::read(&path).expect("is there");
        assert_eq!((&bytes[..14], &bytes[72..]), (&b"MAINSTAYRPRS\x01\x00"[..], &b"abc"[..]));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).expect("writes");
            assert!(load_repair_record(&disk).await.is_err(), "byte {at}");
        }
    }
}
