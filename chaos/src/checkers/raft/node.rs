//! The checked state of one node, and the rules that concern only this node.
//!
//! A vote or an entry that was reported as persisted must still exist after a restart. Positions
//! need not: the saved commit index may be lost in a power loss, so the committed and applied
//! positions must be monotonic only while the process runs.

use crate::{
    checkers::{
        DurabilityEvidence, EntryDigest, ObservedRaftState, Rule, Vote,
        raft::{NodeViolations, log::LogDigest},
    },
    timeline::Role,
};

/// The known state of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct RaftNodeChecker {
    /// The node id in its data directory.
    pub(super) identity: Option<u64>,
    /// The last reported state of the running process.
    pub(super) state: Option<ObservedRaftState>,
    /// The entries in its log.
    pub(super) log: LogDigest,
    /// The last entry that the running process applied or installed with a snapshot, and its
    /// sequence. `None` if unknown.
    pub(super) applied: Option<AppliedPosition>,
    /// The highest term that it is known to have seen.
    pub(super) term: u64,
    /// The last reported term, or the term at the start of the process.
    reported_term: u64,
    /// The last entry that the node reported as persisted.
    flushed: Option<u64>,
    /// The last entry that is persisted on its disk.
    durable: Option<u64>,
    /// The last entry in a persisted snapshot.
    snapshot: Option<u64>,
    /// The newest vote that the node reported as persisted.
    vote: Option<Vote>,
    /// The last entry on its disk before a bit was flipped.
    held_before_bit_flip: Option<u64>,
    /// Whether its files were ever damaged, so that a start may repair them.
    pub(super) was_damaged: bool,
}

/// The position of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AppliedPosition {
    /// The index of the last applied entry.
    pub(super) index: u64,
    /// The sequence of the store; `None` if only the index is known.
    pub(super) sequence: Option<u64>,
}

/// The state that a process read from its disk at the start.
pub(super) struct RecoveredState {
    pub(super) identity: u64,
    pub(super) vote: Option<Vote>,
    pub(super) snapshot: Option<u64>,
    pub(super) purged: Option<u64>,
    pub(super) entries: Vec<EntryDigest>,
    /// Whether its store had gone wrong, so that a repair may have replaced its snapshot.
    pub(super) was_wrong: bool,
}

impl RaftNodeChecker {
    /// Compares the state that the process read from disk with what was persisted before, and
    /// adopts it.
    pub(super) fn start(
        &mut self,
        start: RecoveredState,
        source: DurabilityEvidence,
        is_committed: &dyn Fn(&EntryDigest) -> bool,
        findings: &mut NodeViolations,
    ) {
        let log = LogDigest::new(start.purged, start.entries);
        let covered = start.snapshot.max(start.purged);
        if let Some(promised) = self.vote
            && !start.vote.is_some_and(|found| is_compatible(found, promised))
        {
            findings.add(
                Rule::PromiseKept,
                format!(
                    "it promised {}, and started again with {}",
                    show_vote(promised),
                    start.vote.map_or_else(|| "no vote".to_owned(), show_vote)
                ),
            );
        }
        self.compare_entries(&log, covered, is_committed, findings);
        let last = log.last().map(|last| last.index);
        // The replacement may be older, or none at all, if the log has the entries after it.
        let continues = log.get(covered.map_or(0, |covered| covered + 1)).is_some();
        let kept = if start.was_wrong && continues { last } else { covered };
        if kept < self.snapshot && !self.was_damaged {
            findings.add(
                Rule::PromiseKept,
                format!("its snapshot of entry {} is gone after the start", show(self.snapshot)),
            );
        }
        if source == DurabilityEvidence::Disks && last > self.durable && last > covered {
            findings.add(
                Rule::PromiseKept,
                format!(
                    "it started with entries up to {}, of which its disk holds those up to {}",
                    show(last),
                    show(self.durable)
                ),
            );
        }
        let vote = start.vote.max(self.vote);
        *self = Self {
            identity: Some(start.identity),
            state: None,
            log,
            applied: start.snapshot.map(|index| AppliedPosition { index, sequence: None }),
            term: vote.map_or(0, |vote| vote.term),
            reported_term: vote.map_or(0, |vote| vote.term),
            flushed: last,
            durable: match source {
                DurabilityEvidence::Disks => self.durable.min(last),
                DurabilityEvidence::NodeReports => last,
            },
            snapshot: covered,
            vote,
            held_before_bit_flip: self.held_before_bit_flip,
            was_damaged: self.was_damaged,
        };
    }

