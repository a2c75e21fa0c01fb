//! Compaction: freeing versions that cannot be read any more.
//!
//! Compacting to revision C makes revisions below C unreadable at once. The versions that only they
//! could see are freed incrementally, a bounded amount with each applied entry. The versions not
//! yet freed are part of the state's hash and count towards the quota, so the amount depends on the
//! state alone and all replicas free the same versions with the same entry.
//!
//! The rules are etcd's: compaction frees a version if there is a newer one of its key at or below
//! C, and a tombstone below C. A tombstone *at* C stays until the next compaction, since a watch
//! may start at C and has to see that deletion (etcd issue 19179).
//!
//! A version becomes garbage when its successor is at or below C. So the sweep reads only the
//! versions between the previous compaction revision and C, and frees the predecessors of each: its
//! cost is proportional to the writes between two compactions, not to the size of the store.

use crate::{
    command::Command,
    mvcc::Keyspace,
    query::QueryError,
    version_log::version::{VersionPosition, VersionRef},
};

/// The work done for compaction with an ordinary entry, in [`cost`] units.
pub(crate) const ENTRY_BUDGET: u64 = 64;

/// The work done for compaction with a tick, which has little else to do.
const TICK_BUDGET: u64 = 4_096;

/// The logical bytes that cost as much as one more version: freeing a version hashes it.
const BYTES_PER_UNIT: u64 = 4_096;

/// The budget for compaction with a command.
pub(crate) const fn sweep_budget(command: &Command) -> u64 {
    if matches!(command, Command::Tick) { TICK_BUDGET } else { ENTRY_BUDGET }
}

const fn cost(bytes: u64) -> u64 {
    1 + bytes / BYTES_PER_UNIT
}

impl Keyspace {
    /// Makes revisions below `revision` unreadable; [`Self::sweep`] frees their versions later.
    ///
    /// # Errors
    /// [`QueryError`] if that revision is already compacted or does not exist yet.
    pub(crate) fn compact(&mut self, revision: u64) -> Result<(), QueryError> {
        self.check_compact(revision)?;
        // Tombstones at the previous compaction revision are freed by this compaction.
        let from: VersionPosition = (self.compact_revision, 0);
        self.sweep = Some(self.sweep.map_or(from, |pending| pending.min(from)));
        self.compact_revision = revision;
        Ok(())
    }

    pub(crate) const fn check_compact(&self, revision: u64) -> Result<(), QueryError> {
        if revision <= self.compact_revision {
            let compact_revision = self.compact_revision;
            return Err(QueryError::Compacted { wanted: revision, compact_revision });
        }
        if revision > self.revision {
            return Err(QueryError::Future { wanted: revision, revision: self.revision });
        }
        Ok(())
    }

    /// Frees a bounded part of the compacted versions.
    pub(crate) fn sweep(&mut self, mut budget: u64) {
        let Some(from) = self.sweep else { return };
        let mut ordinal = self.log.first_at(from);
        loop {
            let next = self.log.from(ordinal).next();
            let Some((at, version)) =
                next.filter(|(_, version)| self.is_compacted(version.position()))
            else {
                self.sweep = None;
                return;
            };
            if budget == 0 {
                self.sweep = Some(version.position());
                return;
            }
            let is_obsolete =
                version.is_tombstone() && version.mod_revision < self.compact_revision;
            let tombstone = is_obsolete.then(|| version.key.clone());
            let mut freed_bytes = 0;
            let mut older = version.previous;
            while let Some(freed) = self.log.free(older.ordinal()) {
                freed_bytes += freed.bytes;
                older = freed.previous;
            }
            if let Some(key) = tombstone {
                // Remove the key from the index first: a lookup reads the version that the index
                // refers to.
                if self.newest(key.as_slice()) == Some(VersionRef::new(at, true)) {
                    self.index.remove(key.as_slice());
                }
                freed_bytes += self.log.free(at).map_or(0, |freed| freed.bytes);
            }
            self.bytes -= freed_bytes;
            budget = budget.saturating_sub(cost(freed_bytes));
            ordinal = at + 1;
        }
    }

    const fn is_compacted(&self, position: VersionPosition) -> bool {
        position.0 <= self.compact_revision
    }
}
