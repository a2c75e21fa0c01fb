//! Explains the elections that this node sees, and writes them to the history.
//!
//! Only the cause for which this node was elected has an effect: it decides for how long it stays.

use std::time::Duration;

use mainstay_peer::message::{Election, ElectionCause, ElectionPhases};
use mainstay_world::{self as world, Instant, whole_ms};
use tracing::info;

use crate::{
    health::failure_detection::PeerMonitor,
    status::{Role, election_history::ElectionHistory, known_leader::KnownLeader},
    task_context::NodeContext,
};

/// After this time an election is written to the history, even if some facts are missing.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct ElectionRecorder {
    node: NodeContext,
    detector: PeerMonitor,
    elections: ElectionHistory,
    seen: KnownLeader,
    /// The last node that was seen leading; it outlasts the terms of candidates that did not win.
    last_leader: Option<u64>,
    campaign: Option<Campaign>,
    elected_for: ElectionCause,
    /// When the last election was recorded, until the history is flushed.
    unflushed_since: Option<Instant>,
}

/// This node's campaign, from its first pre-vote until a leader's term has begun.
#[derive(Debug, Clone, Copy)]
struct Campaign {
    cause: ElectionCause,
    previous: Option<u64>,
    times: CampaignPhaseTimes,
}

impl ElectionRecorder {
    /// A recorder that starts from the node's current view of leadership, with no campaign under
    /// way.
    pub(crate) fn new(
        node: NodeContext,
        detector: PeerMonitor,
        elections: ElectionHistory,
    ) -> Self {
        let seen = *node.leadership.borrow();
        Self {
            node,
            detector,
            elections,
            seen,
            last_leader: seen.leader,
            campaign: None,
            // A placeholder until this node wins an election.
            elected_for: ElectionCause::NoLeader,
            unflushed_since: None,
        }
    }

    /// Why this node was last elected.
    pub(crate) const fn elected_for(&self) -> ElectionCause {
        self.elected_for
    }

