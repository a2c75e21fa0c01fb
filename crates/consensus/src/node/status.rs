//! What a node reports about itself: status, position, counters, and whether it accepts writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use mainstay_peer::{
    link::PeerLink,
    message::{BootstrapPeer, Election},
    quorum::failures_tolerated,
    timeouts::MeasuredTimes,
};
use mainstay_world::Instant;
use openraft::async_runtime::WatchReceiver as _;

use crate::{
    leader::KnownLeader,
    leadership::failure_detection::DetectorStatus,
    log::disk_space::LowDiskWritePolicy,
    node::{Consensus, raft_node::RaftNode, wait_for_change},
    raft::type_config::LogId,
    status::{
        Counters, LogFault, MemberStatus, RaftPosition, ReadOnlyReason, ReplicationFailure, Status,
    },
};

/// After looking for a leader for this long, a node reports which voters it hears.
const LISTENING: Duration = Duration::from_secs(1);

impl Consensus {
    /// The status of this node and its cluster.
    #[must_use]
    pub fn status(&self) -> Status {
        let local_identity = self.core.local_identity();
        let leadership = *self.core.signals.leadership.borrow();
        let running = self.core.running();
        let members = self.members(local_identity.node_id, running.as_deref());
        let voters = self.core.signals.membership.borrow().voter_sets().to_vec();
        // A voter with a damaged store leaves for its repair, or keeps lost writes and does not vote.
        let is_damaged = |id| {
            let is_own = id == local_identity.node_id && self.damage().of_store().is_some();
            is_own || self.core.store.agreement().is_damaged_at(id)
        };
        let keeps_up =
            |id| running.as_ref().is_none_or(|node| node.log_health.keeps_up(id, leadership));
        let mut failures_tolerated = failures_tolerated(&voters, |id| {
            members.get(&id).is_some_and(|member| member.healthy) && !is_damaged(id) && keeps_up(id)
        });
        let has_quorum = running.as_deref().is_some_and(|it| Self::has_quorum(leadership, it));
        if has_quorum {
            self.core.signals.has_had_quorum.store(true, Relaxed);
        }
        let log_fault = if has_quorum {
            self.log_fault()
        } else {
            let cannot_dial =
                running.as_ref().is_some_and(|node| node.log_health.cannot_dial(leadership));
            cannot_dial.then_some(LogFault::CannotForward)
        };
        // A node that nobody can dial gets no reports of the other logs. Its leader does have a quorum.
        if log_fault == Some(LogFault::NoAppends) {
            failures_tolerated = failures_tolerated.max(0);
        }
        let mut status = Status {
            cluster_id: local_identity.cluster_id,
            epoch: local_identity.epoch,
            node_id: local_identity.node_id,
            role: leadership.role,
            term: leadership.term,
            leader: responsive_leader(leadership, running.as_deref()),
            members: Arc::new(members),
            last_log_index: 0,
            committed_index: 0,
            applied_index: *self.core.store.applied_index().borrow(),
            snapshot_index: 0,
            failures_tolerated,
            has_quorum,
            log_fault,
            disk_nearly_full: running
                .as_deref()
                .is_some_and(|running| running.disk_space.is_nearly_full()),
            read_only: self.read_only(leadership, running.as_deref()),
            leader_changes: leadership.changes,
            unavailable_reason: self.core.signals.trouble.borrow().clone().map(|it| it.text),
        };
        if let Some(damage) = self.damage().of_store() {
            status.unavailable_reason.get_or_insert_with(|| damage.to_string().into());
        }
        if let Some(running) = running {
            if status.leader.is_none() {
                // If no peer accepts connections, the reason is reported.
                status.unavailable_reason = status
                    .unavailable_reason
                    .or_else(|| running.peers.links.peer_versions().incompatibility());
            }
            // Right after a leader change, there has not been enough time to hear from the voters.
            let has_listened = !leadership.changed_within(LISTENING);
            if status.read_only == Some(ReadOnlyReason::NoQuorum) && has_listened {
                let voters = status.members.values().filter(|member| member.voter);
                let voters = voters.map(|member| (member.id, member.healthy));
                let cause = isolation(voters, status.node_id).map(Arc::from);
                status.unavailable_reason = status.unavailable_reason.or(cause);
            }
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index);
            status.last_log_index = index(&metrics.last_log);
            status.committed_index = index(&metrics.cluster_committed);
            status.snapshot_index = index(&metrics.snapshot);
        }
        status
    }

    /// [`Status::log_fault`], whether or not there is a quorum.
    #[must_use]
    pub fn log_fault(&self) -> Option<LogFault> {
        if self.core.is_storage_failed() || self.damage().of_store().is_some() || self.is_disputed()
        {
            return None;
        }
        let leadership = *self.core.signals.leadership.borrow();
        self.core.running()?.log_health.fault(leadership)
    }

    /// The running members to which this node, as the leader, cannot send its log.
    #[must_use]
    pub fn replication_failures(&self) -> Vec<ReplicationFailure> {
        let running = self.core.running().filter(|_node| !self.core.is_storage_failed());
        running.map(|running| running.log_health.replication_failures()).unwrap_or_default()
    }

    /// The members that respond at an earlier peer address and not at their recorded one, each with
    /// that earlier address.
    #[must_use]
    pub fn former_addresses_in_use(&self) -> Vec<(u64, String)> {
        let links = self.core.running().map(|running| running.peers.links.at_former_addresses());
        let responding = links.into_iter().flatten().filter(|link| link.is_healthy());
        responding.map(|link| (link.node_id, link.address().to_owned())).collect()
    }

    /// The positions of this node: the part of [`Self::status`] that is cheap enough for frequent
    /// calls.
    #[must_use]
    pub fn raft_position(&self) -> RaftPosition {
        let leadership = *self.core.signals.leadership.borrow();
        let mut raft_position = RaftPosition {
            role: leadership.role,
            term: leadership.term,
            leader: leadership.leader,
            last: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
        };
        if let Some(running) = self.core.running() {
            // openraft's last written state, which may be older than what a peer has reported.
            raft_position.term = running.raft.server_metrics().borrow_watched().vote.leader_id.term;
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<LogId>| id.as_ref().map(|id| id.index);
            raft_position.committed = index(&metrics.local_committed);
            // A follower knows a new entry as committed while its append still waits for a vote's sync.
            let accepted = index(&metrics.last_log).min(raft_position.committed);
            raft_position.last = running.storage.last().map(|last| last.index).max(accepted);
            raft_position.applied = index(&metrics.last_applied);
            raft_position.snapshot =
                running.storage.snapshot().and_then(|info| info.last).map(|last| last.index);
            raft_position.purged = running.storage.purged().map(|purged| purged.index);
        }
        raft_position
    }

    /// The maximum time by which this node's store may be behind the cluster; `None` if there is no
    /// bound.
    ///
    /// On a follower, it is the age of the newest request to the leader whose returned commit index
    /// is applied here, plus the time since a quorum had confirmed that leader when it responded.
    /// It needs no synchronised clocks.
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        let running = self.core.running()?;
        let leadership = *self.core.signals.leadership.borrow();
        if leadership.leads {
            // Entries that earlier leaders committed are applied here once an entry of this term
            // is.
            let has_all = self.core.store.applied_term() == leadership.term;
            let applied = *self.core.store.applied_index().borrow();
            let own = running.pong();
            let quorum_age = Duration::from_millis(own.quorum_age_ms.filter(|_ms| has_all)?);
            if own.committed_index <= applied {
                return Some(quorum_age);
            }
            return Some(quorum_age.max(running.apply_lag.complete_at(applied)?.elapsed()));
        }
        let last_heartbeat = running.peers.links.find(leadership.leader?)?.last_heartbeat();
        let (sent_at, pong) = (last_heartbeat.sent_at?, last_heartbeat.pong?);
        let applied = *self.core.store.applied_index().borrow();
        if !pong.leads || pong.committed_index > applied {
            return None;
        }
        Some(sent_at.elapsed() + Duration::from_millis(pong.quorum_age_ms?))
    }

    /// The founders that this node waits for.
    #[must_use]
    pub fn missing_founders(&self) -> Vec<BootstrapPeer> {
        self.core.signals.trouble.borrow().clone().map(|it| it.missing_founders).unwrap_or_default()
    }

    /// Counters for metrics.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let mut counters = Counters {
            proposals_pending: self.counters.pending.load(Relaxed),
            proposals_failed: self.counters.failed.load(Relaxed),
            proposals_committed: self.counters.committed.load(Relaxed),
            read_indexes_failed: self.counters.read_indexes_failed.load(Relaxed),
            slow_applies: self.core.store.slow_applies(),
            apply_times: self.core.store.apply_times(),
            ..Counters::default()
        };
        if let Some(running) = self.core.running() {
            (counters.batches, counters.batched_entries) = running.batch_counters.totals();
            counters.elections_by_cause = running.elections.counts();
            counters.campaigns = running.campaigns.load(Relaxed);
            counters.hand_overs_refused = running.transfer.refused();
            counters.autopilot_actions = running.autopilot.counts();
            counters.heartbeats_sent = running.detector.sent();
            counters.heartbeats_ignored = running.detector.ignored();
            counters.peer_versions = running.peers.links.peer_versions().all();
            counters.peer_bytes = running.peers.links.traffic().totals();
            for link in running.peers.links.all() {
                counters.peer_round_trips.insert(link.node_id, link.last_heartbeat().round_trip);
                counters.peer_round_trip_times.insert(link.node_id, link.round_trips());
                let failures = link.control.failures() + link.forward.failures();
                counters.peer_failures.insert(link.node_id, failures);
            }
        }
        counters
    }

    /// The state of the failure detector; `None` without a cluster.
    #[must_use]
    pub fn detection(&self) -> Option<DetectorStatus> {
        let running = self.core.running()?;
        let (own, syncs) = (running.peers.links.own_times.timeouts(), running.storage.sync_stats());
        Some(running.detector.report(own.stall_budget(syncs.recent_p99)))
    }

    /// What this node has measured; `None` without a cluster.
    #[must_use]
    pub fn measured_times(&self) -> Option<MeasuredTimes> {
        let peers = &self.core.running()?.peers;
        let responding = peers.links.all().into_iter().filter(|link| link.is_healthy());
        let round_trip = |link: PeerLink| Some((link.node_id, link.times().round_trip()?));
        Some(MeasuredTimes {
            lease: peers.timeouts().lease(),
            sync: peers.links.own_times.sync(),
            round_trips: responding.filter_map(round_trip).collect(),
        })
    }

    /// The time in which a write or a read index through this node is done if nothing fails. Callers
    /// add it to the time that they allow on a fast network.
    #[must_use]
    pub fn commit_time(&self) -> Duration {
        self.core.running().map_or(Duration::ZERO, |running| running.peers.timeouts().commit())
    }

    /// Whether no status since the start of this node has shown a quorum.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        !self.core.signals.has_had_quorum.load(Relaxed) && !self.status().has_quorum
    }

    /// Waits while a leader is being found, at most until `deadline`; returns whether there is one. A
    /// node that knows that there is no quorum does not wait.
    pub async fn wait_for_leader(&self, deadline: Instant) -> bool {
        let Some(running) = self.core.running_by(deadline).await else { return false };
        let mut changes = self.core.signals.leadership.subscribe();
        loop {
            let leadership = *changes.borrow_and_update();
            if self.read_only(leadership, Some(&running)) == Some(ReadOnlyReason::NoQuorum) {
                return false;
            }
            if responsive_leader(leadership, Some(&running)).is_some() {
                return true;
            }
            if self.core.is_storage_failed() || !wait_for_change(&mut changes, deadline).await {
                return false;
            }
        }
    }

    /// The newest elections that this node knows of, at most `limit`, newest first, including those
    /// before its last start.
    #[must_use]
    pub fn elections(&self, limit: usize) -> Vec<Election> {
        self.core.running().map(|running| running.elections.newest(limit)).unwrap_or_default()
    }

    /// Why this node refuses writes, as far as quorum and disks are concerned.
    #[must_use]
    pub fn read_only_reason(&self) -> Option<ReadOnlyReason> {
        let leadership = *self.core.signals.leadership.borrow();
        self.read_only(leadership, self.core.running().as_deref())
    }

    fn members(&self, node_id: u64, running: Option<&RaftNode>) -> BTreeMap<u64, MemberStatus> {
        let membership = Arc::clone(&self.core.signals.membership.borrow());
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership
            .records()
            .map(|(id, record)| {
                let healthy = if *id == node_id {
                    !self.core.is_storage_failed()
                } else {
                    running
                        .and_then(|running| running.peers.links.find(*id))
                        .is_some_and(|link| link.is_healthy())
                };
                let voter = voters.contains(id);
                (*id, MemberStatus { id: *id, record: record.clone(), voter, healthy })
            })
            .collect()
    }

    fn read_only(
        &self,
        leadership: KnownLeader,
        running: Option<&RaftNode>,
    ) -> Option<ReadOnlyReason> {
        if self.core.is_storage_failed() {
            return Some(ReadOnlyReason::StorageFailed);
        }
        let running = running?;
        if self.is_disputed() {
            return Some(ReadOnlyReason::Disputed);
        }
        if self.rejects_for_disk_space(leadership, running) {
            return Some(ReadOnlyReason::DiskReserve);
        }
        let has_none = !Self::has_quorum(leadership, running) && !is_electing(leadership, running);
        has_none.then_some(ReadOnlyReason::NoQuorum)
    }

    /// Whether the leader, which may be this node, refuses requests that need disk space.
    fn rejects_for_disk_space(&self, leadership: KnownLeader, running: &RaftNode) -> bool {
        if leadership.leads {
            return *running.disk_space.write_policy().borrow() != LowDiskWritePolicy::All;
        }
        let peer_health = leadership.leader.and_then(|leader| running.detector.peer_health(leader));
        peer_health.is_some_and(|peer_health| {
            peer_health.leads && peer_health.faults.disk_pressure.rejects_writes
        })
    }

    /// See [`Status::has_quorum`].
    fn has_quorum(leadership: KnownLeader, running: &RaftNode) -> bool {
        let timeouts = running.peers.timeouts();
        let is_within = |age_ms, lease| Duration::from_millis(age_ms) <= lease;
        if leadership.leads {
            // Until its first append is acknowledged, the votes of its election count.
            let is_new = leadership.changed_within(timeouts.lease());
            return running
                .pong()
                .quorum_age_ms
                .map_or(is_new, |age| is_within(age, timeouts.lease()));
        }
        let Some(leader) = responsive_leader(leadership, Some(running)) else { return false };
        let pong = running.peers.links.find(leader).and_then(|link| link.last_heartbeat().pong);
        // The leader's quorum may be further away from it than this node knows.
        let voters = running.peers.membership.borrow().voter_ids().count() as u64;
        let health = running.detector.peer_health(leader);
        let hears_quorum = health.is_some_and(|health| 2 * health.faults.unheard < voters);
        let lease = if hears_quorum { timeouts.lease_max() } else { timeouts.lease() };
        // A leader that was just elected has not contacted a quorum yet.
        pong.is_some_and(|pong| pong.quorum_age_ms.is_none_or(|age| is_within(age, lease)))
    }
}

