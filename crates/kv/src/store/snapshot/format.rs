//! The format of a snapshot of the store.
//!
//! A snapshot is a sequence of chunks. Each of them is, little endian:
//!
//! ```text
//! 0   CRC32C of everything behind it    u32
//! 4   number of the chunk, from 0       u32
//! 8   kind                              u8
//! 9   rows, each a length as u32 and that many bytes of codec
//! ```
//!
//! The first chunk holds one row, a [`SnapshotHeader`] with the expected totals. During an import,
//! a chunk with its source follows, and the format is 2 instead of 1. A site that has changed, and
//! users and roles if there ever were any, follow and make the format 3; the rules of a pair and
//! the recorded losses, between these two, make it 4. Then come leases by id, their owners,
//! sessions by id, their owners, their outcomes, idempotency keys by sequence, and versions by
//! position. Owners of leases, and revocations among the users and roles, make the format 5. The origin
//! of a restored cluster, after the site, the verifiers of tokens and stored limits make it 6. The
//! last chunk is empty and marks the snapshot as complete. Storage of the chunks, and the file
//! header, are the caller's concern.
//!
//! A store with cold values writes its versions in chunks of another kind, see `stored_chunk`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Settings, key::Key, lease::LeaseOwner, version_log::version::VersionPosition};

/// The newest snapshot format that this version writes and reads.
pub const SNAPSHOT_FORMAT: u16 = 6;

/// Length of a chunk's header.
pub(crate) const CHUNK_HEADER_LEN: usize = 9;

/// Length of the checksum, the first field of the header.
pub(crate) const CHECKSUM_LEN: usize = 4;

/// Length of a row's header.
pub(crate) const ROW_HEADER_LEN: usize = 4;

/// The most of its budget for which a chunk reserves memory at once.
const RESERVED_BYTES_MAX: usize = 64 * 1024;

/// What a chunk holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum SnapshotChunkKind {
    #[default]
    Header = 0,
    Leases = 1,
    Sessions = 2,
    SessionOutcomes = 3,
    IdempotencyKeys = 4,
    Versions = 5,
    End = 6,
    /// Follows the header.
    Import = 7,
    /// Users and roles.
    Auth = 8,
    /// Follows the sessions.
    SessionOwners = 9,
    /// Precedes users and roles.
    Site = 10,
    /// In the place of `Versions`, in a node's own snapshot only.
    StoredVersions = 11,
    /// Follows the site and the origin.
    Pair = 12,
    /// Follows the rules of the pair.
    Losses = 13,
    /// Follows the leases.
    LeaseOwners = 14,
    /// Follows the site.
    Origin = 15,
}

impl SnapshotChunkKind {
    /// Whether a snapshot has at most one chunk of this kind.
    pub(crate) const fn is_single(self) -> bool {
        use SnapshotChunkKind::{End, Header, Import, Losses, Origin, Pair, Site};
        matches!(self, Header | Import | Site | Origin | Pair | Losses | End)
    }
}

/// The kinds of chunks, in the order in which they must appear.
pub(crate) const CHUNK_ORDER: [SnapshotChunkKind; 15] = [
    SnapshotChunkKind::Header,
    SnapshotChunkKind::Import,
    SnapshotChunkKind::Site,
    SnapshotChunkKind::Origin,
    SnapshotChunkKind::Pair,
    SnapshotChunkKind::Losses,
    SnapshotChunkKind::Auth,
    SnapshotChunkKind::Leases,
    SnapshotChunkKind::LeaseOwners,
    SnapshotChunkKind::Sessions,
    SnapshotChunkKind::SessionOwners,
    SnapshotChunkKind::SessionOutcomes,
    SnapshotChunkKind::IdempotencyKeys,
    SnapshotChunkKind::Versions,
    SnapshotChunkKind::End,
];

/// The first chunk: the scalar state, and the hash that the whole state must have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) format: u16,
    pub(crate) sequence: u64,
    pub(crate) revision: u64,
    pub(crate) compact_revision: u64,
    pub(crate) sweep: Option<VersionPosition>,
    pub(crate) clock_ms: u64,
    pub(crate) wall_ms: u64,
    pub(crate) settings: Settings,
    pub(crate) hash: u128,
}

/// The running import.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ImportRow {
    pub(crate) source: u64,
}

/// A lease; its keys are derived from the versions.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LeaseRow {
    pub(crate) id: u64,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline_ms: u64,
}

/// The user that has granted a lease.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LeaseOwnerRow {
    pub(crate) lease: u64,
    pub(crate) owner: LeaseOwner,
}

/// A session without its outcomes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SessionRow {
    pub(crate) id: u64,
    pub(crate) last_write_ms: u64,
    pub(crate) lowest_awaited: u64,
}

/// The user that owns a session.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SessionOwnerRow<S> {
    pub(crate) session: u64,
    pub(crate) owner: S,
}

/// An outcome of a session; `K` is a kept outcome, or a reference to one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SessionOutcomeRow<K> {
    pub(crate) session: u64,
    pub(crate) number: u64,
    pub(crate) kept: K,
}

/// An idempotency key; its sequence is that of the outcome.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IdempotencyRow<K> {
    pub(crate) key: Key,
    pub(crate) applied_ms: u64,
    pub(crate) kept: K,
}

/// A chunk under construction.
pub(crate) struct ChunkWriter {
    bytes: Vec<u8>,
    budget: usize,
}

impl ChunkWriter {
    pub(crate) fn new(number: u32, kind: SnapshotChunkKind, budget: usize) -> Self {
        let mut bytes = vec![0; CHECKSUM_LEN];
        bytes.extend(number.to_le_bytes());
        bytes.push(kind as u8);
        Self { bytes, budget }
    }

    /// Writes rows until the budget is used up, and reports the position of each; `None` if there
    /// are no rows.
    pub(crate) fn rows<P, R: Serialize>(
        mut self,
        rows: impl Iterator<Item = (P, R)>,
        mut written: impl FnMut(P),
    ) -> Option<Bytes> {
        let mut rows = rows.peekable();
        rows.peek()?;
        // The last row exceeds the budget.
        self.bytes.reserve(self.budget.min(RESERVED_BYTES_MAX) * 5 / 4);
        for (place, row) in rows {
            self.push(&row);
            written(place);
            if self.bytes.len() >= self.budget {
                break;
            }
        }
        Some(self.finish())
    }

    /// The chunk with this one row; `None` without a row.
    pub(crate) fn only_row<R: Serialize>(mut self, row: Option<R>) -> Option<Bytes> {
        self.push(&row?);
        Some(self.finish())
    }

    pub(crate) fn push<R: Serialize>(&mut self, row: &R) {
        let at = self.bytes.len();
        self.bytes.extend([0; ROW_HEADER_LEN]);
        mainstay_codec::encode_into(row, &mut self.bytes)
            .expect("the store's types have no sequences of unknown length");
        let len = u32::try_from(self.bytes.len() - at - ROW_HEADER_LEN)
            .expect("a row is bounded by the limits on keys, values and responses");
        self.bytes[at..at + ROW_HEADER_LEN].copy_from_slice(&len.to_le_bytes());
    }

    pub(crate) fn finish(mut self) -> Bytes {
        let checksum = mainstay_codec::checksum(0, &self.bytes[CHECKSUM_LEN..]);
        self.bytes[..CHECKSUM_LEN].copy_from_slice(&checksum.to_le_bytes());
        Bytes::from(self.bytes)
    }
}
