//! When a follower requests an election.
//!
//! It asks for a pre-vote when the leader has crashed, or when the lease has expired and the failure
//! detector suspects the leader. It repeats the request while that stays so. The voters take turns
//! by their rank, so that votes are rarely split.

use std::{cmp::Reverse, time::Duration};

use crate::{Defect, Facts, Following, Liveness, Memory, Step, Voter};

/// The pause between two pre-votes of the first in rank. It grows while they fail, up to a limit.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// After this time without an append, or after a lease and an election if that is longer, any voter
/// campaigns: even one that still hears the leader's heartbeats, or that is unwell itself.
const LAST_RESORT_AFTER: Duration = Duration::from_secs(2);

/// A voter with one of these defects is unwell, and leaves the campaign to others.
const UNWELL: [Defect; 3] = [Defect::Damaged, Defect::StalledDisk, Defect::Lag];

/// The additional ranks of a slow voter while another could win, which may suspect the leader later.
const SLOW_RANKS: u32 = 4;

/// How often the time for a candidacy is doubled at most, once for each term without a leader.
const CANDIDACY_DOUBLINGS_MAX: u64 = 3;

/// Why a follower campaigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Ground {
    /// The leader has crashed, and its lease has not expired yet.
    Crash,
    /// The lease, or the time of a candidate, has expired.
    Timeout,
}

/// The pre-votes of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Campaign {
    has_ended_lease: bool,
    /// Why it is campaigning, and since when.
    due: Option<(Ground, Duration)>,
    requests: u32,
    not_before: Duration,
}

impl Campaign {
    /// Drops the ground for campaigning. The pauses keep their length until there is a leader.
    pub(crate) fn pause(&mut self, facts: &Facts) {
        self.due = None;
        if facts.leader.is_some() {
            (self.requests, self.not_before) = (0, Duration::ZERO);
        }
    }
}

pub(crate) fn next(facts: &Facts, role: &Following, memory: &mut Memory, now: Duration) -> Step {
    let has_crashed = role.leader == Liveness::Crashed;
    if !std::mem::replace(&mut memory.campaign.has_ended_lease, has_crashed) && has_crashed {
        return Step::EndLease;
    }
    let heard_at = role.last_append.unwrap_or_default().max(memory.view_since);
    let is_unwell = facts.own.defects.has_any(&UNWELL);
    let timeout_at = if is_unwell || awaits_another(facts, role, memory) {
        heard_at + timeout(facts, memory).max(LAST_RESORT_AFTER).max(facts.times.leader_progress)
    } else {
        heard_at + timeout(facts, memory)
    };
    let campaign = &mut memory.campaign;
    let ground = if now >= timeout_at {
        Ground::Timeout
    } else if has_crashed && !is_unwell {
        Ground::Crash
    } else {
        campaign.pause(facts);
        return Step::Wait(timeout_at);
    };
    // Voters that have not seen the crash take their turns from the end of the lease. So this node
    // begins anew then.
    if campaign.due.is_some_and(|(earlier, _since)| earlier != ground) {
        campaign.pause(facts);
    }
    let (_ground, due_since) = *campaign.due.get_or_insert((ground, now));
    let rank = rank(facts, ground);
    let turn_at = (due_since + facts.times.rank_delay * rank).max(campaign.not_before);
    if now < turn_at {
        return Step::Wait(if ground == Ground::Crash { turn_at.min(timeout_at) } else { turn_at });
    }
    campaign.requests = campaign.requests.saturating_add(1);
    // A response to an earlier request counts for this one, so the pause need not outlast it.
    let pause = (PAUSE_MIN * (1 + 2 * rank)).saturating_mul(1 + campaign.requests / 8);
    campaign.not_before = now + pause.min(PAUSE_MAX);
    Step::PreVote { silence: now.saturating_sub(heard_at) }
}

/// The time that the leader gets, or the candidates of a term without one.
fn timeout(facts: &Facts, memory: &Memory) -> Duration {
    if facts.leader.is_some() {
        return facts.times.lease;
    }
    let failed_terms = facts.term.saturating_sub(memory.last_led_term).saturating_sub(1);
    let candidacy = facts.times.candidacy * (1 << failed_terms.min(CANDIDACY_DOUBLINGS_MAX));
    // Up to half is added, differently for each node and term, so that no second vote is split.
    let hash = (facts.own.id ^ facts.term.rotate_left(32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    candidacy + candidacy * u32::from(hash.to_be_bytes()[0]) / 512
}

/// Whether the leader seems alive and leading, or the candidate that has this node's vote seems alive
/// and able to win. Only that candidate knows how far away its quorum is, so it retries by itself.
fn awaits_another(facts: &Facts, role: &Following, memory: &Memory) -> bool {
    let seems_alive = |liveness| matches!(liveness, Liveness::Alive | Liveness::Expected);
    let has_denied = role.denied_at.is_some_and(|at| at > memory.view_since);
    let candidate = role.voted_for.and_then(|id| facts.voter(id));
    seems_alive(role.leader) && !has_denied
        || candidate.is_some_and(|candidate| {
            seems_alive(candidate.liveness) && candidate.last_entry >= facts.own.last_entry
        })
}

/// How many living voters campaign before this one: those with a longer log, then those with fewer
/// defects, then those with a smaller id (after ESCAPE, Zhang and Jacobsen 2022).
///
/// A voter that has not reported a crash yet also goes first, because its log may have grown since
/// its last heartbeat, and because it would refuse a pre-vote.
fn rank(facts: &Facts, ground: Ground) -> u32 {
    let order = |voter: &Voter| (Reverse(voter.last_entry), voter.defects.of_candidate(), voter.id);
    let goes_first = |voter: &&Voter| {
        voter.liveness == Liveness::Alive
            && Some(voter.id) != facts.leader
            && (order(voter) < order(&facts.own)
                || ground == Ground::Crash && !voter.has_seen_crash)
    };
    let rank: u32 = facts.others.iter().filter(goes_first).map(|_voter| 1).sum();
    if rank > 0 && facts.own.defects[Defect::Slow] > 0 { rank + SLOW_RANKS } else { rank }
}