/// Whether a leader is being found, which does not make the node read-only. Where links or disks are
/// slow that takes longer than a lease, if enough voters are there for it.
fn is_electing(leadership: KnownLeader, running: &RaftNode) -> bool {
    let (peers, timeouts) = (&running.peers, running.peers.timeouts());
    let leader = leadership.leader.and_then(|leader| peers.links.find(leader));
    let responded_at = leader.and_then(|link| link.last_heartbeat().sent_at);
    // A follower asks less often than the leader sends.
    let heard_at =
        responded_at.map(|at| running.detector.last_append().map_or(at, |last| last.max(at)));
    let has_just_lost = leadership.changed_within(timeouts.election())
        || heard_at.is_some_and(|at| at.elapsed() <= timeouts.election());
    !leadership.leads && leadership.changed_within(timeouts.lease())
        || has_just_lost && peers.hears_quorum()
}

/// Why this node knows of no leader with a quorum. `voters` are all voters, and whether each
/// responds; one that does not may be down or cut off.
fn isolation(voters: impl Iterator<Item = (u64, bool)>, own: u64) -> Option<String> {
    let (mut others, mut responding, mut has_vote) = (0, 0, 0);
    for (id, responds) in voters {
        if id == own {
            has_vote = 1;
        } else {
            others += 1;
            responding += usize::from(responds);
        }
    }
    if others == 0 {
        return None;
    }
    let needed = (others + has_vote) / 2 + 1;
    Some(if responding == 0 {
        format!(
            "none of the {others} other voters answers this node: it is cut off, or they are down; ask \
             another node, and if none takes writes bring voters back"
        )
    } else if responding + has_vote < needed {
        format!(
            "only {responding} of the {others} other voters answer this node, and {needed} voters are \
             a quorum; ask one that is missing here, and if none takes writes bring voters back"
        )
    } else {
        "enough voters answer this node, but it hears of no leader with a quorum: there is an election, \
         or the leader cannot reach it; ask another node"
            .to_owned()
    })
}

