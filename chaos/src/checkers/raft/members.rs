//! Membership: the configurations in the log, and the rules for changing them.
//!
//! A configuration is in force on a node as soon as its log contains the entry (Raft paper, section
//! 6). So an entry is committed by the last configuration before it, or by a later one that the
//! leader already had in its log. Members are identified by node id, not by the number of their
//! host: a host with a new disk is a new member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::checkers::{MembershipConfig, Rule, raft::NodeViolations};

/// The number of terms whose votes are kept.
const TERMS_MAX: usize = 64;

/// A new voter must have on disk what was committed this long ago. The limit of the node itself is
/// lower, and it checks four times a second.
const BEHIND_MAX_US: u64 = 3_000_000;

/// The minimum time as a learner before a promotion. The node requires ten seconds, measured by a
/// clock that may run slightly fast.
const LEARNS_AT_LEAST_US: u64 = 8_500_000;

/// Index and term of a configuration entry.
pub(super) type EntryId = (u64, u64);

/// Checks changes of membership against the known configurations, votes and lost disks.
#[derive(Debug, Clone, Default)]
pub(super) struct MembershipChecker {
    /// The configurations by the index and term of their entries.
    configurations: BTreeMap<EntryId, MembershipConfig>,
    /// The indexes and terms of the committed configurations.
    committed: BTreeMap<u64, u64>,
    /// Node ids of removed members.
    removed: BTreeSet<u64>,
    /// Node ids with lost disks, and the last entry that each disk held.
    lost: BTreeMap<u64, Option<u64>>,
    /// The votes by term and candidate.
    votes: BTreeMap<u64, BTreeMap<u32, BTreeSet<u64>>>,
    /// Configurations proposed in this step: the leader, the previous configuration, and the new
    /// one.
    proposed: Vec<(u32, EntryId, EntryId)>,
    /// The time at which each member was first proposed, in simulated microseconds.
    pub(super) since_us: BTreeMap<u64, u64>,
    /// The highest committed index over time: time, index.
    progress: VecDeque<(u64, u64)>,
}

impl MembershipChecker {
    /// Records the configuration in the entry `entry`.
    pub(super) fn add_configuration(&mut self, entry: EntryId, configuration: MembershipConfig) {
        self.configurations.insert(entry, configuration);
    }

    /// Records the configuration of a cluster that begins after `entry` with one voter.
    pub(super) fn begin_with(&mut self, entry: EntryId, voter: u64) {
        let (learners, reserved) = Default::default();
        let voters = vec![BTreeSet::from([voter])];
        self.add_configuration(entry, MembershipConfig { voters, learners, reserved });
        self.commit(entry);
    }

    pub(super) fn at(&self, entry: EntryId) -> Option<&MembershipConfig> {
        self.configurations.get(&entry)
    }

    /// The last configuration before `index` in the log whose terms `term_at` returns.
    pub(super) fn before(
        &self,
        index: u64,
        term_at: impl Fn(u64) -> Option<u64>,
    ) -> Option<(EntryId, &MembershipConfig)> {
        let mut earlier = self.configurations.range(..(index, 0)).rev();
        let found = earlier.find(|((index, term), _)| term_at(*index) == Some(*term));
        found.map(|(entry, configuration)| (*entry, configuration))
    }

    /// The configurations after `index` with this term or a later one.
    pub(super) fn above(
        &self,
        index: u64,
        term: u64,
    ) -> impl Iterator<Item = (EntryId, &MembershipConfig)> {
        let later = self.configurations.range((index + 1, 0)..);
        later
            .map(|(entry, configuration)| (*entry, configuration))
            .filter(move |found| found.0.1 >= term)
    }

    /// The newest committed configuration.
    pub(super) fn newest_committed(&self) -> Option<(EntryId, &MembershipConfig)> {
        let (index, term) = self.committed.last_key_value()?;
        Some(((*index, *term), self.configurations.get(&(*index, *term))?))
    }

    /// Records the loss of a disk, and the last entry that it held.
    pub(super) fn lose(&mut self, id: u64, held: Option<u64>) {
        self.lost.insert(id, held);
    }

    pub(super) fn is_lost(&self, id: u64) -> bool {
        self.lost.contains_key(&id)
    }

    /// Whether a lost disk held the entry.
    pub(super) fn held(&self, id: u64, index: u64) -> bool {
        self.lost.get(&id).is_some_and(|held| *held >= Some(index))
    }

    /// Records the vote of node `id` for a candidate.
    pub(super) fn vote(&mut self, term: u64, candidate: u32, id: u64) {
        self.votes.entry(term).or_default().entry(candidate).or_default().insert(id);
        while self.votes.len() > TERMS_MAX {
            self.votes.pop_first();
        }
    }

    /// Checks that a new leader is a voter, and that a majority of the configuration in its log
    /// voted for it.
    pub(super) fn elected(
        &self,
        leader: u32,
        id: Option<u64>,
        term: u64,
        configuration: &MembershipConfig,
        findings: &mut NodeViolations,
    ) {
        let nobody = BTreeSet::new();
        let votes = self.votes.get(&term).and_then(|votes| votes.get(&leader)).unwrap_or(&nobody);
        if !id.is_some_and(|id| configuration.is_voter(id)) {
            let what =
                format!("it leads in term {term} and has no vote in {}", show(configuration));
            findings.add(Rule::ElectedByMajority, what);
        }
        if !configuration.has_majority(|id| votes.contains(&id)) {
            let votes: Vec<_> = votes.iter().map(|id| format!("{id:016x}")).collect();
            let what = format!(
                "it leads in term {term} with the votes of {}, of {}",
                votes.join(", "),
                show(configuration)
            );
            findings.add(Rule::ElectedByMajority, what);
        }
    }

