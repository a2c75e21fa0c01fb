//! Checks that the verdicts about health match what the clients get, in both directions.
//!
//! Every node gives a verdict once a second: its probes, its alerts, and what `mainstay status` says
//! with that node as its only endpoint. A verdict is *judged* if it is held against all rules, and
//! *excused* if it would break one but for an [`Excuse`]. Each rule is reported once for a node,
//! because its cause usually lasts.

mod excuses;
mod outages;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, ops::RangeInclusive};

use mainstay_tools::scenario::Fault;

pub(crate) use self::outages::{CallKind, PatientCall};
use self::{
    excuses::Excuse,
    outages::{Outage, outages},
};
use super::{CheckerTolerances, Coverage, Rule, Violation, fault_tolerance::tolerated};
use crate::{
    history::{Call, History, Operation, Outcome},
    timeline::{Event, EventKind, FaultKind, FaultWindow, SecondsDisplay, Timeline},
};

/// A node whose newest verdict is older than this does not run, or is paused.
pub(crate) const VERDICT_AGE_US_MAX: u64 = 1_500_000;

/// The time within which a failure must show in every verdict, on a fast network.
const REPORTED_WITHIN_MS: u64 = 5_000;

/// The time within which every alarm must have ended after its cause, on a fast network. An alert is
/// resolved five seconds after its condition.
const CLEARED_WITHIN_MS: u64 = 12_000;

/// For how long calls must go on failing after a verdict. A node that has just recovered is right to
/// say so before its clients notice.
const STILL_FAILING_US: u64 = 1_500_000;

/// The alerts and conditions that are true although every client is served now: they look back at an
/// earlier outage, or ahead to a resource that runs out.
const OF_OTHER_TIMES: [&str; 7] = [
    "budget_burning",
    "failover",
    "runs_out_in_a_day",
    "runs_out_in_an_hour",
    "quota_runs_out",
    "disk_runs_out",
    "memory_runs_out",
];

/// What one node has said at one time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verdict {
    pub(crate) at_us: u64,
    pub(crate) node: u32,
    /// The node's id, and the ids of its cluster's voters.
    pub(crate) member: u64,
    pub(crate) voters: Vec<u64>,
    pub(crate) leads: bool,
    /// The members that really have a process, each with the last index of its log.
    pub(crate) running: BTreeMap<u64, u64>,
    pub(crate) committed_index: u64,
    /// The site of each node that clients call. One cluster is the site 0.
    pub(crate) sites: BTreeMap<u32, u32>,
    /// The site that really is the primary.
    pub(crate) primary: u32,
    /// Whether any node really has damage that is not repaired.
    pub(crate) has_unrepaired_damage: bool,
    /// Whether the node is at a site that cannot read the witness, has none, or has not joined its pair.
    pub(crate) is_out_of_touch: bool,
    /// Whether `/readyz` passes.
    pub(crate) is_ready: bool,
    /// Whether it says that its site takes no writes. It is ready for stale reads then.
    pub(crate) says_site_closed: bool,
    /// Whether `/health` says "healthy", and that the node takes writes.
    pub(crate) says_healthy: bool,
    /// Whether the headline of `mainstay status` says "Healthy".
    pub(crate) is_headline_healthy: bool,
    pub(crate) headline: String,
    /// The site at which `mainstay status` says that writes succeed.
    pub(crate) writable_site: Option<u32>,
    /// Whether it is critical, or says that an operator has switched writes off.
    pub(crate) reports_outage: bool,
    /// Whether it says that writes which add data are refused, and that deletions still work.
    pub(crate) says_full: bool,
    /// The failures tolerated; `None` if no leader is known.
    pub(crate) tolerated_by_node: Option<i64>,
    pub(crate) tolerated_by_status: Option<i64>,
    /// The codes and descriptions of the conditions for which `mainstay status` asks somebody to act, or
    /// says that a node repairs itself.
    pub(crate) repairs: Vec<(&'static str, String)>,
    /// The names of the alerts that fire.
    pub(crate) alerts: Vec<String>,
}

impl Verdict {
    fn site(&self) -> Option<u32> {
        self.sites.get(&self.node).copied()
    }
}

/// What is wrong with a verdict, and the excuse for that if there is one.
type Discrepancy = (String, Option<Excuse>);

