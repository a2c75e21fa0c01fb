//! The status of a node and its cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use mainstay_peer::membership::quorum::failures_tolerated;
use mainstay_world::Instant;
use openraft::async_runtime::WatchReceiver as _;

use crate::{
    node::{
        availability::{has_quorum, responsive_leader},
        cluster::Cluster,
        raft_node::RaftNode,
        signals::pause_before_retry,
    },
    raft::type_config::LogId,
    status::{LogFault, MemberStatus, ReadOnlyReason, Status, known_leader::KnownLeader},
};

/// After looking for a leader for this long, a node reports which voters it hears.
const ISOLATION_REPORT_DELAY: Duration = Duration::from_secs(1);

impl Cluster {
    /// The status of this node and its cluster.
    #[must_use]
    pub fn status(&self) -> Status {
        let local_identity = self.core.local_identity();
        let leadership = *self.core.signals.leadership.borrow();
        let running = self.core.running();
        let running = running.as_deref();
        let has_quorum = running.is_some_and(|running| has_quorum(leadership, running));
        let log_fault = if has_quorum {
            // This ends the start-up phase that `is_starting` reports.
            self.core.signals.has_had_quorum.store(true, Relaxed);
            self.core.log_fault()
        } else {
            // Without a known quorum, only one fault is reported: this node receives appends from a
            // leader, but cannot connect to it to forward requests.
            let cannot_dial = running.is_some_and(|node| node.log_health.cannot_dial(leadership));
            cannot_dial.then_some(LogFault::CannotForward)
        };
        // The fields that are 0 or `None` here are filled in below.
        let mut status = Status {
            cluster_id: local_identity.cluster_id,
            epoch: local_identity.epoch,
            node_id: local_identity.node_id,
            role: leadership.role,
            term: leadership.term,
            leader: responsive_leader(leadership, running),
            members: Arc::new(self.members(local_identity.node_id, running)),
            last_log_index: 0,
            committed_index: 0,
            applied_index: *self.core.store.applied_index().borrow(),
            snapshot_index: 0,
            failures_tolerated: 0,
            has_quorum,
            log_fault,
            disk_nearly_full: running.is_some_and(|running| running.disk_space.is_nearly_full()),
            read_only: self.core.read_only_reason(leadership, running),
            leader_changes: leadership.changes,
            unavailable_reason: None,
        };
        status.failures_tolerated = self.failures_tolerated(&status, leadership, running);
        status.unavailable_reason = self.unavailable_reason(&status, leadership, running);
        if let Some(running) = running {
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index);
            status.last_log_index = index(&metrics.last_log);
            status.committed_index = index(&metrics.cluster_committed);
            status.snapshot_index = index(&metrics.snapshot);
        }
        status
    }

    /// Whether this node has not seen a quorum since its start.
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
            if self.core.read_only_reason(leadership, Some(&running))
                == Some(ReadOnlyReason::NoQuorum)
            {
                return false;
            }
            if responsive_leader(leadership, Some(&running)).is_some() {
                return true;
            }
            if self.core.is_storage_failed() || !pause_before_retry(&mut changes, deadline).await {
                return false;
            }
        }
    }

    /// All members, each with whether it responds. `node_id` is this node.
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

    /// How many more voters may fail before the quorum is lost; negative if it is lost already. A
    /// voter counts if it responds, has an intact store and keeps up with the log.
    fn failures_tolerated(
        &self,
        status: &Status,
        leadership: KnownLeader,
        running: Option<&RaftNode>,
    ) -> i64 {
        let responds = |id| status.members.get(&id).is_some_and(|member| member.healthy);
        // A voter with a damaged store cannot be relied on: it leaves for a repair, or it stops
        // voting while it holds writes that the cluster has lost.
        let is_damaged = |id| {
            let is_own = id == status.node_id && self.core.store.damage().of_store().is_some();
            is_own || self.core.store.agreement().is_damaged_at(id)
        };
        let keeps_up = |id| running.is_none_or(|node| node.log_health.keeps_up(id, leadership));
        let voters = self.core.signals.membership.borrow().voter_sets().to_vec();
        let tolerated =
            failures_tolerated(&voters, |id| responds(id) && !is_damaged(id) && keeps_up(id));
        // `NoAppends` means that the leader has a quorum, but its appends do not reach this node.
        // This node may then lack the other voters' reports too, and count too few of them. Since
        // there is a quorum, the true result is at least 0.
        if status.log_fault == Some(LogFault::NoAppends) { tolerated.max(0) } else { tolerated }
    }

    /// Why this node cannot serve, as a sentence for operators. The first known cause is given.
    fn unavailable_reason(
        &self,
        status: &Status,
        leadership: KnownLeader,
        running: Option<&RaftNode>,
    ) -> Option<Arc<str>> {
        if let Some(trouble) = &*self.core.signals.trouble.borrow() {
            return Some(Arc::clone(&trouble.text));
        }
        if let Some(damage) = self.core.store.damage().of_store() {
            return Some(damage.to_string().into());
        }
        let peer_versions = running?.peers.links.peer_versions();
        if status.leader.is_none()
            && let Some(incompatibility) = peer_versions.incompatibility()
        {
            return Some(incompatibility);
        }
        // Right after a leader change, there has not been enough time to hear from the voters.
        let is_too_early = leadership.changed_within(ISOLATION_REPORT_DELAY);
        if status.read_only != Some(ReadOnlyReason::NoQuorum) || is_too_early {
            return None;
        }
        let voters = status.members.values().filter(|member| member.voter);
        isolation(voters.map(|member| (member.id, member.healthy)), status.node_id).map(Arc::from)
    }
}

/// Explains to an operator why the node `own` knows of no leader with a quorum; `None` if there is
/// no other voter. `voters` yields the id of each voter, and whether it responds.
fn isolation(voters: impl Iterator<Item = (u64, bool)>, own: u64) -> Option<String> {
    let mut others = 0;
    let mut responding = 0;
    // A learner has no vote of its own.
    let mut own_votes = 0;
    for (id, responds) in voters {
        if id == own {
            own_votes = 1;
        } else {
            others += 1;
            responding += usize::from(responds);
        }
    }
    if others == 0 {
        return None;
    }
    let needed = (others + own_votes) / 2 + 1;
    Some(if responding == 0 {
        format!(
            "none of the {others} other voters answers this node: it is cut off, or they are down; ask \
             another node, and if none takes writes bring voters back"
        )
    } else if responding + own_votes < needed {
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
