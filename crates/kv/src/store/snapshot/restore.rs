//! Building a store from the chunks of a snapshot.
//!
//! All input is validated: the checksum and number of each chunk, every row before it is used, and
//! at the end the hash of the restored state against the one in the snapshot's header. Invalid
//! bytes return an error; they never cause a panic or an incorrect store.

pub(crate) mod history;
pub(crate) mod measure;

use std::sync::Arc;

use bytes::Buf;
use mainstay_codec::DecodeError;
use serde::de::DeserializeOwned;

use crate::{
    Site,
    cold::{ColdValue, StoredValue, ValueReference},
    index::arena::KEY_LEN_MAX,
    key::Key,
    session::cached_outcome::CachedOutcome,
    store::{
        Store,
        snapshot::{
            format::{
                CHECKSUM_LEN, CHUNK_HEADER_LEN, CHUNK_ORDER, IdempotencyRow, ImportRow,
                LeaseOwnerRow, LeaseRow, ROW_HEADER_LEN, SNAPSHOT_FORMAT, SessionOutcomeRow,
                SessionOwnerRow, SessionRow, SnapshotChunkKind, SnapshotHeader,
            },
            value_place::ValuePlace,
        },
        value_placement::ValuePlacement,
    },
    version_log::version::{Version, VersionPosition, VersionRef},
};

/// An upper bound for sequence and revision; counting on from here cannot overflow.
const COUNT_MAX: u64 = u64::MAX / 2;

/// A store being built from a snapshot; see [`Store::snapshot_next`].
#[derive(Debug, Default)]
pub struct StoreRestorer {
    pub(crate) store: Store,
    header: Option<SnapshotHeader>,
    /// The number of the next chunk.
    next_chunk: u32,
    /// The kind of the last chunk; kinds must be in order.
    kind: SnapshotChunkKind,
    last_position: VersionPosition,
    scratch: Vec<u8>,
}

/// The position and hash of the state, as the snapshot's header declares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The store's sequence.
    pub sequence: u64,
    /// The store's revision.
    pub revision: u64,
    /// The leader's wall clock at the newest entry, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The hash of the state.
    pub hash: u128,
    /// The replicated format of the state.
    pub format: u64,
}

/// Bytes that are not the next chunk of a snapshot, or an incomplete snapshot. The restore cannot
/// continue: fetch the snapshot again, or another one.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Shorter than a chunk's header.
    #[error("{len} bytes are too few for a chunk of a snapshot")]
    Short {
        /// Bytes found.
        len: usize,
    },
    /// The checksum does not match.
    #[error(
        "chunk {number} of the snapshot is damaged: checksum {found:#010x}, computed {computed:#010x}"
    )]
    Checksum {
        /// The number that was expected.
        number: u32,
        /// The checksum that the chunk carries.
        found: u32,
        /// The checksum of its bytes.
        computed: u32,
    },
    /// A chunk out of order.
    #[error("chunk {found} of the snapshot came where chunk {expected} was due")]
    Order {
        /// The number that was expected.
        expected: u32,
        /// The number found.
        found: u32,
    },
    /// A chunk of an unexpected kind.
    #[error("chunk {number} of the snapshot has kind {kind}, which does not belong there")]
    Kind {
        /// The chunk.
        number: u32,
        /// Its kind.
        kind: u8,
    },
    /// Written by a newer version.
    #[error("snapshot format {found} is newer than this program knows ({SNAPSHOT_FORMAT})")]
    NewerFormat {
        /// The snapshot's format.
        found: u16,
    },
    /// A row that cannot be decoded.
    #[error("chunk {number} of the snapshot holds a malformed row")]
    Malformed {
        /// The chunk.
        number: u32,
        /// The error of the codec.
        #[source]
        source: DecodeError,
    },
    /// A row that is truncated or inconsistent with earlier ones.
    #[error("chunk {number} of the snapshot holds a row that cannot be: {what}")]
    Contradiction {
        /// The chunk.
        number: u32,
        /// What is wrong.
        what: &'static str,
    },
    /// The last chunk is missing.
    #[error("the snapshot ends after {chunks} chunks, before its last")]
    Incomplete {
        /// Chunks seen.
        chunks: u32,
    },
    /// The hash of the restored state differs from the one in the header.
    #[error("the snapshot's state has hash {computed:032x}, its header says {stated:032x}")]
    Hash {
        /// The hash in the header.
        stated: u128,
        /// The hash of the restored state.
        computed: u128,
    },
}

