//! Asks the members for their copies of a cold value, and sends this node's.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{LoadedValues, MissingValues, StoredValue, ValueReference};
use mainstay_peer::{
    channel::RpcFailure,
    message::{CopyRequest, CopyResponse, PeerRequest, PeerResponse},
    peers::Peers,
};
use mainstay_replica::{
    shared_store::SharedStore, values::load::load_values, versions::COPIES_SINCE,
};

use crate::copies::CopyRefusal;

/// No member has sent a sound copy of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NotFetched {
    /// Whether one of them has compacted it.
    pub(super) is_compacted: bool,
    /// Whether a voter that may have a copy could not be asked.
    pub(super) is_uncertain: bool,
}

pub(super) async fn fetch(
    peers: &Peers,
    (revision, sub_revision): (u64, u32),
    reference: ValueReference,
) -> Result<Bytes, NotFetched> {
    let request = PeerRequest::Copies(CopyRequest::Value { revision, sub_revision });
    let membership = Arc::clone(&peers.membership.borrow());
    let members: Vec<u64> = membership.records().map(|(id, _record)| *id).collect();
    let mut is_compacted = false;
    let mut unasked = membership.voter_ids().collect::<Vec<_>>();
    unasked.retain(|voter| *voter != peers.node_id);
    // The protocol carries a refusal as its text.
    let temporary =
        [CopyRefusal::Starting, CopyRefusal::NotApplied].map(|refusal| refusal.to_string());
    for id in members {
        let can_send = id != peers.node_id
            && peers.links.is_healthy(id)
            && peers.links.peer_versions().speaks(id, COPIES_SINCE);
        let Some(link) = peers.links.find(id).filter(|_| can_send) else { continue };
        match link.forward.call(&request).await {
            Ok(PeerResponse::Copies(CopyResponse::Value(value))) => {
                is_compacted |= value.is_none();
                if let Some(bytes) =
                    value.filter(|copy| LoadedValues::new().insert(&reference, copy.clone()))
                {
                    return Ok(bytes);
                }
            }
            Err(RpcFailure::Refused(why)) if !temporary.contains(&why) => {}
            Ok(_) | Err(_) => continue,
        }
        unasked.retain(|voter| *voter != id);
    }
    Err(NotFetched { is_compacted, is_uncertain: !unasked.is_empty() })
}

/// This node's value at `position`, for another member; `None` if it was compacted.
///
/// # Errors
/// Why it cannot be sent now.
pub(crate) async fn serve(
    store: &SharedStore,
    position: (u64, u32),
) -> Result<Option<Bytes>, CopyRefusal> {
    match store.read(|store| (store.value_at(position), store.revision())) {
        (Some(StoredValue::InMemory(bytes)), _) => Ok(Some(bytes)),
        (Some(StoredValue::Cold(cold)), _) => {
            let loaded = load_values(&MissingValues::from_iter([&cold])).await;
            Ok(loaded?.get(cold.reference()).cloned())
        }
        (None, revision) if revision >= position.0 => Ok(None),
        (None, _) => Err(CopyRefusal::NotApplied),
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
