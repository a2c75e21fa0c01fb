//! The record of a run: events of the nodes, calls of the clients, and violations.
//!
//! The simulation and the clients write to it during the run. It passes the events of the nodes on
//! to the checker that runs at the same time; all other checkers read it at the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mainstay_client::Credentials;

use crate::{
    checkers::{
        self, DurabilityEvidence, MembershipConfig, ObservedRaftState, RaftNodeEvent, Violation,
        sites::TwoSiteRunRecord,
    },
    history::{Call, History, OperationId, Outcome, Response},
    timeline::{EventKind, Timeline, Voter},
};

/// The record, shared by the simulation and the clients.
#[derive(Clone, Default)]
pub struct SharedRunRecord(Arc<Mutex<RunRecord>>);

impl SharedRunRecord {
    /// Locks the record.
    pub fn lock(&self) -> MutexGuard<'_, RunRecord> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the record unless it is locked already.
    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, RunRecord>> {
        self.0.try_lock().ok()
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
    /// The record of a run with two sites.
    pub(crate) sites: TwoSiteRunRecord,
    /// Checks the rules of consensus during the run.
    consensus: Option<checkers::RaftChecker>,
    /// Acknowledged writes of the current step as (node, revision). They are checked after the
    /// events of the nodes.
    fresh: Vec<(u32, u64)>,
    /// The node number for each known node id.
    pub members: BTreeMap<u64, u32>,
    /// The nodes that the operator runs.
    pub in_use: Vec<u32>,
    /// The credentials of the clients; `None` if authentication stays disabled.
    pub credentials: Option<Credentials>,
    acknowledged: u64,
    newest_revision: u64,
    newest_deletion: u64,
    compacted: u64,
    streams: u32,
}

impl RunRecord {
    /// Records an event of a node.
    pub fn node_event(&mut self, at_us: u64, node: u32, event: RaftNodeEvent) {
        if let Some(consensus) = &mut self.consensus {
            consensus.record_event(at_us, node, event);
        }
    }

    /// Records a changed state of a node.
    pub fn node_state(&mut self, at_us: u64, node: u32, state: ObservedRaftState) {
        if let Some(consensus) = &mut self.consensus {
            consensus.observe_state(at_us, node, state);
        }
    }

    /// Starts checking the rules of consensus.
    pub fn start_raft_checker(&mut self) {
        self.consensus = Some(checkers::RaftChecker::new(DurabilityEvidence::Disks));
    }

    /// The configurations that may decide about entries; empty before the first one.
    #[must_use]
    pub fn configurations(&self) -> Vec<MembershipConfig> {
        let consensus = self.consensus.as_ref();
        let configurations =
            consensus.map(checkers::RaftChecker::configurations).unwrap_or_default();
        configurations.into_iter().cloned().collect()
    }

    /// Whether an injected fault has made the node's store wrong; `None` with two sites.
    #[must_use]
    pub fn is_store_wrong(&self, node: u32) -> Option<bool> {
        self.consensus.as_ref().map(|consensus| consensus.is_store_wrong(node))
    }

    /// Ends a simulation step, after the events and states of all nodes were recorded.
    pub fn step_ended(&mut self, at_us: u64) {
        let Some(consensus) = &mut self.consensus else { return };
        for (node, revision) in self.fresh.drain(..) {
            consensus.acknowledged(at_us, node, revision);
        }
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
        if let Some(revision) = operation.wrote_at() {
            self.acknowledged += 1;
            self.fresh.push((node_asked, revision));
            let kind = EventKind::Acknowledged { client, invoked_us, revision };
            self.timeline.record(at_us, Some(node_asked), kind);
        } else if operation.outcome == Outcome::Unknown && !is_read {
            self.timeline.record(at_us, Some(node_asked), EventKind::OutcomeUnknown { client });
        }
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

    /// The number of acknowledged writes.
    #[must_use]
    pub const fn acknowledged(&self) -> u64 {
        self.acknowledged
    }
}
