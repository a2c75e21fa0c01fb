//! Checks that the verdicts about health match what the clients get, in both directions.
//!
//! Every node gives a verdict once a second: its probes, its alerts, and what `mainstay status` says
//! of its cluster. Each rule is reported once for a node, because its cause usually lasts.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, ops::RangeInclusive};

use mainstay_client::ErrorCode;
use mainstay_tools::scenario::Fault;

use super::{CheckerTolerances, Rule, Violation, fault_tolerance::tolerated};
use crate::{
    history::{Call, Consistency, History, Operation, Outcome},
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

/// A longer time without a call in flight ends a period of failures.
const CALL_GAP_US_MAX: u64 = 1_000_000;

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
    pub(crate) applied_index: u64,
    /// Whether `/readyz` passes.
    pub(crate) is_ready: bool,
    /// Whether `/health` says "healthy", and that the node takes writes.
    pub(crate) says_healthy: bool,
    /// Whether the headline of `mainstay status` says "Healthy".
    pub(crate) is_headline_healthy: bool,
    /// The failures tolerated; `None` if no leader is known.
    pub(crate) tolerated_by_node: Option<i64>,
    pub(crate) tolerated_by_status: Option<i64>,
    /// The codes and headlines of the conditions for which `mainstay status` asks somebody to act.
    pub(crate) repairs: Vec<(&'static str, String)>,
    /// The names of the alerts that fire.
    pub(crate) alerts: Vec<String>,
}

/// Checks all verdicts of a run, which are ordered by time.
pub(crate) fn check(
    verdicts: &[Verdict],
    history: &History,
    timeline: &Timeline,
    bounds: &CheckerTolerances,
) -> Vec<Violation> {
    let cleared_us = bounds.longest_us(CLEARED_WITHIN_MS + bounds.slower_ms);
    let start = |event: &Event| match event.kind {
        EventKind::Named { id } => Some((event.at_us, id)),
        _ => None,
    };
    let run = Run {
        verdicts,
        calls: &history.operations,
        faults: timeline.faults(),
        disturbed_us: timeline.disturbed_us(cleared_us),
        transfers_us: timeline.transfers_us(),
        starts: timeline.events().iter().filter_map(start).collect(),
        outages: outages(&history.operations),
        reported_us: bounds.longest_us(REPORTED_WITHIN_MS + bounds.slower_ms),
        cleared_us,
    };
    let mut violations = BTreeMap::new();
    for verdict in verdicts {
        let Verdict { at_us, node, .. } = *verdict;
        for (rule, what) in [
            (Rule::FailureIsReported, run.unreported_failure(verdict)),
            (Rule::ToleranceIsTrue, run.overstated_tolerance(verdict)),
            (Rule::NoFalseAlarm, run.false_alarm(verdict)),
        ] {
            if let Some(what) = what {
                let violation = Violation { at_us, rule, node: Some(node), what };
                violations.entry((node, rule)).or_insert(violation);
            }
        }
    }
    violations.into_values().collect()
}

/// A time in which a node was sent writes, or linearizable reads, and all of them failed.
#[derive(Debug, Clone, Copy)]
struct Outage {
    node: u32,
    calls: &'static str,
    /// When the first and the last of the calls were sent.
    from_us: u64,
    to_us: u64,
    /// When the last client stopped waiting.
    returned_us: u64,
    /// Whether the node rejected a write as read-only. Such a node may be ready, since it serves reads.
    is_read_only: bool,
}

fn outages(operations: &[Operation]) -> Vec<Outage> {
    let (mut open, mut ended) = (BTreeMap::<_, Outage>::new(), Vec::new());
    for operation in operations {
        let calls = match &operation.call {
            Call::Get { consistency: Consistency::Linearizable, .. } => "reads",
            Call::LeaseGrant { .. } | Call::LeaseKeepAlive { .. } => "writes",
            call if call.write().is_some() => "writes",
            _ => continue,
        };
        let (node, sent_us) = (operation.node, operation.invoked_us);
        let has_failed = has_failed(operation);
        let has_ended =
            |outage: &Outage| !has_failed || sent_us > outage.returned_us + CALL_GAP_US_MAX;
        if open.get(&(node, calls)).is_some_and(has_ended) {
            ended.extend(open.remove(&(node, calls)));
        }
        if has_failed {
            let outage = open.entry((node, calls)).or_insert(Outage {
                node,
                calls,
                from_us: sent_us,
                to_us: sent_us,
                returned_us: sent_us,
                is_read_only: false,
            });
            outage.to_us = sent_us;
            outage.returned_us = outage.returned_us.max(operation.returned_us.unwrap_or(sent_us));
            outage.is_read_only |= matches!(&operation.outcome, Outcome::Refused { code } if code == ErrorCode::ReadOnly.as_str());
        }
    }
    ended.extend(open.into_values());
    ended
}

const fn has_failed(operation: &Operation) -> bool {
    !matches!(operation.outcome, Outcome::Ok { .. })
}

/// What a verdict is compared with.
struct Run<'a> {
    verdicts: &'a [Verdict],
    calls: &'a [Operation],
    faults: Vec<FaultWindow>,
    disturbed_us: Vec<(u64, u64)>,
    transfers_us: Vec<RangeInclusive<u64>>,
    /// When a process was started, and for which member.
    starts: Vec<(u64, u64)>,
    outages: Vec<Outage>,
    reported_us: u64,
    cleared_us: u64,
}