impl StoreRestorer {
    /// A restore that expects the first chunk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next chunk, exactly as [`Store::snapshot_next`] returned it.
    ///
    /// # Errors
    /// [`RestoreError`], after which the restore cannot continue.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.push_stored(chunk, |_reference| None)
    }

    /// As [`Self::push`], for a node's own snapshot: `resolve` returns the cold value for a reference,
    /// if the node has its file.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn push_stored(
        &mut self,
        chunk: &[u8],
        resolve: impl Fn(&ValueReference) -> Option<ColdValue>,
    ) -> Result<(), RestoreError> {
        let number = self.next_chunk;
        let (kind, mut rows) = RowReader::of(chunk, Some(number))?;
        let is_stored = kind == SnapshotChunkKind::StoredVersions as u8;
        let kind =
            self.next_kind(if is_stored { SnapshotChunkKind::Versions as u8 } else { kind })?;
        if self.kind == SnapshotChunkKind::Auth && kind != SnapshotChunkKind::Auth {
            // Before the versions, so that they are counted as they arrive.
            self.store.track_limited_roles();
        }
        self.kind = kind;
        self.next_chunk += 1;
        while let Some(row) = rows.next()? {
            let what = match kind {
                SnapshotChunkKind::Header => self.header(rows.decode(row)?)?,
                SnapshotChunkKind::Import => self.import(rows.decode(row)?),
                SnapshotChunkKind::Site => {
                    self.store.site = Arc::new(rows.decode(row)?);
                    Ok(())
                }
                SnapshotChunkKind::Origin => {
                    self.store.origin = Some(rows.decode(row)?);
                    Ok(())
                }
                SnapshotChunkKind::Pair => {
                    self.store.set_pair(Some(rows.decode(row)?));
                    Ok(())
                }
                SnapshotChunkKind::Losses => {
                    self.store.set_losses(rows.decode(row)?);
                    Ok(())
                }
                SnapshotChunkKind::Auth => self.store.auth.restore(rows.decode(row)?),
                SnapshotChunkKind::Leases => self.lease(rows.decode(row)?),
                SnapshotChunkKind::LeaseOwners => self.lease_owner(rows.decode(row)?),
                SnapshotChunkKind::Sessions => self.session(rows.decode(row)?),
                SnapshotChunkKind::SessionOwners => self.session_owner(&rows.decode(row)?),
                SnapshotChunkKind::SessionOutcomes => self.session_outcome(rows.decode(row)?),
                SnapshotChunkKind::IdempotencyKeys => self.idempotency_key(rows.decode(row)?),
                SnapshotChunkKind::Versions if !is_stored => self.version(rows.decode(row)?),
                SnapshotChunkKind::Versions | SnapshotChunkKind::StoredVersions => {
                    self.stored_version(rows.decode(row)?, &resolve)
                }
                SnapshotChunkKind::End => Err("the last chunk has no rows"),
            };
            what.map_err(|what| RestoreError::Contradiction { number, what })?;
        }
        if kind == SnapshotChunkKind::Header && self.header.is_none() {
            let what = "the first chunk has no header";
            return Err(RestoreError::Contradiction { number, what });
        }
        Ok(())
    }

    /// The position that the snapshot's header declares; known after the first chunk, and verified
    /// only if [`finish`](Self::finish) succeeds.
    #[must_use]
    pub fn stated(&self) -> Option<SnapshotPosition> {
        let SnapshotHeader { sequence, revision, wall_ms, hash, ref settings, .. } =
            *self.header.as_ref()?;
        Some(SnapshotPosition { sequence, revision, wall_ms, hash, format: settings.format })
    }

    /// Access to move out the values that were restored so far.
    pub const fn placement(&mut self) -> ValuePlacement<'_> {
        self.store.placement()
    }

    /// Whether the last chunk was pushed.
    pub(crate) fn is_complete(&self) -> bool {
        self.kind == SnapshotChunkKind::End
    }

    /// The restored store, if it is complete and has the expected hash.
    ///
    /// # Errors
    /// [`RestoreError`]; the snapshot cannot be used.
    pub fn finish(self) -> Result<Store, RestoreError> {
        let incomplete = RestoreError::Incomplete { chunks: self.next_chunk };
        let Some(header) = self.header.filter(|_| self.kind == SnapshotChunkKind::End) else {
            return Err(incomplete);
        };
        let (stated, computed) = (header.hash, self.store.hash());
        if stated != computed {
            return Err(RestoreError::Hash { stated, computed });
        }
        Ok(self.store)
    }

    /// The site of the snapshot, which is among its first three chunks.
    #[must_use]
    pub fn site(&self) -> &Site {
        &self.store.site
    }

    fn next_kind(&self, kind: u8) -> Result<SnapshotChunkKind, RestoreError> {
        let first = self.next_chunk == 0;
        let ended = !first && self.kind == SnapshotChunkKind::End;
        let rank = |kind: u8| CHUNK_ORDER.iter().position(|known| *known as u8 == kind);
        let rank_before = rank(self.kind as u8);
        rank(kind)
            .filter(|rank| Some(*rank) >= rank_before && !ended)
            .map(|rank| CHUNK_ORDER[rank])
            .filter(|kind| first == (*kind == SnapshotChunkKind::Header))
            .ok_or(RestoreError::Kind { number: self.next_chunk, kind })
    }

    fn header(&mut self, header: SnapshotHeader) -> Result<Result<(), &'static str>, RestoreError> {
        if header.format > SNAPSHOT_FORMAT {
            return Err(RestoreError::NewerFormat { found: header.format });
        }
        if self.header.is_some() {
            return Ok(Err("there is a second header"));
        }
        if header.settings.check().is_err() {
            return Ok(Err("its settings contradict themselves"));
        }
        if header.compact_revision > header.revision {
            return Ok(Err("its revisions contradict each other"));
        }
        if header.sequence > COUNT_MAX || header.revision > COUNT_MAX {
            return Ok(Err("it counts further than any store can have come"));
        }
        self.store.keyspace.revision = header.revision;
        self.store.keyspace.compact_revision = header.compact_revision;
        self.store.keyspace.sweep = header.sweep;
        self.store.sequence = header.sequence;
        self.store.clock_ms = header.clock_ms;
        self.store.wall_max_ms = header.wall_ms;
        self.store.wall_ms = header.wall_ms;
        self.store.set_settings(header.settings.clone());
        self.header = Some(header);
        Ok(Ok(()))
    }

    fn import(&mut self, row: ImportRow) -> Result<(), &'static str> {
        match self.store.import_source.replace(row.source) {
            None => Ok(()),
            Some(_) => Err("there are two imports"),
        }
    }

    fn lease(&mut self, row: LeaseRow) -> Result<(), &'static str> {
        if row.id == 0 || self.store.leases.contains(row.id) {
            return Err("a lease has no id of its own");
        }
        self.store.leases.insert(row.id, row.ttl_ms, row.deadline_ms);
        Ok(())
    }

    fn lease_owner(&mut self, row: LeaseOwnerRow) -> Result<(), &'static str> {
        let owned = self.store.leases.set_owner(row.lease, row.owner);
        owned.ok_or("an owner has no lease, or comes twice")
    }

    fn session(&mut self, row: SessionRow) -> Result<(), &'static str> {
        if self.store.sessions.session_from(row.id).is_some() {
            return Err("sessions do not ascend");
        }
        self.store.sessions.insert(row.id, row.last_write_ms, row.lowest_awaited);
        Ok(())
    }

    fn session_owner(&mut self, row: &SessionOwnerRow<String>) -> Result<(), &'static str> {
        let is_named = !row.owner.is_empty();
        let owned = is_named.then(|| self.store.sessions.set_owner(row.session, &row.owner));
        owned.flatten().ok_or("an owner has no session or no name, or comes twice")
    }

    fn session_outcome(
        &mut self,
        row: SessionOutcomeRow<CachedOutcome>,
    ) -> Result<(), &'static str> {
        let digest = row.kept.digest(&mut self.scratch);
        self.store
            .sessions
            .keep(row.session, row.number, row.kept, digest)
            .ok_or("an outcome has no session, or comes twice")
    }

    fn idempotency_key(&mut self, row: IdempotencyRow<CachedOutcome>) -> Result<(), &'static str> {
        if self.store.idempotency.sequence_of(&row.key).is_some() {
            return Err("an idempotency key comes twice");
        }
        let digest = row.kept.digest(&mut self.scratch);
        self.store
            .idempotency
            .keep(row.key, row.applied_ms, row.kept, digest)
            .ok_or("two idempotency keys have one sequence")
    }

    fn stored_version(
        &mut self,
        (mut version, place): (Version, ValuePlace),
        resolve: &dyn Fn(&ValueReference) -> Option<ColdValue>,
    ) -> Result<(), &'static str> {
        if let Some(reference) = place.reference() {
            let cold = resolve(&reference).filter(|cold| cold.bytes() > 0);
            let cold = cold.ok_or("a value is in a file that is not there, or beyond its end")?;
            version.value = StoredValue::Cold(cold).into();
        }
        self.version(version)
    }

    fn version(&mut self, version: Version) -> Result<(), &'static str> {
        let keyspace = &mut self.store.keyspace;
        let position = version.position();
        if position <= self.last_position || version.mod_revision > keyspace.revision {
            return Err("versions do not ascend, or lie in the future");
        }
        if version.key.len() > KEY_LEN_MAX {
            return Err("a key is longer than any may be");
        }
        if version.version > version.mod_revision {
            return Err("a version counts more writes than there were");
        }
        let is_tombstone = version.is_tombstone();
        if is_tombstone
            && (version.create_revision, version.lease, version.value.len()) != (0, 0, 0)
        {
            return Err("a deletion has a creation, a lease or a value");
        }
        self.last_position = position;
        let (lease, bytes) = (version.lease, version.logical_bytes());
        let reference = VersionRef::new(keyspace.log.next_ordinal(), is_tombstone);
        let key = version.key.as_slice();
        let previous = keyspace.index.insert(key, reference, &keyspace.log);
        let before = previous.map(|(_, before)| before);
        let lease_before = before.map_or(0, |before| before.lease);
        let replaced = before.is_some_and(|before| !before.is_tombstone());
        let links = keyspace.log.links_after(previous);
        let version = Version {
            // Versions of a key share the key's bytes.
            key: before.map_or_else(|| version.key.clone(), |before| before.key.clone()),
            ..version
        };
        let version = version.linked(links);
        let key: Key = version.key.clone();
        keyspace.live_count += u64::from(!is_tombstone);
        keyspace.live_count -= u64::from(replaced);
        keyspace.bytes += bytes;
        keyspace.log.push(version);
        // Old versions may name leases that ended long ago, so a missing lease is not an error.
        self.store.leases.detach(&key, lease_before);
        self.store.leases.attach(key, lease);
        Ok(())
    }
}

