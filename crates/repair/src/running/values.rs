//! Replaces damaged cold values by the copies of other members, while the node goes on voting.
//!
//! A copy is accepted only if it has the digest that this node's store has kept, so it does not
//! matter whether its sender is sound. It becomes a value in memory, and is moved out like any other.

use bytes::Bytes;
use mainstay_kv::{ColdValue, MissingValues, StoredValue, ValueBatch};
use mainstay_replica::values::{file_of, load::load_values};
use mainstay_storage::value_file_id;

use crate::running::{
    node::RunningNode,
    value_copies::{self, NotFetched},
};

/// The bytes that are verified at a time.
const SLICE_BYTES: usize = 1024 * 1024;

/// A damaged value that no member has sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no other member has sent a sound copy of the value of revision {revision}, of the key \"{}\"",
    key.escape_ascii()
)]
pub(crate) struct NoCopy {
    key: Bytes,
    revision: u64,
    /// Whether one of them has compacted it.
    pub(crate) is_compacted: bool,
}

/// Reads all values that the store keeps in the value `file`, and replaces each damaged one by a
/// copy from another member.
///
/// # Errors
/// [`NoCopy`] for the first value that stays damaged; the others are replaced nevertheless.
pub(crate) async fn fetch_damaged(node: &RunningNode, file: &str) -> Result<(), NoCopy> {
    let store = &node.store;
    let file_id = value_file_id(file);
    let is_in_file = |cold: &ColdValue| Some(cold.reference().file) == file_id;
    let mut batch = ValueBatch::default();
    let mut first_failure = None;
    while !batch.is_at_end() {
        batch.clear();
        // *Cold* values are those in value files. Each call scans only a bounded part of the store,
        // and returns whether it must be called again to fill the batch.
        while store.read(|store| store.collect_cold(&mut batch, SLICE_BYTES, is_in_file)) {
            tokio::task::yield_now().await;
        }
        let whole_batch: MissingValues = batch.values().filter_map(StoredValue::as_cold).collect();
        if load_values(&whole_batch).await.is_ok() {
            continue;
        }
        // Some value of the batch cannot be read, so each is read by itself to find out which.
        let mut values: Vec<StoredValue> = batch.values().cloned().collect();
        for (index, value) in values.iter_mut().enumerate() {
            let fetched = fetch_if_damaged(node, &batch, index, value).await;
            first_failure = first_failure.or(fetched.err());
        }
        store.replace_values(&batch, &values);
    }
    first_failure.map_or(Ok(()), Err)
}

/// Reads `value`, which is number `index` in `batch`, from its file. If it is damaged, replaces it
/// by another member's copy in memory.
async fn fetch_if_damaged(
    node: &RunningNode,
    batch: &ValueBatch,
    index: usize,
    value: &mut StoredValue,
) -> Result<(), NoCopy> {
    // The position is the revision and sub-revision at which the value was written.
    let position = node.store.read(|store| store.position_in(batch, index));
    // A value that is in memory, or that the store has freed meanwhile, needs no repair.
    let Some((cold, position)) = value.as_cold().zip(position) else { return Ok(()) };
    if load_values(&MissingValues::from_iter([cold])).await.is_ok() {
        return Ok(());
    }
    match value_copies::fetch(&node.peers, position, *cold.reference()).await {
        Ok(bytes) => *value = StoredValue::InMemory(bytes),
        Err(NotFetched { is_compacted, is_uncertain }) => {
            let key = node.store.read(|store| store.key_in(batch, index)).unwrap_or_default();
            // Once the value is noted as lost, clients that read it are told to give up its key.
            // That must not happen while a voter may still have a copy.
            if !is_uncertain {
                file_of(cold).note_lost(cold.reference().offset.into(), key.clone());
            }
            let (revision, _sub_revision) = position;
            return Err(NoCopy { key, revision, is_compacted });
        }
    }
    Ok(())
}