/// Checks all verdicts of a run, which are ordered by time, and counts them in `coverage`.
pub(crate) fn check(
    verdicts: &[Verdict],
    (history, patient_calls): (&History, &[PatientCall]),
    timeline: &Timeline,
    bounds: &CheckerTolerances,
    coverage: &mut Coverage,
) -> Vec<Violation> {
    let cleared_us = bounds.longest_us(CLEARED_WITHIN_MS + bounds.slower_ms);
    let start = |event: &Event| match event.kind {
        EventKind::Named { id } => Some((event.at_us, id)),
        _ => None,
    };
    // A wrong store explains an alarm only until its repair, which is an excuse of its own.
    let period_us = |window: &FaultWindow| match window.fault.kind {
        FaultKind::WrongApply | FaultKind::MemoryError => (window.began_us, Some(window.began_us)),
        _ => (window.began_us, window.ended_us),
    };
    let disrupts =
        |event: &&Event| matches!(event.kind, EventKind::FaultBegan(_) | EventKind::FailoverForced);
    let faults = timeline.faults();
    let run = Run {
        verdicts,
        calls: &history.operations,
        disturbed_us: timeline.disturbed_by(faults.iter().map(period_us), cleared_us),
        disruptions_us: timeline.events().iter().filter(disrupts).map(|it| it.at_us).collect(),
        transfers_us: timeline.transfers_us(),
        starts: timeline.events().iter().filter_map(start).collect(),
        outages: outages(&history.operations, patient_calls),
        reported_us: bounds.longest_us(REPORTED_WITHIN_MS + bounds.slower_ms),
        cleared_us,
        faults,
    };
    let mut violations = BTreeMap::new();
    for verdict in verdicts {
        let Verdict { at_us, node, .. } = *verdict;
        let mut needed = None;
        for (rule, found) in [
            (Rule::FailureIsReported, run.unreported_failure(verdict)),
            (Rule::WritesAreLocated, run.misplaced_writes(verdict)),
            (Rule::ToleranceIsTrue, run.overstated_tolerance(verdict).map(|what| (what, None))),
            (Rule::NoFalseAlarm, run.false_alarm(verdict)),
        ] {
            match found {
                None => {}
                Some((_what, Some(excuse))) => needed = Some(excuse),
                Some((what, None)) => {
                    let violation = Violation { at_us, rule, node: Some(node), what };
                    violations.entry((node, rule)).or_insert(violation);
                }
            }
        }
        coverage.add("verdicts-judged", needed.is_none().into());
        coverage.add("verdicts-excused", needed.is_some().into());
        needed.into_iter().for_each(|excuse| coverage.add(excuse.counter(), 1));
    }
    violations.into_values().collect()
}

const fn has_failed(operation: &Operation) -> bool {
    !matches!(operation.outcome, Outcome::Ok { .. })
}

/// Whether these times, in order, leave no long gap between `from_us` and `to_us`.
fn is_continuous(from_us: u64, times_us: impl Iterator<Item = u64>, to_us: u64) -> bool {
    let mut times_us = times_us.chain([to_us]);
    times_us
        .try_fold(from_us, |last_us, at_us| {
            (at_us - last_us <= VERDICT_AGE_US_MAX).then_some(at_us)
        })
        .is_some()
}

/// What a verdict is compared with.
struct Run<'a> {
    verdicts: &'a [Verdict],
    calls: &'a [Operation],
    faults: Vec<FaultWindow>,
    disturbed_us: Vec<(u64, u64)>,
    /// When a fault began, or an operator forced a failover.
    disruptions_us: Vec<u64>,
    transfers_us: Vec<RangeInclusive<u64>>,
    /// When a process was started, and for which member.
    starts: Vec<(u64, u64)>,
    outages: Vec<Outage>,
    reported_us: u64,
    cleared_us: u64,
}

