//! The metadata of a snapshot, as it is stored in its file and sent before its chunks.

use std::{collections::BTreeSet, io};

use bytes::Bytes;
use mainstay_storage::LogPosition;
use serde::{Deserialize, Serialize};

use crate::{log_id::LogId, membership::StoredMembership};

/// The largest meta record of a snapshot in bytes.
const SNAPSHOT_META_BYTES_MAX: usize = 1024 * 1024;

/// The format of a snapshot's metadata.
const SNAPSHOT_HEADER_FORMAT: u16 = 1;

/// A snapshot's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// [`SNAPSHOT_HEADER_FORMAT`].
    format: u16,
    /// The last entry in it.
    pub last: Option<LogId>,
    /// The members as of that entry.
    pub members: StoredMembership,
    /// Nodes that were members once and are not any more.
    pub removed: BTreeSet<u64>,
}

impl SnapshotHeader {
    /// A header of the present format.
    pub const fn new(
        last: Option<LogId>,
        members: StoredMembership,
        removed: BTreeSet<u64>,
    ) -> Self {
        Self { format: SNAPSHOT_HEADER_FORMAT, last, members, removed }
    }

    /// The position of the last entry in the snapshot.
    pub fn last_position(&self) -> Option<LogPosition> {
        self.last.map(Into::into)
    }

    /// Decodes a header; one of another format is refused.
    pub fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let header: Self =
            mainstay_codec::decode(bytes, SNAPSHOT_META_BYTES_MAX).map_err(io::Error::other)?;
        if header.format == SNAPSHOT_HEADER_FORMAT {
            Ok(header)
        } else {
            let format = header.format;
            Err(io::Error::other(format!(
                "the snapshot's members are written in format {format}, this version knows \
                 {SNAPSHOT_HEADER_FORMAT}; run a newer version of mainstay"
            )))
        }
    }

    /// Encodes the header.
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        mainstay_codec::encode(self).map(Bytes::from).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{member_record::MemberRecord, membership::Membership};

    fn header() -> SnapshotHeader {
        let record = MemberRecord {
            name: "a".to_owned(),
            directory_id: 7,
            peer_address: "h:1".to_owned(),
            ..MemberRecord::default()
        };
        let at = |index| Some(LogId { term: 3, index });
        let voters = vec![BTreeSet::from([7])];
        let membership = Membership::new(voters, BTreeMap::from([(7, record)]))
            .expect("every voter has a record");
        SnapshotHeader::new(
            at(9),
            StoredMembership { entry: at(2), membership },
            BTreeSet::from([5]),
        )
    }

    #[test]
    fn snapshot_metadata_has_golden_bytes_and_round_trips() {
        let bytes = header().to_bytes().expect("encodes");
        // Format; the last entry's term and index; the entry of the members, a set of one voter,
        // and one record of id, name, directory, address and four empty texts; the removed nodes.
        let golden = [
            &[1][..],
            &[1, 3, 9],
            &[1, 3, 2, 1, 1, 7, 1, 7, 1, b'a', 7, 3, b'h', b':', b'1', 0, 0, 0, 0],
            &[1, 5],
        ]
        .concat();
        assert_eq!(&bytes[..], golden);
        assert_eq!(SnapshotHeader::from_bytes(&golden).expect("reads"), header());
    }

    #[test]
    fn metadata_that_is_truncated_or_of_a_later_format_is_refused_with_an_explanation() {
        let later = SnapshotHeader { format: SNAPSHOT_HEADER_FORMAT + 1, ..header() };
        let bytes = later.to_bytes().expect("encodes");
        let refusal = SnapshotHeader::from_bytes(&bytes).expect_err("unknown").to_string();
        assert!(refusal.contains("run a newer version of mainstay"), "{refusal}");
        for len in 0..bytes.len() {
            assert!(SnapshotHeader::from_bytes(&bytes[..len]).is_err(), "{len} bytes");
        }
    }
}
