//! What a node knows about its cluster beyond its status, for monitoring.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use mainstay_peer::{
    link::PeerLink,
    message::{BootstrapPeer, Election, Slowness},
    timeouts::MeasuredTimes,
};
use mainstay_replica::{
    agreement::{Confirmation, MemberIntegrity},
    damage::Damage,
    proposed_options::LeadObstacle,
};

use crate::{
    health::failure_detection::DetectorStatus,
    node::cluster::Cluster,
    status::{Counters, ReplicationFailure},
};

/// What a node knows about the integrity of its store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntegrityStatus {
    /// Its unrepaired damage, oldest first.
    pub damage: Vec<Damage>,
    /// The newest state that a majority has, too; `None` if no other voter has confirmed any.
    pub confirmed: Option<Confirmation>,
    /// The sequence at which the voters differ without a majority, while writes are refused.
    pub disputed_sequence: Option<u64>,
    /// The members that respond and have reported damage or a dispute, this node included.
    pub members: BTreeMap<u64, MemberIntegrity>,
}

/// What a node knows about which voters should lead.
#[derive(Debug, Clone, Default)]
pub struct Placement {
    /// The voters that are much slower than their peers and than their own past, with the evidence.
    pub slow_voters: Vec<(u64, Slowness)>,
    /// The zone in which this node wants the leader, if there is one.
    pub preferred_zone: Option<String>,
    /// The voters that have lately reported another preferred zone than this node's, or none.
    pub voters_with_other_preference: Vec<u64>,
    /// Why this node leads only if no other voter can.
    pub lead_obstacle: Option<LeadObstacle>,
}

/// What is wrong with the links from a node to its peers.
#[derive(Debug, Clone, Default)]
pub struct LinkProblems {
    /// The founders that this node waits for before it can create the cluster.
    pub missing_founders: Vec<BootstrapPeer>,
    /// The client URL of a founder that is in a cluster without this node, whose directory is new.
    pub founder_in_cluster: Option<String>,
    /// The running members to which this node, as the leader, cannot send its log.
    pub replication_failures: Vec<ReplicationFailure>,
    /// The members that respond at an earlier peer address and not at their recorded one, each with
    /// that earlier address.
    pub former_addresses_in_use: Vec<(u64, String)>,
}

impl Cluster {
    /// Counters for metrics.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let mut counters = Counters {
            proposals_pending: self.core.counters.pending.load(Relaxed),
            proposals_failed: self.core.counters.failed.load(Relaxed),
            proposals_committed: self.core.counters.committed.load(Relaxed),
            read_indexes_failed: self.core.counters.read_indexes_failed.load(Relaxed),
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
        let timeouts = running.peers.links.own_times.timeouts();
        let sync_time = running.storage.sync_stats().recent_p99;
        Some(running.detector.report(timeouts.stall_budget(sync_time)))
    }

    /// The sync and round-trip times that this node has measured, and the leader's lease that follows
    /// from them; `None` without a cluster.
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

    /// The newest elections that this node knows of, at most `limit`, newest first, including those
    /// before its last start.
    #[must_use]
    pub fn elections(&self, limit: usize) -> Vec<Election> {
        self.core.running().map(|running| running.elections.newest(limit)).unwrap_or_default()
    }

    /// This node's known damage, and the results of comparing its store with the other members'.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStatus {
        let mut status =
            IntegrityStatus { damage: self.core.store.damage().all(), ..Default::default() };
        let Some(running) = self.core.running() else { return status };
        let agreement = running.store.agreement();
        let state = agreement.state.borrow().clone();
        let own = (running.peers.node_id, agreement.own_integrity(self.core.store.damage()));
        let others =
            state.members.into_iter().filter(|(id, _)| running.peers.links.is_healthy(*id));
        let members = others.chain([own]);
        // Only members that report a problem are listed; the default value means none.
        status.members =
            members.filter(|(_id, member)| *member != MemberIntegrity::default()).collect();
        status.confirmed = state.confirmed;
        status.disputed_sequence = state.disputed_sequence;
        status
    }

    /// The slow voters, and the preferences that decide where the leader should be.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let own_preference = &self.core.options.preferred_zone;
        let preferred_zone = (!own_preference.is_empty()).then(|| own_preference.clone());
        let mut placement = Placement { preferred_zone, ..Placement::default() };
        let Some(running) = self.core.running() else { return placement };
        // Why this node's options make it unfit to lead, if they do.
        placement.lead_obstacle = running.options.obstacle(running.peers.node_id);
        let voters: Vec<u64> = running.peers.membership.borrow().voter_ids().collect();
        for (id, report) in running.detector.placement_reports().of(voters.into_iter()) {
            placement.slow_voters.extend(report.slow.into_iter().map(|slowness| (id, slowness)));
            if report.preferred_zone != *own_preference {
                placement.voters_with_other_preference.push(id);
            }
        }
        placement
    }

    /// The problems of this node's links to its peers: founders that it still waits for to create
    /// the cluster, members to which it cannot send the log, and members that respond only at an
    /// earlier address.
    #[must_use]
    pub fn link_problems(&self) -> LinkProblems {
        let mut problems = LinkProblems::default();
        if let Some(trouble) = &*self.core.signals.trouble.borrow() {
            problems.missing_founders.clone_from(&trouble.missing_founders);
            problems.founder_in_cluster.clone_from(&trouble.founder_in_cluster);
        }
        let Some(running) = self.core.running() else {
            // A node that tries to join those founders reports no trouble.
            if let Some(urls) = &*self.core.signals.excluded_from_bootstrap.borrow() {
                problems.founder_in_cluster = urls.first().cloned();
            }
            return problems;
        };
        if !self.core.is_storage_failed() {
            problems.replication_failures = running.log_health.replication_failures();
        }
        let former = running.peers.links.at_former_addresses().into_iter();
        problems.former_addresses_in_use = former
            .filter(|link| link.is_healthy())
            .map(|link| (link.node_id, link.address().to_owned()))
            .collect();
        problems
    }
}
