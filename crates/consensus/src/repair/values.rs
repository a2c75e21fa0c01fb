//! Replaces damaged cold values by the copies of other members, while the node goes on voting.
//!
//! A copy is accepted only if it has the digest that this node's store has kept, so it does not
//! matter whether its sender is sound. It becomes a value in memory, and is moved out like any other.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{
    ColdValue, LoadedValues, MissingValues, StoredValue, ValueBatch, ValueReference,
};
use mainstay_storage::value_file_id;

use crate::{
    apply::SharedStore,
    peer::{
        message::{PeerRequest, PeerResponse, RecoveryRequest, RecoveryResponse},
        peers::Peers,
    },
    values::load::{load_values, verify_on_disk},
    versions::RECOVERY_SINCE,
};

/// The bytes that are verified at a time.
const SLICE_BYTES: usize = 1024 * 1024;

/// The time limit for one value from one member.
const FETCH_DEADLINE: Duration = Duration::from_secs(5);

/// A damaged value that no member has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no other member has sent a sound copy of the value of revision {revision}")]
pub(super) struct NoCopy {
    revision: u64,
    /// Whether one of them has compacted it.
    pub(super) is_compacted: bool,
}

/// Verifies the store's values in `file`, and fetches the damaged ones.
///
/// # Errors
/// [`NoCopy`] for the first that stays damaged; the others are replaced nevertheless.
pub(super) async fn fetch_damaged(
    store: &SharedStore,
    peers: &Peers,
    file: &str,
) -> Result<(), NoCopy> {
    let id = value_file_id(file);
    let is_in_file = |cold: &ColdValue| Some(cold.reference().file) == id;
    let (mut batch, mut result) = (ValueBatch::default(), Ok(()));
    while !batch.is_at_end() {
        batch.clear();
        while store.read(|store| store.collect_cold(&mut batch, SLICE_BYTES, is_in_file)) {
            tokio::task::yield_now().await;
        }
        let all: MissingValues = batch.values().filter_map(StoredValue::as_cold).collect();
        if verify_on_disk(&all).await.is_ok() {
            continue;
        }
        let mut values: Vec<StoredValue> = batch.values().cloned().collect();
        for (index, value) in values.iter_mut().enumerate() {
            let position = store.read(|store| store.position_in(&batch, index));
            let Some((cold, position)) = value.as_cold().zip(position) else { continue };
            if verify_on_disk(&MissingValues::from_iter([cold])).await.is_err() {
                match fetch(peers, position, *cold.reference()).await {
                    Ok(bytes) => *value = StoredValue::InMemory(bytes),
                    Err(no_copy) => result = result.and(Err(no_copy)),
                }
            }
        }
        store.replace_values(&batch, &values);
    }
    result
}

async fn fetch(
    peers: &Peers,
    (revision, sub_revision): (u64, u32),
    reference: ValueReference,
) -> Result<Bytes, NoCopy> {
    let request = PeerRequest::Recovery(RecoveryRequest::Value { revision, sub_revision });
    let membership = Arc::clone(&peers.membership.borrow());
    let members: Vec<u64> = membership.nodes().map(|(id, _record)| *id).collect();
    let mut is_compacted = false;
    for id in members {
        let can_send = id != peers.node_id
            && peers.links.is_healthy(id)
            && peers.links.peer_versions().speaks(id, RECOVERY_SINCE);
        let Some(link) = peers.links.find(id).filter(|_| can_send) else { continue };
        if let Ok(PeerResponse::Recovery(RecoveryResponse::Value(value))) =
            link.forward.call(&request, FETCH_DEADLINE).await
        {
            is_compacted |= value.is_none();
            if let Some(bytes) =
                value.filter(|it| LoadedValues::new().insert(&reference, it.clone()))
            {
                return Ok(bytes);
            }
        }
    }
    Err(NoCopy { revision, is_compacted })
}

/// This node's value at `position`, for another member; `None` if it was compacted.
///
/// # Errors
/// Why it cannot be sent now.
pub(crate) async fn serve(
    store: &SharedStore,
    position: (u64, u32),
) -> Result<Option<Bytes>, String> {
    match store.read(|store| (store.value_at(position), store.revision())) {
        (Some(StoredValue::InMemory(bytes)), _) => Ok(Some(bytes)),
        (Some(StoredValue::Cold(cold)), _) => {
            let loaded = load_values(&MissingValues::from_iter([&cold])).await;
            Ok(loaded.map_err(|error| error.to_string())?.get(cold.reference()).cloned())
        }
        (None, revision) if revision >= position.0 => Ok(None),
        (None, _) => Err("this node has not applied that revision yet".to_owned()),
    }
}
