//! Converts the notes and the state of a node into events for the checkers and the timeline.
//!
//! Notes are read after every simulated step, in the order in which they were written. A process is
//! reported as started as soon as its storage can be read. Earlier notes about its log are covered
//! by what is read then.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use mainstay_consensus::{LocalNode, Role as NodeRole};
use mainstay_storage::Storage;
use mainstay_world::{EntryMark, MemberSets, NodeEvent};

use crate::{
    checkers::{EntryDigest, MembershipConfig, ObservedRaftState, RaftNodeEvent, Vote},
    simulated::buggify_hook::NodeReportedEvent,
    timeline::{EventKind, Role},
};

/// The state of one node between two steps.
#[derive(Debug, Default)]
pub(crate) struct NodeObserver {
    node: u32,
    /// The process that was reported as started.
    started: Option<u32>,
    /// The process whose node id was reported.
    named: Option<u32>,
    waiting: Vec<NodeReportedEvent>,
    identity: u64,
    state: Option<ObservedRaftState>,
    /// The term of a vote that the process saved before it was first observed. It reports the term
    /// a little later.
    first_term: u64,
    storage_failed: bool,
}

/// The observations of one step.
#[derive(Debug, Default)]
pub(crate) struct StepObservation {
    /// The events, each with its order among the events of all nodes.
    pub(crate) events: Vec<(u64, RaftNodeEvent)>,
    pub(crate) state: Option<ObservedRaftState>,
    pub(crate) kinds: Vec<EventKind>,
}

impl NodeObserver {
    pub(crate) fn new(node: u32) -> Self {
        Self { node, ..Self::default() }
    }

    /// Resets the state after the process has ended.
    pub(crate) fn stopped(&mut self) -> Vec<RaftNodeEvent> {
        let was_started = self.started.take().is_some();
        self.named = None;
        self.waiting.clear();
        self.state = None;
        self.storage_failed = false;
        if was_started { vec![RaftNodeEvent::Stopped] } else { Vec::new() }
    }

    /// Forgets the node id after the data directory was lost.
    pub(crate) const fn forget_directory(&mut self) {
        self.identity = 0;
    }

    /// The last state of the running process.
    pub(crate) const fn state(&self) -> Option<ObservedRaftState> {
        self.state
    }

    /// The node id in the data directory; 0 if unknown.
    pub(crate) const fn identity(&self) -> u64 {
        self.identity
    }

    /// Collects the events and the state of the process `incarnation` after a step.
    pub(crate) fn observe(
        &mut self,
        incarnation: u32,
        consensus: Option<&LocalNode>,
        notes: Vec<NodeReportedEvent>,
        node_by_id: &BTreeMap<u64, u32>,
    ) -> StepObservation {
        let mut seen = StepObservation::default();
        self.waiting.extend(notes);
        if let Some(consensus) = consensus {
            // The id changes if the node claims a reservation, before its storage is opened.
            let has_claimed = || {
                self.started != Some(incarnation)
                    && consensus.local_identity().node_id != self.identity
            };
            if self.named != Some(incarnation) || has_claimed() {
                self.identity = consensus.local_identity().node_id;
                self.named = Some(incarnation);
                seen.kinds.push(EventKind::Named { id: self.identity });
            }
            if self.started != Some(incarnation) {
                self.start(incarnation, consensus, node_by_id, &mut seen);
            }
        }
        if self.started == Some(incarnation) {
            // Notes of a process that has just ended count, too, because other nodes may depend on
            // what it reported.
            for note in std::mem::take(&mut self.waiting) {
                self.translate(note, node_by_id, &mut seen);
            }
            if let Some(consensus) = consensus {
                self.read_state(consensus, &mut seen);
            }
        }
        seen
    }

