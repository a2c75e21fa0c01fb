//! Replaces damaged cold values by the copies of other members, while the node goes on voting,
//! and gives them its own copies.
//!
//! A copy is accepted only if it has the digest that this node's store has kept, so it does not
//! matter whether its sender is sound. It becomes a value in memory, and is moved out like any other.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    ColdValue, LoadedValues, MissingValues, StoredValue, ValueBatch, ValueReference,
};
use mainstay_peer::{
    link::{channel::RpcFailure, peers::Peers},
    message::{CopyRequest, CopyResponse, PeerRequest, PeerResponse},
};
use mainstay_replica::{
    shared_store::SharedStore,
    values::{file_of, load::load_values},
};
use mainstay_storage::value_file_id;

use crate::{copies::CopyRefusal, running::RunningNode};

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
    match fetch(&node.peers, position, *cold.reference()).await {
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

/// No member has sent an intact copy of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NotFetched {
    /// Whether one of them has compacted it.
    is_compacted: bool,
    /// Whether a voter that may have a copy could not be asked.
    is_uncertain: bool,
}

/// Asks the other members in turn for the value that was written at `revision` and `sub_revision`,
/// and returns the first copy that has the digest in `reference`. The error says whether some
/// member has compacted the value away, and whether a voter that gave no final answer may still
/// have it.
async fn fetch(
    peers: &Peers,
    (revision, sub_revision): (u64, u32),
    reference: ValueReference,
) -> Result<Bytes, NotFetched> {
    let request = PeerRequest::Copies(CopyRequest::Value { revision, sub_revision });
    let membership = Arc::clone(&peers.membership.borrow());
    let members: Vec<u64> = membership.records().map(|(id, _record)| *id).collect();
    let mut is_compacted = false;
    let mut may_have_copy: Vec<u64> =
        membership.voter_ids().filter(|id| *id != peers.node_id).collect();
    // The protocol carries a refusal as its text.
    let temporary_refusals =
        [CopyRefusal::Starting, CopyRefusal::NotApplied].map(|refusal| refusal.to_string());
    for id in members {
        let can_ask = id != peers.node_id && peers.links.is_healthy(id);
        let Some(link) = peers.links.find(id).filter(|_| can_ask) else { continue };
        match link.forward.call(&request).await {
            Ok(PeerResponse::Copies(CopyResponse::Value(Some(copy)))) => {
                // `insert` is called only for its check of the copy against `reference`.
                let has_right_digest = LoadedValues::new().insert(&reference, copy.clone());
                if has_right_digest {
                    return Ok(copy);
                }
            }
            Ok(PeerResponse::Copies(CopyResponse::Value(None))) => is_compacted = true,
            // A lasting refusal is a final answer: this member cannot supply the value.
            Err(RpcFailure::Refused(why)) if !temporary_refusals.contains(&why) => {}
            // No final answer, so this member may still have a copy.
            Ok(_) | Err(_) => continue,
        }
        // This member has given a final answer, and has no usable copy.
        may_have_copy.retain(|voter| *voter != id);
    }
    Err(NotFetched { is_compacted, is_uncertain: !may_have_copy.is_empty() })
}

/// Reads the value that was written at `revision` and `sub_revision`, for a member whose copy is
/// damaged. `None` if this node has compacted it.
///
/// # Errors
/// This node has not applied that revision yet, or cannot read the value.
pub(super) async fn serve(
    store: &SharedStore,
    (revision, sub_revision): (u64, u32),
) -> Result<Option<Bytes>, CopyRefusal> {
    let (value, is_applied) = store
        .read(|store| (store.value_at((revision, sub_revision)), store.revision() >= revision));
    match value {
        Some(StoredValue::InMemory(bytes)) => Ok(Some(bytes)),
        Some(StoredValue::Cold(cold)) => {
            let loaded = load_values(&MissingValues::from_iter([&cold])).await;
            Ok(loaded?.get(cold.reference()).cloned())
        }
        None if is_applied => Ok(None),
        None => Err(CopyRefusal::NotApplied),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_loss_of_a_value_is_uncertain_while_a_voter_cannot_be_asked() {
        let value = ValueReference { file: 1, offset: 0, len: 1, digest: 0, compressed_len: None };
        for (voters, is_uncertain) in [(1, false), (3, true)] {
            let fetched = fetch(&crate::running::peers_without_links(voters), (2, 0), value).await;
            assert_eq!(fetched, Err(NotFetched { is_compacted: false, is_uncertain }));
        }
    }
}
