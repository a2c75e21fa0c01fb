//! The nodes, their steps, and the voters' responses.

use std::time::Duration;

use mainstay_leadership::{ElectionCause, Memory, Step, Transfer, next};

use crate::{
    Bug,
    facts::TIMES,
    faults::{Fault, Faults, Trouble},
};

/// Nothing that a follower waits for takes longer, so later pre-votes would get the same responses.
const CAMPAIGNS_END: Duration = Duration::from_secs(3);

/// Longer than every hold.
const HOLDS_END: Duration = Duration::from_secs(1_000);

/// Longer than any number of moves with their holds and pauses.
const FOR_EVER: Duration = Duration::from_secs(100_000);

/// With constant facts, more leader changes than this mean that leadership goes round in circles.
const MOVES_MAX: u32 = 6;

/// A lossy link is never silent for as long as this.
const SILENCE_BY_CHANCE: Duration = Duration::from_secs(20);

/// The leader of a node that has stepped down.
pub(crate) const NOBODY: usize = usize::MAX;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) term: u64,
    pub(crate) leader: usize,
    pub(crate) has_taken_over_from_fault: bool,
    /// The newest term of which it has entries.
    pub(crate) log_term: u64,
    /// When it last heard its leader, or as the leader a quorum; `None` while it still does.
    pub(crate) lost_contact_at: Option<Duration>,
    pub(crate) has_ended_lease: bool,
    memory: Memory,
}

/// What goes wrong if no further fault begins or ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outlook {
    pub(crate) has_moved_to_worse: bool,
    pub(crate) is_restless: bool,
    pub(crate) is_stuck: bool,
    pub(crate) has_false_election: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) faults: Faults,
    pub(crate) now: Duration,
    faults_changed_at: Duration,
    /// When a fault or the leader last changed.
    changed_at: Duration,
    /// Counts everything that may change the facts of another node.
    changes: u32,
    moves: u32,
    pub(crate) outlook: Outlook,
}

impl Cluster {
    pub(crate) fn new(nodes: usize, leader: usize) -> Self {
        let mut cluster = Self {
            nodes: vec![Node { term: 1, leader, log_term: 1, ..Node::default() }; nodes],
            faults: Faults::default(),
            now: Duration::ZERO,
            faults_changed_at: Duration::ZERO,
            changed_at: Duration::ZERO,
            changes: 0,
            moves: 0,
            outlook: Outlook::default(),
        };
        cluster.run_for(Duration::from_secs(1), None);
        cluster
    }

    /// Begins a fault, or ends it if it is in force.
    pub(crate) fn toggle(&mut self, fault: Fault) {
        if !self.faults.0.remove(&fault) {
            self.faults.0.insert(fault);
        } else if let Fault::Node(node, Trouble::Killed) = fault {
            // It restarts in its term, but does not lead any more.
            let Node { term, leader, log_term, .. } = self.nodes[node];
            let leader = if leader == node { NOBODY } else { leader };
            self.nodes[node] = Node { term, leader, log_term, ..Node::default() };
        }
        (self.faults_changed_at, self.changed_at) = (self.now, self.now);
        self.deliver();
    }

    pub(crate) fn look_ahead(&self, bug: Option<Bug>) -> Outlook {
        let mut later = Self { moves: 0, ..self.clone() };
        let is_at_rest = later.run_for(FOR_EVER, bug);
        Outlook {
            is_restless: !is_at_rest,
            is_stuck: later.has_healthy_majority() && !later.commits(),
            ..later.outlook
        }
    }

    /// Lets every node take its steps for so long. Returns whether no leader has any more to take.
    pub(crate) fn run_for(&mut self, time: Duration, bug: Option<Bug>) -> bool {
        let (end, moves_max) = (self.now + time, self.moves + MOVES_MAX);
        let (mut wake_at, mut seen) = (vec![self.now; self.nodes.len()], self.changes);
        loop {
            let silences_end_at = self.end_silences_by_chance();
            if std::mem::replace(&mut seen, self.changes) != self.changes {
                wake_at.fill(self.now);
            }
            let node = self.all().min_by_key(|node| wake_at[*node]).expect("there are nodes");
            let next_at = wake_at[node].min(silences_end_at);
            if next_at >= end || self.moves > moves_max {
                self.now = end;
                return next_at == Duration::MAX;
            }
            self.now = next_at;
            if wake_at[node] == next_at {
                wake_at[node] = self.step(node, bug);
            }
        }
    }

    /// Returns when that has to be done next.
    fn end_silences_by_chance(&mut self) -> Duration {
        let Some(node) = self.all().find(|node| self.faults.has(*node, Trouble::LossyAndSilent))
        else {
            return Duration::MAX;
        };
        let due_at = self.faults_changed_at + SILENCE_BY_CHANCE;
        if self.now < due_at {
            return due_at;
        }
        self.faults.0.remove(&Fault::Node(node, Trouble::LossyAndSilent));
        self.faults.0.insert(Fault::Node(node, Trouble::Lossy));
        self.changed_at = self.now;
        self.deliver();
        self.now
    }

