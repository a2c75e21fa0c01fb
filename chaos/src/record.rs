//! The record of a run: events of the nodes, calls of the clients, and violations.
//!
//! The simulation and the clients write to it during the run. It passes the events of the nodes on
//! to the checker that runs at the same time; all other checkers read it at the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use mainstay_client::Credentials;
use mainstay_tools::scenario::Injection;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    checkers::{
        DurabilityEvidence, MembershipConfig, ObservedRaftState, RaftChecker, RaftNodeEvent,
        Topology, Violation,
        sites::RoleRecord,
        verdicts::{CallKind, PatientCall, Verdict},
    },
    history::{Call, History, Operation, OperationId, Outcome, Response},
    slowest_times::SlowestTimes,
    timeline::{EventKind, Timeline, Voter},
};

/// The record, shared by the simulation and the clients.
#[derive(Clone, Default)]
pub struct SharedRunRecord(Arc<Mutex<RunRecord>>);

impl SharedRunRecord {
    /// Locks the record.
    pub fn lock(&self) -> MutexGuard<'_, RunRecord> {
        self.0.lock()
    }

    /// The timeout of a client that would use `on_fast_network` there.
    pub(crate) fn timeout(&self, on_fast_network: Duration) -> Duration {
        on_fast_network + Duration::from_millis(2 * self.lock().slowest.write_ms())
    }

    /// Locks the record unless it is locked already.
    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, RunRecord>> {
        self.0.try_lock()
    }
}

/// All that the checkers evaluate of a run.
#[derive(Default)]
pub struct RunRecord {
    /// The calls and watches of the clients.
    pub history: History,
    /// The events for the textual and graphical output.
    pub timeline: Timeline,
    /// The violations found so far.
    pub violations: Vec<Violation>,
    /// What the nodes have said about their health, in order of time.
    pub(crate) verdicts: Vec<Verdict>,
    /// The nodes at which a call has failed, each with a kind of call that has not succeeded there since.
    pub(crate) failing_calls: BTreeSet<(u32, CallKind)>,
    /// The calls that have checked those failures, in the order of their ends.
    pub(crate) patient_calls: Vec<PatientCall>,
    /// The clusters, and which of them was the primary when.
    pub(crate) roles: RoleRecord,
    /// Checks the rules of consensus during the run, for each cluster.
    pub(crate) raft_checkers: Vec<RaftChecker>,
    /// When the checker of a cluster was last replaced. It knows nothing of earlier calls.
    checked_since_us: BTreeMap<u32, u64>,
    /// Acknowledged writes of the current step as (node, revision). They are checked after the
    /// events of the nodes.
    fresh: Vec<(u32, u64)>,
    /// The node number for each known node id.
    pub members: BTreeMap<u64, u32>,
    /// The nodes that the operator runs for clients.
    pub in_use: Vec<u32>,
    /// Whether the clients wait before their next call.
    pub is_quiet: bool,
    /// The slowest links and disks, which the clients allow for.
    pub(crate) slowest: SlowestTimes,
    /// Whether the clients leave out watches and stale reads, because a node may have a state that is
    /// no past state of the primary, or a wall clock that is wrong.
    pub avoids_stale_data: bool,
    /// The credentials of the clients; `None` if authentication stays disabled.
    pub credentials: Option<Credentials>,
    /// When the clients were told to stop.
    pub(crate) clients_stopped_us: Option<u64>,
    /// When the steps of a scenario file began.
    pub(crate) steps_began_us: Option<u64>,
    /// How long after the cluster was ready that was, in milliseconds.
    pub(crate) start_delay_ms: u64,
    /// The faults of those steps, in the order in which they began.
    pub(crate) played: Vec<PlayedStep>,
    /// The speeds that were drawn, in order of time.
    pub(crate) speeds: Vec<DrawnSpeeds>,
    pub(crate) has_task_delays: bool,
    acknowledged: u64,
    newest_revision: u64,
    newest_deletion: u64,
    compacted: u64,
    streams: u32,
}

/// A fault of a step that has begun.
#[derive(Debug, Clone)]
pub(crate) struct PlayedStep {
    pub(crate) injection: Injection,
    pub(crate) began_us: u64,
    /// `None` if the run ended first.
    pub(crate) ended_us: Option<u64>,
    pub(crate) had_effect: bool,
}

