//! Taking a snapshot while the store keeps applying entries.
//!
//! [`Store::snapshot_begin`] fixes a point in time; [`Store::snapshot_next`] then returns the state
//! at that point in chunks while further entries are applied. Versions and idempotency keys are
//! immutable, so they are read in place up to the newest one of that time; those freed meanwhile
//! are retained until [`Store::snapshot_end`]. Sessions are copy-on-write; leases and their
//! owners are copied.

pub(crate) mod format;
pub(crate) mod restore;
pub(crate) mod stored_chunk;
mod value_place;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use crate::{
    auth::Auth,
    cold::ColdValue,
    losses::RecordedLoss,
    origin::ClusterOrigin,
    pair::Pair,
    session::{Session, idempotency::IdempotencyEntry},
    site::Site,
    state_hash::StateHash,
    store::{
        Store,
        snapshot::{
            format::{
                CHUNK_ORDER, ChunkWriter, IdempotencyRow, ImportRow, LeaseOwnerRow, LeaseRow,
                SNAPSHOT_FORMAT, SessionOutcomeRow, SessionOwnerRow, SessionRow, SnapshotChunkKind,
                SnapshotHeader,
            },
            value_place::stored_row,
        },
    },
    version_log::{ReleasedVersions, VersionLogPin},
};

/// The format of a snapshot that uses nothing introduced later.
const PLAIN_FORMAT: u16 = 1;

/// The format of a snapshot of a running import without users and roles.
const IMPORT_FORMAT: u16 = 2;

/// The format of a snapshot with a site, users or roles, and without the rules of a pair.
const AUTH_FORMAT: u16 = 3;

/// The format of a snapshot with the rules of a pair or recorded losses, and without revocations or
/// owners of leases.
const PAIR_FORMAT: u16 = 4;

/// The format of a snapshot with revocations or owners of leases, and without an origin, verifiers
/// of tokens or limits.
const OWNERS_FORMAT: u16 = 5;

/// By this factor, the logical bytes of a chunk with cold values may exceed its budget. They bound
/// its portable form, and a budget of them would leave a few references in each chunk.
const LOGICAL_BUDGET_FACTOR: u64 = 8;

/// A snapshot being taken; made by [`Store::snapshot_begin`].
#[derive(Debug)]
pub struct SnapshotIterator {
    /// Shared with the store's [`SnapshotPin`], which identifies its walk by it and detects that the
    /// walk was dropped.
    token: Arc<()>,
    log: VersionLogPin,
    header: SnapshotHeader,
    /// The kind of the next chunk, as an index into [`CHUNK_ORDER`].
    stage: usize,
    chunk_number: u32,
    import_source: Option<u64>,
    site: Option<Arc<Site>>,
    origin: Option<ClusterOrigin>,
    pair: Option<Arc<Pair>>,
    losses: Arc<[RecordedLoss]>,
    auth: Arc<Auth>,
    leases: Vec<LeaseRow>,
    lease_owners: Vec<LeaseOwnerRow>,
    sessions: Vec<Arc<Session>>,
    /// The position of the next row in the present stage.
    position: (u64, usize),
    /// The stored hash of the versions, minus the hashes of those that were returned.
    versions_hash_left: StateHash,
    /// The cold values that the last chunk refers to.
    cold: Vec<ColdValue>,
}

/// The store's record of a running walk.
#[derive(Debug)]
pub(crate) struct SnapshotPin {
    token: Arc<()>,
    log: VersionLogPin,
}

impl SnapshotPin {
    /// A pin of the log, and the token that its walk holds.
    pub(crate) fn new(log: VersionLogPin) -> (Self, Arc<()>) {
        let token = Arc::new(());
        (Self { token: Arc::clone(&token), log }, token)
    }

    pub(crate) const fn log(&self) -> VersionLogPin {
        self.log
    }

    /// Whether this is the pin of the walk that holds `token`.
    pub(crate) fn belongs_to(&self, token: &Arc<()>) -> bool {
        Arc::ptr_eq(&self.token, token)
    }

    /// Whether the walk was dropped.
    pub(crate) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.token) == 1
    }
}

impl SnapshotIterator {
    /// The sequence of the snapshot.
    #[must_use]
    pub const fn sequence(&self) -> u64 {
        self.header.sequence
    }

    /// The revision of the snapshot.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.header.revision
    }

    /// The hash of the snapshot's state.
    #[must_use]
    pub const fn hash(&self) -> u128 {
        self.header.hash
    }

    /// The cold values that the last chunk refers to.
    #[must_use]
    pub fn cold_values(&self) -> &[ColdValue] {
        &self.cold
    }

    /// Whether all chunks were returned.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.stage == CHUNK_ORDER.len()
    }

    /// Whether the versions of a finished walk match the state's hash. If not, memory is corrupt,
    /// and the snapshot cannot be restored.
    #[must_use]
    pub const fn are_versions_intact(&self) -> bool {
        self.versions_hash_left.value() == 0
    }
}