impl Run<'_> {
    fn unreported_failure(&self, verdict: &Verdict) -> Option<String> {
        let (since_us, until_us) =
            (verdict.at_us.checked_sub(self.reported_us)?, verdict.at_us + STILL_FAILING_US);
        let covers = |outage: &&Outage| {
            outage.node == verdict.node && outage.from_us <= since_us && outage.to_us >= until_us
        };
        let outage = self.outages.iter().find(covers)?;
        // A node cannot know that its clients do not reach it.
        let is_of_clients = |window: &FaultWindow| {
            window.fault.kind.step().is_some_and(Fault::is_of_clients)
                && window.touches(since_us, until_us)
        };
        if self.faults.iter().any(is_of_clients)
            || self.keeps_up(verdict, since_us)
            || self.was_paused_with_its_cluster(verdict, since_us)
        {
            return None;
        }
        let claims = [
            (verdict.is_ready && !outage.is_read_only, "it is ready"),
            (verdict.says_healthy, "it calls itself healthy"),
            (verdict.is_headline_healthy, "the headline says \"Healthy\""),
        ];
        let (_holds, claim) = claims.into_iter().find(|(holds, _claim)| *holds)?;
        let (calls, from) = (outage.calls, SecondsDisplay(outage.from_us));
        Some(format!("{claim}, and all {calls} through it have failed since {from}"))
    }

    /// Whether all nodes of the cluster were paused together at some time after `since_us`. None of
    /// them can notice anything until they wake.
    fn was_paused_with_its_cluster(&self, verdict: &Verdict, since_us: u64) -> bool {
        let pauses = self.faults.iter().filter(|window| {
            window.fault.kind.step() == Some(Fault::Pause)
                && window.touches(since_us, verdict.at_us)
        });
        let Some(own) = pauses.clone().find(|pause| pause.fault.nodes.contains(&verdict.node))
        else {
            return false;
        };
        let together = pauses.filter(|pause| pause.began_us == own.began_us);
        together.map(|pause| pause.fault.nodes.len()).sum::<usize>() >= verdict.voters.len()
    }

    /// Whether the node has applied new entries since `since_us`, and all that were committed then.
    /// Its calls have then failed because the simulated clients wait less than a second.
    fn keeps_up(&self, verdict: &Verdict, since_us: u64) -> bool {
        let earlier = || self.between(since_us, verdict.at_us - 1);
        let own = earlier().find(|it| it.member == verdict.member).map(|it| it.applied_index);
        // A new process may apply entries before its first verdict, so another voter's counts too.
        let is_new = own.is_none() || self.has_started(verdict.member, since_us..=verdict.at_us);
        let of_voter = earlier().find(|it| is_new && verdict.voters.contains(&it.member));
        let before = own.into_iter().chain(of_voter.map(|it| it.committed_index)).min();
        before.is_some_and(|before| before < verdict.applied_index)
            && verdict.applied_index >= self.committed_at(since_us, &verdict.voters)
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

    fn false_alarm(&self, verdict: &Verdict) -> Option<String> {
        // For a moment of a leadership transfer, a node is right to say that it knows no leader.
        let is_in_transfer = self.transfers_us.iter().any(|it| it.contains(&verdict.at_us));
        if is_in_transfer && verdict.tolerated_by_node.is_none() {
            return None;
        }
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
        self.is_calm(verdict)
            .then(|| format!("all clients are served without a fault, and {alarm}"))
    }

    /// Whether for a long time no fault was in force, the same voters ran, and all calls succeeded.
    fn is_calm(&self, verdict: &Verdict) -> bool {
        let Some(since_us) = verdict.at_us.checked_sub(self.cleared_us) else { return false };
        let is_disturbed =
            |(from_us, to_us): &(u64, u64)| (*from_us..=*to_us).contains(&verdict.at_us);
        // Only a repair or an operator ends these, however long ago they struck.
        let has_left_damage = |window: &FaultWindow| {
            let kind = window.fault.kind;
            window.began_us <= verdict.at_us
                && (kind.damages_files()
                    || matches!(
                        kind,
                        FaultKind::WrongApply
                            | FaultKind::MemoryError
                            | FaultKind::Step(Fault::LostDisk)
                    ))
        };
        let has_run = |voter: &u64| {
            let own = self.between(since_us, verdict.at_us).filter(|other| other.member == *voter);
            let times_us: Vec<u64> = [since_us]
                .into_iter()
                .chain(own.map(|it| it.at_us))
                .chain([verdict.at_us])
                .collect();
            times_us.windows(2).all(|pair| pair[1] - pair[0] <= VERDICT_AGE_US_MAX)
        };
        // Until a new process has given its first verdict, it counts as not responding.
        let has_just_started = |(at_us, _member): &(u64, u64)| {
            (*at_us..=at_us + VERDICT_AGE_US_MAX).contains(&verdict.at_us)
        };
        let first = self.calls.partition_point(|call| call.invoked_us < since_us);
        let calls =
            || self.calls[first..].iter().take_while(|call| call.invoked_us <= verdict.at_us);
        !self.disturbed_us.iter().any(is_disturbed)
            && !self.faults.iter().any(has_left_damage)
            && !self.starts.iter().any(has_just_started)
            && verdict.voters.contains(&verdict.member)
            && self.has_same_voters(verdict, since_us)
            && verdict.voters.iter().all(has_run)
            && !calls().any(has_failed)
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
