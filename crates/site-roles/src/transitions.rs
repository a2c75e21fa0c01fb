//! The changes and the report that the steps of several phases share.

use mainstay_kv::Chain;

use crate::{
    ChainEnd, ChainEndKind, Change, Event, Obstacle, Phase, SiteFacts, SiteReport, Step,
    chain_after,
};

impl SiteFacts {
    /// The step by which the site enters `phase` in its current chain, and records `event`.
    pub(crate) const fn enter(&self, phase: Phase, event: Option<Event>) -> Step {
        Step::Change(Change { phase, chain: self.chain, event })
    }

    /// The step by which the site moves on to the archive chain that follows the END marker `end`,
    /// enters `phase` there, and records `event`.
    pub(crate) fn enter_after(&self, end: &ChainEnd, phase: Phase, event: Option<Event>) -> Step {
        Step::Change(Change { phase, chain: chain_after(self.chain, end), event })
    }

    /// The step by which the site becomes the primary, after it has found the END marker `end` that
    /// closes the former primary's chain.
    pub(crate) fn become_primary(&self, end: &ChainEnd) -> Step {
        assert!(self.is_successor(end), "a site opens only after an END marker that names it");
        self.enter_after(end, Phase::Primary, Some(Event::Opened(*end)))
    }

    /// The step that gives up the switchover or failover that is under way, for the reason `why`, and
    /// returns the site to its former phase.
    pub(crate) fn abandon(&self, why: Obstacle) -> Step {
        let mut chain = self.chain;
        let phase = match self.phase {
            Phase::Draining(_) | Phase::HandingOver(_) => Phase::Primary,
            Phase::TakingOver(_) => Phase::Standby,
            Phase::Filling { is_forced: true } => Phase::FILLING,
            Phase::Replacing => {
                // A fenced cluster has no chain, and only remembers which pair it came from.
                chain = Chain { id: 0, epoch: 0, ..chain };
                Phase::Fenced
            }
            at_rest => unreachable!("no change of role is under way in the phase {at_rest:?}"),
        };
        Step::Change(Change { phase, chain, event: Some(Event::Abandoned(why)) })
    }

    /// The END marker by which this site takes over the current chain, and raises the epoch by
    /// `epochs`. Its time is set when it is written.
    pub(crate) const fn failover_end(&self, epochs: u64) -> ChainEnd {
        ChainEnd {
            successor: self.cluster_id,
            successor_epoch: self.chain.epoch + epochs,
            wall_ms: 0,
            kind: ChainEndKind::Failover,
        }
    }

    /// The status report that this site writes to the witness in order to take over as the primary.
    /// `end` is the END marker that closes the old primary's archive and names the new epoch.
    ///
    /// It overwrites the `previous` report, and carries over its time, revision and loss bound.
    /// The site needs them later, to skip the old primary's revisions and to record what was lost.
    pub(crate) fn takeover_report(&self, end: &ChainEnd, previous: &SiteReport) -> SiteReport {
        let Chain { id, epoch, .. } = chain_after(self.chain, end);
        SiteReport {
            cluster_id: self.cluster_id,
            epoch,
            chain: Some(id),
            store: Some(self.store),
            rules_version: self.rules.gate_version,
            wall_ms: previous.wall_ms,
            revision: previous.revision,
            loss_ms_max: previous.loss_ms_max,
            // `pending_end` warns that the END marker of an abandoned failover may still appear. A
            // warning about an earlier epoch is dropped.
            pending_end: previous.pending_end.filter(|pending| pending.epoch >= epoch),
            ..SiteReport::default()
        }
    }
}
