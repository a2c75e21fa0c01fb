//! When each site opened as the primary, and the rules that depend on that: which site may answer,
//! and how much a failover may lose.
//!
//! That a failover has lost exactly what lies behind its last kept revision is checked by the
//! checkers of the history, with [`failovers`](super::failovers).

#[cfg(test)]
mod tests;

use std::ops::Range;

use mainstay_replica::write_gate::ARCHIVE_LAG_MAX;
use mainstay_world::whole_ms;

use crate::{
    checkers::{
        Coverage, Rule, Topology, Violation, durability::WriteLoss, failovers::Failover, locks,
        recovery_time::FaultRecovery,
    },
    history::{Call, Consistency, History, Operation},
    timeline::SecondsDisplay,
};

/// The maximum delay until the scenario detects a promotion, in microseconds.
pub(crate) const NOTICE_US: u64 = 5_000;

/// The roles of the clusters of a run. With one cluster, nothing changes them.
#[derive(Debug, Default)]
pub(crate) struct RoleRecord {
    pub(crate) topology: Topology,
    /// The calls that only the primary may answer, in the order of their responses.
    pub(crate) responses: Vec<CompletedCall>,
    /// The changes of the primary, in order.
    pub(crate) promotions: Vec<SitePromotion>,
    /// What the status has said of the loss, in order.
    pub(crate) stated_bounds: Vec<StatedBound>,
    /// When a site was asked, which one, and what it said of a failover to it; in order.
    pub(crate) statuses: Vec<(u64, u32, String)>,
    /// The times until a write that episodes have measured.
    pub(crate) recoveries: Vec<FaultRecovery>,
    /// How often each episode was drawn.
    pub(crate) episodes: Coverage,
}

/// A successful call other than a stale read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompletedCall {
    pub(crate) site: u32,
    pub(crate) is_write: bool,
    pub(crate) sent_us: u64,
    pub(crate) completed_us: u64,
    pub(crate) revision: u64,
}

/// A site became the primary.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SitePromotion {
    pub(crate) site: u32,
    pub(crate) epoch: u64,
    pub(crate) at_us: u64,
    pub(crate) kind: PromotionKind,
    /// Whether its history says that no acknowledged write was lost.
    pub(crate) claims_no_loss: bool,
    /// The last revision of the previous primary that the new one reports to have.
    pub(crate) kept_revision: u64,
    /// The revision at which it has opened.
    pub(crate) first_revision: u64,
}

/// How a site became the primary, and so what was promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PromotionKind {
    Switchover,
    /// A failover from a primary that acknowledges only what is archived.
    LosslessFailover,
    /// A failover that may lose the writes of [`ARCHIVE_LAG_MAX`].
    BoundedFailover,
    /// A failover while an operator's order to force it was running. It gives up the locks and the
    /// bound of the loss, and the old primary may answer until it notices.
    ForcedFailover {
        /// The time for that: the permit's time to live, in microseconds.
        overlap_us: u64,
        /// Whether it also gives up what the status had called safe, because the new primary is a
        /// restored cluster or objects of the archive are gone.
        is_beyond_status: bool,
    },
}

/// The field `loss_ms_max` of one status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatedBound {
    pub(crate) node: u32,
    pub(crate) sent_us: u64,
    pub(crate) epoch: u64,
    pub(crate) loss_ms_max: u64,
}

impl SitePromotion {
    /// Whether it may lose acknowledged calls.
    pub(crate) const fn may_lose(&self) -> bool {
        matches!(self.kind, PromotionKind::BoundedFailover | PromotionKind::ForcedFailover { .. })
    }

    /// From when on the previous primary must answer no new call.
    const fn closed_us(&self) -> u64 {
        match self.kind {
            PromotionKind::ForcedFailover { overlap_us, .. } => self.at_us + overlap_us,
            _ => self.at_us,
        }
    }

    const fn as_failover(&self) -> Failover {
        Failover {
            kept_revision: self.kept_revision,
            first_revision: self.first_revision,
            opened_us: self.at_us.saturating_sub(NOTICE_US),
            closed_us: self.closed_us(),
            may_lose: self.may_lose(),
        }
    }
}

impl RoleRecord {
    /// The site that opened last.
    pub(crate) fn primary(&self) -> u32 {
        self.promotions.last().map_or(0, |last| last.site)
    }

    /// When each site became the primary, from the start of the run; empty for one cluster.
    pub(crate) fn primaries(&self) -> Vec<(u64, u32)> {
        let first = (self.topology != Topology::OneCluster).then_some((0, 0));
        first
            .into_iter()
            .chain(self.promotions.iter().map(|next| (next.at_us, next.site)))
            .collect()
    }

