//! Keeps the peer addresses of the members in the local history, so that a node whose log and
//! snapshot cannot be read finds its cluster whatever its options name. They are only hints.

use std::sync::Arc;

use mainstay_peer::link::peers::Peers;
use mainstay_world::{EventLog, History};

/// The stored addresses; only the newest list is kept.
const ADDRESSES: EventLog<Vec<String>> = EventLog {
    kind: "peers",
    keep: 1,
    encode: |addresses| mainstay_codec::encode(addresses).ok(),
    decode: |bytes| mainstay_codec::decode(bytes, RECORD_BYTES_MAX).ok(),
};

/// The maximum size of the record in bytes.
const RECORD_BYTES_MAX: usize = 64 * 1024;

/// The peer addresses of the other members, as last recorded in `history`; empty if there are none.
pub(crate) fn load(history: &dyn History) -> Vec<String> {
    ADDRESSES.newest(history, 1).next().unwrap_or_default()
}

/// Records the other members' peer addresses in `history` whenever they change, until the node
/// stops. A membership without this node is ignored.
pub(crate) async fn keep_current(history: Arc<dyn History>, mut peers: Peers) {
    loop {
        let membership = Arc::clone(&peers.membership.borrow_and_update());
        let addresses: Vec<_> = membership.other_addresses(peers.node_id).cloned().collect();
        let is_member = membership.record(peers.node_id).is_some();
        if is_member && addresses != load(history.as_ref()) {
            ADDRESSES.append(history.as_ref(), &addresses);
        }
        if peers.membership.changed().await.is_err() {
            return;
        }
    }
}
