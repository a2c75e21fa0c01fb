//! Times the phases of one campaign of this node, from its first pre-vote to its first entry.
//!
//! The times explain an election afterwards. No decision depends on them.

use std::time::Duration;

use mainstay_peer::message::ElectionPhases;
use mainstay_world::{Instant, whole_ms};

/// When a campaign reached each of its phases.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CampaignPhaseTimes {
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
    pub(crate) const fn new(silence: Option<Duration>, now: Instant) -> Self {
        Self { silence, began: now, requested: None, candidate: None, elected: None }
    }

    /// Records that this node has requested a pre-vote at `now`.
    pub(crate) const fn requested(&mut self, now: Instant) {
        self.requested = Some(now);
    }

    /// Whether a pre-vote has been requested, and the latest request came before `time`. `false` if
    /// `time` is `None`.
    pub(crate) fn was_requested_before(&self, time: Option<Instant>) -> bool {
        self.requested.is_some() && self.requested < time
    }

    /// Records that this node is a candidate in `term`. The first time in each term is kept; after
    /// a split vote, that of the next term replaces it.
    pub(crate) fn candidate(&mut self, term: u64, now: Instant) {
        if self.candidate.is_none_or(|(known, _since)| known != term) {
            self.candidate = Some((term, now));
        }
    }

    /// Records that a quorum has voted for this node in `term`.
    pub(crate) fn elected(&mut self, term: u64, now: Instant) {
        // The node's role is only sampled, so the start of its candidacy in `term` may have been
        // missed. The last pre-vote request, if there was one, then counts as the start.
        let was_seen_as_candidate = self.candidate.is_some_and(|(known, _since)| known == term);
        if !was_seen_as_candidate {
            self.candidate = self.requested.map(|requested_at| (term, requested_at));
        }
        self.elected = Some((term, now));
    }

    /// The term that this node has won.
    pub(crate) fn won_term(&self) -> Option<u64> {
        self.elected.map(|(term, _at)| term)
    }

    /// How long each phase of the campaign took; `None` for one whose start or end was not
    /// observed. `ready` is when the first entry of the term was applied.
    pub(crate) fn phases(&self, ready: Option<Instant>) -> ElectionPhases {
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