    fn compare_entries(
        &self,
        log: &LogDigest,
        covered: Option<u64>,
        is_committed: &dyn Fn(&EntryDigest) -> bool,
        findings: &mut NodeViolations,
    ) {
        let Some(flushed) = self.flushed else { return };
        let from = covered.map_or(0, |covered| covered + 1);
        let gone = (from..=flushed)
            .filter_map(|index| self.log.get(index))
            .filter(|promised| !self.was_damaged || is_committed(promised))
            .find(|promised| log.get(promised.index) != Some(promised));
        if let Some(promised) = gone {
            let found = log.get(promised.index);
            findings.add(
                Rule::PromiseKept,
                format!(
                    "it promised to have {}, and started again with {}",
                    show_entry(*promised),
                    found.map_or_else(|| "nothing there".to_owned(), |found| show_entry(*found))
                ),
            );
        }
    }

    /// Resets the node after the loss of its disk. Returns the node id, which must not be reused,
    /// and the last entry that the disk held.
    pub(super) fn lose_disk(&mut self) -> Option<(u64, Option<u64>)> {
        let held = self.durable.max(self.snapshot).max(self.held_before_bit_flip);
        let identity = self.identity;
        *self = Self::default();
        identity.map(|identity| (identity, held))
    }

    /// Resets the persisted state after a bit flip, because any part of it may be unreadable. The
    /// entries on the disk before the flip still count as replicas of acknowledged writes.
    pub(super) fn flip_bit(&mut self) {
        self.held_before_bit_flip = self.durable.max(self.snapshot).max(self.held_before_bit_flip);
        self.flushed = None;
        self.snapshot = None;
        self.vote = None;
    }

    pub(super) fn flush(
        &mut self,
        through: u64,
        source: DurabilityEvidence,
        findings: &mut NodeViolations,
    ) {
        let on_disk = self.durable.max(self.snapshot);
        if source == DurabilityEvidence::Disks && on_disk < Some(through) {
            findings.add(
                Rule::PromiseKept,
                format!(
                    "it reported entry {through} as durable, but its disk had synced {}",
                    on_disk
                        .map_or("no entry".to_owned(), |last| format!("only up to entry {last}"))
                ),
            );
        }
        self.flushed = self.flushed.max(Some(through));
        if source == DurabilityEvidence::NodeReports {
            self.durable = self.durable.max(Some(through));
        }
    }

    pub(super) fn durable(&mut self, through: u64) {
        self.durable = self.durable.max(Some(through));
    }

    pub(super) fn truncate(&mut self, from: u64) {
        self.log.truncate(from);
        let last = from.checked_sub(1);
        self.flushed = self.flushed.min(last);
        self.durable = self.durable.min(last);
    }

    pub(super) fn snapshot_saved(&mut self, index: u64) {
        self.snapshot = self.snapshot.max(Some(index));
    }

    pub(super) fn vote(&mut self, vote: Vote, findings: &mut NodeViolations) {
        self.term = self.term.max(vote.term);
        if let Some(before) = self.vote
            && !is_compatible(vote, before)
        {
            let same_term = vote.term == before.term;
            let rule = if same_term { Rule::OneVotePerTerm } else { Rule::Monotone };
            let what = format!("it saved {} after {}", show_vote(vote), show_vote(before));
            findings.add(rule, what);
        }
        self.vote = self.vote.max(Some(vote));
    }