    /// Whether this node has been elected, but the first entry of its term is not applied yet.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.campaign.is_some_and(|campaign| campaign.times.won_term().is_some())
    }

    /// Records that this node requests a pre-vote after it has not heard a leader for `silence`.
    /// The first such request begins a campaign.
    pub(crate) fn on_pre_vote(&mut self, silence: Duration) {
        let new = self.new_campaign(Some(silence));
        let campaign = self.campaign.get_or_insert_with(|| {
            info!(term = self.seen.term, cause = %new.cause, silence_ms = silence.as_millis(),
                "asking for an election");
            new
        });
        campaign.times.requested(Instant::now());
    }

    /// Compares `next`, this node's current view of who leads, with the previous view. When any
    /// node has won an election, this records it in the election history for operators.
    ///
    /// It also tracks this node's own campaign, which lasts from the first pre-vote until the
    /// outcome is known.
    pub(crate) fn follow(&mut self, next: KnownLeader) {
        let now = Instant::now();
        let before = self.seen;
        let is_elected = next.leads && (!before.leads || next.term != before.term);
        let is_new_leadership = next.leader != before.leader || next.term != before.term;
        if self.campaign.is_none() && (is_elected || next.role == Role::Candidate) {
            // openraft has begun a campaign by itself, by its timer or after a transfer.
            self.campaign = Some(self.new_campaign(None));
        }
        self.seen = next;
        self.last_leader = next.leader.or(self.last_leader);
        match (self.campaign.as_mut(), next.leader) {
            // This node has won. If the previous leader has announced a leadership transfer, its
            // reason is the true cause of the election.
            (Some(campaign), _) if is_elected => {
                campaign.cause =
                    self.elections.announced_cause(next.term).unwrap_or(campaign.cause);
                campaign.times.elected(next.term, now);
                self.elected_for = campaign.cause;
                self.unflushed_since = Some(now);
                self.elections.won(campaign.election(self.node.peers.node_id, next.term, None));
            }
            (Some(campaign), _) if next.role == Role::Candidate => {
                campaign.times.candidate(next.term, now);
            }
            // Another node has won.
            (_, Some(leader)) if !next.leads && is_new_leadership => {
                self.record_other_leader(leader, before.leader);
            }
            // The leader has sent an append since the last pre-vote, so that was a false alarm.
            (Some(campaign), Some(_leader))
                if !next.leads
                    && campaign.times.was_requested_before(self.detector.last_append()) =>
            {
                self.campaign = None;
            }
            _ => {}
        }
        self.finish_won_campaign();
        // The details of an election get some time to arrive. After that, it is written to the
        // stored history even if some are missing.
        if self.unflushed_since.is_some_and(|since| now.since(since) >= SETTLED_AFTER) {
            self.unflushed_since = None;
            self.elections.flush();
        }
    }

    /// Ends a campaign that this node has won. Once the first entry of its term is applied, the
    /// election is recorded with the times of all phases. If leadership was lost before that, the
    /// campaign is dropped.
    fn finish_won_campaign(&mut self) {
        let Some(campaign) = self.campaign else { return };
        let Some(term) = campaign.times.won_term() else { return };
        if !self.seen.leads || self.seen.term != term {
            self.campaign = None;
        } else if self.node.store.applied_term() == term {
            self.campaign = None;
            let election = campaign.election(self.node.peers.node_id, term, Some(Instant::now()));
            let ElectionPhases { silence_ms, pre_vote_ms, vote_ms, ready_ms } = election.phases;
            info!(term, cause = %election.cause, silence_ms, pre_vote_ms, vote_ms, ready_ms,
                "this node leads now");
            self.elections.won(election);
        }
    }

    /// Ends this node's campaign, and records that another node has been elected. The cause stays
    /// unknown until that `leader` reports it.
    fn record_other_leader(&mut self, leader: u64, previous: Option<u64>) {
        self.campaign = None;
        self.unflushed_since = Some(Instant::now());
        self.elections.seen(Election {
            wall_ms: world::wall_clock_ms(),
            term: self.seen.term,
            leader,
            previous: previous.filter(|previous| *previous != leader),
            cause: ElectionCause::Untold,
            phases: ElectionPhases::default(),
        });
    }

    /// A campaign that begins now, against the last other node that was seen leading. `silence` is
    /// for how long no leader was heard, if that is known.
    fn new_campaign(&self, silence: Option<Duration>) -> Campaign {
        let previous = self.last_leader.filter(|leader| *leader != self.node.peers.node_id);
        let cause = previous.map_or(ElectionCause::NoLeader, |leader| self.cause_against(leader));
        Campaign { cause, previous, times: CampaignPhaseTimes::new(silence, Instant::now()) }
    }

    /// The reason to record for this node's campaign to replace `leader`. If several reasons apply,
    /// the most specific one is returned. An expired lease is the fallback.
    fn cause_against(&self, leader: u64) -> ElectionCause {
        if self.node.peers.links.has_crashed(leader) {
            return ElectionCause::Crash;
        }
        // `phi` is the suspicion level of the accrual failure detector.
        if let Some(reading) = self.detector.reading(leader)
            && let Some(phi) = reading.phi
            && phi >= reading.suspect_threshold
        {
            return ElectionCause::Silence { phi, threshold: reading.suspect_threshold };
        }
        // `denied_at` is set if the newest heartbeat of `leader` says that it no longer leads.
        let has_stepped_down = self.detector.denied_at(leader, self.seen.term).is_some();
        if self.seen.leader.is_none() || has_stepped_down {
            return ElectionCause::NoLeader;
        }
        ElectionCause::LeaseExpired
    }
}

impl Campaign {
    /// The record of this campaign, which `leader` has won in `term`. `ready` is when the first
    /// entry of that term was applied, if it has been.
    fn election(&self, leader: u64, term: u64, ready: Option<Instant>) -> Election {
        let Self { previous, cause, times } = *self;
        let phases = times.phases(ready);
        Election { wall_ms: world::wall_clock_ms(), term, leader, previous, cause, phases }
    }
}

/// When a campaign reached each of its phases.
///
/// The times explain an election afterwards. No decision depends on them.
#[derive(Debug, Clone, Copy)]
struct CampaignPhaseTimes {
    /// For how long the leader had been silent; unknown if openraft began the campaign by itself.
    silence: Option<Duration>,
    began: Instant,
    /// The latest request for a pre-vote.
    requested: Option<Instant>,
    /// The latest term in which this node was a candidate, and since when.
    candidate: Option<(u64, Instant)>,
    /// The term that this node won, and when.
    elected: Option<(u64, Instant)>,
}