    /// Lets one node take a step, and returns when it takes the next.
    fn step(&mut self, node: usize, bug: Option<Bug>) -> Duration {
        if self.faults.has(node, Trouble::Killed) {
            return Duration::MAX;
        }
        let facts = self.facts(node, bug);
        match next(&facts, &mut self.nodes[node].memory, self.now) {
            // A leader finds that it has no quorum only after some time.
            Step::Wait(until) if self.leads(node) => {
                let overdue_at =
                    self.nodes[node].lost_contact_at.map(|at| at + TIMES.leader_progress);
                return overdue_at.filter(|at| *at > self.now).map_or(until, |at| at.min(until));
            }
            Step::Wait(until) if until < self.changed_at + CAMPAIGNS_END => return until,
            Step::Wait(_while_the_leader_is_heard) => return Duration::MAX,
            Step::EndLease => {
                self.nodes[node].has_ended_lease = true;
                self.changes += 1;
            }
            Step::PreVote { .. } if self.pre_vote(node, bug) => {}
            Step::PreVote { .. } => return self.retry_at(CAMPAIGNS_END),
            Step::Transfer(transfer) if self.transfer(node, &transfer) => {}
            Step::Transfer(_refused) => return self.retry_at(HOLDS_END),
        }
        self.now
    }

    /// Most retries of a refused step would be refused as well, so their pauses double up to `limit`.
    fn retry_at(&self, limit: Duration) -> Duration {
        let unchanged_for = (self.now - self.changed_at).max(TIMES.lease);
        if unchanged_for < limit { self.now + unchanged_for } else { Duration::MAX }
    }

    /// Returns whether the candidate was elected.
    fn pre_vote(&mut self, candidate: usize, bug: Option<Bug>) -> bool {
        let has_no_lease = |voter: usize| {
            let Node { leader, lost_contact_at, has_ended_lease, .. } = self.nodes[voter];
            let stays_ended =
                || self.faults.shows_crash(voter, leader) || bug == Some(Bug::LeaseStaysEnded);
            lost_contact_at.is_some_and(|at| self.now >= at + TIMES.lease)
                || has_ended_lease && stays_ended()
        };
        if !self.is_majority(|voter| self.may_vote_for(voter, candidate) && has_no_lease(voter)) {
            return false;
        }
        let reaches_majority = |leader| self.is_majority(|voter| self.is_led_by(voter, leader));
        self.outlook.has_false_election |= self.leader().is_some_and(reaches_majority);
        self.elect(candidate, false);
        true
    }

    /// Returns whether a successor has accepted.
    fn transfer(&mut self, from: usize, transfer: &Transfer) -> bool {
        let accepts = |to: &usize| {
            let is_reached =
                if transfer.is_resignation { Faults::connects } else { Faults::carries_log };
            is_reached(&self.faults, from, *to) && !self.faults.has(*to, Trouble::Damaged)
        };
        let mut successors = transfer.to.iter().filter_map(|id| usize::try_from(*id).ok());
        let Some(to) = successors.find(accepts) else { return false };
        self.outlook.has_moved_to_worse |= !self.is_better(to, from, transfer.cause);
        if self.is_majority(|voter| self.may_vote_for(voter, to)) {
            self.elect(to, transfer.cause.is_leader_fault());
        } else {
            // A transfer cannot be taken back, so the others have to elect a leader.
            (self.nodes[from].leader, self.changed_at) = (NOBODY, self.now);
            self.moves += 1;
            self.deliver();
        }
        true
    }

    /// Whether `to` is a better leader than `from` by this cause, judged by the faults themselves.
    fn is_better(&self, to: usize, from: usize, cause: ElectionCause) -> bool {
        let lacks = |trouble| !self.faults.has(to, trouble) && self.faults.has(from, trouble);
        let links = |node, works: &dyn Fn(usize, usize) -> bool| {
            self.all().filter(|other| works(node, *other)).count()
        };
        let has_more = |works: &dyn Fn(usize, usize) -> bool| links(to, works) > links(from, works);
        // A link that is silent by chance will be back.
        let mut lasting = self.faults.clone();
        lasting.0.retain(|fault| !matches!(fault, Fault::Node(_, Trouble::LossyAndSilent)));
        match cause {
            ElectionCause::Damaged => lacks(Trouble::Damaged),
            ElectionCause::Stall { .. } => lacks(Trouble::Stalled),
            ElectionCause::Lag { .. } => lacks(Trouble::Lagging),
            ElectionCause::DiskFull => lacks(Trouble::Full),
            ElectionCause::Options => lacks(Trouble::WrongOptions),
            ElectionCause::SlowDisk => lacks(Trouble::Slow),
            ElectionCause::PreferredZone => self.faults.has(to, Trouble::Preferred),
            ElectionCause::NoQuorum { .. } => {
                has_more(&|one, other| self.faults.carries_log(one, other))
                    || has_more(&|one, other| self.faults.connects(one, other))
            }
            ElectionCause::Unheard { .. } => {
                let is_clean = |one, other| {
                    one == other
                        || !self.faults.loses_packets(one) && !self.faults.loses_packets(other)
                };
                has_more(&|one, other| lasting.connects(one, other))
                    || has_more(&|one, other| lasting.connects(one, other) && is_clean(one, other))
            }
            other => unreachable!("no fault of the model causes {other:?}"),
        }
    }

