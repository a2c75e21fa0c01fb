//! Whether a node has a leader with a quorum and accepts writes, for its status and its requests.

use std::time::Duration;

use crate::{
    node::{raft_node::RaftNode, state::NodeState},
    retention::disk_space::LowDiskWritePolicy,
    status::{LogFault, ReadOnlyReason, known_leader::KnownLeader},
};

impl NodeState {
    /// Why this node rejects writes, as far as quorum, disks and format are concerned.
    pub(super) fn read_only_reason(
        &self,
        leadership: KnownLeader,
        running: Option<&RaftNode>,
    ) -> Option<ReadOnlyReason> {
        if self.is_storage_failed() {
            return Some(ReadOnlyReason::StorageFailed);
        }
        let running = running?;
        // The voters' stores differ, and no majority has the same one.
        if self.is_disputed() {
            return Some(ReadOnlyReason::Disputed);
        }
        if rejects_for_disk_space(leadership, running) {
            return Some(ReadOnlyReason::DiskReserve);
        }
        let lacks_quorum = !has_quorum(leadership, running) && !is_electing(leadership, running);
        if lacks_quorum {
            return Some(ReadOnlyReason::NoQuorum);
        }
        let has_leader = responsive_leader(leadership, Some(running)).is_some();
        (has_leader && self.awaits_newer_format(leadership)).then_some(ReadOnlyReason::OldFormat)
    }

    /// Whether this node or its leader refuses writes because no majority of the voters has the
    /// same store.
    pub(super) fn is_disputed(&self) -> bool {
        let agreement = self.store.agreement();
        let leader = self.signals.leadership.borrow().leader;
        agreement.is_disputed() || leader.is_some_and(|leader| agreement.is_disputed_at(leader))
    }

    /// Whether this node follows a leader that has just reported its write gate as closed.
    pub(super) fn is_leaders_gate_closed(&self) -> bool {
        let leader = self.signals.leadership.borrow().leader;
        let reported = leader.and_then(|leader| self.running()?.detector.peer_health(leader));
        reported.is_some_and(|health| health.is_recent() && health.links.is_gate_closed)
    }

    /// Why the log does not advance on this node; `None` if no problem is known. It is also `None`
    /// if the storage has failed or the store is damaged, because those conditions have reports of
    /// their own that make the node not ready. A dispute leaves the node ready, so it hides no fault.
    pub(super) fn log_fault(&self) -> Option<LogFault> {
        if self.is_storage_failed() || self.store.damage().of_store().is_some() {
            return None;
        }
        let leadership = *self.signals.leadership.borrow();
        self.running()?.log_health.fault(leadership)
    }

    /// The time that a commit takes if nothing fails; zero without a cluster.
    pub(super) fn commit_time(&self) -> Duration {
        self.running().map_or(Duration::ZERO, |running| running.peers.timeouts().commit())
    }

    /// Whether this node follows another one, and its store has a format that is too old for writes.
    /// That lasts for a moment after old data was opened, and for as long as a 0.1.4 leader is held
    /// up by an older node. A standby takes no writes anyway.
    pub(super) fn awaits_newer_format(&self, leadership: KnownLeader) -> bool {
        !leadership.leads
            && self.options.versions.is_outdated(self.store.format().now())
            && self.store.site().is_primary()
    }
}

/// Whether this node knows of a leader that a quorum has acknowledged within the leader lease. The
/// lease is the time for which voters refuse to replace a leader that they have heard from.
///
/// A `pong` is a node's heartbeat response, and its `quorum_age_ms` is the time since that
/// acknowledgement. A leader judges by its own `pong`, and a follower by the leader's last one.
pub(super) fn has_quorum(leadership: KnownLeader, running: &RaftNode) -> bool {
    let timeouts = running.peers.timeouts();
    let is_within = |age_ms, lease| Duration::from_millis(age_ms) <= lease;
    if leadership.leads {
        // A new leader has no acknowledgement yet. For one lease, winning the election counts as
        // one.
        let is_new = leadership.changed_within(timeouts.lease());
        return running.pong().quorum_age_ms.map_or(is_new, |age| is_within(age, timeouts.lease()));
    }
    let Some(leader) = responsive_leader(leadership, Some(running)) else { return false };
    let pong = running.peers.links.find(leader).and_then(|link| link.last_heartbeat().pong);
    // `unheard` is the number of voters that the leader reports as unresponsive.
    let voters = running.peers.membership.borrow().voter_ids().count() as u64;
    let health = running.detector.peer_health(leader);
    let leader_hears_quorum = health.is_some_and(|health| 2 * health.faults.unheard < voters);
    // The lease grows with the round-trip times, and the leader's links may be slower than this
    // node's. So a leader that hears a quorum is allowed the longest possible lease.
    let lease = if leader_hears_quorum { timeouts.lease_max() } else { timeouts.lease() };
    // A leader that was just elected has not contacted a quorum yet.
    pong.is_some_and(|pong| pong.quorum_age_ms.is_none_or(|age| is_within(age, lease)))
}

/// The known leader, if it is this node, or if it has responded recently without denying that it
/// leads. `leadership.leader` alone may be outdated: openraft keeps naming the last leader until
/// there is a new one, even after a restart.
pub(super) fn responsive_leader(
    leadership: KnownLeader,
    running: Option<&RaftNode>,
) -> Option<u64> {
    leadership.leader.filter(|leader| {
        let link = running.and_then(|running| running.peers.links.find(*leader));
        leadership.leads
            || link.is_some_and(|link| link.may_lead(leadership.term, leadership.changed_at))
    })
}

/// Whether an election is probably under way, in which case a missing leader does not make the node
/// read-only yet. That is assumed in two cases:
/// - This node does not lead, and the leader changed or was lost within the last leader lease.
/// - This node hears a quorum of voters, and the leader changed or was last heard within one
///   election timeout. This longer limit allows for slow links and disks.
fn is_electing(leadership: KnownLeader, running: &RaftNode) -> bool {
    let peers = &running.peers;
    let timeouts = peers.timeouts();
    let leader = leadership.leader.and_then(|leader| peers.links.find(leader));
    let responded_at = leader.and_then(|link| link.last_heartbeat().sent_at);
    // Appends arrive more often than a follower sends its heartbeats, so they count too.
    let heard_at =
        responded_at.map(|at| running.detector.last_append().map_or(at, |last| last.max(at)));
    let has_just_lost_leader = leadership.changed_within(timeouts.election())
        || heard_at.is_some_and(|at| at.elapsed() <= timeouts.election());
    let follower_saw_change = !leadership.leads && leadership.changed_within(timeouts.lease());
    follower_saw_change || (has_just_lost_leader && peers.hears_quorum())
}

/// Whether the leader, which may be this node, refuses requests that need disk space.
fn rejects_for_disk_space(leadership: KnownLeader, running: &RaftNode) -> bool {
    if leadership.leads {
        // `All` is the only policy that accepts every write.
        return *running.disk_space.write_policy().borrow() != LowDiskWritePolicy::All;
    }
    let peer_health = leadership.leader.and_then(|leader| running.detector.peer_health(leader));
    peer_health.is_some_and(|peer_health| {
        peer_health.leads && peer_health.faults.disk_pressure.rejects_writes
    })
}