/// The rows of a chunk.
pub(super) struct RowReader<'a> {
    pub(super) number: u32,
    rest: &'a [u8],
}

impl<'a> RowReader<'a> {
    /// Verifies a chunk, which must have the number `expected` if there is one; returns its kind and
    /// its rows.
    pub(super) fn of(chunk: &'a [u8], expected: Option<u32>) -> Result<(u8, Self), RestoreError> {
        let Some((head, rest)) = chunk.split_first_chunk::<CHUNK_HEADER_LEN>() else {
            return Err(RestoreError::Short { len: chunk.len() });
        };
        let mut head = &head[..];
        let (found, stated_number, kind) = (head.get_u32_le(), head.get_u32_le(), head.get_u8());
        let number = expected.unwrap_or(stated_number);
        let computed = mainstay_codec::checksum(0, &chunk[CHECKSUM_LEN..]);
        if found != computed {
            return Err(RestoreError::Checksum { number, found, computed });
        }
        if stated_number != number {
            return Err(RestoreError::Order { expected: number, found: stated_number });
        }
        Ok((kind, Self { number, rest }))
    }

    pub(super) fn next(&mut self) -> Result<Option<&'a [u8]>, RestoreError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let row = self.rest.split_first_chunk::<ROW_HEADER_LEN>().and_then(|(len, rest)| {
            let len = usize::try_from(u32::from_le_bytes(*len)).ok()?;
            rest.split_at_checked(len)
        });
        let Some((row, rest)) = row else {
            let what = "it ends early";
            return Err(RestoreError::Contradiction { number: self.number, what });
        };
        self.rest = rest;
        Ok(Some(row))
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, row: &[u8]) -> Result<T, RestoreError> {
        let number = self.number;
        mainstay_codec::decode(row, row.len())
            .map_err(|source| RestoreError::Malformed { number, source })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Command, Delete, KeyRange, Origin, Put};

    /// The contradiction that is reported for a snapshot of this store.
    fn contradiction(mut store: Store) -> &'static str {
        let mut walk = store.snapshot_begin();
        let mut restore = StoreRestorer::new();
        let refused = std::iter::from_fn(|| store.snapshot_next(&mut walk, 1))
            .find_map(|chunk| restore.push(&chunk).err());
        match refused {
            Some(RestoreError::Contradiction { what, .. }) => what,
            other => panic!("{other:?}"),
        }
    }

    /// Such a lease would own a key that compaction removes, and ending the lease would look it up.
    #[test]
    fn a_deletion_that_names_a_lease_is_refused() {
        let key = Bytes::from_static(b"k");
        let value = Some(Bytes::from_static(b"v"));
        let put = Put { key: key.clone(), value, lease: Some(0), want_previous: false };
        let delete = Delete { range: KeyRange::key(key), want_previous: false };
        let mut store = Store::new();
        for command in [
            Command::LeaseGrant { id: 5, ttl_ms: 9_000 },
            Command::Put(put),
            Command::Delete(delete),
        ] {
            store.apply_ok(Origin::Unnumbered, command);
        }
        store.keyspace.log.damage(1, |tombstone| tombstone.lease = 5);
        assert_eq!(contradiction(store), "a deletion has a creation, a lease or a value");
    }

    /// The index could not distinguish it from other keys.
    #[test]
    fn a_key_over_the_maximum_length_is_refused() {
        let (key, value) = (Bytes::from_static(b"k"), Some(Bytes::new()));
        let put = Put { key, value, lease: Some(0), want_previous: false };
        let mut store = Store::new();
        store.apply_ok(Origin::Unnumbered, Command::Put(put));
        store.keyspace.log.damage(0, |version| version.key = Key::new(&[b'k'; KEY_LEN_MAX + 1]));
        assert_eq!(contradiction(store), "a key is longer than any may be");
    }
}