    /// A node whose disk is stalled cannot store a vote, not even for itself.
    fn may_vote_for(&self, voter: usize, candidate: usize) -> bool {
        self.faults.connects(voter, candidate)
            && ![voter, candidate].iter().any(|node| self.faults.has(*node, Trouble::Stalled))
            && self.nodes[voter].log_term <= self.nodes[candidate].log_term
    }

    fn elect(&mut self, winner: usize, is_after_fault: bool) {
        let term = self.nodes.iter().map(|node| node.term).max().unwrap_or(0) + 1;
        let node = &mut self.nodes[winner];
        (node.term, node.leader, node.log_term, node.has_ended_lease) = (term, winner, term, false);
        (node.has_taken_over_from_fault, node.lost_contact_at) = (is_after_fault, None);
        (self.moves, self.changed_at) = (self.moves + 1, self.now);
        self.deliver();
    }

    /// Lets heartbeats and the log arrive wherever they can.
    fn deliver(&mut self) {
        self.changes += 1;
        let newest_leader = self.leader().map(|leader| (leader, self.nodes[leader].term));
        for node in self.all() {
            let heard = self.all().filter(|other| self.faults.connects(node, *other));
            let heard_term = heard.map(|other| self.nodes[other].term).max().unwrap_or(0);
            if self.leads(node) && self.nodes[node].term < heard_term {
                self.nodes[node].leader = NOBODY;
            }
            let Some((leader, term)) = newest_leader else { continue };
            let stores =
                self.faults.carries_log(node, leader) && !self.faults.has(node, Trouble::Stalled);
            let (hears, node) = (self.faults.connects(node, leader), &mut self.nodes[node]);
            if hears && node.term < term {
                (node.term, node.leader, node.has_ended_lease) = (term, leader, false);
            }
            if stores {
                node.log_term = term;
            }
        }
        for node in self.all() {
            let has_contact = if self.leads(node) {
                self.is_majority(|voter| self.is_led_by(voter, node))
            } else {
                self.is_led_by(node, self.nodes[node].leader)
            };
            let lost_at = &mut self.nodes[node].lost_contact_at;
            *lost_at = (!has_contact).then(|| lost_at.unwrap_or(self.now));
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = usize> + use<> {
        0..self.nodes.len()
    }

    pub(crate) fn leads(&self, node: usize) -> bool {
        self.nodes.get(node).is_some_and(|it| it.leader == node)
            && !self.faults.has(node, Trouble::Killed)
    }

    /// The leader of the newest term, if that has one.
    pub(crate) fn leader(&self) -> Option<usize> {
        let newest = self.nodes.iter().map(|node| node.term).max()?;
        self.all().find(|node| self.leads(*node) && self.nodes[*node].term == newest)
    }

    fn is_led_by(&self, node: usize, leader: usize) -> bool {
        self.leads(leader)
            && self.nodes[node].term == self.nodes[leader].term
            && self.faults.connects(node, leader)
    }

    fn is_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        2 * self.all().filter(|node| counts(*node)).count() > self.nodes.len()
    }

    fn commits(&self) -> bool {
        let stores =
            |node, leader| self.faults.can_write(node) && self.faults.carries_log(node, leader);
        self.leader().is_some_and(|leader| {
            self.faults.can_lead(leader) && self.is_majority(|node| stores(node, leader))
        })
    }

    /// Whether most nodes have working disks, timers and options, and the log passes between any two of them.
    fn has_healthy_majority(&self) -> bool {
        let is_healthy =
            |node| self.faults.can_lead(node) && !self.faults.has(node, Trouble::Lagging);
        (0..1_u32 << self.nodes.len()).any(|group| {
            let members = || self.all().filter(move |node| group >> node & 1 == 1);
            self.is_majority(|node| group >> node & 1 == 1)
                && members().all(|one| {
                    is_healthy(one) && members().all(|other| self.faults.carries_log(one, other))
                })
        })
    }
}
