//! A consistent iteration over all versions in the order of revisions, for exports to other
//! formats.
//!
//! [`Store::history_begin`] fixes a point in time; [`Store::history_next_with`] then yields its
//! versions in slices, repeatedly if needed, while further entries are applied. The versions are
//! pinned as for a snapshot, see `snapshot.rs`. Any number of walks can run concurrently; the caller
//! bounds them. Versions that compaction frees are retained until the walks end, and
//! [`Store::retained_bytes`] returns how much that is.
//!
//! A walk yields what the store has: below the compaction revision the newest version of each key,
//! plus compacted versions not freed yet, unless [`HistoryIterator::is_swept`]. Sessions and
//! idempotency keys are not included.

use std::sync::Arc;

use crate::{
    auth::Auth,
    cold::{LoadedValues, MissingValues},
    store::{Store, snapshot::SnapshotPin},
    version_log::{ReleasedVersions, VersionLogPin, value::ValueAccess, version::Version},
};

/// An iteration over the history; made by [`Store::history_begin`].
#[derive(Debug)]
pub struct HistoryIterator {
    /// Shared with the store's pin, which detects by it that the walk was dropped.
    token: Arc<()>,
    log: VersionLogPin,
    revision: u64,
    compact_revision: u64,
    swept: bool,
    importing: bool,
    bytes: u64,
    leases: Vec<(u64, u64)>,
    auth: Arc<Auth>,
    /// The ordinal at which the next slice begins.
    next: u64,
}

/// One version of one key, borrowed from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryVersion<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value; empty for a deletion.
    pub value: &'a [u8],
    /// The revision that wrote it.
    pub mod_revision: u64,
    /// Its index among the writes of that revision, from 0.
    pub sub_revision: u32,
    /// The revision that created the key; 0 for a deletion.
    pub create_revision: u64,
    /// The number of writes since the key was created; 0 for a deletion.
    pub version: u64,
    /// The attached lease, 0 for none.
    pub lease: u64,
}

/// The store was replaced since the walk began, so the walk cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the store was replaced since its history began to be read; begin again")]
pub struct HistoryIteratorInvalidated;

impl HistoryIterator {
    /// The revision at which the walk began.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The lowest readable revision at that time; 0 if nothing was compacted.
    #[must_use]
    pub const fn compact_revision(&self) -> u64 {
        self.compact_revision
    }

    /// Whether all versions below the compaction revision that can be freed were freed.
    #[must_use]
    pub const fn is_swept(&self) -> bool {
        self.swept
    }

    /// Whether an import was running: the content is then not that of a single revision.
    #[must_use]
    pub const fn is_importing(&self) -> bool {
        self.importing
    }

    /// Logical bytes of the whole store at that time.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The leases at that time by id, each with its granted time to live in milliseconds.
    #[must_use]
    pub fn leases(&self) -> &[(u64, u64)] {
        &self.leases
    }

    /// Users, roles and permissions at that time.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Restarts the walk at the first version.
    pub const fn rewind(&mut self) {
        self.next = 0;
    }
}

impl HistoryVersion<'_> {
    /// Whether the key was deleted.
    #[must_use]
    pub const fn is_deletion(&self) -> bool {
        self.version == 0
    }
}

impl Store {
    /// Begins a walk at the present state. Versions that compaction frees are retained until the
    /// walk is ended or dropped.
    pub fn history_begin(&mut self) -> HistoryIterator {
        self.release_abandoned_histories();
        let log = self.keyspace.log.pin();
        let (pin, token) = SnapshotPin::new(log);
        self.history_pins.push(pin);
        HistoryIterator {
            token,
            log,
            revision: self.revision(),
            compact_revision: self.compact_revision(),
            swept: self.keyspace.sweep.is_none(),
            importing: self.import_source.is_some(),
            bytes: self.space().bytes,
            leases: self.leases.rows().map(|(id, ttl_ms, _deadline_ms)| (id, ttl_ms)).collect(),
            auth: Arc::clone(self.auth()),
            next: 0,
        }
    }

    /// Passes the next versions to `visit`: about `bytes_budget` logical bytes, and at least one
    /// version. The inner result says whether there was any, or that the walk does not belong to
    /// this store.
    ///
    /// # Errors
    /// The cold values that it needs in addition to the `loaded` ones; nothing was visited.
    pub fn history_next_with(
        &self,
        walk: &mut HistoryIterator,
        bytes_budget: u64,
        loaded: &LoadedValues,
        mut visit: impl FnMut(HistoryVersion<'_>),
    ) -> Result<Result<bool, HistoryIteratorInvalidated>, MissingValues> {
        if !self.history_pins.iter().any(|pin| pin.belongs_to(&walk.token)) {
            return Ok(Err(HistoryIteratorInvalidated));
        }
        let (log, pin, first) = (&self.keyspace.log, walk.log, walk.next);
        if log.values.was_cold {
            let values = ValueAccess::recording(loaded);
            log.pinned_slice(pin, first, bytes_budget)
                .for_each(|(_, it)| values.require(&it.value));
            values.finish(())?;
        }
        let values = ValueAccess::strict(loaded);
        for (ordinal, version) in log.pinned_slice(pin, first, bytes_budget) {
            visit(to_history_version(version, &values));
            walk.next = ordinal + 1;
        }
        Ok(Ok(walk.next > first))
    }

    /// Ends a walk, finished or not, and returns the versions retained for it, for the caller to
    /// drop.
    #[expect(clippy::needless_pass_by_value, reason = "an ended walk must not go on")]
    pub fn history_end(&mut self, walk: HistoryIterator) -> Option<ReleasedVersions> {
        let at = self.history_pins.iter().position(|pin| pin.belongs_to(&walk.token))?;
        let pin = self.history_pins.swap_remove(at);
        Some(self.keyspace.log.unpin(pin.log()))
    }

    /// Logical bytes of compacted versions that are retained for walks and a snapshot.
    #[must_use]
    pub const fn retained_bytes(&self) -> u64 {
        self.keyspace.log.retained_bytes()
    }

    pub(crate) fn release_abandoned_histories(&mut self) {
        while let Some(at) = self.history_pins.iter().position(SnapshotPin::is_abandoned) {
            let pin = self.history_pins.swap_remove(at);
            self.keyspace.log.unpin(pin.log());
        }
    }
}

fn to_history_version<'a>(version: &'a Version, values: &'a ValueAccess<'_>) -> HistoryVersion<'a> {
    HistoryVersion {
        key: version.key.as_slice(),
        value: values.slice(&version.value),
        mod_revision: version.mod_revision,
        sub_revision: version.sub_revision,
        create_revision: version.create_revision,
        version: version.version,
        lease: version.lease,
    }
}
