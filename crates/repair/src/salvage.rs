//! The longest intact prefix of a directory that no start accepts: its newest sound snapshot, and
//! the entries after it up to the first that is lost. It changes nothing.
//!
//! A refused start says how far that reaches, and `mainstay recover` makes a new cluster from it.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_consensus::{OfflineState, OfflineStateError};
use mainstay_kv::{KeyRange, MissingValues, Store, ValueBatch};
use mainstay_replica::values::load::load_values;
use mainstay_storage::{OfflineReadError, OfflineReader, value_file_name};
use mainstay_world::{BoxFuture, Disk};

use crate::limit::RUNBOOK;

/// What is intact in a directory.
#[derive(Debug)]
pub struct Salvage {
    /// The directory.
    pub reader: OfflineReader,
    /// The state after its last intact entry.
    pub state: OfflineState,
    /// What is wrong, as clauses; empty for a sound directory.
    pub damage: Vec<String>,
    /// The keys of that state whose present values cannot be read.
    pub lost_keys: Vec<Bytes>,
}

/// Why nothing can be taken from a directory.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// It has no file of a node, or its files cannot be opened or have a newer format.
    #[error(transparent)]
    Files(#[from] OfflineReadError),
    /// Its entries cannot be applied.
    #[error(transparent)]
    State(#[from] OfflineStateError),
    /// It has neither a sound snapshot nor the beginning of the log.
    #[error(
        "no revision is intact: {damage}. Unless another member has the data, restore the cluster from \
         its archive or a saved snapshot; see {RUNBOOK}"
    )]
    NothingIntact {
        /// What is wrong.
        damage: String,
    },
}

impl Salvage {
    /// Reads and verifies everything on `disk`, and rebuilds the latest intact state from it. If
    /// the newest snapshot leads to a state with losses, it tries again without that snapshot, and
    /// returns the better result.
    ///
    /// # Errors
    /// [`SalvageError`].
    pub fn of(disk: Arc<dyn Disk>) -> BoxFuture<'static, Result<Self, SalvageError>> {
        Box::pin(async move {
            let (reader, damage) = OfflineReader::salvage(Arc::clone(&disk), None).await?;
            let snapshot = reader.snapshot().cloned();
            let log_end = reader.last();
            let newest = Self::replay(reader, damage).await;
            let is_complete = newest.as_ref().is_ok_and(|salvage| {
                salvage.lost_keys.is_empty() && Some(salvage.state.last) == log_end
            });
            if is_complete {
                return newest;
            }
            let Some(skipped) = snapshot else { return newest };
            // Tries again without this snapshot: an older one or the log may have what it has lost.
            let (reader, damage) = OfflineReader::salvage(disk, Some(skipped.file_name)).await?;
            match (newest, Self::replay(reader, damage).await) {
                (Ok(newest), Ok(older)) if older.is_at_least_as_good_as(&newest) => Ok(older),
                (Err(_unusable), Ok(older)) => Ok(older),
                (newest, _) => newest,
            }
        })
    }

    /// Rebuilds the store from the snapshot and the intact entries of `reader`, and finds the keys
    /// whose values are lost. `damage` describes what is already known to be wrong.
    async fn replay(
        mut reader: OfflineReader,
        mut damage: Vec<String>,
    ) -> Result<Self, SalvageError> {
        if reader.last().is_none() && !damage.is_empty() {
            return Err(SalvageError::NothingIntact { damage: damage.join("; ") });
        }
        let state = OfflineState::up_to_lost_value(&reader).await?;
        assert!(
            reader.last().is_some_and(|end| state.last.index <= end.index),
            "only intact entries are applied"
        );
        // The node's name may have been lost with its record, but the membership has it too.
        if let Some(own) = state.members.get(&reader.directory().node_id) {
            reader.name_unless_named(&own.name);
        }
        let lost_keys = find_lost_values(&state, &mut damage).await;
        Ok(Self { reader, state, damage, lost_keys })
    }

    /// Whether this state reaches as far in the log as `other`, and has lost no more keys.
    fn is_at_least_as_good_as(&self, other: &Self) -> bool {
        self.state.last.index >= other.state.last.index
            && self.lost_keys.len() <= other.lost_keys.len()
    }
}

/// Reads all values that `state` keeps in value files. Adds each file with an unreadable value to
/// `damage`, and returns the keys whose current value is unreadable, in order.
async fn find_lost_values(state: &OfflineState, damage: &mut Vec<String>) -> Vec<Bytes> {
    let store = &state.store;
    let mut batch = ValueBatch::default();
    let mut lost_keys = Vec::new();
    while let Some(whole_batch) = state.next_cold_values(&mut batch) {
        if load_values(&whole_batch).await.is_ok() {
            continue;
        }
        // Some value in this batch is unreadable, so each is read separately to find out which.
        for (index, value) in batch.values().enumerate() {
            let Some(cold) = value.as_cold() else { continue };
            if load_values(&MissingValues::from_iter([cold])).await.is_ok() {
                continue;
            }
            let clause = format!("{} has lost values", value_file_name(cold.reference().file));
            if !damage.contains(&clause) {
                damage.push(clause);
            }
            // The key counts as lost only if the value is its current one, not an older version.
            if let Some(key) = store.key_in(&batch, index)
                && let Some((revision, _sub_revision)) = store.position_in(&batch, index)
                && mod_revision(store, &key) == Some(revision)
            {
                lost_keys.push(key);
            }
        }
    }
    lost_keys.sort();
    lost_keys
}

/// The revision at which `key` was last written; `None` if it does not exist now.
fn mod_revision(store: &Store, key: &Bytes) -> Option<u64> {
    let found = store.range_of_keys(KeyRange::key(key.clone()), 0).ok()?;
    found.pairs.first().map(|pair| pair.mod_revision)
}
