//! The changes and the report that the steps of several phases share.

use mainstay_kv::Chain;

use crate::{ChainEnd, Change, Event, Obstacle, Phase, SiteFacts, SiteReport, Step, chain_after};

impl SiteFacts {
    /// Enters `phase` in the same chain.
    pub(crate) const fn enter(&self, phase: Phase, event: Option<Event>) -> Step {
        Step::Change(Change { phase, chain: self.chain, event })
    }

    /// Enters `phase` in the chain after `end`.
    pub(crate) fn pass(&self, end: &ChainEnd, phase: Phase, event: Option<Event>) -> Step {
        Step::Change(Change { phase, chain: chain_after(self.chain, end), event })
    }

    /// Becomes the primary after `end`.
    pub(crate) fn open(&self, end: &ChainEnd) -> Step {
        self.pass(end, Phase::Primary, Some(Event::Opened(*end)))
    }

    /// Goes back to the phase before the change that is under way.
    pub(crate) fn abandon(&self, why: Obstacle) -> Step {
        let (phase, chain) = match self.phase {
            Phase::Draining(_) | Phase::HandingOver(_) => (Phase::Primary, self.chain),
            Phase::Replacing => (Phase::Fenced, Chain { home: self.chain.home, id: 0, epoch: 0 }),
            Phase::Filling { .. } => (Phase::Filling { is_forced: false }, self.chain),
            _taking_over => (Phase::Standby, self.chain),
        };
        Step::Change(Change { phase, chain, event: Some(Event::Abandoned(why)) })
    }

    /// The report of this site as the primary after `end`. It keeps the time, the revision and the
    /// bound of the `last` one, from which the jump of the revision and the history are derived.
    pub(crate) fn report_after(&self, end: &ChainEnd, last: &SiteReport) -> SiteReport {
        let Chain { id, epoch, .. } = chain_after(self.chain, end);
        SiteReport {
            cluster_id: self.cluster_id,
            epoch,
            chain: Some(id),
            store: Some(self.store),
            rules_version: self.rules.gate_version,
            wall_ms: last.wall_ms,
            revision: last.revision,
            loss_ms_max: last.loss_ms_max,
            pending_end: last.pending_end.filter(|pending| pending.epoch >= epoch),
            ..SiteReport::default()
        }
    }
}
