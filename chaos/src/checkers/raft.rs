//! Checks the rules of Raft and of replication while the nodes run.
//!
//! [`RaftChecker`] receives every event of every node and, as often as the simulation reports it,
//! the state of each node, and finds a violation at the event that causes it. It keeps a copy of
//! every log (without payloads), the committed entries, and a hash of the store's state for each
//! sequence.
//!
//! The rules are those of the Raft paper (Ongaro and Ousterhout 2014, figure 3) with a strict
//! definition of persistence: an entry counts as stored only if the disk would still have it after
//! a power loss. This module does not know openraft, frames or files.

pub(crate) mod events;
mod log;
mod members;
mod node;
#[cfg(test)]
mod tests;
mod wrong_stores;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    members::MembershipChecker,
    node::{AppliedPosition, RaftNodeChecker, RecoveredState, show_entry},
    wrong_stores::WrongStores,
};
use crate::{
    checkers::{
        DurabilityEvidence, EntryDigest, MembershipConfig, ObservedRaftState, RaftNodeEvent, Rule,
        Violation, Vote,
    },
    timeline::Role,
};

/// The maximum number of violations reported for one run.
const VIOLATIONS_MAX: usize = 50;

/// Checks a cluster while it runs.
#[derive(Debug, Clone)]
pub struct RaftChecker {
    source: DurabilityEvidence,
    /// Whether one entry may set the sequence to any number, as a fill or a failover does.
    is_site: bool,
    /// Whether the cluster begins with a snapshot and one voter, which has not started yet.
    is_restored: bool,
    members: MembershipChecker,
    nodes: BTreeMap<u32, RaftNodeChecker>,
    /// The committed entry at each index.
    committed: BTreeMap<u64, Committed>,
    /// By index and term: the hash of the entry, the term of the previous entry, and the node that
    /// reported it.
    entries: BTreeMap<(u64, u64), (u64, Option<u64>, u32)>,
    /// The leader of each term: the node that had this role, or that proposed an entry.
    leaders: BTreeMap<u64, u32>,
    /// The state of the store at each sequence; in a site, at each log index.
    stores: BTreeMap<u64, StoreDigest>,
    wrong_stores: WrongStores,
    /// The first entry with which the store reached a revision.
    revisions: BTreeMap<u64, u64>,
    /// The highest acknowledged log index.
    acknowledged: Option<u64>,
    /// The changes of voters since the last call of [`RaftChecker::take_voter_changes`].
    voter_changes: Vec<VoterChange>,
    violations: Vec<Violation>,
    /// The number of violations reported so far, including those already taken out.
    reported: usize,
}

/// A proposed change of the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChange {
    /// The leader that proposed it.
    pub leader: u32,
    /// The old voters, by node id.
    pub from: BTreeSet<u64>,
    /// The new voters, by node id.
    pub to: BTreeSet<u64>,
}

/// A committed entry, the first node that reported it, and the term in which that node did.
#[derive(Debug, Clone, Copy)]
struct Committed {
    entry: EntryDigest,
    node: u32,
    in_term: u64,
}

/// The state of a store at one sequence, and the first node that reported it.
#[derive(Debug, Clone, Copy)]
struct StoreDigest {
    revision: Option<u64>,
    state_hash: Option<u128>,
    node: u32,
}

/// Collects the violations of one node at one time.
pub(super) struct NodeViolations {
    at_us: u64,
    node: u32,
    violations: Vec<Violation>,
}

impl NodeViolations {
    const fn new(at_us: u64, node: u32) -> Self {
        Self { at_us, node, violations: Vec::new() }
    }

    fn add(&mut self, rule: Rule, what: String) {
        let (at_us, node) = (self.at_us, Some(self.node));
        self.violations.push(Violation { at_us, rule, node, what });
    }
}

impl RaftChecker {
    /// Creates the checker. It learns the members from the configuration entries in the log.
    #[must_use]
    pub fn new(source: DurabilityEvidence) -> Self {
        Self {
            source,
            is_site: false,
            is_restored: false,
            members: MembershipChecker::default(),
            nodes: BTreeMap::new(),
            committed: BTreeMap::new(),
            entries: BTreeMap::new(),
            leaders: BTreeMap::new(),
            stores: BTreeMap::new(),
            wrong_stores: WrongStores::default(),
            revisions: BTreeMap::new(),
            acknowledged: None,
            voter_changes: Vec::new(),
            violations: Vec::new(),
            reported: 0,
        }
    }