/// The speeds of links and disks from one moment on.
#[derive(Debug, Clone, Default)]
pub(crate) struct DrawnSpeeds {
    pub(crate) at_us: u64,
    /// The longest round trip between the first nodes of two places, in milliseconds.
    pub(crate) round_trips_ms: Vec<(u32, u32, u64)>,
    /// For each node, how long a sync takes, in milliseconds.
    pub(crate) sync_times_ms: Vec<RangeInclusive<u64>>,
}

impl RunRecord {
    /// Records an event of a node.
    pub fn node_event(&mut self, at_us: u64, node: u32, event: RaftNodeEvent) {
        if let Some(consensus) = self.raft_checker_of(node) {
            consensus.record_event(at_us, node, event);
        }
    }

    /// Records a changed state of a node.
    pub fn node_state(&mut self, at_us: u64, node: u32, state: ObservedRaftState) {
        if let Some(consensus) = self.raft_checker_of(node) {
            consensus.observe_state(at_us, node, state);
        }
    }

    /// Starts checking the rules of consensus in each cluster.
    pub fn start_raft_checkers(&mut self, topology: Topology) {
        let checker = |_cluster| match topology {
            Topology::OneCluster => RaftChecker::new(DurabilityEvidence::Disks),
            Topology::Sites { .. } => RaftChecker::of_site(),
        };
        self.roles.topology = topology;
        self.raft_checkers = (0..topology.clusters()).map(checker).collect();
    }

    /// Replaces the checker of a cluster whose disks were replaced.
    pub(crate) fn replace_raft_checker(&mut self, at_us: u64, cluster: u32, checker: RaftChecker) {
        self.raft_checkers[cluster as usize] = checker;
        self.checked_since_us.insert(cluster, at_us);
    }

    /// The checker of the node's cluster; a clone has none.
    pub(crate) fn raft_checker_of(&mut self, node: u32) -> Option<&mut RaftChecker> {
        self.raft_checkers.get_mut(self.roles.topology.cluster_of(node) as usize)
    }

    /// The configurations that may decide about entries of a cluster; empty before the first one.
    #[must_use]
    pub fn configurations(&self, cluster: u32) -> Vec<MembershipConfig> {
        let consensus = self.raft_checkers.get(cluster as usize);
        let configurations = consensus.map(RaftChecker::configurations).unwrap_or_default();
        configurations.into_iter().cloned().collect()
    }

    /// Whether an injected fault has made the node's store wrong.
    #[must_use]
    pub fn is_store_wrong(&self, node: u32) -> bool {
        let consensus = self.raft_checkers.get(self.roles.topology.cluster_of(node) as usize);
        consensus.is_some_and(|consensus| consensus.is_store_wrong(node))
    }

    /// Ends a simulation step, after the events and states of all nodes were recorded.
    pub fn step_ended(&mut self, at_us: u64) {
        for (node, revision) in std::mem::take(&mut self.fresh) {
            if let Some(consensus) = self.raft_checker_of(node) {
                consensus.acknowledged(at_us, node, revision);
            }
        }
        (0..self.raft_checkers.len()).for_each(|cluster| self.take_findings(at_us, cluster));
    }

    fn take_findings(&mut self, at_us: u64, cluster: usize) {
        let consensus = &mut self.raft_checkers[cluster];
        consensus.step_ended(at_us);
        for change in consensus.take_voter_changes() {
            let voter = |id: &u64| self.members.get(id).map(|node| Voter { id: *id, node: *node });
            let voters = |ids: &BTreeSet<u64>| ids.iter().filter_map(voter).collect();
            let kind =
                EventKind::VotersChange { from: voters(&change.from), to: voters(&change.to) };
            self.timeline.record(at_us, Some(change.leader), kind);
        }
        for violation in consensus.take_violations() {
            let what = violation.to_string();
            self.timeline.record(at_us, violation.node, EventKind::Violation { what });
            self.violations.push(violation);
        }
    }

    /// Adds an event to the timeline.
    pub fn record_event(&mut self, at_us: u64, node: Option<u32>, kind: EventKind) {
        self.timeline.record(at_us, node, kind);
    }

