//! Reads the store, and the members of its cluster, from a stopped node's data directory.
//!
//! All entries of the log are applied, also those after the saved commit index. They may have been
//! acknowledged; applying one that was not is allowed, because its proposer was told that the
//! outcome is unknown. So nothing that is on the disk is lost.
//!
//! Of several directories of one cluster, the best is the one with the most complete log by Raft's
//! own rule (Ongaro and Ousterhout 2014, section 5.4.1): the higher last term, then the higher
//! index. The vote says nothing about data. If there are directories of a quorum of the voters, the
//! best of them holds every acknowledged write; with fewer, it cannot be known what is missing.
//!
//! It changes no directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use mainstay_kv::{Envelope, EnvelopeError, MissingValues, Store, StoredValue, ValueBatch};
use mainstay_peer::{
    entry::Payload,
    member_record::MemberRecord,
    membership::{Membership, quorum::has_quorum},
    snapshot_header::SnapshotHeader,
};
use mainstay_replica::{
    values::{
        load::{ValueError, apply_loading, load_values},
        snapshots::restore_store,
    },
    versions::{UnsupportedFormat, Versions},
};
use mainstay_storage::{LogEntry, LogPosition, OfflineReader, ReadError, SnapshotReadError};
use mainstay_world::BoxFuture;

/// The bytes of cold values that are verified at a time.
const VALUE_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// The store of a stopped node after its last entry, and the cluster as the node knew it.
#[derive(Debug)]
pub struct OfflineState {
    /// The store, with every entry of the log applied. Its cold values stay in the directory.
    pub store: Store,
    /// The last entry that was applied.
    pub last: LogPosition,
    /// Members of the cluster, by id.
    pub members: BTreeMap<u64, MemberRecord>,
    /// Entries that were applied on top of the snapshot.
    pub entries: u64,
    /// The state in the snapshot and after each command, oldest first.
    pub points: Vec<AppliedPoint>,
    /// Ids of the voters; two sets while the membership was changing.
    voters: Vec<BTreeSet<u64>>,
}

/// The store after one entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedPoint {
    /// The index of the entry.
    pub index: u64,
    /// The store's sequence.
    pub sequence: u64,
    /// The store's hash.
    pub hash: u128,
}

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OfflineStateError {
    /// The directory holds no entry and no snapshot.
    #[error("it holds nothing of a cluster: its node never took part in one")]
    Nothing,
    /// The snapshot cannot be read to its end.
    #[error("its snapshot cannot be used")]
    Snapshot(#[source] SnapshotReadError),
    /// The snapshot's content is not a store.
    #[error("its snapshot cannot be made into a store; nothing of it may be used")]
    SnapshotContent(#[source] io::Error),
    /// A cold value cannot be read.
    #[error("one of its value files cannot be used")]
    Value(#[from] ValueError),
    /// The log cannot be read to its end.
    #[error("its log cannot be read")]
    Log(#[source] ReadError),
    /// An entry is missing between the snapshot and the end of the log.
    #[error("its log has no entry {index}, which must be applied; nothing of it may be used")]
    Gap {
        /// The missing index.
        index: u64,
    },
    /// An entry that this version cannot read.
    #[error("entry {index} of its log cannot be read; use the version of Mainstay that wrote it")]
    Entry {
        /// The entry.
        index: u64,
        /// What is wrong with it.
        #[source]
        source: EnvelopeError,
    },
    /// Rules that this version does not know.
    #[error(
        "entry {index} of its log cannot be applied; use the version of Mainstay that wrote it"
    )]
    Rules {
        /// The entry.
        index: u64,
        /// The rules.
        #[source]
        source: UnsupportedFormat,
    },
    /// A membership that this version cannot read.
    #[error("entry {index} of its log cannot be read; use the version of Mainstay that wrote it")]
    Membership {
        /// The entry.
        index: u64,
        /// What is wrong with it.
        #[source]
        source: io::Error,
    },
}

impl OfflineStateError {
    /// Whether a file is damaged, so that an earlier state may still be intact.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Snapshot(_)
                | Self::SnapshotContent(_)
                | Self::Value(_)
                | Self::Log(_)
                | Self::Gap { .. }
        )
    }
}