impl Store {
    /// As [`Self::snapshot_begin`]; `None` while another walk is running.
    pub fn try_snapshot_begin(&mut self) -> Option<SnapshotIterator> {
        self.release_abandoned_walk();
        self.pin.is_none().then(|| self.snapshot_begin())
    }

    /// Begins a snapshot of the present state. Versions that compaction frees are retained until
    /// the walk is ended or dropped.
    ///
    /// # Panics
    /// If another snapshot walk of this store is running.
    pub fn snapshot_begin(&mut self) -> SnapshotIterator {
        self.release_abandoned_walk();
        assert!(self.pin.is_none(), "a store has one snapshot walk at a time");
        let log = self.keyspace.log.pin();
        let (pin, token) = SnapshotPin::new(log);
        self.pin = Some(pin);
        self.idempotency.pin(self.sequence);
        let lease = |(id, ttl_ms, deadline_ms)| LeaseRow { id, ttl_ms, deadline_ms };
        let owner = |(lease, owner)| LeaseOwnerRow { lease, owner: Clone::clone(owner) };
        SnapshotIterator {
            token,
            log,
            header: SnapshotHeader {
                format: self.snapshot_format(),
                sequence: self.sequence,
                revision: self.revision(),
                compact_revision: self.compact_revision(),
                sweep: self.keyspace.sweep,
                clock_ms: self.clock_ms,
                wall_ms: self.wall_max_ms,
                settings: self.settings().clone(),
                hash: self.hash(),
            },
            stage: 0,
            chunk_number: 0,
            import_source: self.import_source,
            site: self.has_site().then(|| Arc::clone(&self.site)),
            origin: self.origin,
            pair: self.pair.clone(),
            losses: Arc::clone(&self.losses),
            auth: Arc::clone(self.auth()),
            leases: self.leases.rows().map(lease).collect(),
            lease_owners: self.leases.owners().map(owner).collect(),
            sessions: self.sessions.share(),
            position: (0, 0),
            versions_hash_left: self.keyspace.log.hash(),
            cold: Vec::new(),
        }
    }

    /// The next chunk, of about `bytes_budget` bytes and at least one row; `None` at the end, or if
    /// the walk does not belong to this store (see [`SnapshotIterator::is_finished`]).
    ///
    /// Once the store has had a cold value, its versions come in [`StoredChunk`](crate::StoredChunk)s.
    pub fn snapshot_next(&self, walk: &mut SnapshotIterator, bytes_budget: usize) -> Option<Bytes> {
        if !self.is_walked_by(walk) {
            return None;
        }
        walk.cold.clear();
        loop {
            let kind = *CHUNK_ORDER.get(walk.stage)?;
            let chunk = self.chunk(walk, kind, bytes_budget.max(1));
            if chunk.is_none() || kind.is_single() {
                walk.stage += 1;
                walk.position = (0, 0);
            }
            if chunk.is_some() {
                walk.chunk_number += 1;
                return chunk;
            }
        }
    }

    fn has_site(&self) -> bool {
        *self.site != Site::default()
    }

    /// The oldest format that has everything in the present state.
    fn snapshot_format(&self) -> u16 {
        if self.origin.is_some()
            || self.auth().token_verifiers().is_some()
            || self.auth().has_limits()
        {
            SNAPSHOT_FORMAT
        } else if self.auth().has_revocations() || self.leases.owners().next().is_some() {
            OWNERS_FORMAT
        } else if self.pair.is_some() || !self.losses.is_empty() {
            PAIR_FORMAT
        } else if self.auth().is_used() || self.has_site() {
            AUTH_FORMAT
        } else if self.import_source.is_some() {
            IMPORT_FORMAT
        } else {
            PLAIN_FORMAT
        }
    }

    /// Ends a walk, finished or not, and returns what was retained for it. Dropping a large value
    /// takes long, so drop it after releasing the store's lock.
    #[expect(clippy::needless_pass_by_value, reason = "an ended walk must not go on")]
    pub fn snapshot_end(&mut self, walk: SnapshotIterator) -> impl Send + use<> {
        self.is_walked_by(&walk).then(|| self.release_walk())
    }

    pub(crate) fn release_abandoned_walk(&mut self) {
        if self.pin.as_ref().is_some_and(SnapshotPin::is_abandoned) {
            self.release_walk();
        }
    }

    fn release_walk(&mut self) -> Option<(ReleasedVersions, BTreeMap<u64, IdempotencyEntry>)> {
        let pin = self.pin.take()?;
        Some((self.keyspace.log.unpin(pin.log), self.idempotency.unpin()))
    }

    fn is_walked_by(&self, walk: &SnapshotIterator) -> bool {
        self.pin.as_ref().is_some_and(|pin| pin.belongs_to(&walk.token))
    }

