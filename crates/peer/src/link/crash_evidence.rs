//! Evidence that the process of a peer is gone.
//!
//! When a process dies, its kernel closes its connections and refuses new ones. Both are needed as
//! evidence: a reset connection alone is replaced by the next one, and a firewall that refuses only
//! this node's calls leaves the peer's own connections open. A machine that has lost power or its
//! network gives no evidence, and neither does a proxy that accepts connections in its place.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mainstay_world as world;
use parking_lot::Mutex;
use tracing::info;

use crate::{
    link::{PeerLinks, channel::RpcFailure},
    message::PeerRequest,
};

/// The pauses after pings that have shown nothing, in milliseconds. A dying process may close its
/// port a moment after its connections.
const PROBE_PAUSES_MS: [u64; 6] = [0, 0, 1, 2, 4, 8];

/// The number of open connections that each member has dialled.
#[derive(Debug, Default)]
pub(super) struct IncomingConnections(Mutex<BTreeMap<u64, usize>>);

impl PeerLinks {
    /// Whether all connections from the member have closed, and its port has refused the last one.
    pub fn has_crashed(&self, id: u64) -> bool {
        !self.incoming.0.lock().contains_key(&id)
            && self.find(id).is_some_and(|link| link.is_refused())
    }

    /// Records a connection from a member.
    pub(crate) fn connection_opened(&self, id: u64) {
        *self.incoming.0.lock().entry(id).or_default() += 1;
    }

    /// Records the end of such a connection. If it was the last one, the member's port is probed.
    pub(crate) fn connection_closed(self: &Arc<Self>, id: u64) {
        let mut incoming = self.incoming.0.lock();
        if let Some(others @ 1..) = incoming.remove(&id).map(|open| open - 1) {
            incoming.insert(id, others);
            return;
        }
        #[expect(clippy::disallowed_methods, reason = "a task for a few calls")]
        world::spawn(Arc::clone(self).probe(id));
    }

    async fn probe(self: Arc<Self>, id: u64) {
        let Some(link) = self.find(id) else { return };
        for pause_ms in PROBE_PAUSES_MS {
            let response = link.control.call(&PeerRequest::Ping).await;
            if self.has_crashed(id) {
                info!(peer = id, "a peer's connections have closed, and its port refuses new ones");
                return self.note_peer_change();
            }
            if !matches!(response, Err(RpcFailure::NotSent(_) | RpcFailure::Lost)) {
                return;
            }
            if pause_ms > 0 {
                world::sleep(Duration::from_millis(pause_ms)).await;
            }
        }
    }
}