    /// Notes a call that has just returned.
    pub(crate) fn note_response(&mut self, operation: &Operation) {
        let is_stale = matches!(operation.call, Call::Get { consistency: Consistency::Stale, .. });
        // A response without a revision does not name its node either.
        let Some((revision @ 1.., _)) = operation.response().filter(|_it| !is_stale) else {
            return;
        };
        self.responses.push(CompletedCall {
            site: self.topology.cluster_of(operation.node),
            is_write: operation.wrote_at().is_some(),
            sent_us: operation.invoked_us,
            completed_us: operation.settled_us(),
            revision,
        });
    }

    /// The first write that was sent after `since_us` and acknowledged by `site`.
    pub(crate) fn first_write(&self, site: u32, since_us: u64) -> Option<CompletedCall> {
        let earlier = self.responses.partition_point(|response| response.completed_us < since_us);
        let mut later = self.responses[earlier..].iter().copied();
        later.find(|it| it.site == site && it.is_write && it.sent_us >= since_us)
    }

    /// What the standby has said late in a pause of writes that it did not end.
    pub(crate) fn why_no_takeover(&self, pause_us: Range<u64>) -> String {
        let primary =
            self.promotions.iter().rfind(|it| it.at_us <= pause_us.start).map_or(0, |it| it.site);
        let said =
            self.statuses.iter().filter(|(us, site, _)| pause_us.contains(us) && *site != primary);
        // By the end of the pause, the primary may be back.
        let said: Vec<_> = said.collect();
        said.get(said.len() * 2 / 3).map_or(
            "it was down, or the primary was back before its permit expired".to_owned(),
            |(_us, _site, text)| text.clone(),
        )
    }

    /// The promotions other than switchovers.
    pub(crate) fn failovers(&self) -> Vec<Failover> {
        let all = self.promotions.iter().filter(|it| it.kind != PromotionKind::Switchover);
        all.map(SitePromotion::as_failover).collect()
    }

    /// For each completed switchover, the period from the old primary's last write until the new one's
    /// first. No lease can be renewed in it, so leases keep their remaining time.
    pub(crate) fn switchover_pauses_us(&self) -> impl Iterator<Item = (u64, u64)> {
        let switchovers = self.promotions.iter().filter(|it| it.kind == PromotionKind::Switchover);
        switchovers.filter_map(|switchover| {
            let writes = || self.responses.iter().filter(|call| call.is_write);
            let last = writes()
                .rfind(|call| call.site != switchover.site && call.sent_us < switchover.at_us)?;
            let first = writes().find(|call| {
                call.site == switchover.site && call.completed_us > last.completed_us
            })?;
            Some((last.completed_us, first.completed_us))
        })
    }

    /// For each forced failover, the period in which both sites may have answered.
    pub(crate) fn forced_periods_us(&self) -> Vec<(u64, u64)> {
        let is_forced =
            |it: &&SitePromotion| matches!(it.kind, PromotionKind::ForcedFailover { .. });
        let forced = self.promotions.iter().filter(is_forced).map(SitePromotion::as_failover);
        forced.map(|failover| (failover.opened_us, failover.closed_us)).collect()
    }

    /// Checks the locks, with what the failovers allow.
    pub(crate) fn check_locks(&self, history: &History) -> Vec<Violation> {
        let lossy = self.failovers().into_iter().filter(|failover| failover.may_lose);
        let losses_us: Vec<_> = lossy.map(|failover| failover.opened_us).collect();
        locks::check(history, &self.forced_periods_us(), &losses_us)
    }

    /// Checks the responses, and counts the changes of roles and what they have lost.
    pub(crate) fn check(&self, loss: &mut WriteLoss, coverage: &mut Coverage) -> Vec<Violation> {
        if self.topology == Topology::OneCluster {
            return Vec::new();
        }
        let mut violations: Vec<_> = self.first_answer_of_a_closed_site().into_iter().collect();
        let failovers = self.failovers().len() as u64;
        coverage.merge(&self.episodes);
        coverage.add("failovers", failovers);
        coverage.add("forced-failovers", self.forced_periods_us().len() as u64);
        coverage.add("switchovers", self.promotions.len() as u64 - failovers);
        violations.extend(self.first_reuse_of_revisions());
        for promotion in &self.promotions {
            let revisions = promotion.as_failover().lost_revisions();
            let is_lost = |it: &&CompletedCall| it.is_write && revisions.contains(&it.revision);
            let lost: Vec<_> = self.responses.iter().filter(is_lost).copied().collect();
            coverage.add("writes-behind-end", lost.len() as u64);
            loss.acknowledged += lost.len() as u64 * u64::from(promotion.may_lose());
            loss.lost += lost.len() as u64 * u64::from(promotion.may_lose());
            loss.lost_span_us = loss.lost_span_us.max(span_us(&lost));
            violations.extend(self.check_loss(promotion, &lost).map(|(rule, why)| Violation {
                at_us: promotion.at_us,
                rule,
                node: None,
                what: format!(
                    "site {} opened in epoch {} without {} acknowledged writes of {} after revision \
                     {}; {why}",
                    promotion.site,
                    promotion.epoch,
                    lost.len(),
                    SecondsDisplay(span_us(&lost)),
                    promotion.kept_revision,
                ),
            }));
        }
        violations
    }

