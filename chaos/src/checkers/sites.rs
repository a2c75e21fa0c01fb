//! The record of a run with two sites, and its checks: the responses that clients received, and
//! when each site opened as the primary.

use std::{collections::BTreeMap, ops::Range};

use mainstay_consensus::{ARCHIVE_LAG_MAX, ArchiveAck};

use crate::{
    checkers::{CheckResults, Rule, durability::WriteLoss, recovery_time::FaultRecovery},
    timeline::{EventKind, Role, SecondsDisplay, Timeline},
};

/// The maximum delay until the scenario detects a promotion, in microseconds.
pub(crate) const NOTICE_US: u64 = 5_000;

/// The record of a run with two sites.
#[derive(Debug, Default)]
pub(crate) struct TwoSiteRunRecord {
    /// The successful calls, in the order of their responses.
    pub(crate) responses: Vec<CompletedCall>,
    /// The changes of the primary, in order.
    pub(crate) promotions: Vec<SitePromotion>,
    /// The newest lock that was taken at each site.
    pub(crate) locks: [Option<HeldLock>; 2],
    /// Locks that were granted while another client held them.
    pub(crate) shared_locks: Vec<String>,
    /// The site to which the operator must send a switchover request.
    pub(crate) switchover_at: Option<u32>,
    /// The site at which the operator has forced a failover that has not happened yet.
    pub(crate) forced: Option<u32>,
    /// The revision that this site was restored to, if it replaces the pair with that state.
    pub(crate) restored_revision: Option<u64>,
    /// Whether the archive has lost objects, so that a standby may need a base again.
    pub(crate) has_lost_objects: bool,
    /// The number of episodes; each counts as one fault.
    pub(crate) episodes: u64,
    pub(crate) recoveries: Vec<FaultRecovery>,
    pub(crate) loss: WriteLoss,
}

/// An acknowledged write or a linearizable read.
#[derive(Debug, Clone)]
pub(crate) struct CompletedCall {
    pub(crate) site: u32,
    /// The key of a write; each is written once.
    pub(crate) written: Option<String>,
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
    pub(crate) is_failover: bool,
    /// Whether an operator forced it, and so gave up the bound of the loss and the locks.
    pub(crate) is_forced: bool,
    /// Whether its history says that no acknowledged write was lost.
    pub(crate) claims_no_loss: bool,
    /// The last revision of the previous primary that the new one reports to have.
    pub(crate) kept_revision: u64,
}

/// A lock, and the time until which its holder considers it valid.
#[derive(Debug, Clone)]
pub(crate) struct HeldLock {
    pub(crate) key: String,
    pub(crate) until_us: u64,
}

impl TwoSiteRunRecord {
    /// Notes a successful call that took the time `during_us`.
    pub(crate) fn note(
        &mut self,
        site: u32,
        written: Option<String>,
        during_us: Range<u64>,
        revision: u64,
    ) {
        let (sent_us, completed_us) = (during_us.start, during_us.end);
        self.responses.push(CompletedCall { site, written, sent_us, completed_us, revision });
    }

    pub(crate) fn was_forced_since(&self, since_us: u64) -> bool {
        self.promotions.iter().any(|promotion| promotion.is_forced && promotion.at_us >= since_us)
    }

    /// The first write that was sent after `since_us` and acknowledged by `site`.
    pub(crate) fn first_write(&self, site: u32, since_us: u64) -> Option<&CompletedCall> {
        let earlier = self.responses.partition_point(|response| response.completed_us < since_us);
        let is_wanted = |response: &&CompletedCall| {
            response.site == site && response.written.is_some() && response.sent_us >= since_us
        };
        self.responses[earlier..].iter().find(is_wanted)
    }

    /// The number of promotions before `response` was given; `None` if its site was not the most
    /// recently opened one at any time during the call.
    fn tenure(&self, response: &CompletedCall) -> Option<usize> {
        let opened = |by_us| self.promotions.partition_point(|promotion| promotion.at_us <= by_us);
        let site =
            |tenure: usize| tenure.checked_sub(1).map_or(0, |last| self.promotions[last].site);
        (opened(response.sent_us)..=opened(response.completed_us + NOTICE_US))
            .find(|tenure| site(*tenure) == response.site)
    }