impl OfflineState {
    /// Rebuilds the state of a stopped node: loads its snapshot, and applies its whole log.
    ///
    /// # Errors
    /// [`OfflineStateError`]: then nothing in the directory may be used.
    pub fn of(reading: &OfflineReader) -> BoxFuture<'_, Result<Self, OfflineStateError>> {
        Box::pin(async move {
            let mut state = Self::of_snapshot(reading).await?;
            state.apply_log(reading).await.map(|()| state)
        })
    }

    /// Rebuilds the state of a stopped node from its snapshot and log, but stops without an error
    /// before the first entry that needs a value which cannot be read.
    ///
    /// # Errors
    /// Any other [`OfflineStateError`]: then nothing in the directory may be used.
    pub fn up_to_lost_value(
        reading: &OfflineReader,
    ) -> BoxFuture<'_, Result<Self, OfflineStateError>> {
        Box::pin(async move {
            let mut state = Self::of_snapshot(reading).await?;
            match state.apply_log(reading).await {
                Ok(()) | Err(OfflineStateError::Value(_)) => Ok(state),
                Err(error) => Err(error),
            }
        })
    }

    /// The state in the directory's snapshot, before any entry is applied; an empty store if there
    /// is no snapshot. Fails if the directory has neither a snapshot nor log entries.
    async fn of_snapshot(reading: &OfflineReader) -> Result<Self, OfflineStateError> {
        let last = reading.last().ok_or(OfflineStateError::Nothing)?;
        let mut state = Self {
            store: Store::new(),
            last,
            members: BTreeMap::new(),
            entries: 0,
            points: Vec::new(),
            voters: Vec::new(),
        };
        let reader = reading.snapshot_reader().await.map_err(OfflineStateError::Snapshot)?;
        let Some(reader) = reader else { return Ok(state) };
        let header = SnapshotHeader::from_bytes(&reader.info().meta)
            .map_err(OfflineStateError::SnapshotContent)?;
        let restored = restore_store(reader, Versions::default(), None).await;
        state.store = restored.map_err(OfflineStateError::SnapshotContent)?;
        state.note_membership(&header.members);
        state.last = header.last_position().unwrap_or(last);
        state.note_point(state.last.index);
        Ok(state)
    }

    /// Applies every entry after the snapshot, committed or not. Fails if one is missing.
    async fn apply_log(&mut self, reading: &OfflineReader) -> Result<(), OfflineStateError> {
        // Without a snapshot, the log begins at index 0 with the initial membership.
        let snapshot_end = reading.snapshot().and_then(|snapshot| snapshot.last);
        let mut next = snapshot_end.map_or(0, |end| end.index + 1);
        while reading.last().is_some_and(|last| next <= last.index) {
            let entries = reading.entries(next).await.map_err(OfflineStateError::Log)?;
            if entries.is_empty() {
                return Err(OfflineStateError::Gap { index: next });
            }
            for entry in entries {
                if entry.index != next {
                    return Err(OfflineStateError::Gap { index: next });
                }
                next += 1;
                self.apply(entry).await?;
            }
        }
        Ok(())
    }

    /// Reads and verifies every value that the store keeps in a value file.
    ///
    /// # Errors
    /// [`OfflineStateError::Value`] for the first that is damaged.
    pub async fn verify_values(&self) -> Result<(), OfflineStateError> {
        let mut batch = ValueBatch::default();
        while let Some(values) = self.next_cold_values(&mut batch) {
            load_values(&values).await?;
        }
        Ok(())
    }

    /// Returns references to the next few megabytes of cold values, which are those that the store
    /// keeps in value files. The caller loads them. `batch` remembers the position between calls;
    /// after the last value, the result is `None`.
    pub fn next_cold_values(&self, batch: &mut ValueBatch) -> Option<MissingValues> {
        if batch.is_at_end() {
            return None;
        }
        batch.clear();
        // `collect_cold` scans a bounded part of the store into `batch`, and returns whether to
        // call it again.
        while self.store.collect_cold(batch, VALUE_BATCH_BYTES, |_value| true) {}
        Some(batch.values().filter_map(StoredValue::as_cold).collect())
    }

    /// Whether the member has a vote.
    #[must_use]
    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|voters| voters.contains(&id))
    }

    /// Whether these nodes include a quorum of the voters, in both halves of a changing membership:
    /// then the best log among them holds every acknowledged write, and they can go on by
    /// themselves.
    #[must_use]
    pub fn is_quorum(&self, ids: &BTreeSet<u64>) -> bool {
        has_quorum(&self.voters, |id| ids.contains(&id))
    }

    /// Applies one log entry to the store or to the members. Fails if this version cannot decode or
    /// apply it.
    async fn apply(&mut self, stored: LogEntry) -> Result<(), OfflineStateError> {
        let index = stored.index;
        let term = stored.term;
        let payload = Payload::from_stored(stored.payload);
        match payload.map_err(|source| OfflineStateError::Membership { index, source })? {
            Payload::Blank => {}
            // An envelope is a proposed command with the leader's timestamp.
            Payload::Envelope(encoded) => {
                let envelope = Envelope::from_bytes(&encoded)
                    .map_err(|source| OfflineStateError::Entry { index, source })?;
                // A command may switch to a replicated format that this binary does not support.
                // A settings command selects a format only if the store is still empty.
                let is_empty = || self.store.sequence() == 0;
                Versions::default()
                    .check_command(&envelope.proposal.command, is_empty)
                    .map_err(|source| OfflineStateError::Rules { index, source })?;
                apply_loading(&mut self.store, envelope, term).await?;
                self.note_point(index);
            }
            Payload::Membership(membership) => self.note_membership(&membership),
        }
        self.last = LogPosition { index, term };
        self.entries += 1;
        Ok(())
    }

    fn note_point(&mut self, index: u64) {
        let (sequence, hash) = (self.store.sequence(), self.store.hash());
        self.points.push(AppliedPoint { index, sequence, hash });
    }

    fn note_membership(&mut self, membership: &Membership) {
        self.members = membership.records().map(|(id, record)| (*id, record.clone())).collect();
        self.voters = membership.voter_sets().to_vec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(voters: &[&[u64]]) -> OfflineState {
        OfflineState {
            store: Store::new(),
            last: LogPosition { index: 1, term: 1 },
            members: BTreeMap::new(),
            entries: 0,
            points: Vec::new(),
            voters: voters.iter().map(|ids| ids.iter().copied().collect()).collect(),
        }
    }

    #[test]
    fn a_quorum_is_needed_in_both_halves_of_a_changing_membership() {
        let is_quorum = |voters: &[&[u64]], ids: &[u64]| {
            state(voters).is_quorum(&ids.iter().copied().collect())
        };
        assert!(is_quorum(&[&[1]], &[1]));
        assert!(!is_quorum(&[&[1, 2]], &[1]));
        assert!(is_quorum(&[&[1, 2, 3]], &[1, 3, 9]));
        assert!(!is_quorum(&[&[1, 2, 3]], &[1, 9]));
        assert!(!is_quorum(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3]));
        assert!(is_quorum(&[&[1, 2, 3], &[3, 4, 5]], &[2, 3, 4]));
        assert!(!is_quorum(&[], &[1]));
    }
}
