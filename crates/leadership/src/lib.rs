//! Decides when a node requests an election, and when and to whom it transfers leadership.
//!
//! [`next`] makes every such decision that no operator has asked for. It sees only [`Facts`], its own
//! [`Memory`] and the time. It does not decide who wins: the voters do, so no decision made here can
//! make an election unsafe. See `docs/internals/failures.md#when-leadership-changes`.
//!
//! ```text
//! facts           what a node knows of itself and of the other voters
//! defects         what makes one voter a worse leader than another
//! follower        when to request an election
//! leader          when to transfer leadership, with the table of causes
//! successor       which voters could take over
//! resignation     whether a leader's links leave it a quorum
//! preferred_zone  when leadership may return to that zone
//! cause           the explanation of an election
//! ```
//!
//! `tests/stories` shows one rule in each test, and `tests/model` runs [`next`] on whole clusters.

mod cause;
mod defects;
mod facts;
mod follower;
mod leader;
mod preferred_zone;
mod resignation;
mod successor;

use std::time::Duration;

pub use cause::ElectionCause;
pub use defects::{Defect, Defects};
pub use facts::{Facts, Following, LastEntry, Leading, LinkState, Liveness, Role, Times, Voter};
pub use successor::{BEHIND_MAX, objection, successors};

/// What a node does next. Times count from any fixed moment, such as the node's start.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Nothing is due before this time, unless the facts change.
    Wait(Duration),
    /// Ends this node's leader lease, and tells the other voters that the leader has crashed.
    EndLease,
    /// Asks the voters whether they would elect this node.
    PreVote {
        /// For how long nothing has come from a leader.
        silence: Duration,
    },
    /// Transfers leadership.
    Transfer(Transfer),
}

impl Step {
    /// Nothing is due until the facts change.
    pub const REST: Self = Self::Wait(Duration::MAX);
}

/// A leadership transfer.
#[derive(Debug, Clone, PartialEq)]
pub struct Transfer {
    /// The successors, best first. The first one that responds takes over.
    pub to: Vec<u64>,
    /// The reason for the transfer.
    pub cause: ElectionCause,
    /// Whether the successor may lack entries, because the leader's links cannot carry them.
    pub is_resignation: bool,
}

/// What [`next`] remembers between two calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Memory {
    /// The term, the leader, and whether this node is a candidate.
    view: Option<(u64, Option<u64>, bool)>,
    /// When the view last changed.
    view_since: Duration,
    /// The last term that had a leader, or else the first term that this node has seen.
    last_led_term: u64,
    campaign: follower::Campaign,
    tenure: leader::Tenure,
    zone: preferred_zone::ZoneReturn,
}

impl Memory {
    /// Follows changes of the term and of the leader.
    fn observe(&mut self, facts: &Facts, now: Duration) {
        if let Some(is_in_zone) = facts.is_leader_in_zone {
            self.zone.follow_leader(now, is_in_zone);
        }
        let is_candidate = matches!(facts.role, Role::Follower(role) if role.is_candidate);
        let view = Some((facts.term, facts.leader, is_candidate));
        if self.view == view {
            return;
        }
        if facts.leader.is_some() || self.last_led_term == 0 {
            self.last_led_term = facts.term;
        }
        (self.view, self.view_since) = (view, now);
        self.campaign.pause(facts);
        self.tenure = leader::Tenure::default();
    }
}

/// The next step of a node. After any step but [`Step::Wait`], the caller asks again immediately.
///
/// # Panics
/// If the step breaks an invariant, which is a bug in this crate.
#[must_use]
pub fn next(facts: &Facts, memory: &mut Memory, now: Duration) -> Step {
    memory.observe(facts, now);
    let step = match &facts.role {
        Role::Leader(leading) => leader::next(facts, leading, memory, now),
        Role::Follower(following) => follower::next(facts, following, memory, now),
        Role::Observer => Step::REST,
    };
    match (&step, &facts.role) {
        (Step::Wait(until), _) => assert!(*until > now, "a wait must end in the future"),
        (Step::EndLease, Role::Follower(following)) => {
            assert_eq!(following.leader, Liveness::Crashed, "only evidence ends a lease");
        }
        (Step::PreVote { silence }, Role::Follower(following)) => assert!(
            following.leader == Liveness::Crashed
                || *silence >= facts.times.lease.min(facts.times.candidacy),
            "a leader that may be alive gets its lease"
        ),
        (Step::Transfer(transfer), Role::Leader(leading)) => {
            assert!(!leading.is_transferring, "transfers do not overlap");
            assert!(!transfer.to.is_empty(), "a transfer has a successor");
            assert!(transfer.to.iter().all(|id| facts.voter(*id).is_some()), "only voters lead");
        }
        (step, role) => unreachable!("{step:?} is not a step of {role:?}"),
    }
    step
}
