//! The file `secret`: what this node knows of the secret by which the members of its cluster
//! recognise each other.
//!
//! A secret that cannot be read counts as unknown: the leader sends it again, so a damaged file
//! must not keep the node from starting. One of another cluster or epoch is ignored for the same
//! reason.

use std::{fmt, io, sync::Arc};

use mainstay_codec::{FileHeader, FileKind};
use mainstay_world::Disk;
use serde::{Deserialize, Serialize};

use crate::{
    disk::{record_file, retrying_disk::RetryingDisk},
    identity::Identity,
};

/// The newest format of the file that this program can read; it writes this format.
const FORMAT: u16 = 1;
/// The name of the file with the secret.
pub const FILE_NAME: &str = "secret";
const BODY_LEN_MAX: usize = 64;

/// The record in the file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerSecret {
    /// The newest term whose leader this node promised to follow in choosing the secret.
    pub promised: u64,
    /// The secret, and the term of the leader that proposed it.
    pub accepted: Option<(u64, [u8; 32])>,
    /// Whether all members have it, so that everybody has to prove it.
    pub in_force: bool,
}

impl fmt::Debug for PeerSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("PeerSecret")
            .field("promised", &self.promised)
            .field("accepted", &self.accepted.map(|(term, _secret)| term))
            .field("in_force", &self.in_force)
            .finish()
    }
}

impl PeerSecret {
    /// Reads the file; `None` if there is none that can be used.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn load(disk: &Arc<dyn Disk>, identity: &Identity) -> io::Result<Option<Self>> {
        Ok(Self::read(disk).await?.and_then(|bytes| Self::from_bytes(&bytes, identity)))
    }

    /// The node that has written the file; `None` if there is none that can be used.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn owner(disk: &Arc<dyn Disk>) -> io::Result<Option<Identity>> {
        Ok(Self::read(disk).await?.and_then(|bytes| {
            let header = FileHeader::from_bytes(&bytes, FileKind::PeerSecret, FORMAT).ok()?;
            let identity = Identity::of(&header);
            Self::from_bytes(&bytes, &identity).map(|_secret| identity)
        }))
    }

    async fn read(disk: &Arc<dyn Disk>) -> io::Result<Option<bytes::Bytes>> {
        let disk = RetryingDisk::over(Arc::clone(disk));
        let file = match disk.open(FILE_NAME).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        disk.bypass_cache(file);
        let read = disk.read_at(file, 0, record_file::BODY_AT + BODY_LEN_MAX + 1).await;
        drop(disk.close(file));
        read.map(Some)
    }

    /// Writes the file; it is durable when this returns.
    ///
    /// # Errors
    /// The error of the disk; the previous record may then still be in effect.
    pub async fn save(&self, disk: &Arc<dyn Disk>, identity: &Identity) -> io::Result<()> {
        record_file::replace(disk, FILE_NAME, self.to_bytes(identity)).await
    }

    fn to_bytes(self, identity: &Identity) -> bytes::Bytes {
        let body = mainstay_codec::encode(&self).expect("its fields have known lengths");
        record_file::to_bytes(&identity.header(FileKind::PeerSecret, FORMAT), &body)
    }

    fn from_bytes(bytes: &[u8], identity: &Identity) -> Option<Self> {
        let header = FileHeader::from_bytes(bytes, FileKind::PeerSecret, FORMAT).ok()?;
        let is_own = header == identity.header(FileKind::PeerSecret, header.format);
        let body = record_file::body(bytes).filter(|_body| is_own)?;
        mainstay_codec::decode(body, BODY_LEN_MAX).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: Identity = Identity { cluster_id: 7, node_id: 3, epoch: 1 };

    fn secret() -> PeerSecret {
        PeerSecret { promised: 5, accepted: Some((4, [0xa5; 32])), in_force: true }
    }

    #[test]
    fn golden_bytes_of_a_secret() {
        let bytes = secret().to_bytes(&IDENTITY);
        assert_eq!(&bytes[..14], b"MAINSTAYPEER\x01\x00");
        assert_eq!(bytes[64..68], [36, 0, 0, 0]);
        assert_eq!(bytes[72..], [&[5, 1, 4][..], &[0xa5; 32], &[1]].concat());
        assert_eq!(PeerSecret::from_bytes(&bytes, &IDENTITY), Some(secret()));
    }

    #[test]
    fn a_damaged_or_foreign_file_is_treated_as_missing() {
        let bytes = secret().to_bytes(&IDENTITY);
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(PeerSecret::from_bytes(&damaged, &IDENTITY), None, "bit {bit}");
        }
        for end in 0..bytes.len() {
            assert_eq!(PeerSecret::from_bytes(&bytes[..end], &IDENTITY), None, "{end} bytes");
        }
        for other in [Identity { cluster_id: 8, ..IDENTITY }, Identity { epoch: 2, ..IDENTITY }] {
            assert_eq!(PeerSecret::from_bytes(&bytes, &other), None);
        }
    }

    #[test]
    fn the_secret_is_not_shown() {
        assert!(!format!("{:?}", secret()).contains("165"));
    }
}