    /// Checks the configuration `next` that a leader proposes while `before` is in force.
    pub(super) fn propose(
        &mut self,
        leader: u32,
        before: EntryId,
        next: EntryId,
        findings: &mut NodeViolations,
    ) {
        let (Some(old), Some(new)) =
            (self.configurations.get(&before), self.configurations.get(&next))
        else {
            return;
        };
        if !may_follow(old, new) {
            let what = format!("it changed {} into {} in one step", show(old), show(new));
            findings.add(Rule::JointChange, what);
        }
        let known = old.members();
        let is_gone = |id: &&u64| {
            self.removed.contains(*id) || self.lost.contains_key(*id) && !known.contains(*id)
        };
        for id in new.members().iter().filter(is_gone) {
            let what =
                format!("it admits node {id:016x} again, which was removed or lost its disk");
            findings.add(Rule::IdentityReused, what);
        }
        let at_us = findings.at_us;
        for id in new.members() {
            let since_us = *self.since_us.entry(id).or_insert(at_us);
            let is_promoted = new.is_voter(id) && !old.is_voter(id);
            if is_promoted && !new.reserved.contains(&id) && at_us < since_us + LEARNS_AT_LEAST_US {
                let ms = (at_us - since_us) / 1_000;
                let what = format!("it gives node {id:016x} a vote after {ms} ms as a member");
                findings.add(Rule::VoterKeepsUp, what);
            }
        }
        self.proposed.push((leader, before, next));
    }

    /// The nodes that `next` promotes to voters, each with the last entry that must be on its disk.
    pub(super) fn promoted(&self, at_us: u64, before: EntryId, next: EntryId) -> Vec<(u64, u64)> {
        let (Some(old), Some(new)) =
            (self.configurations.get(&before), self.configurations.get(&next))
        else {
            return Vec::new();
        };
        let long_ago = at_us.saturating_sub(BEHIND_MAX_US);
        let committed = self.progress.iter().rev().find(|(known_us, _)| *known_us <= long_ago);
        let Some((_, wanted)) = committed else { return Vec::new() };
        let fresh = new.voters.iter().flatten().filter(|id| !old.is_voter(**id));
        fresh.map(|id| (*id, *wanted)).collect()
    }

    /// Records that a configuration is committed. Members of the previous committed configuration
    /// that are missing in it count as removed.
    pub(super) fn commit(&mut self, entry: EntryId) {
        let Some(new) = self.configurations.get(&entry) else { return };
        let before = self.committed.range(..entry.0).next_back();
        if let Some(old) =
            before.and_then(|(index, term)| self.configurations.get(&(*index, *term)))
        {
            let members = new.members();
            self.removed.extend(old.members().into_iter().filter(|id| !members.contains(id)));
        }
        self.committed.insert(entry.0, entry.1);
    }

    /// Ends a simulation step in which entries up to `committed` became known as committed. Reports
    /// configurations proposed before the previous one was committed.
    pub(super) fn step_ended(&mut self, at_us: u64, committed: Option<u64>) -> Vec<NodeViolations> {
        if let Some(committed) = committed
            && self.progress.back().is_none_or(|(_, known)| *known < committed)
        {
            self.progress.push_back((at_us, committed));
            while self.progress.get(1).is_some_and(|(known_us, _)| known_us + BEHIND_MAX_US < at_us)
            {
                self.progress.pop_front();
            }
        }
        let mut all = Vec::new();
        for (leader, before, next) in self.proposed.drain(..) {
            if self.committed.get(&before.0) != Some(&before.1) {
                let mut findings = NodeViolations::new(at_us, leader);
                let what = format!(
                    "it proposed the members of entry {} before those of entry {} were committed",
                    next.0, before.0
                );
                findings.add(Rule::OneChangeAtATime, what);
                all.push(findings);
            }
        }
        all
    }
}

/// Whether `new` may be proposed while `old` is in force: voters change through a joint
/// configuration (Raft paper, section 6), which is followed by either of its two halves.
fn may_follow(old: &MembershipConfig, new: &MembershipConfig) -> bool {
    match (&old.voters[..], &new.voters[..]) {
        ([before], [after]) => before == after,
        ([before], [from, to]) => before == from && from != to,
        ([from, to], [after]) => after == from || after == to,
        _ => false,
    }
}

fn show(configuration: &MembershipConfig) -> String {
    let show = |set: &BTreeSet<u64>| {
        let ids: Vec<_> = set.iter().map(|id| format!("{id:016x}")).collect();
        format!("{{{}}}", ids.join(" "))
    };
    let sets: Vec<_> = configuration.voters.iter().map(show).collect();
    let voters = sets.join(" and ");
    match configuration.learners.is_empty() {
        true => format!("voters {voters}"),
        false => format!("voters {voters}, learners {}", show(&configuration.learners)),
    }
}