    /// The next chunk of `kind`; `None` if there are no more rows of it.
    fn chunk(
        &self,
        walk: &mut SnapshotIterator,
        kind: SnapshotChunkKind,
        budget: usize,
    ) -> Option<Bytes> {
        let number = walk.chunk_number;
        let chunk = ChunkWriter::new(number, kind, budget);
        let (ordinal, index) = walk.position;
        match kind {
            SnapshotChunkKind::Header => chunk.only_row(Some(&walk.header)),
            SnapshotChunkKind::Import => {
                let row = walk.import_source.map(|source| ImportRow { source });
                chunk.only_row(row)
            }
            SnapshotChunkKind::Site => chunk.only_row(walk.site.as_deref()),
            SnapshotChunkKind::Origin => chunk.only_row(walk.origin),
            SnapshotChunkKind::Pair => chunk.only_row(walk.pair.as_deref()),
            SnapshotChunkKind::Losses => {
                let row = Some(&*walk.losses).filter(|losses| !losses.is_empty());
                chunk.only_row(row)
            }
            SnapshotChunkKind::Auth => {
                let rows = (index..).zip(walk.auth.rows(index));
                chunk.rows(rows, |at| walk.position.1 = at + 1)
            }
            SnapshotChunkKind::Leases => {
                let rows = walk.leases[index..].iter().enumerate();
                chunk.rows(rows, |at| walk.position.1 = index + at + 1)
            }
            SnapshotChunkKind::LeaseOwners => {
                let rows = (index..).zip(&walk.lease_owners[index..]);
                chunk.rows(rows, |at| walk.position.1 = at + 1)
            }
            SnapshotChunkKind::Sessions => {
                let rows = walk.sessions[index..].iter().map(|session| {
                    let (id, last_write_ms, lowest_awaited) = session.row();
                    SessionRow { id, last_write_ms, lowest_awaited }
                });
                let rows = rows.enumerate();
                chunk.rows(rows, |at| walk.position.1 = index + at + 1)
            }
            SnapshotChunkKind::SessionOwners => {
                let rows =
                    walk.sessions.iter().enumerate().skip(index).filter_map(|(at, session)| {
                        let (owner, (id, ..)) = (session.owner(), session.row());
                        (!owner.is_empty()).then_some((at, SessionOwnerRow { session: id, owner }))
                    });
                chunk.rows(rows, |at| walk.position.1 = at + 1)
            }
            SnapshotChunkKind::SessionOutcomes => {
                // The position is the index of a session and the number of its outcomes already
                // written.
                let first = usize::try_from(ordinal).expect("an index into a vector");
                let rest = walk.sessions[first.min(walk.sessions.len())..].iter().enumerate();
                let rows = rest.flat_map(move |(at, session)| {
                    let written = if at == 0 { index } else { 0 };
                    let (id, ..) = session.row();
                    let outcomes = session.outcomes_from(written).enumerate();
                    outcomes.map(move |(offset, (number, kept))| {
                        let row = SessionOutcomeRow { session: id, number, kept };
                        ((first + at, written + offset + 1), row)
                    })
                });
                chunk.rows(rows, |(at, offset)| walk.position = (at as u64, offset))
            }
            SnapshotChunkKind::IdempotencyKeys => {
                let rows = self.idempotency.pinned_from(ordinal).map(|(sequence, row)| {
                    let (key, applied_ms) = (row.key.clone(), row.applied_ms);
                    (sequence, IdempotencyRow { key, applied_ms, kept: &row.kept })
                });
                chunk.rows(rows, |sequence| walk.position.0 = sequence + 1)
            }
            SnapshotChunkKind::Versions if self.keyspace.log.values.was_cold => {
                let logical_budget = (budget as u64).saturating_mul(LOGICAL_BUDGET_FACTOR);
                let versions = self.keyspace.log.pinned_slice(walk.log, ordinal, logical_budget);
                let rows = versions.map(|(ordinal, it)| ((ordinal, it), stored_row(it)));
                let chunk = ChunkWriter::new(number, SnapshotChunkKind::StoredVersions, budget);
                chunk.rows(rows, |(ordinal, version)| {
                    walk.position.0 = ordinal + 1;
                    walk.versions_hash_left -= version.hash();
                    walk.cold.extend(version.value.as_cold().cloned());
                })
            }
            SnapshotChunkKind::Versions => {
                let rows = self.keyspace.log.pinned_from(walk.log, ordinal);
                let rows = rows.map(|(ordinal, version)| ((ordinal, version), version));
                chunk.rows(rows, |(ordinal, version)| {
                    walk.position.0 = ordinal + 1;
                    walk.versions_hash_left -= version.hash();
                })
            }
            SnapshotChunkKind::End => Some(chunk.finish()),
            SnapshotChunkKind::StoredVersions => unreachable!("it takes the place of `Versions`"),
        }
    }
}