    /// Creates the checker of a cluster that may change its role in a pair of sites.
    #[must_use]
    pub fn of_site() -> Self {
        Self { is_site: true, ..Self::new(DurabilityEvidence::Disks) }
    }

    /// The same for a cluster that a restore has written, whose log has no configuration entry.
    #[must_use]
    pub fn of_restored_site() -> Self {
        Self { is_restored: true, ..Self::of_site() }
    }

    /// The configurations that may decide about entries: the newest committed one, and the later
    /// ones that are in some log.
    #[must_use]
    pub fn configurations(&self) -> Vec<&MembershipConfig> {
        let Some(((index, term), newest)) = self.members.newest_committed() else {
            return Vec::new();
        };
        let later = self.members.above(index, term);
        let later = later.filter(|(entry_id, _)| self.is_in_a_log(*entry_id));
        [newest].into_iter().chain(later.map(|(_, configuration)| configuration)).collect()
    }

    /// Whether an injected fault has made the node's store wrong, and it has not been seen right
    /// since.
    #[must_use]
    pub fn is_store_wrong(&self, node: u32) -> bool {
        self.wrong_stores.contains(node)
    }

    /// Takes out the changes of voters since the last call.
    pub fn take_voter_changes(&mut self) -> Vec<VoterChange> {
        std::mem::take(&mut self.voter_changes)
    }

