//! The task of a site's leader: it asks `next_step`, and makes the calls.

use mainstay_site_roles::{Change, EndPut, Fact, Phase, Step, next_step};

use crate::{
    Search,
    world::{Call, Decision, FIRST_CHAIN, Site, World},
};

/// What becomes of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Responds,
    /// Anything else can happen before it is made.
    Delayed,
    Refused,
    /// It takes effect, and the response is lost.
    Unseen,
    /// It is given up, and takes effect later.
    Late,
}

impl World {
    pub(crate) fn begin_decision(&self, at: usize, search: &Search) -> Decision {
        let site = &self.sites[at];
        Decision { facts: site.facts(search), witness: site.rules.witness, is_stale: false }
    }

    /// Runs a decision of the site `at` to its end, or to a call that is delayed. `fate_of` is asked
    /// for each call, and told whether that is a read.
    pub(crate) fn decide(
        &mut self,
        at: usize,
        is_overdue: bool,
        mut fate_of: impl FnMut(bool) -> Fate,
        search: &Search,
    ) {
        let delayed = self.sites[at].memory.decision.take();
        let mut decision = delayed.map_or_else(|| self.begin_decision(at, search), |it| *it);
        decision.facts.is_overdue |= is_overdue;
        loop {
            let step = next_step(&decision.facts);
            let fate = match step {
                Step::Read(_) => fate_of(true),
                Step::Change(_) | Step::Claim(_) | Step::EndChain { .. } => fate_of(false),
                _ if decision.is_stale => return,
                _ => return self.perform_locally(at, &step, &decision, search),
            };
            if fate == Fate::Delayed {
                self.sites[at].memory.decision = Some(Box::new(decision));
                return;
            }
            if !self.perform(at, (step, fate), &mut decision, search) {
                return;
            }
        }
    }

    /// Makes the call of a step; returns whether the decision goes on.
    fn perform(
        &mut self,
        at: usize,
        (step, fate): (Step, Fate),
        decision: &mut Decision,
        search: &Search,
    ) -> bool {
        let (phase, chain, is_stale) =
            (decision.facts.phase, decision.facts.chain.id, decision.is_stale);
        match step {
            Step::Read(read) => {
                self.read(at, decision, (read, fate == Fate::Refused), search);
                true
            }
            Step::Change(change) => {
                let memory = &mut self.sites[at].memory;
                if !is_stale {
                    memory.end_put = memory.end_put.proposing(change.phase);
                }
                let may_end =
                    matches!(change.phase, Phase::HandingOver(_)) && fate != Fate::Refused;
                match self.call(Call::Change { site: at, change, is_stale }, fate, search) {
                    Some(true) if may_end => {
                        self.sites[at].memory.end_put = EndPut::after_change(phase)
                    }
                    response => self.is_end_possible |= may_end && response.is_none(),
                }
                false
            }
            Step::Claim(claim) => {
                let call = Call::Report {
                    witness: decision.witness.expect("the rules name a witness"),
                    claim,
                };
                decision.facts.read.has_permit = self.call(call, fate, search) == Some(true);
                decision.facts.read.has_permit && phase != Phase::Replacing
            }
            Step::EndChain { .. } if self.is_store_away && fate == Fate::Responds => false,
            Step::EndChain { number, end } => {
                // A primary that has left its pair needs no permit, so that none can be waited for.
                self.is_overridden |= decision.facts.rules.has_left && phase == Phase::Replacing;
                let response = self.call(Call::End { chain, number, end }, fate, search);
                if matches!(phase, Phase::HandingOver(_)) {
                    let is_refused =
                        fate == Fate::Refused && decision.facts.end_put == EndPut::NotSent;
                    self.is_end_possible |= !is_refused;
                    if !is_stale {
                        self.sites[at].memory.end_put =
                            if is_refused { EndPut::GivenUp } else { EndPut::InDoubt };
                    }
                }
                let tail = self.tail(at, chain);
                decision.facts.read.tail = Fact::Known(tail);
                response.is_some() && tail.end.is_some() && tail.number == number
            }
            other => unreachable!("{other:?} makes no call"),
        }
    }

    fn perform_locally(&mut self, at: usize, step: &Step, decision: &Decision, search: &Search) {
        let Site { phase, chain, .. } = self.sites[at];
        let newest = self.newest_segment(chain.id);
        let (phase, chain) = match (step, self.objects(chain.id).segments.last().copied()) {
            (Step::Admit, _) => (Phase::Primary, chain),
            (Step::Join, _) => (Phase::Filling { is_forced: false }, FIRST_CHAIN),
            (Step::Fill, Some(base)) if !self.is_store_away => {
                (self.sites[at].rules, self.sites[at].next_segment) = (base.rules, newest + 1);
                (phase.takeover().map_or(Phase::Standby, Phase::TakingOver), chain)
            }
            (Step::Note(_drill_missed), _) => return self.sites[at].owes_switch_back = false,
            (Step::Barrier, _) => {
                // Further entries before the next report would make no difference.
                let state = decision.facts.read.witness.known();
                let is_needed =
                    state.is_some_and(|it| it.pending_end(chain.epoch, newest).is_some());
                return self.sites[at].has_unarchived |= is_needed;
            }
            _ => return,
        };
        self.change(at, Change { phase, chain, event: None }, search);
    }

    /// Makes a call; returns whether its condition held, if there is a response.
    pub(crate) fn call(&mut self, call: Call, fate: Fate, search: &Search) -> Option<bool> {
        match fate {
            Fate::Responds => return Some(self.apply(call, search)),
            Fate::Refused | Fate::Delayed => {}
            Fate::Unseen => drop(self.apply(call, search)),
            Fate::Late => self.late.push(call),
        }
        None
    }
}