impl Run<'_> {
    /// The outages of `node` that a verdict at `at_us` has to show.
    fn lasting_outages(&self, node: u32, at_us: u64) -> impl Iterator<Item = &Outage> {
        self.outages.iter().filter(move |outage| {
            outage.node == node
                && outage.from_us + self.reported_us <= at_us
                && outage.to_us >= at_us + STILL_FAILING_US
        })
    }

    /// Why the outages of these nodes cannot show in a verdict.
    fn excuse_for_outage(&self, verdict: &Verdict, nodes: &[u32]) -> Option<Excuse> {
        let since_us = verdict.at_us.saturating_sub(self.reported_us);
        let cuts_clients_off = |window: &FaultWindow| {
            window.fault.kind.step() == Some(Fault::ClientPartition)
                && nodes.iter().any(|node| window.fault.nodes.contains(node))
                && window.touches(since_us, verdict.at_us + STILL_FAILING_US)
        };
        if self.faults.iter().any(cuts_clients_off) {
            return Some(Excuse::ClientsCutOff);
        }
        if self.is_between_two_outages(verdict, since_us) {
            return Some(Excuse::NextFault);
        }
        let was_paused = |node: &u32| self.was_paused_with_its_cluster(verdict, *node, since_us);
        nodes.iter().any(was_paused).then_some(Excuse::ClusterPaused)
    }

    /// Whether the node has reported an outage after `since_us`, and another fault has begun since that
    /// report or is about to. Calls fail throughout if the time between the two is too short for one.
    fn is_between_two_outages(&self, verdict: &Verdict, since_us: u64) -> bool {
        let earlier = self.between(since_us, verdict.at_us.saturating_sub(1));
        let mut reports =
            earlier.filter(|it| it.node == verdict.node && (!it.is_ready || it.reports_outage));
        reports.next().is_some_and(|report| {
            let afterwards = report.at_us..verdict.at_us + STILL_FAILING_US;
            self.disruptions_us.iter().any(|at_us| afterwards.contains(at_us))
        })
    }

    fn unreported_failure(&self, verdict: &Verdict) -> Option<Discrepancy> {
        let claim = |outage: &Outage| {
            // A healthy pair has a standby, which rejects these calls.
            let is_at_writable_site = verdict.writable_site == verdict.site();
            let claims = [
                (
                    verdict.is_ready && !outage.is_read_only && !verdict.says_site_closed,
                    "it is ready",
                ),
                (verdict.says_healthy, "it calls itself healthy"),
                (
                    verdict.is_headline_healthy && is_at_writable_site,
                    "the headline says \"Healthy\"",
                ),
            ];
            let (_holds, claim) = claims.into_iter().find(|(holds, _claim)| *holds)?;
            let (kind, from) = (outage.kind, SecondsDisplay(outage.from_us));
            Some(format!(
                "{claim}, and every call of the kind {kind:?} through it has failed since {from}"
            ))
        };
        let what = self.lasting_outages(verdict.node, verdict.at_us).find_map(claim)?;
        Some((what, self.excuse_for_outage(verdict, &[verdict.node])))
    }

    /// Compares what the status says about writes with what they get at each site.
    fn misplaced_writes(&self, verdict: &Verdict) -> Option<Discrepancy> {
        let (own_site, headline) = (verdict.site()?, &verdict.headline);
        let nodes_at = |site: Option<u32>| -> Vec<u32> {
            let nodes = verdict.sites.iter().filter(|(_node, of)| site.is_none_or(|it| it == **of));
            nodes.map(|(node, _site)| *node).collect()
        };
        let since_us = verdict.at_us.saturating_sub(self.reported_us);
        let mut own = self.between(since_us, verdict.at_us).filter(|it| it.node == verdict.node);
        let unknown = own.any(|it| it.is_out_of_touch).then_some(Excuse::OtherSiteUnknown);
        let fails = |node: &u32| {
            self.lasting_outages(*node, verdict.at_us).any(|it| it.kind == CallKind::Write)
        };
        let until_us = verdict.at_us + STILL_FAILING_US;
        let is_down = |node: &u32| self.between(since_us, until_us).all(|it| it.node != *node);
        let all_fail = |nodes: &[u32]| {
            nodes.iter().any(fails) && nodes.iter().all(|it| fails(it) || is_down(it))
        };
        // Without a site, these are the nodes of both.
        let nodes = nodes_at(verdict.writable_site);
        if (verdict.writable_site.is_some() || !verdict.reports_outage) && all_fail(&nodes) {
            let what = format!(
                "all writes through the nodes {nodes:?} fail, and the status says \"{headline}\""
            );
            return Some((
                what,
                self.excuse_for_outage(verdict, &nodes)
                    .or(unknown.filter(|_excuse| verdict.writable_site.is_none())),
            ));
        }
        self.overlooks_writes(verdict).then(|| {
            let what = format!(
                "site {} takes writes, and the status says \"{headline}\"",
                verdict.primary
            );
            let unknown = unknown.filter(|_excuse| verdict.primary != own_site);
            let drops_large = |it: &FaultWindow| {
                it.fault.kind.step() == Some(Fault::DropLarge)
                    && it.touches(since_us, verdict.at_us)
            };
            (
                what,
                unknown.or(self.faults.iter().any(drops_large).then_some(Excuse::LargeWritesLost)),
            )
        })
    }

    /// Whether the primary has taken writes all the time and goes on doing so, and no verdict of this
    /// node has said that.
    fn overlooks_writes(&self, verdict: &Verdict) -> bool {
        let Some(since_us) = verdict.at_us.checked_sub(self.reported_us) else { return false };
        let own = || self.between(since_us, verdict.at_us).filter(|it| it.node == verdict.node);
        let is_at_primary =
            |call: &&Operation| verdict.sites.get(&call.node) == Some(&verdict.primary);
        let writes = self.calls_between(since_us, verdict.at_us).filter(is_at_primary);
        let adds_data =
            |it: &&Operation| matches!(it.call, Call::Put { .. } | Call::CompareAndSet { .. });
        let served = writes
            .filter(|it| !verdict.says_full || adds_data(it))
            .filter(|it| it.wrote_at().is_some() && it.settled_us() <= verdict.at_us);
        // A write may wait through a whole outage, so only its acknowledgement shows service.
        let mut acknowledged_us: Vec<u64> = served.map(Operation::settled_us).collect();
        acknowledged_us.sort_unstable();
        let mut later = self.calls_between(verdict.at_us, verdict.at_us + STILL_FAILING_US);
        own().all(|it| it.primary == verdict.primary && it.writable_site != Some(it.primary))
            && later.any(|call| is_at_primary(&call) && call.wrote_at().is_some())
            && verdict.voters.contains(&verdict.member)
            && is_continuous(since_us, own().map(|it| it.at_us), verdict.at_us)
            && is_continuous(since_us, acknowledged_us.into_iter(), verdict.at_us)
    }

    /// Whether `node` was paused together with all others of its cluster during that time. None of them
    /// can notice anything until they wake.
    fn was_paused_with_its_cluster(&self, verdict: &Verdict, node: u32, since_us: u64) -> bool {
        let pauses = self.faults.iter().filter(|window| {
            window.fault.kind.step() == Some(Fault::Pause)
                && window.touches(since_us, verdict.at_us)
        });
        let Some(own) = pauses.clone().find(|pause| pause.fault.nodes.contains(&node)) else {
            return false;
        };
        let together = pauses.filter(|pause| pause.began_us == own.began_us);
        // Both sites have the same number of voters.
        together.map(|pause| pause.fault.nodes.len()).sum::<usize>() >= verdict.voters.len()
    }

    fn overstated_tolerance(&self, verdict: &Verdict) -> Option<String> {
        // The other nodes' verdicts, from which `status` is computed, are older than this one.
        let since_us = verdict.at_us.checked_sub(self.reported_us + VERDICT_AGE_US_MAX)?;
        if verdict.voters.is_empty() || !self.has_same_voters(verdict, since_us) {
            return None;
        }
        // A cluster whose disks were put back has less than it had committed.
        let recent = self.between(verdict.at_us - VERDICT_AGE_US_MAX, verdict.at_us);
        let leaders = recent.filter(|other| other.leads && verdict.voters.contains(&other.member));
        let of_leader = leaders.map(|leader| leader.committed_index).min().unwrap_or(0);
        let committed = self.committed_at(since_us, &verdict.voters).min(of_leader);
        // A voter counts a snapshot that it has received and is about to install.
        let until_us = verdict.at_us + VERDICT_AGE_US_MAX;
        let has_log = |voter: u64| {
            let mut logs = self.between(since_us, until_us).filter_map(|it| it.running.get(&voter));
            logs.any(|last_index| *last_index >= committed)
        };
        // A process may come and go between two verdicts.
        let has_started = |voter: u64| self.has_started(voter, since_us..=verdict.at_us);
        let may_work = |voter: &&u64| has_log(**voter) || has_started(**voter);
        let working = verdict.voters.iter().filter(may_work).count();
        let true_max = tolerated(working, verdict.voters.len());
        let stated = verdict.tolerated_by_node.max(verdict.tolerated_by_status)?;
        (stated > true_max).then(|| {
            format!(
                "{stated} failures are said to be tolerated, and only {working} of {} voters have \
                 run and had the log since {}",
                verdict.voters.len(),
                SecondsDisplay(since_us)
            )
        })
    }

    fn false_alarm(&self, verdict: &Verdict) -> Option<Discrepancy> {
        let is_present = |code: &str| !OF_OTHER_TIMES.contains(&code);
        let all = tolerated(verdict.voters.len(), verdict.voters.len());
        let repair = verdict.repairs.iter().find(|(code, _headline)| is_present(code));
        let alarm = if let Some((_code, headline)) = repair {
            format!("the status says \"{headline}\"")
        } else if let Some(alert) = verdict.alerts.iter().find(|name| is_present(name)) {
            format!("the alert {alert} fires")
        } else if !verdict.is_ready {
            "it is not ready".to_owned()
        } else if verdict.tolerated_by_node.min(verdict.tolerated_by_status) < Some(all) {
            format!("fewer than {all} failures are said to be tolerated")
        } else {
            return None;
        };
        let what = format!("all clients are served without a fault, and {alarm}");
        self.is_calm(verdict).then(|| (what, self.excuse_for_alarm(verdict)))
    }

    fn excuse_for_alarm(&self, verdict: &Verdict) -> Option<Excuse> {
        let is_in_transfer = self.transfers_us.iter().any(|it| it.contains(&verdict.at_us));
        let has_just_started = |(at_us, _member): &(u64, u64)| {
            (*at_us..=at_us + VERDICT_AGE_US_MAX).contains(&verdict.at_us)
        };
        let mut recent = self.between(verdict.at_us.saturating_sub(self.cleared_us), verdict.at_us);
        [
            (is_in_transfer && verdict.tolerated_by_node.is_none(), Excuse::LeadershipTransfer),
            (self.starts.iter().any(has_just_started), Excuse::NodeStarting),
            (recent.any(|it| it.has_unrepaired_damage), Excuse::UnrepairedDamage),
        ]
        .into_iter()
        .find_map(|(holds, excuse)| holds.then_some(excuse))
    }

    /// Whether for a long time no fault was in force, the same voters ran, and all calls succeeded.
    fn is_calm(&self, verdict: &Verdict) -> bool {
        let Some(since_us) = verdict.at_us.checked_sub(self.cleared_us) else { return false };
        let is_disturbed =
            |(from_us, to_us): &(u64, u64)| (*from_us..=*to_us).contains(&verdict.at_us);
        let has_run = |voter: &u64| {
            let own = self.between(since_us, verdict.at_us).filter(|other| other.member == *voter);
            is_continuous(since_us, own.map(|it| it.at_us), verdict.at_us)
        };
        // A standby rejects calls by design.
        let is_at_standby = |call: &Operation| {
            verdict.sites.get(&call.node).is_some_and(|site| *site != verdict.primary)
        };
        !self.disturbed_us.iter().any(is_disturbed)
            && verdict.voters.contains(&verdict.member)
            && self.has_same_voters(verdict, since_us)
            && verdict.voters.iter().all(has_run)
            && !self
                .calls_between(since_us, verdict.at_us)
                .any(|it| has_failed(it) && !is_at_standby(it))
    }

    fn calls_between(&self, from_us: u64, to_us: u64) -> impl Iterator<Item = &Operation> {
        let first = self.calls.partition_point(|call| call.invoked_us < from_us);
        self.calls[first..].iter().take_while(move |call| call.invoked_us <= to_us)
    }

    fn has_same_voters(&self, verdict: &Verdict, since_us: u64) -> bool {
        let mut recent = self.between(since_us, verdict.at_us);
        recent
            .all(|other| !verdict.voters.contains(&other.member) || other.voters == verdict.voters)
    }

    /// The highest index that one of the `voters` knew to be committed at `at_us`.
    fn committed_at(&self, at_us: u64, voters: &[u64]) -> u64 {
        let recent = self.between(at_us.saturating_sub(VERDICT_AGE_US_MAX), at_us);
        let of_voters = recent.filter(|verdict| voters.contains(&verdict.member));
        of_voters.map(|verdict| verdict.committed_index).max().unwrap_or(0)
    }

    fn has_started(&self, member: u64, during_us: RangeInclusive<u64>) -> bool {
        self.starts.iter().any(|(at_us, id)| *id == member && during_us.contains(at_us))
    }

    fn between(&self, from_us: u64, to_us: u64) -> impl Iterator<Item = &Verdict> {
        let first = self.verdicts.partition_point(|verdict| verdict.at_us < from_us);
        self.verdicts[first..].iter().take_while(move |verdict| verdict.at_us <= to_us)
    }
}