    /// Finds a site that has taken over at a revision that a client had seen before.
    fn first_reuse_of_revisions(&self) -> Option<Violation> {
        let (mut responses, mut seen) = (self.responses.iter().peekable(), 0);
        for promotion in self.promotions.iter().filter(|it| it.kind != PromotionKind::Switchover) {
            let opened_us = promotion.as_failover().opened_us;
            while let Some(call) = responses.next_if(|call| call.completed_us < opened_us) {
                seen = seen.max(call.revision);
            }
            if promotion.first_revision <= seen {
                let SitePromotion { site, epoch, first_revision, at_us, .. } = *promotion;
                let what = format!(
                    "site {site} opened in epoch {epoch} at revision {first_revision}, and a client \
                     had seen revision {seen}"
                );
                return Some(Violation { at_us, rule: Rule::TokensGrow, node: None, what });
            }
        }
        None
    }

    fn first_answer_of_a_closed_site(&self) -> Option<Violation> {
        let response = self.responses.iter().find(|response| !self.was_open(response))?;
        let (site, sent) = (response.site, SecondsDisplay(response.sent_us));
        Some(Violation {
            at_us: response.completed_us,
            rule: Rule::OneSiteAnswers,
            node: None,
            what: format!(
                "site {site} answered a call sent at {sent}, when the other one was open"
            ),
        })
    }

    /// Whether the site that gave `response` was allowed to at some time during the call.
    fn was_open(&self, response: &CompletedCall) -> bool {
        let closed = self.promotions.partition_point(|it| it.at_us <= response.sent_us);
        let closed = self.promotions[..closed]
            .iter()
            .position(|it| it.closed_us() > response.sent_us)
            .unwrap_or(closed);
        let opened =
            self.promotions.partition_point(|it| it.at_us <= response.completed_us + NOTICE_US);
        let site = |tenure: usize| tenure.checked_sub(1).map_or(0, |it| self.promotions[it].site);
        (closed..=opened).any(|tenure| site(tenure) == response.site)
    }

    /// The promise that the loss of these writes breaks, if any.
    fn check_loss(
        &self,
        promotion: &SitePromotion,
        lost: &[CompletedCall],
    ) -> Option<(Rule, String)> {
        let lag_ms_max = whole_ms(ARCHIVE_LAG_MAX);
        match promotion.kind {
            _ if lost.is_empty() => return None,
            _ if promotion.claims_no_loss => {
                return Some((Rule::StatusTruth, "its history says RPO 0".to_owned()));
            }
            PromotionKind::Switchover | PromotionKind::LosslessFailover => {
                return Some((Rule::LostWrite, "none may be lost".to_owned()));
            }
            PromotionKind::BoundedFailover if exceeds(lost, lag_ms_max) => {
                return Some((Rule::LossBounded, format!("the bound is {lag_ms_max} ms")));
            }
            PromotionKind::ForcedFailover { is_beyond_status: true, .. } => return None,
            PromotionKind::BoundedFailover | PromotionKind::ForcedFailover { .. } => {}
        }
        let of_its_epoch = self.stated_bounds.iter().filter(|it| it.epoch + 1 == promotion.epoch);
        let stated = of_its_epoch.filter(|it| it.sent_us < promotion.at_us).rfind(|stated| {
            let before = lost.partition_point(|write| write.completed_us < stated.sent_us);
            exceeds(&lost[..before], stated.loss_ms_max)
        })?;
        let (node, at) = (stated.node, SecondsDisplay(stated.sent_us));
        let why = format!("at {at} node {node} said {} ms at most", stated.loss_ms_max);
        Some((Rule::StatusTruth, why))
    }
}

/// Whether the loss of these writes is beyond a bound. The primary measures that with its own clock,
/// which may be 5 % slow.
fn exceeds(lost: &[CompletedCall], loss_ms_max: u64) -> bool {
    !lost.is_empty() && (loss_ms_max == 0 || span_us(lost) > loss_ms_max * 1_050)
}

/// The least time in which these writes can have been acknowledged.
fn span_us(writes: &[CompletedCall]) -> u64 {
    let last_us = writes.iter().map(|write| write.sent_us).max().unwrap_or(0);
    last_us.saturating_sub(writes.first().map_or(0, |first| first.completed_us))
}
