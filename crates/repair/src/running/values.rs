//! Replaces damaged cold values by the copies of other members, while the node goes on voting.
//!
//! A copy is accepted only if it has the digest that this node's store has kept, so it does not
//! matter whether its sender is sound. It becomes a value in memory, and is moved out like any other.

use bytes::Bytes;
use mainstay_kv::{ColdValue, MissingValues, StoredValue, ValueBatch};
use mainstay_replica::values::{file_of, load::load_values};
use mainstay_storage::value_file_id;

use crate::running::{
    RunningNode,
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

/// Verifies the store's values in `file`, and fetches the damaged ones.
///
/// # Errors
/// [`NoCopy`] for the first that stays damaged; the others are replaced nevertheless.
pub(crate) async fn fetch_damaged(node: &RunningNode, file: &str) -> Result<(), NoCopy> {
    let store = &node.store;
    let id = value_file_id(file);
    let is_in_file = |cold: &ColdValue| Some(cold.reference().file) == id;
    let mut batch = ValueBatch::default();
    let mut result = Ok(());
    while !batch.is_at_end() {
        batch.clear();
        while store.read(|store| store.collect_cold(&mut batch, SLICE_BYTES, is_in_file)) {
            tokio::task::yield_now().await;
        }
        let all: MissingValues = batch.values().filter_map(StoredValue::as_cold).collect();
        if load_values(&all).await.is_ok() {
            continue;
        }
        let mut values: Vec<StoredValue> = batch.values().cloned().collect();
        for (index, value) in values.iter_mut().enumerate() {
            let position = store.read(|store| store.position_in(&batch, index));
            let Some((cold, position)) = value.as_cold().zip(position) else { continue };
            if load_values(&MissingValues::from_iter([cold])).await.is_err() {
                match value_copies::fetch(&node.peers, position, *cold.reference()).await {
                    Ok(bytes) => *value = StoredValue::InMemory(bytes),
                    Err(NotFetched { is_compacted, is_uncertain }) => {
                        let key =
                            store.read(|store| store.key_in(&batch, index)).unwrap_or_default();
                        // Clients are told to give the key up only if no voter has a copy.
                        if !is_uncertain {
                            file_of(cold).note_lost(cold.reference().offset.into(), key.clone());
                        }
                        result =
                            result.and(Err(NoCopy { key, revision: position.0, is_compacted }));
                    }
                }
            }
        }
        store.replace_values(&batch, &values);
    }
    result
}