    fn start(
        &mut self,
        incarnation: u32,
        consensus: &LocalNode,
        node_by_id: &BTreeMap<u64, u32>,
        seen: &mut StepObservation,
    ) {
        let Some(storage) = consensus.log.storage() else { return };
        let Some(entries) = read_log(&storage) else { return };
        let vote = storage.vote();
        self.started = Some(incarnation);
        let has_voted =
            self.waiting.iter().any(|note| matches!(note.event, NodeEvent::VoteSaved { .. }));
        self.first_term = vote.filter(|_vote| has_voted).map_or(0, |vote| vote.term);
        // Entries appended since the start are not on disk yet.
        let synced = storage.progress().synced.map(|synced| synced.index);
        let (entries, fresh): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|entry| synced.is_some_and(|synced| entry.index <= synced));
        let order = self.waiting.first().map_or(0, |note| note.order);
        // Recovered entries are synced before the node reports them.
        for note in &self.waiting {
            if let NodeEvent::Durable { through } = note.event {
                seen.events.push((order, RaftNodeEvent::Durable { through }));
            }
        }
        let event = RaftNodeEvent::Started {
            identity: self.identity,
            vote: vote
                .map(|vote| self.to_vote(vote.term, vote.node_id, vote.committed, node_by_id)),
            snapshot: storage.snapshot().and_then(|info| info.last).map(|last| last.index),
            purged: storage.purged().map(|purged| purged.index),
            entries,
        };
        seen.events.push((order, event));
        if !fresh.is_empty() {
            seen.events.push((order, RaftNodeEvent::Appended(fresh)));
        }
        self.forget_abandoned_stores();
        self.waiting.retain(|note| {
            !matches!(
                note.event,
                NodeEvent::Appended(_)
                    | NodeEvent::Truncated { .. }
                    | NodeEvent::Purged { .. }
                    | NodeEvent::SnapshotSaved { .. }
                    | NodeEvent::VoteSaved { .. }
            )
        });
    }

    /// A start that finds damage tries again with a new store, from a snapshot or from the first entry.
    fn forget_abandoned_stores(&mut self) {
        let begins_store = |note: &&NodeReportedEvent| match note.event {
            NodeEvent::SnapshotInstalled { .. } => true,
            NodeEvent::Applied { entry, .. } => entry.index == 0,
            _ => false,
        };
        let begun = self.waiting.iter().rfind(begins_store).map_or(0, |note| note.order);
        self.waiting.retain(|note| {
            note.order >= begun
                || !matches!(
                    note.event,
                    NodeEvent::SnapshotInstalled { .. } | NodeEvent::Applied { .. }
                )
        });
    }

    /// Converts a vote for the checkers. A follower that stores the vote of the elected leader has
    /// not voted itself, but only seen the term.
    fn to_vote(
        &self,
        term: u64,
        candidate: u64,
        committed: bool,
        node_by_id: &BTreeMap<u64, u32>,
    ) -> Vote {
        let voted_for = if candidate == self.identity {
            // A sole voter elects itself in its first step, before `node_by_id` has it.
            Some(self.node)
        } else {
            node_by_id.get(&candidate).copied().filter(|_node| !committed)
        };
        Vote { term, voted_for }
    }

    fn translate(
        &mut self,
        NodeReportedEvent { order, event }: NodeReportedEvent,
        node_by_id: &BTreeMap<u64, u32>,
        seen: &mut StepObservation,
    ) {
        let events = &mut seen.events;
        match event {
            NodeEvent::Appended(entry) => {
                let mark = digest(entry);
                match events.last_mut() {
                    Some((_order, RaftNodeEvent::Appended(marks)))
                        if marks.last().is_some_and(|last| last.index + 1 == entry.index) =>
                    {
                        marks.push(mark);
                    }
                    _ => events.push((order, RaftNodeEvent::Appended(vec![mark]))),
                }
            }
            NodeEvent::MembershipAppended { index, term, members } => {
                let MemberSets { voters, learners, reserved } = members;
                let configuration = MembershipConfig { voters, learners, reserved };
                events.push((order, RaftNodeEvent::Configured { index, term, configuration }));
            }
            NodeEvent::Truncated { from } => {
                events.push((order, RaftNodeEvent::Truncated { from }))
            }
            NodeEvent::Purged { through } => {
                events.push((order, RaftNodeEvent::Purged { through }))
            }
            NodeEvent::Flushed { through } => {
                events.push((order, RaftNodeEvent::Flushed { through }))
            }
            NodeEvent::Durable { through } => {
                events.push((order, RaftNodeEvent::Durable { through }))
            }
            NodeEvent::VoteSaved { term, candidate, is_committed } => {
                let vote = self.to_vote(term, candidate, is_committed, node_by_id);
                events.push((order, RaftNodeEvent::VoteSaved(vote)));
            }
            NodeEvent::Applied { entry, sequence, revision, hash } => {
                let event = RaftNodeEvent::Applied {
                    entry: digest(entry),
                    sequence,
                    revision,
                    state_hash: Some(hash),
                };
                events.push((order, event));
            }
            NodeEvent::StoreWentWrong { from } => {
                events.push((order, RaftNodeEvent::WentWrong { from }))
            }
            NodeEvent::SnapshotSaved { index } => {
                events.push((order, RaftNodeEvent::SnapshotSaved { index }));
                seen.kinds.push(EventKind::SnapshotTaken { index });
            }
            NodeEvent::SnapshotInstalled { index, sequence, hash: state_hash } => {
                events.push((order, RaftNodeEvent::SnapshotSaved { index }));
                let event = RaftNodeEvent::SnapshotInstalled { index, sequence, state_hash };
                events.push((order, event));
                seen.kinds.push(EventKind::SnapshotInstalled { index });
            }
            NodeEvent::LeadershipReturns { to } => {
                let to = node_by_id.get(&to);
                seen.kinds.extend(to.map(|&to| EventKind::LeadershipTransferred { to }));
            }
            NodeEvent::ProposalForwarded => seen.kinds.push(EventKind::Forwarded),
            NodeEvent::TornTail => seen.kinds.push(EventKind::TornTail { bytes: 0 }),
            _ => {}
        }
    }

    fn read_state(&mut self, consensus: &LocalNode, seen: &mut StepObservation) {
        let standing = consensus.log.raft_position();
        if standing.term < self.first_term {
            return;
        }
        self.first_term = 0;
        let state = ObservedRaftState {
            role: role(standing.role),
            term: standing.term,
            last: standing.last,
            committed: standing.committed,
            applied: standing.applied,
            snapshot: standing.snapshot,
            purged: standing.purged,
        };
        let before = self.state.replace(state);
        if before.is_none_or(|before| (before.role, before.term) != (state.role, state.term)) {
            seen.kinds.push(EventKind::Role { role: state.role, term: state.term });
        }
        if before != Some(state) {
            seen.state = Some(state);
        }
        let failed = consensus.log.storage_failure().borrow().is_some();
        if failed && !std::mem::replace(&mut self.storage_failed, true) {
            seen.kinds.push(EventKind::StorageFailed);
        }
    }
}

/// Reads the whole log; `None` if this would require waiting for the disk.
fn read_log(storage: &Storage) -> Option<Vec<EntryDigest>> {
    let mut marks = Vec::new();
    let mut next = storage.purged().map_or(0, |purged| purged.index + 1);
    loop {
        let entries = storage.read(next..u64::MAX, usize::MAX).now_or_never()?.ok()?;
        let Some(last) = entries.last() else { return Some(marks) };
        next = last.index + 1;
        marks.extend(entries.iter().map(|entry| EntryDigest {
            index: entry.index,
            term: entry.term,
            hash: u64::from(mainstay_codec::checksum(0, &entry.payload)),
        }));
    }
}

const fn role(role: NodeRole) -> Role {
    match role {
        NodeRole::Outsider => Role::Outsider,
        NodeRole::Learner => Role::Learner,
        NodeRole::Follower => Role::Follower,
        NodeRole::Candidate => Role::Candidate,
        NodeRole::Leader => Role::Leader,
    }
}

fn digest(EntryMark { index, term, checksum }: EntryMark) -> EntryDigest {
    EntryDigest { index, term, hash: checksum.into() }
}