/// The leader, if it is this node or responds. openraft reports the last leader until there is
/// another one, and after a restart the one that this node voted for.
fn responsive_leader(leadership: KnownLeader, running: Option<&RaftNode>) -> Option<u64> {
    leadership.leader.filter(|leader| {
        let link = running.and_then(|running| running.peers.links.find(*leader));
        leadership.leads
            || link.is_some_and(|link| link.may_lead(leadership.term, leadership.changed_at))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_node_is_distinguished_from_a_cluster_that_lacks_voters() {
        let cause = |voters: &[(u64, bool)]| {
            isolation(voters.iter().copied(), 1).expect("there are other voters")
        };
        let alone = cause(&[(1, true), (2, false), (3, false)]);
        assert!(
            alone.contains("none of the 2 other voters answers this node: it is cut off"),
            "{alone}"
        );
        let few = cause(&[(1, true), (2, true), (3, false), (4, false), (5, false)]);
        assert!(few.contains("only 1 of the 4") && few.contains("3 voters are a quorum"), "{few}");
        let enough = cause(&[(1, true), (2, true), (3, false)]);
        assert!(enough.contains("no leader with a quorum"), "{enough}");
        // A learner has no vote to add.
        assert!(cause(&[(2, true), (3, false), (4, false)]).contains("only 1 of the 3"));
    }
}