    /// The first violation of each rule that can be checked without reading the store.
    pub(crate) fn check_responses(&self) -> Vec<(Rule, String)> {
        let overlap = self.responses.iter().find(|response| self.tenure(response).is_none()).map(
            |response| {
                let (site, sent) = (response.site, SecondsDisplay(response.sent_us));
                (
                    Rule::OneSiteAnswers,
                    format!(
                        "site {site} answered a call sent at {sent}, when the other one was open"
                    ),
                )
            },
        );
        let mut highest = vec![0];
        let went_back = self.responses.iter().find_map(|response| {
            let before =
                self.responses.partition_point(|other| other.completed_us < response.sent_us);
            let (seen, revision) = (highest[before], response.revision);
            highest.push(revision.max(highest[highest.len() - 1]));
            let least = seen + u64::from(response.written.is_some());
            (revision < least).then(|| {
                (
                    Rule::Revisions,
                    format!(
                        "site {} answered with revision {revision} after {seen}",
                        response.site
                    ),
                )
            })
        });
        let shared = self
            .shared_locks
            .first()
            .map(|key| (Rule::TwoHolders, format!("both sites granted {key}")));
        [overlap, went_back, shared].into_iter().flatten().collect()
    }

    /// Compares the acknowledged writes with the keys that the primary `has`, and notes the loss.
    pub(crate) fn check_loss(
        &mut self,
        ack: ArchiveAck,
        has: impl Fn(&str) -> bool,
    ) -> Option<(Rule, String)> {
        let mut loss = WriteLoss::default();
        let mut first_lost_us = BTreeMap::new();
        for response in &self.responses {
            let (Some(key), Some(tenure)) = (&response.written, self.tenure(response)) else {
                continue;
            };
            let failover = self.promotions.get(tenure).filter(|next| next.is_failover);
            let is_behind = |next: &SitePromotion| response.revision > next.kept_revision;
            let is_behind_end = failover.is_some_and(is_behind);
            loss.acknowledged += 1;
            // A restored cluster also lacks what earlier primaries wrote.
            let is_given_up =
                self.promotions[tenure..].iter().any(|next| next.is_forced && is_behind(next));
            if !has(key) && failover.is_some_and(|next| next.claims_no_loss && is_behind(next)) {
                return Some((
                    Rule::StatusTruth,
                    format!("{key} is gone after a failover with RPO 0"),
                ));
            }
            match (has(key), is_behind_end) {
                (true, false) => {}
                (_, _) if is_given_up => {}
                (true, true) if self.was_forced_since(response.completed_us) => {}
                (true, true) => {
                    return Some((
                        Rule::NothingBehindEnd,
                        format!("{key} was written behind END and is there"),
                    ));
                }
                (false, true) if ack != ArchiveAck::After => {
                    let first_us = *first_lost_us.entry(tenure).or_insert(response.completed_us);
                    loss.lost += 1;
                    loss.lost_span_us =
                        loss.lost_span_us.max(response.sent_us.saturating_sub(first_us));
                }
                (false, _) => {
                    return Some((
                        Rule::LostWrite,
                        format!(
                            "{key} was acknowledged at revision {} and is gone",
                            response.revision
                        ),
                    ));
                }
            }
        }
        self.loss = loss;
        // The primary measures the bound with its own clock, which may be 5 % slow.
        let is_beyond = loss.lost_span_us > ARCHIVE_LAG_MAX.as_secs() * 1_050_000;
        is_beyond.then(|| {
            (
                Rule::LossBounded,
                format!("a failover lost the writes of {}", SecondsDisplay(loss.lost_span_us)),
            )
        })
    }

    /// What the run measured. Violations were recorded when they were found.
    pub(crate) fn results(self, timeline: &Timeline) -> CheckResults {
        let failovers = self.promotions.iter().filter(|promotion| promotion.is_failover).count();
        let mut results = CheckResults {
            recoveries: self.recoveries,
            loss: self.loss,
            ..CheckResults::default()
        };
        results.coverage.add("failovers", failovers as u64);
        results.coverage.add("switchovers", (self.promotions.len() - failovers) as u64);
        results.coverage.add("faults", self.episodes);
        for event in timeline.events() {
            let name = match event.kind {
                EventKind::Acknowledged { .. } => "acknowledged-writes",
                EventKind::OutcomeUnknown { .. } => "unknown-outcomes",
                EventKind::Role { role: Role::Leader, .. } => "elections",
                _ => continue,
            };
            results.coverage.add(name, 1);
        }
        results.coverage.add("writes-behind-end", self.loss.lost);
        results.coverage.add("runs-that-lost-2-s", (self.loss.lost_span_us >= 2_000_000).into());
        results
    }
}