    /// Whether its disk has the entry, or had it before a bit was flipped.
    pub(super) fn holds(&self, entry: &EntryDigest) -> bool {
        let index = Some(entry.index);
        index <= self.snapshot
            || index <= self.held_before_bit_flip
            || index <= self.durable && self.log.get(entry.index) == Some(entry)
    }

    /// The last entry that its disk holds.
    pub(super) fn held(&self) -> Option<u64> {
        self.durable.max(self.snapshot)
    }

    /// Whether its log contains the entry or a snapshot covers it.
    pub(super) fn has(&self, entry: &EntryDigest) -> bool {
        let snapshot = self.state.and_then(|state| state.snapshot.max(state.purged));
        Some(entry.index) <= self.snapshot.max(snapshot) || self.log.get(entry.index) == Some(entry)
    }

    /// Compares the reported state with the previous one.
    ///
    /// The saved vote is not compared with the reported term: openraft reports the term of the last
    /// completed I/O (`report_metrics` in its `core/raft_core.rs`), which follows the save.
    pub(super) fn check_state(&mut self, now: ObservedRaftState, findings: &mut NodeViolations) {
        if now.term < self.reported_term {
            let what = format!("it is in term {}, after term {}", now.term, self.reported_term);
            findings.add(Rule::Monotone, what);
        }
        self.reported_term = self.reported_term.max(now.term);
        self.term = self.term.max(now.term);
        if let Some(before) = self.state {
            for (position, before, now) in [
                ("committed", before.committed, now.committed),
                ("applied", before.applied, now.applied),
                ("snapshot", before.snapshot, now.snapshot),
                ("purged", before.purged, now.purged),
            ] {
                if now < before {
                    let what = format!(
                        "its {position} position went back from {} to {}",
                        show(before),
                        show(now)
                    );
                    findings.add(Rule::Monotone, what);
                }
            }
        }
        // After a storage failure, the node may report a last entry below the end of the log that
        // was passed to the storage.
        let last = now.last.max(self.log.last().map(|last| last.index));
        let pairs = [
            [("purged", now.purged), ("snapshot", now.snapshot)],
            [("applied", now.applied), ("committed", now.committed)],
            [("committed", now.committed), ("last", last)],
        ];
        for pair in pairs {
            if let [(lower, Some(low)), (higher, Some(high))] = pair
                && low > high
            {
                let what = format!("its {lower} position {low} is past its {higher} one {high}");
                findings.add(Rule::PositionOrder, what);
            }
        }
    }

    /// Whether the node has become the leader of this term.
    pub(super) fn begins_to_lead(&self, now: &ObservedRaftState) -> bool {
        now.role == Role::Leader
            && self
                .state
                .is_none_or(|before| before.role != Role::Leader || before.term != now.term)
    }
}

/// Whether a node with the persisted vote `earlier` may persist `later`. A node that follows the
/// elected leader of a term stores this in place of its vote for another candidate, and does not
/// vote again in this term. The earlier vote stays in force.
fn is_compatible(later: Vote, earlier: Vote) -> bool {
    later.term > earlier.term
        || later.term == earlier.term
            && (earlier.voted_for.is_none()
                || later.voted_for.is_none()
                || later.voted_for == earlier.voted_for)
}

pub(super) fn show(position: Option<u64>) -> String {
    position.map_or_else(|| "none".to_owned(), |index| index.to_string())
}

pub(super) fn show_entry(entry: EntryDigest) -> String {
    format!("entry {} of term {} ({:016x})", entry.index, entry.term, entry.hash)
}

fn show_vote(vote: Vote) -> String {
    match vote.voted_for {
        Some(node) => format!("its vote of term {} for node {node}", vote.term),
        None => format!("term {} without a vote", vote.term),
    }
}