    /// The violations found so far, in order.
    #[must_use]
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Takes out the violations found since the last call.
    pub fn take_violations(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.violations)
    }

    /// Processes the reported state of a node.
    pub fn observe_state(&mut self, at_us: u64, number: u32, now: ObservedRaftState) {
        let node = self.nodes.entry(number).or_default();
        if node.state == Some(now) {
            return;
        }
        let mut findings = NodeViolations::new(at_us, number);
        let begins = node.begins_to_lead(&now);
        let committed_before = node.state.and_then(|state| state.committed);
        node.check_state(now, &mut findings);
        node.state = Some(now);
        self.installs_committed(now, &mut findings);
        if begins {
            self.leads(number, now.term, &mut findings);
            self.is_elected(number, now.term, &mut findings);
            self.has_all_committed(number, now.term, &mut findings);
        }
        if let Some(committed) = now.committed.filter(|_index| now.committed > committed_before) {
            // During the installation of a snapshot, the entries that it covers are committed, but
            // the entries in the log may be others, which the snapshot replaces: openraft advances
            // the commit index first and purges the log last (`install_full_snapshot` in its
            // `following_handler/mod.rs`).
            let installing = now.snapshot.filter(|_index| now.snapshot > now.applied);
            let known = committed_before.max(installing);
            self.commit_up_to(number, known, committed, &mut findings);
        }
        self.keep(findings);
    }

    /// Processes an event of a node.
    pub fn record_event(&mut self, at_us: u64, number: u32, event: RaftNodeEvent) {
        let mut findings = NodeViolations::new(at_us, number);
        let source = self.source;
        let node = self.nodes.entry(number).or_default();
        match event {
            RaftNodeEvent::Started { identity, vote, snapshot, purged, entries } => {
                if self.members.is_lost(identity) {
                    let what = format!("node id {identity:016x} is back after its disk was lost");
                    findings.add(Rule::IdentityReused, what);
                }
                if let Some(index) = snapshot.filter(|_index| self.is_restored) {
                    self.is_restored = false;
                    self.members.begin_with((index, 0), identity);
                    let entry = EntryDigest { index, term: 0, hash: 0 };
                    self.committed.insert(index, Committed { entry, node: number, in_term: 0 });
                }
                let found = entries.clone();
                self.wrong_stores.reloaded(number);
                let was_wrong = self.wrong_stores.contains(number);
                let start = RecoveredState { identity, vote, snapshot, purged, entries, was_wrong };
                let committed = &self.committed;
                let is_committed = |entry: &EntryDigest| {
                    committed.get(&entry.index).is_some_and(|it| it.entry == *entry)
                };
                node.start(start, source, &is_committed, &mut findings);
                self.votes(number, vote);
                let mut term_before = None;
                for entry in found {
                    self.match_logs(number, entry, term_before, &mut findings);
                    term_before = Some(entry.term);
                }
            }
            RaftNodeEvent::Stopped => node.state = None,
            RaftNodeEvent::DiskLost => {
                if let Some((id, held)) = node.lose_disk() {
                    self.members.lose(id, held);
                }
            }
            RaftNodeEvent::WentWrong { from } => self.wrong_stores.went_wrong(number, from),
            RaftNodeEvent::BitFlipped => node.flip_bit(),
            RaftNodeEvent::Damaged => node.was_damaged = true,
            RaftNodeEvent::Configured { index, term, configuration } => {
                self.members.add_configuration((index, term), configuration);
            }
            RaftNodeEvent::Appended(entries) => {
                for entry in entries {
                    self.append(number, entry, &mut findings);
                }
            }
            RaftNodeEvent::Truncated { from } => self.truncate(number, from, &mut findings),
            RaftNodeEvent::Flushed { through } => node.flush(through, source, &mut findings),
            RaftNodeEvent::Durable { through } => node.durable(through),
            RaftNodeEvent::VoteSaved(vote) => {
                node.vote(vote, &mut findings);
                self.votes(number, Some(vote));
            }
            RaftNodeEvent::Purged { through } => node.log.purge(through),
            RaftNodeEvent::SnapshotSaved { index } => node.snapshot_saved(index),
            RaftNodeEvent::SnapshotInstalled { index, sequence, state_hash } => {
                if node.log.next() <= index {
                    node.log.purge(index);
                }
                node.applied = Some(AppliedPosition { index, sequence: Some(sequence) });
                let store =
                    StoreDigest { revision: None, state_hash: Some(state_hash), node: number };
                self.wrong_stores.reloaded(number);
                self.compare_store(index, sequence, store, &mut findings);
            }
            RaftNodeEvent::Applied { entry, sequence, revision, state_hash } => {
                self.apply(number, entry, sequence, &mut findings);
                let store = StoreDigest { revision: Some(revision), state_hash, node: number };
                self.compare_store(entry.index, sequence, store, &mut findings);
                self.revisions.entry(revision).or_insert(entry.index);
            }
        }
        self.keep(findings);
    }

    /// Ends a simulation step, after the states of all nodes were processed.
    pub fn step_ended(&mut self, at_us: u64) {
        let committed = self.committed.last_key_value().map(|(index, _)| *index);
        for findings in self.members.step_ended(at_us, committed) {
            self.keep(findings);
        }
    }

    /// Checks an acknowledged write: the entry of its revision must be on the disks of a majority.
    pub fn acknowledged(&mut self, at_us: u64, number: u32, revision: u64) {
        let mut findings = NodeViolations::new(at_us, number);
        // One entry can increase the revision by more than one.
        match self.revisions.range(revision..).next() {
            None => findings.add(
                Rule::DurableOnMajority,
                format!("it acknowledged revision {revision}, which no store has applied"),
            ),
            Some((_, index)) => {
                self.acknowledged = self.acknowledged.max(Some(*index));
                let entry = self.committed.get(index).map(|it| it.entry);
                if let Some(entry) = entry.filter(|entry| !self.majority_holds(number, entry)) {
                    findings.add(
                        Rule::DurableOnMajority,
                        format!(
                            "it acknowledged revision {revision}, {}, which only the disks of {:?} hold",
                            show_entry(entry),
                            self.holders(&entry)
                        ),
                    );
                }
            }
        }
        self.keep(findings);
    }

    fn keep(&mut self, findings: NodeViolations) {
        let room = VIOLATIONS_MAX - self.reported;
        let before = self.violations.len();
        self.violations.extend(findings.violations.into_iter().take(room));
        self.reported += self.violations.len() - before;
    }

    fn leads(&mut self, number: u32, term: u64, findings: &mut NodeViolations) {
        let leader = *self.leaders.entry(term).or_insert(number);
        if leader != number {
            let what = format!("it leads in term {term}, in which node {leader} led before");
            findings.add(Rule::OneLeaderPerTerm, what);
        }
    }

    /// Counts a ballot with a candidate as the vote of the node id that is in this node's directory.
    fn votes(&mut self, number: u32, vote: Option<Vote>) {
        let id = self.nodes.get(&number).and_then(|node| node.identity);
        if let Some(Vote { term, voted_for: Some(candidate) }) = vote
            && let Some(id) = id
        {
            self.members.vote(term, candidate, id);
        }
    }

    fn is_elected(&self, number: u32, term: u64, findings: &mut NodeViolations) {
        let id = self.nodes[&number].identity;
        let term_at = |index| self.term_at(number, index);
        if let Some((_, configuration)) = self.members.before(u64::MAX, term_at) {
            self.members.elected(number, id, term, configuration, findings);
        }
    }

    /// The term of an entry in the node's log. For purged entries it is that of the committed
    /// entry.
    fn term_at(&self, number: u32, index: u64) -> Option<u64> {
        let node = self.nodes.get(&number)?;
        if let Some(entry) = node.log.get(index) {
            return Some(entry.term);
        }
        let committed = || self.committed.get(&index).map(|it| it.entry.term);
        if index < node.log.next() { committed() } else { None }
    }

    fn is_in_a_log(&self, (index, term): (u64, u64)) -> bool {
        self.nodes.values().any(|node| node.log.get(index).is_some_and(|mark| mark.term == term))
    }

    /// Checks a configuration entry that a leader proposes.
    fn propose_members(&mut self, number: u32, entry: EntryDigest, findings: &mut NodeViolations) {
        let next = (entry.index, entry.term);
        let term_at = |index| self.term_at(number, index);
        let Some(before) = self.members.before(entry.index, term_at).map(|(entry_id, _)| entry_id)
        else {
            return;
        };
        self.members.propose(number, before, next, findings);
        for (id, wanted) in self.members.promoted(findings.at_us, before, next) {
            let node = self.nodes.values().find(|node| node.identity == Some(id));
            let held = node.and_then(RaftNodeChecker::held);
            if held < Some(wanted) {
                let what = format!(
                    "it gives node {id:016x} a vote, whose disk holds entries up to {}; what was \
                     committed long before ends with entry {wanted}",
                    node::show(held)
                );
                findings.add(Rule::VoterKeepsUp, what);
            }
        }
        if let (Some(old), Some(new)) = (self.members.at(before), self.members.at(next))
            && let ([from], Some(to)) = (&old.voters[..], new.voters.last())
            && from != to
        {
            let change = VoterChange { leader: number, from: from.clone(), to: to.clone() };
            self.voter_changes.push(change);
        }
    }

    /// Leader completeness: the log of a new leader contains all entries that were committed in
    /// earlier terms. A leader whose disk is slow may begin when a later term has committed more.
    fn has_all_committed(&self, number: u32, term: u64, findings: &mut NodeViolations) {
        let node = &self.nodes[&number];
        let lacks = self.committed.values().find(|it| it.in_term < term && !node.has(&it.entry));
        if let Some(Committed { entry, .. }) = lacks {
            let acknowledged = Some(entry.index) <= self.acknowledged;
            findings.add(
                Rule::LeaderCompleteness,
                format!(
                    "it leads in term {term} without {}, which is committed{}",
                    show_entry(*entry),
                    if acknowledged { " and acknowledged" } else { "" }
                ),
            );
        }
    }

    /// A snapshot from the leader is saved on disk before it replaces the store (figure 13 of the
    /// extended Raft paper, steps 5 and 8). In between, the snapshot position is after the applied
    /// one. This is allowed only on a node that does not lead, and only for committed entries.
    fn installs_committed(&self, now: ObservedRaftState, findings: &mut NodeViolations) {
        let Some(snapshot) = now.snapshot.filter(|_index| now.snapshot > now.applied) else {
            return;
        };
        let committed = self.committed.last_key_value().map(|(index, _)| *index);
        // A leader that is deposed by the snapshot reports its old role until its vote is saved.
        let leads = now.role == Role::Leader
            && self.leaders.last_key_value().is_none_or(|(newest, _)| *newest <= now.term);
        if leads || Some(snapshot) > committed {
            let what = format!(
                "its snapshot position {snapshot} is past its applied one {}",
                node::show(now.applied)
            );
            findings.add(Rule::PositionOrder, what);
        }
    }

    /// Log matching, by induction: entries with the same index and term are equal and have equal
    /// predecessors.
    fn append(&mut self, number: u32, entry: EntryDigest, findings: &mut NodeViolations) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let before = entry.index.checked_sub(1).and_then(|before| node.log.get(before));
        let term_before = before.map(|before| before.term);
        if !node.log.append(entry) {
            let what = format!("{} does not follow the end of its log", show_entry(entry));
            findings.add(Rule::LogMatching, what);
        }
        // An entry is in the log of its leader before it is in any other log.
        let is_proposed = !self.entries.contains_key(&(entry.index, entry.term));
        if is_proposed {
            if node.term > entry.term {
                let what = format!("it proposed {} in term {}", show_entry(entry), node.term);
                findings.add(Rule::NoProposalBelowTerm, what);
            }
            self.leads(number, entry.term, findings);
        }
        if is_proposed && self.members.at((entry.index, entry.term)).is_some() {
            self.propose_members(number, entry, findings);
        }
        self.match_logs(number, entry, term_before, findings);
    }

    /// The induction step: compares the entry and the term of its predecessor with what other logs
    /// have.
    fn match_logs(
        &mut self,
        number: u32,
        entry: EntryDigest,
        term_before: Option<u64>,
        findings: &mut NodeViolations,
    ) {
        let known = self.entries.entry((entry.index, entry.term)).or_insert((
            entry.hash,
            term_before,
            number,
        ));
        // The first entry of a log has no known predecessor.
        if known.1.is_none() {
            known.1 = term_before;
        }
        let (hash, known_before, owner) = *known;
        if hash != entry.hash || term_before.is_some() && term_before != known_before {
            let what = format!(
                "{} after term {term_before:?} is another one in the log of node {owner}: \
                 {hash:016x} after term {known_before:?}",
                show_entry(entry)
            );
            findings.add(Rule::LogMatching, what);
        }
    }

    fn truncate(&mut self, number: u32, from: u64, findings: &mut NodeViolations) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let last = node.log.next();
        let removed = || {
            (from..last).filter_map(|at| Some((node.log.get(at)?, self.committed.get(&at)?.entry)))
        };
        // A log that differs at a committed entry is none of the majority that holds this entry and
        // all before it. A snapshot replaces such a log whole (figure 13 of the Raft paper, step 7).
        let differs = removed().any(|(entry, committed)| *entry != committed);
        if let Some((entry, _)) = removed().find(|(entry, it)| *entry == it && !differs) {
            let what = format!("it removed {}, which is committed", show_entry(*entry));
            findings.add(Rule::OneEntryPerIndex, what);
        }
        node.truncate(from);
    }

    fn commit_up_to(
        &mut self,
        number: u32,
        before: Option<u64>,
        committed: u64,
        findings: &mut NodeViolations,
    ) {
        for index in before.map_or(0, |before| before + 1)..=committed {
            if let Some(entry) = self.nodes[&number].log.get(index).copied() {
                self.commit(number, entry, findings);
            }
        }
    }

    fn commit(&mut self, number: u32, entry: EntryDigest, findings: &mut NodeViolations) {
        if let Some(Committed { entry: known, node: owner, .. }) = self.committed.get(&entry.index)
        {
            if *known != entry {
                let what = format!(
                    "{} is committed, where node {owner} committed {}",
                    show_entry(entry),
                    show_entry(*known)
                );
                findings.add(Rule::OneEntryPerIndex, what);
            }
            return;
        }
        let in_term = self.nodes.get(&number).map_or(0, |node| node.term).max(entry.term);
        self.committed.insert(entry.index, Committed { entry, node: number, in_term });
        self.members.commit((entry.index, entry.term));
        if !self.majority_holds(number, &entry) {
            let what = format!(
                "{} is committed, which only the disks of {:?} hold",
                show_entry(entry),
                self.holders(&entry)
            );
            findings.add(Rule::DurableOnMajority, what);
        }
    }

    fn apply(
        &mut self,
        number: u32,
        entry: EntryDigest,
        sequence: u64,
        findings: &mut NodeViolations,
    ) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        let before =
            node.applied.replace(AppliedPosition { index: entry.index, sequence: Some(sequence) });
        let in_log = node.log.get(entry.index).copied();
        if let Some(before) = before
            && entry.index != before.index + 1
        {
            let what = format!("it applied {} after entry {}", show_entry(entry), before.index);
            findings.add(Rule::ApplyOrder, what);
        }
        if let Some(before) = before.and_then(|before| before.sequence)
            && !self.is_site
            && !(before..=before + 1).contains(&sequence)
        {
            let what = format!("its sequence went from {before} to {sequence} with one entry");
            findings.add(Rule::ApplyOrder, what);
        }
        if let Some(in_log) = in_log.filter(|in_log| *in_log != entry) {
            let what = format!("it applied {}, but has {}", show_entry(entry), show_entry(in_log));
            findings.add(Rule::ApplyOrder, what);
        }
        self.commit(number, entry, findings);
    }

    /// State machine safety: stores at the same sequence have the same state.
    fn compare_store(
        &mut self,
        index: u64,
        sequence: u64,
        mut store: StoreDigest,
        findings: &mut NodeViolations,
    ) {
        let position = if self.is_site { index } else { sequence };
        let right = self.stores.get(&position).and_then(|known| known.state_hash);
        let is_right = right.is_some() && right == store.state_hash;
        if self.wrong_stores.excuses(store.node, index, is_right) {
            // A standby's node whose hash differs from the primary's ignores the primary's writes.
            store.revision = store.revision.filter(|_revision| !self.is_site);
            if let Some(hash) = store.state_hash.take().filter(|_hash| right.is_none()) {
                self.wrong_stores.await_confirmation(store.node, index, position, hash);
            }
        } else if let Some(hash) =
            store.state_hash.filter(|_hash| !self.wrong_stores.contains(store.node))
        {
            self.wrong_stores.confirm(position, hash);
        }
        let known = self.stores.entry(position).or_insert(store);
        let same_revision = agree(&mut known.revision, store.revision);
        let same_hash = agree(&mut known.state_hash, store.state_hash);
        if !same_revision || !same_hash {
            let what = format!(
                "its store at sequence {sequence} is at revision {:?} with hash {:x?}; that of node \
                 {} was at revision {:?} with hash {:x?}",
                store.revision, store.state_hash, known.node, known.revision, known.state_hash
            );
            findings.add(Rule::SameState, what);
        }
    }

    /// Whether a majority has the entry on disk: a majority of the last configuration before it, or
    /// of a later one that the leader may have had in its log when it committed the entry.
    fn majority_holds(&self, number: u32, entry: &EntryDigest) -> bool {
        // The entries before it are committed, too. The log of the reporting node may be outdated,
        // so committed entries take precedence.
        let term_at = |index| {
            let committed = self.committed.get(&index).map(|it| it.entry.term);
            committed.or_else(|| self.term_at(number, index))
        };
        let in_front = self.members.before(entry.index + 1, term_at);
        let later = self.members.above(entry.index, entry.term);
        let later = later.filter(|(entry_id, _)| self.is_in_a_log(*entry_id));
        let mut configurations = in_front.into_iter().chain(later);
        configurations.any(|(_, configuration)| {
            configuration.has_majority(|id| {
                let holds = |node: &RaftNodeChecker| node.identity == Some(id) && node.holds(entry);
                self.nodes.values().any(holds) || self.members.held(id, entry.index)
            })
        })
    }

    fn holders(&self, entry: &EntryDigest) -> Vec<u32> {
        let holders = self.nodes.iter().filter(|(_, node)| node.holds(entry));
        holders.map(|(number, _)| *number).collect()
    }
}

/// Whether two reports of the same value agree. A missing value is filled in.
fn agree<T: Copy + PartialEq>(known: &mut Option<T>, reported: Option<T>) -> bool {
    match (*known, reported) {
        (Some(known), Some(reported)) => known == reported,
        (None, reported) => {
            *known = reported;
            true
        }
        (Some(_), None) => true,
    }
}
