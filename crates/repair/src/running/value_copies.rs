//! Asks the members for their copies of a cold value, and sends this node's.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{LoadedValues, MissingValues, StoredValue, ValueReference};
use mainstay_peer::{
    link::{channel::RpcFailure, peers::Peers},
    message::{CopyRequest, CopyResponse, PeerRequest, PeerResponse},
};
use mainstay_replica::{shared_store::SharedStore, values::load::load_values};

use crate::copies::CopyRefusal;

/// No member has sent an intact copy of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NotFetched {
    /// Whether one of them has compacted it.
    pub(super) is_compacted: bool,
    /// Whether a voter that may have a copy could not be asked.
    pub(super) is_uncertain: bool,
}

/// Asks the other members in turn for the value that was written at `revision` and `sub_revision`,
/// and returns the first copy that has the digest in `reference`. The error says whether some
/// member has compacted the value away, and whether a voter that gave no final answer may still
/// have it.
pub(super) async fn fetch(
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
pub(crate) async fn serve(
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
