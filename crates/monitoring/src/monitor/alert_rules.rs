//! The conditions that raise alerts. Each node evaluates them locally, so that alerts need no
//! quorum.

use std::time::Duration;

use mainstay_api::{CircuitBreaker, Drill, ErrorBudget, SiteHistoryEvent, SiteStatus};
use mainstay_consensus::{ReadOnlyReason, Role, Status};
use mainstay_disaster_recovery::Sites;
use mainstay_world::{TaskReport, wall_clock_ms};

use crate::{
    alerts::AlertCondition,
    health::{archive_status, site_status},
    member_names::MemberNames,
    reliability_state::MonitoredNode,
};

/// Longer than the restart of a member.
const MEMBER_HOLD: Duration = Duration::from_secs(120);

/// Longer than a change of roles.
const SITE_HOLD: Duration = Duration::from_secs(15);

/// For how long a failover is an alert, in milliseconds.
const FAILOVER_SHOWN_MS: u64 = 10 * 60 * 1_000;

/// All conditions that hold now.
pub(super) fn evaluate(node: MonitoredNode<'_>) -> Vec<AlertCondition> {
    let mut conditions = of_members(&node.consensus.status());
    conditions.extend(node.service.write_mode().reason().and_then(of_read_only));
    let archive = node.sites.map(Sites::archiver).and_then(archive_status::problem);
    conditions.extend(archive.map(|why| AlertCondition::new("archive_behind", "", why)));
    conditions.extend(node.sites.iter().flat_map(|sites| of_site(&site_status::of(sites))));
    conditions.extend(of_drills(&node.reliability.drills.newest(2)));
    conditions.extend(node.reliability.error_budgets().iter().filter_map(of_budget));
    conditions.extend(node.reliability.breakers().iter().filter_map(of_breaker));
    conditions.extend(node.reliability.tasks.reports().iter().filter_map(of_task));
    conditions
}

fn of_task(report: &TaskReport) -> Option<AlertCondition> {
    let summary = format!("{}; the log of the node has the cause", report.failing?);
    Some(AlertCondition::new("task_failed", report.name, summary))
}

fn of_members(status: &Status) -> Vec<AlertCondition> {
    if status.role == Role::Outsider {
        return Vec::new();
    }
    let names = MemberNames::of(status);
    let silent = status.members.values().filter(|it| !it.healthy && it.id != status.node_id);
    let lost = silent.map(|member| {
        let name = names.display_name(member.id);
        let summary = format!("{name} is not heard; see docs/runbook/lost-node.md");
        AlertCondition::new("member_lost", &name, summary).after(MEMBER_HOLD)
    });
    let leaderless = (status.leader.is_none() || !status.has_quorum).then(|| {
        let summary = "this node knows no leader with a quorum; run mainstay doctor";
        AlertCondition::new("leader_lost", "", summary.to_owned())
    });
    lost.chain(leaderless).collect()
}

fn of_site(site: &SiteStatus) -> impl Iterator<Item = AlertCondition> + use<> {
    let alarm = site
        .alarms
        .first()
        .map(|alarm| AlertCondition::new("site_alarm", "", alarm.clone()).after(SITE_HOLD));
    let is_recent = |event: &&SiteHistoryEvent| wall_clock_ms() < event.time_ms + FAILOVER_SHOWN_MS;
    let failover = site.history.iter().filter(is_recent).rfind(|event| event.event == "failover");
    alarm
        .into_iter()
        .chain(failover.map(|event| AlertCondition::new("failover", "", event.detail.clone())))
}

fn of_read_only(reason: ReadOnlyReason) -> Option<AlertCondition> {
    // `NoQuorum` has its own alert, and `DisasterRecovery` is the normal state of a standby.
    if matches!(reason, ReadOnlyReason::NoQuorum | ReadOnlyReason::DisasterRecovery) {
        return None;
    }
    let summary = format!("writes are refused: {}; {}", reason.why(), reason.remedy());
    Some(AlertCondition::new("read_only", reason.as_str(), summary))
}

/// A drill restores the newest point, and then a random one if there is one.
fn of_drills(newest_first: &[Drill]) -> Option<AlertCondition> {
    let latest = newest_first.split_inclusive(|drill| drill.point == "newest").next()?;
    let error = latest.iter().find_map(|drill| drill.error.as_ref())?;
    let summary = format!("the latest restore drill failed: {error}; see mainstay backup drills");
    Some(AlertCondition::new("drill_failed", "", summary))
}

fn of_budget(budget: &ErrorBudget) -> Option<AlertCondition> {
    (budget.alert.as_deref() == Some("page")).then(|| {
        let ErrorBudget { name, objective_percent, .. } = budget;
        let summary = format!(
            "the {name} objective of {objective_percent} % is being missed at a rate that spends \
             the budget of 30 days in 5 days or less; see mainstay reliability"
        );
        AlertCondition::new("budget_burning", name, summary)
    })
}

fn of_breaker(breaker: &CircuitBreaker) -> Option<AlertCondition> {
    breaker.open_for_ms?;
    let error = breaker.last_error.as_deref().filter(|_error| breaker.state != "forced_open");
    let why = error.unwrap_or("an operator holds the circuit breaker open");
    let summary = format!("calls to {} are suspended: {why}", breaker.target);
    Some(AlertCondition::new("breaker_open", &breaker.name, summary))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_has_failed_if_either_of_its_restores_has() {
        let good = |point: &str| Drill { point: point.to_owned(), ..Drill::default() };
        let bad = |point| Drill { error: Some("damaged".to_owned()), ..good(point) };
        assert!(of_drills(&[]).is_none());
        assert!(of_drills(&[good("random"), bad("newest")]).is_some());
        assert!(of_drills(&[bad("random"), good("newest")]).is_some());
        assert!(of_drills(&[good("newest"), bad("random")]).is_none(), "that was the one before");
    }
}
