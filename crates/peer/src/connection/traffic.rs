//! Counts the bytes exchanged with each member, after the handshake.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

/// The number of members that are counted; a cluster has far fewer.
const MEMBERS_MAX: usize = 64;

/// The counters of all members; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct PeerTrafficCounters(Arc<Mutex<BTreeMap<u64, Arc<PeerTraffic>>>>);

/// The counters of one member, shared by its connections.
#[derive(Debug, Default)]
pub struct PeerTraffic {
    received: AtomicU64,
    sent: AtomicU64,
}

/// Bytes exchanged with one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerByteCounts {
    /// Received from it.
    pub received: u64,
    /// Sent to it.
    pub sent: u64,
}

impl PeerTrafficCounters {
    /// The counters of a member. Beyond `MEMBERS_MAX` members, new ones get counters that are not
    /// reported.
    pub fn of(&self, node_id: u64) -> Arc<PeerTraffic> {
        let mut members = self.0.lock();
        if members.len() >= MEMBERS_MAX && !members.contains_key(&node_id) {
            return Arc::default();
        }
        Arc::clone(members.entry(node_id).or_default())
    }

    /// Forgets nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|node_id, _traffic| is_member(*node_id));
    }

    /// The bytes so far, by member.
    pub fn totals(&self) -> BTreeMap<u64, PeerByteCounts> {
        let counts = |traffic: &PeerTraffic| PeerByteCounts {
            received: traffic.received.load(Relaxed),
            sent: traffic.sent.load(Relaxed),
        };
        self.0.lock().iter().map(|(node_id, traffic)| (*node_id, counts(traffic))).collect()
    }
}

impl PeerTraffic {
    pub(crate) fn received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn received_so_far(&self) -> u64 {
        self.received.load(Relaxed)
    }

    pub(crate) fn sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_a_member_share_its_counters_and_the_number_of_members_is_bounded() {
        let traffic = PeerTrafficCounters::default();
        traffic.of(1).received(5);
        traffic.of(1).sent(7);
        for stranger in 100..1_000 {
            traffic.of(stranger).received(1);
        }
        assert_eq!(traffic.totals().len(), MEMBERS_MAX);
        traffic.retain(|id| id == 1);
        assert_eq!(
            traffic.totals(),
            BTreeMap::from([(1, PeerByteCounts { received: 5, sent: 7 })])
        );
    }
}
