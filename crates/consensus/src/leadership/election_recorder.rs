//! Explains the elections that this node sees, and writes them to the history.
//!
//! Only the cause for which this node was elected has an effect: it decides for how long it stays.

use std::time::Duration;

use mainstay_peer::message::{Election, ElectionCause, ElectionPhases};
use mainstay_world::{self as world, Instant};
use tracing::info;

use crate::{
    leader::KnownLeader,
    leadership::{
        election_history::ElectionHistory, election_timing::CampaignPhaseTimes,
        failure_detection::PeerMonitor,
    },
    node_handle::NodeHandle,
    status::Role,
};

/// After this time an election is written to the history, even if some facts are missing.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct ElectionRecorder {
    node: NodeHandle,
    detector: PeerMonitor,
    elections: ElectionHistory,
    seen: KnownLeader,
    /// The last node that was seen leading; it outlasts the terms of candidates that did not win.
    last_leader: Option<u64>,
    campaign: Option<Campaign>,
    elected_for: ElectionCause,
    unsettled_since: Option<Instant>,
}

/// This node's campaign, from its first pre-vote until a leader's term has begun.
#[derive(Debug, Clone, Copy)]
struct Campaign {
    cause: ElectionCause,
    previous: Option<u64>,
    times: CampaignPhaseTimes,
}

impl ElectionRecorder {
    pub(crate) fn new(node: NodeHandle, detector: PeerMonitor, elections: ElectionHistory) -> Self {
        let seen = *node.leadership.borrow();
        Self {
            node,
            detector,
            elections,
            seen,
            last_leader: seen.leader,
            campaign: None,
            elected_for: ElectionCause::NoLeader,
            unsettled_since: None,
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

    /// Records a request for a pre-vote.
    pub(crate) fn requested(&mut self, silence: Duration) {
        let new = self.new_campaign(Some(silence));
        let campaign = self.campaign.get_or_insert_with(|| {
            info!(term = self.seen.term, cause = %new.cause, silence_ms = silence.as_millis(),
                "asking for an election");
            new
        });
        campaign.times.requested(Instant::now());
    }

    /// Follows changes of leadership, and reports elections that have ended.
    pub(crate) fn follow(&mut self, next: KnownLeader) {
        let (now, before) = (Instant::now(), self.seen);
        let is_elected = next.leads && (!before.leads || next.term != before.term);
        if self.campaign.is_none() && (is_elected || next.role == Role::Candidate) {
            // openraft has begun it by itself, by its timer or after a transfer.
            self.campaign = Some(self.new_campaign(None));
        }
        (self.seen, self.last_leader) = (next, next.leader.or(self.last_leader));
        match (self.campaign.as_mut(), next.leader) {
            (Some(campaign), _) if is_elected => {
                campaign.cause =
                    self.elections.announced_cause(next.term).unwrap_or(campaign.cause);
                campaign.times.elected(next.term, now);
                (self.elected_for, self.unsettled_since) = (campaign.cause, Some(now));
                self.elections.won(campaign.election(self.node.peers.node_id, next.term, None));
            }
            (Some(campaign), _) if next.role == Role::Candidate => {
                campaign.times.candidate(next.term, now);
            }
            (_, Some(leader))
                if !next.leads && (next.leader, next.term) != (before.leader, before.term) =>
            {
                self.heard_of(leader, before.leader);
            }
            // The leader is heard again, so this was a false alarm.
            (Some(campaign), Some(_leader))
                if !next.leads
                    && campaign.times.was_requested_before(self.detector.last_append()) =>
            {
                self.campaign = None;
            }
            _ => {}
        }
        self.begin_term();
        if self.unsettled_since.take_if(|since| now.since(*since) >= SETTLED_AFTER).is_some() {
            self.elections.flush();
        }
    }

    /// The term of this leader has begun once its first entry is applied.
    fn begin_term(&mut self) {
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

    /// Another node leads, and has not reported its election yet.
    fn heard_of(&mut self, leader: u64, previous: Option<u64>) {
        (self.campaign, self.unsettled_since) = (None, Some(Instant::now()));
        self.elections.seen(Election {
            wall_ms: world::wall_clock_ms(),
            term: self.seen.term,
            leader,
            previous: previous.filter(|previous| *previous != leader),
            cause: ElectionCause::Untold,
            phases: ElectionPhases::default(),
        });
    }

    fn new_campaign(&self, silence: Option<Duration>) -> Campaign {
        let previous = self.last_leader.filter(|leader| *leader != self.node.peers.node_id);
        let cause = previous.map_or(ElectionCause::NoLeader, |leader| self.cause_against(leader));
        Campaign { cause, previous, times: CampaignPhaseTimes::new(silence, Instant::now()) }
    }

    /// The cause of a campaign that begins now, and would replace `leader`.
    fn cause_against(&self, leader: u64) -> ElectionCause {
        let reading = self.detector.reading(leader);
        let has_denied = self.detector.denied_at(leader, self.seen.term).is_some();
        match reading.and_then(|reading| Some((reading.phi?, reading.suspect_threshold))) {
            _ if self.node.peers.links.has_crashed(leader) => ElectionCause::Crash,
            Some((phi, threshold)) if phi >= threshold => ElectionCause::Silence { phi, threshold },
            _ if self.seen.leader.is_none() || has_denied => ElectionCause::NoLeader,
            _ => ElectionCause::LeaseExpired,
        }
    }
}

impl Campaign {
    fn election(&self, leader: u64, term: u64, ready: Option<Instant>) -> Election {
        let (previous, cause, phases) = (self.previous, self.cause, self.times.phases(ready));
        Election { wall_ms: world::wall_clock_ms(), term, leader, previous, cause, phases }
    }
}
