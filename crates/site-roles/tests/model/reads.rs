//! The responses to a site's reads.

use mainstay_kv::Chain;
use mainstay_site_roles::{
    Fact, Phase, Read, ReportedSegment, Segments, SiteReport, SuccessorChain, Tail, chain_after,
};

use crate::{
    Bug, Search,
    world::{Decision, FIRST_CHAIN, World},
};

impl World {
    /// Adds the response to a `read` of the site `at` to its `decision`.
    pub(crate) fn read(
        &mut self,
        at: usize,
        decision: &mut Decision,
        (read, fails): (Read, bool),
        search: &Search,
    ) {
        let is_of_witness =
            matches!(read, Read::Witness(_) | Read::LastWitness | Read::StandbyReport);
        let fails = fails || self.is_store_away && !is_of_witness;
        macro_rules! respond {
            ($field:ident, $value:expr) => {
                decision.facts.read.$field =
                    if fails { Fact::Unknown(String::new()) } else { Fact::Known($value) }
            };
        }
        let (chain, next) = (decision.facts.chain, decision.facts.next_segment);
        let newest = self.newest_segment(chain.id);
        match read {
            Read::Witness(_) | Read::LastWitness => {
                respond!(
                    witness,
                    self.witnesses[decision.witness.expect("the rules name a witness")].clone()
                );
            }
            Read::StandbyReport => respond!(standby_report, self.read_standby(at, decision)),
            Read::Segments => respond!(segments, self.apply_segments(at, decision, search)),
            Read::Tail(chain) => respond!(tail, self.tail(at, chain.id)),
            Read::LastTail => respond!(tail, self.tail(at, chain.id)),
            Read::ReportedSegment => {
                let state = decision.facts.read.witness.known();
                let reported = state.and_then(|state| state.newest_in(chain.epoch));
                let is_applied = reported.is_none_or(|segment| segment.number < next);
                let found =
                    if is_applied { ReportedSegment::Applied } else { ReportedSegment::Reachable };
                respond!(reported_segment, found);
            }
            Read::NewerBase => {
                respond!(
                    newer_base,
                    self.objects(chain.id).segments_from(next).any(|it| it.is_after_gap)
                );
            }
            Read::HasLaterChain => {
                let later = self.objects(chain.id).end.map(|end| chain_after(chain, &end));
                respond!(has_later_chain, later.is_some_and(|it| self.tail(at, it.id).number > 0));
            }
            Read::HasSegments(id) => respond!(has_segments, self.tail(at, id).number > 0),
            Read::SuccessorChain(id) => respond!(successor_chain, self.successor_chain(chain, id)),
            Read::StoreWrite => respond!(store_write, ()),
            Read::NameHolder => respond!(
                name_holder,
                (newest == 0 && self.has_restored).then_some(FIRST_CHAIN.home)
            ),
            Read::PairRules(_) => {
                if !fails && search.bug != Some(Bug::AsksOwnWitness) {
                    decision.facts.rules = self.recorded_rules.into();
                    decision.witness = self.recorded_rules.witness;
                }
                respond!(pair_rules, ());
            }
            Read::NewestChain(_) => respond!(newest_chain, self.newest_chain(decision)),
        }
    }

    pub(crate) fn tail(&self, at: usize, id: u64) -> Tail {
        let (entries, end) = (self.newest_segment(id), self.objects(id).end);
        let is_at_closing = self.sites[at].closing_segment == Some(entries);
        Tail { number: entries + u64::from(end.is_some()), end, is_at_closing }
    }

    fn read_standby(&self, at: usize, decision: &mut Decision) -> bool {
        let (other, chain) = (&self.sites[1 - at], decision.facts.chain);
        let (cluster_id, epoch) = (other.cluster_id, other.chain.epoch);
        let mut state = self.witnesses[decision.witness.expect("the rules name a witness")].clone();
        state.standby =
            Some(SiteReport { cluster_id, epoch, store: Some(0), ..Default::default() });
        decision.facts.read.witness = Fact::Known(state);
        // Entries that change no key do not count, but a gap does.
        (other.phase, other.chain, other.is_down) == (Phase::Standby, chain, false)
            && other.rules.witness == decision.witness
            && !self.sites[at].has_gap
    }

    fn apply_segments(&mut self, at: usize, decision: &Decision, search: &Search) -> Segments {
        let (objects, next) = (self.objects(decision.facts.chain.id), decision.facts.next_segment);
        match (objects.segments_from(next).next(), objects.end) {
            (Some(segment), _) if segment.is_after_gap => Segments::Broken(String::new()),
            (Some(segment), _) => {
                if !decision.is_stale {
                    (self.sites[at].rules, self.sites[at].next_segment) = (segment.rules, next + 1);
                }
                Segments::Applied
            }
            (None, Some(_end)) if search.bug == Some(Bug::IgnoresOwnEnd) => Segments::Applied,
            (None, Some(end)) => Segments::Ended(end),
            (None, None) => Segments::NoneNew,
        }
    }

    fn successor_chain(&self, own: Chain, id: u64) -> SuccessorChain {
        match (self.objects(own.id).end, self.newest_segment(id)) {
            (Some(_end), _) => SuccessorChain::AfterEnd,
            (None, 0) => SuccessorChain::Missing,
            (None, _) => SuccessorChain::WithoutEnd,
        }
    }

    fn newest_chain(&self, decision: &Decision) -> Chain {
        let mut chain = FIRST_CHAIN;
        while let Some(end) = self.objects(chain.id).end
            && end.successor != decision.facts.cluster_id
        {
            chain = chain_after(chain, &end);
        }
        chain
    }
}