    /// Records a call that is about to be sent.
    pub fn invoked(&mut self, at_us: u64, client: u32, node: u32, call: Call) -> OperationId {
        self.history.invoked(at_us, client, node, call)
    }

    /// Records the end of a call.
    pub fn returned(&mut self, at_us: u64, id: OperationId, node: Option<u32>, outcome: Outcome) {
        self.history.returned(at_us, id, outcome);
        let operation = self.history.operation_mut(id);
        if let Some(node) = node {
            operation.node = node;
        }
        if let Some(kind) = CallKind::of(&operation.call) {
            if matches!(operation.outcome, Outcome::Ok { .. }) {
                self.failing_calls.remove(&(operation.node, kind));
            } else {
                let kinds = [CallKind::Write, CallKind::Read];
                self.failing_calls.extend(kinds.map(|kind| (operation.node, kind)));
            }
        }
        if let Some((revision, response)) = operation.response() {
            self.newest_revision = self.newest_revision.max(revision);
            match (&operation.call, response) {
                (_, Response::Deleted { deleted: true }) => {
                    self.newest_deletion = self.newest_deletion.max(revision);
                }
                (Call::Compact { revision }, _) => self.compacted = self.compacted.max(*revision),
                _ => {}
            }
        }
        let (client, node_asked, invoked_us) =
            (operation.client, operation.node, operation.invoked_us);
        let is_read = matches!(operation.call, Call::Get { .. } | Call::LeaseTimeToLive { .. });
        self.roles.note_response(operation);
        if let Some(revision) = operation.wrote_at() {
            self.acknowledged += 1;
            let since_us = self.checked_since_us.get(&self.roles.topology.cluster_of(node_asked));
            if since_us.is_none_or(|since_us| invoked_us >= *since_us) {
                self.fresh.push((node_asked, revision));
            }
            let kind = EventKind::Acknowledged { client, invoked_us, revision };
            self.timeline.record(at_us, Some(node_asked), kind);
        } else if operation.outcome == Outcome::Unknown && !is_read {
            self.timeline.record(at_us, Some(node_asked), EventKind::OutcomeUnknown { client });
        }
    }

    /// Records the end of a call to a clone, whose store and disk no checker follows.
    pub(crate) fn returned_from_clone(&mut self, at_us: u64, id: OperationId, outcome: Outcome) {
        let of_members = self.fresh.len();
        self.returned(at_us, id, None, outcome);
        self.fresh.truncate(of_members);
    }

    /// The node number for this node id.
    #[must_use]
    pub fn node_of(&self, member: u64) -> Option<u32> {
        self.members.get(&member).copied()
    }

    /// The highest revision in any response.
    #[must_use]
    pub const fn newest_revision(&self) -> u64 {
        self.newest_revision
    }

    /// The revision of the newest acknowledged deletion; 0 before the first.
    #[must_use]
    pub const fn newest_deletion(&self) -> u64 {
        self.newest_deletion
    }

    /// The highest acknowledged compaction revision; 0 before the first one.
    #[must_use]
    pub const fn compacted(&self) -> u64 {
        self.compacted
    }

    /// Returns the number for a new watch stream.
    pub const fn next_stream(&mut self) -> u32 {
        self.streams += 1;
        self.streams - 1
    }

    fn sent_since(&self, from_us: u64) -> impl Iterator<Item = &Operation> {
        self.history.operations.iter().rev().take_while(move |it| it.invoked_us >= from_us)
    }

    /// The number of acknowledged writes that were sent at `from_us` or later.
    pub(crate) fn acknowledged_since(&self, from_us: u64) -> u64 {
        self.sent_since(from_us).filter(|operation| operation.wrote_at().is_some()).count() as u64
    }

    /// The number of answered linearizable reads that were sent at `from_us` or later.
    pub(crate) fn reads_since(&self, from_us: u64) -> u64 {
        let responses = self.sent_since(from_us).filter_map(Operation::response);
        responses.filter(|(_, it)| matches!(it, Response::Got { staleness: None, .. })).count()
            as u64
    }

    /// The number of acknowledged writes.
    #[must_use]
    pub const fn acknowledged(&self) -> u64 {
        self.acknowledged
    }
}