impl CampaignPhaseTimes {
    const fn new(silence: Option<Duration>, now: Instant) -> Self {
        Self { silence, began: now, requested: None, candidate: None, elected: None }
    }

    /// Records that this node has requested a pre-vote at `now`.
    const fn requested(&mut self, now: Instant) {
        self.requested = Some(now);
    }

    /// Whether a pre-vote has been requested, and the latest request came before `time`. `false` if
    /// `time` is `None`.
    fn was_requested_before(&self, time: Option<Instant>) -> bool {
        self.requested.is_some() && self.requested < time
    }

    /// Records that this node is a candidate in `term`. The first time in each term is kept; after
    /// a split vote, that of the next term replaces it.
    fn candidate(&mut self, term: u64, now: Instant) {
        if self.candidate.is_none_or(|(known, _since)| known != term) {
            self.candidate = Some((term, now));
        }
    }

    /// Records that a quorum has voted for this node in `term`.
    fn elected(&mut self, term: u64, now: Instant) {
        // The node's role is only sampled, so the start of its candidacy in `term` may have been
        // missed. The last pre-vote request, if there was one, then counts as the start.
        let was_seen_as_candidate = self.candidate.is_some_and(|(known, _since)| known == term);
        if !was_seen_as_candidate {
            self.candidate = self.requested.map(|requested_at| (term, requested_at));
        }
        self.elected = Some((term, now));
    }

    /// The term that this node has won.
    fn won_term(&self) -> Option<u64> {
        self.elected.map(|(term, _at)| term)
    }

    /// How long each phase of the campaign took; `None` for one whose start or end was not
    /// observed. `ready` is when the first entry of the term was applied.
    fn phases(&self, ready: Option<Instant>) -> ElectionPhases {
        let candidate = self.candidate.map(|(_term, since)| since);
        let elected = self.elected.map(|(_term, at)| at);
        let between = |from: Option<Instant>, to: Option<Instant>| Some(whole_ms(to?.since(from?)));
        ElectionPhases {
            silence_ms: self.silence.map(whole_ms),
            pre_vote_ms: between(Some(self.began), candidate),
            vote_ms: between(candidate, elected),
            ready_ms: between(elected, ready),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A campaign after 300 ms of silence, and the instants some milliseconds after its start.
    fn campaign() -> (CampaignPhaseTimes, impl Fn(u64) -> Instant) {
        let began = Instant::now();
        let mut times = CampaignPhaseTimes::new(Some(Duration::from_millis(300)), began);
        times.requested(began);
        (times, move |ms| began + Duration::from_millis(ms))
    }

    fn in_order(phases: ElectionPhases) -> [Option<u64>; 4] {
        [phases.silence_ms, phases.pre_vote_ms, phases.vote_ms, phases.ready_ms]
    }

    #[test]
    fn each_phase_begins_where_the_one_before_it_ends() {
        let (mut times, at) = campaign();
        times.candidate(2, at(2));
        times.candidate(2, at(5));
        times.elected(2, at(9));
        assert_eq!(in_order(times.phases(None)), [Some(300), Some(2), Some(7), None]);
        assert_eq!(in_order(times.phases(Some(at(13)))), [300, 2, 7, 4].map(Some));
    }

    #[test]
    fn after_a_split_vote_the_vote_counts_from_the_candidacy_that_won() {
        let (mut times, at) = campaign();
        times.candidate(2, at(2));
        times.requested(at(150));
        times.candidate(3, at(153));
        times.elected(3, at(160));
        assert_eq!(in_order(times.phases(Some(at(164)))), [300, 153, 7, 4].map(Some));
    }

    #[test]
    fn a_candidacy_that_was_not_observed_counts_from_its_request() {
        let (mut times, at) = campaign();
        times.candidate(2, at(2));
        times.requested(at(25));
        times.elected(3, at(30));
        assert_eq!(in_order(times.phases(Some(at(34)))), [300, 25, 5, 4].map(Some));
    }

    #[test]
    fn a_campaign_of_which_only_the_victory_was_observed_reports_only_what_followed() {
        let began = Instant::now();
        let mut times = CampaignPhaseTimes::new(None, began);
        times.elected(2, began);
        let ready = began + Duration::from_millis(4);
        assert_eq!(in_order(times.phases(Some(ready))), [None, None, None, Some(4)]);
    }
}
