//! Follows the repairs of the nodes, and checks in every scenario that only damaged nodes are
//! repaired, that no two voters are away for that at once, and that a restart frees the old store.
//!
//! For the other checkers, a restart within a process is a stop and a start, and a directory that a
//! node gives up is a lost disk.

use std::collections::BTreeMap;

use mainstay_world::NodeEvent;

use crate::{
    checkers::{RaftNodeEvent, Rule, Violation},
    cluster::{Cluster, at, node_observer::StepObservation},
    simulated::buggify_hook::NodeReportedEvent,
    timeline::{EventKind, FaultKind},
};

/// For how long a grant certainly excludes others, whatever the error of the clocks.
const GRANT_US: u64 = 240_000_000;

/// The repairs of a run.
#[derive(Debug, Default)]
pub(super) struct SeenRepairs {
    /// The voters that have a grant, and since when.
    grants: BTreeMap<u32, u64>,
    counts: BTreeMap<u32, RepairCounts>,
}

/// What a node has done about damage, in all its processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairCounts {
    /// The repairs that it has begun.
    pub begun: u64,
    /// Those that it has completed.
    pub done: u64,
    /// The runs that have ended within a process.
    pub restarts: u64,
}

impl Cluster {
    /// What the node has done about damage.
    #[must_use]
    pub fn repairs(&self, node: u32) -> RepairCounts {
        self.seen_repairs.counts.get(&node).copied().unwrap_or_default()
    }

    /// Processes the notes of a step about repairs. Returns what is observed of a run that has ended
    /// in this step, and leaves only the notes of the present run.
    pub(super) fn observe_repairs(
        &mut self,
        node: u32,
        notes: &mut Vec<NodeReportedEvent>,
    ) -> StepObservation {
        let mut seen = StepObservation::default();
        if notes.is_empty() {
            return seen;
        }
        let now_us = self.now_us();
        for note in std::mem::take(notes) {
            let repairs = &mut self.seen_repairs;
            let counts = repairs.counts.entry(node).or_default();
            match note.event {
                NodeEvent::RepairGranted { is_voter: true } => {
                    repairs.grants.insert(node, now_us);
                }
                NodeEvent::RepairGrantReleased => drop(repairs.grants.remove(&node)),
                NodeEvent::RepairBegan { what } => {
                    counts.begun += 1;
                    seen.kinds.push(EventKind::Note(format!("it begins to {what}")));
                    self.check_need(node);
                }
                NodeEvent::RepairDone => {
                    counts.done += 1;
                    seen.kinds.push(EventKind::Note("it is repaired".to_owned()));
                }
                NodeEvent::DirectoryGivenUp => {
                    self.lost_ids.extend(self.identity(node));
                    self.observers[at(node)].forget_directory();
                    seen.events.push((note.order, RaftNodeEvent::DiskLost));
                }
                NodeEvent::RunEnded { is_store_kept } => {
                    counts.restarts += 1;
                    self.end_run(node, std::mem::take(notes), note.order, &mut seen);
                    if is_store_kept {
                        let what = "it starts again, and its old store is still in memory";
                        self.violate(node, Rule::RepairEnds, what.to_owned());
                    }
                }
                _ => notes.push(note),
            }
        }
        seen
    }

    fn end_run(
        &mut self,
        node: u32,
        notes: Vec<NodeReportedEvent>,
        order: u64,
        seen: &mut StepObservation,
    ) {
        let incarnation = self.hosts[at(node)].incarnation();
        let observer = &mut self.observers[at(node)];
        let last = observer.observe(incarnation, None, notes, &self.identities);
        seen.events.extend(last.events);
        seen.events.extend(observer.stopped().into_iter().map(|event| (order, event)));
        seen.kinds.extend(last.kinds);
        seen.kinds.extend([EventKind::Stopped, EventKind::Started { incarnation }]);
    }

    /// Checks the grants that were given in this step, after all notes of it.
    pub(super) fn check_grants(&self) {
        let (now_us, grants) = (self.now_us(), &self.seen_repairs.grants);
        for (node, _now_us) in grants.iter().filter(|(_node, at_us)| **at_us == now_us) {
            let mut valid = grants.iter().filter(|(_other, at_us)| now_us < **at_us + GRANT_US);
            if let Some((other, _at_us)) = valid.find(|(other, _at_us)| *other != node) {
                let what = format!("it may leave for a repair, and node {other} is not back yet");
                self.violate(*node, Rule::OneRepairAtATime, what);
            }
        }
    }

    fn check_need(&self, node: u32) {
        use FaultKind::{MemoryError, WrongApply};
        let faults = self.record.lock().timeline.faults();
        let mut own = faults.iter().filter(|window| window.fault.nodes.contains(&node));
        if !own.any(|it| {
            it.fault.kind.damages_files() || matches!(it.fault.kind, MemoryError | WrongApply)
        }) {
            self.violate(node, Rule::RepairNeeded, "it is sound, and is repaired".to_owned());
        }
    }

    pub(super) fn violate(&self, node: u32, rule: Rule, what: String) {
        let violation = Violation { at_us: self.now_us(), rule, node: Some(node), what };
        self.record_event(Some(node), EventKind::Violation { what: violation.to_string() });
        self.record.lock().violations.push(violation);
    }
}
