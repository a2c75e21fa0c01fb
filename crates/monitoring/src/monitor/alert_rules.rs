//! The conditions that raise alerts. Each node evaluates them locally, so that alerts need no
//! quorum. An alert about the deployment has the diagnosis of this node's view as its summary.

use std::{slice, time::Duration};

use mainstay_api::{
    CertificateReport, CircuitBreaker, Drill, ErrorBudget, SiteHistoryEvent, SiteStatus,
};
use mainstay_consensus::ReadOnlyReason;
use mainstay_diagnosis::{
    Condition, Deployment, Diagnosis, Member, MemberState, Severity, Site, State, diagnose,
    text::duration,
};
use mainstay_disaster_recovery::Sites;
use mainstay_world::{TaskReport, wall_clock_ms};

use super::local_view;
use crate::{alerts::AlertCondition, health::archive_status, reliability_state::MonitoredNode};

/// Longer than the restart of a member.
const MEMBER_HOLD: Duration = Duration::from_secs(120);

/// Longer than a change of roles.
const SITE_HOLD: Duration = Duration::from_secs(15);

/// For how long a failover is an alert, in milliseconds.
const FAILOVER_SHOWN_MS: u64 = 10 * 60 * 1_000;

/// A certificate with less time left is an alert, in milliseconds.
const CERTIFICATE_LEFT_MS: u64 = 14 * 24 * 60 * 60 * 1_000;

/// All conditions that hold now.
pub(super) fn evaluate(
    node: MonitoredNode<'_>,
    certificates: &[CertificateReport],
) -> Vec<AlertCondition> {
    let view = local_view::of(node);
    let deployment = Deployment::of(slice::from_ref(&view), &[], wall_clock_ms());
    let diagnosis = diagnose(&deployment);
    let own = deployment.sites.iter().filter(|site| site.responded());
    let mut conditions: Vec<_> = own.flat_map(|site| of_members(site, &diagnosis)).collect();
    let read_only = node.service.write_mode().reason();
    conditions.extend(read_only.and_then(|reason| of_read_only(reason, &diagnosis)));
    let archive = node.sites.map(Sites::archiver).and_then(archive_status::problem);
    conditions.extend(archive.map(|why| {
        let cause =
            summary(&diagnosis, |state| matches!(state, State::ArchiveAway | State::Forked));
        AlertCondition::new("archive_behind", "", cause.unwrap_or(why))
    }));
    conditions.extend(view.site.iter().flat_map(|site| of_site(site, &diagnosis)));
    conditions.extend(diagnosis.conditions().flat_map(of_warning));
    let damaged = diagnosis.conditions().filter(|condition| condition.state == State::Damaged);
    conditions
        .extend(damaged.map(|it| AlertCondition::new("damaged", &it.subject, it.to_string())));
    conditions.extend(of_certificates(certificates, wall_clock_ms()));
    conditions.extend(of_drills(&node.reliability.drills.newest(2)));
    conditions.extend(node.reliability.error_budgets().iter().filter_map(of_budget));
    conditions.extend(node.reliability.breakers().iter().filter_map(of_breaker));
    conditions.extend(node.reliability.tasks.reports().iter().filter_map(of_task));
    conditions
}

/// The alerts for a slow voter, or for a resource that runs out. The one for a day goes on firing
/// with the one for an hour, because its end would read as good news.
fn of_warning(condition: &Condition) -> Vec<AlertCondition> {
    let alert = |name, subject: &str| AlertCondition::new(name, subject, condition.to_string());
    let resource = match condition.state {
        State::SlowDisk => return vec![alert("slow_disk", &condition.subject)],
        State::SlowLinks => return vec![alert("slow_links", &condition.subject)],
        State::QuotaRunsOut => "quota",
        State::DiskRunsOut => "disk",
        State::MemoryRunsOut => "memory",
        _ => return Vec::new(),
    };
    let is_near = condition.severity == Severity::Critical;
    let names = ["runs_out_in_a_day"].into_iter().chain(is_near.then_some("runs_out_in_an_hour"));
    names.map(|name| alert(name, resource)).collect()
}

/// The alert for the certificate that expires first, if that is soon.
fn of_certificates(certificates: &[CertificateReport], now_ms: u64) -> Option<AlertCondition> {
    let first = certificates.iter().min_by_key(|certificate| certificate.expires_at_ms)?;
    let when = match first.expires_at_ms.saturating_sub(now_ms) {
        0 => "has expired".to_owned(),
        CERTIFICATE_LEFT_MS.. => return None,
        left_ms => format!("expires in {}", duration(left_ms)),
    };
    let (listener, name) = (&first.listener, first.name.as_deref().unwrap_or("no name"));
    let summary = format!(
        "the certificate for {listener}s {when} ({}); replace it in its file, which needs no \
         restart; see docs/guides/security.md",
        name.escape_debug()
    );
    Some(AlertCondition::new("certificate_expires", "", summary))
}

fn of_task(report: &TaskReport) -> Option<AlertCondition> {
    let summary = format!("{}; the log of the node has the cause", report.failing?);
    Some(AlertCondition::new("task_failed", report.name, summary))
}

/// The first condition in one of these states, as one line.
fn summary(diagnosis: &Diagnosis, is_wanted: impl Fn(State) -> bool) -> Option<String> {
    diagnosis.conditions().find(|condition| is_wanted(condition.state)).map(ToString::to_string)
}

fn of_members(site: &Site, diagnosis: &Diagnosis) -> Vec<AlertCondition> {
    let no_quorum = summary(diagnosis, |state| state == State::NoQuorum);
    // Without a quorum they have no conditions, and their alerts must not count as resolved.
    let down = site.members.iter().filter(|member| member.state == MemberState::Down);
    let lost = down.map(|Member { name, .. }| {
        let own = diagnosis.conditions().find(|condition| condition.subject == *name);
        let summary = own.unwrap_or(&diagnosis.main).to_string();
        AlertCondition::new("member_lost", name, summary).after(MEMBER_HOLD)
    });
    lost.chain(no_quorum.map(|summary| AlertCondition::new("leader_lost", "", summary))).collect()
}

fn of_site(site: &SiteStatus, diagnosis: &Diagnosis) -> Vec<AlertCondition> {
    use State::{ArchiveAway, FailedOver, Fenced, Forked, PrimaryLost};
    use State::{SiteAlarm, StandbyLost, WitnessAway};
    let causes =
        [PrimaryLost, Fenced, Forked, FailedOver, WitnessAway, ArchiveAway, StandbyLost, SiteAlarm];
    let alarm = site.alarms.first().map(|alarm| {
        let summary = summary(diagnosis, |state| causes.contains(&state));
        AlertCondition::new("site_alarm", "", summary.unwrap_or_else(|| alarm.clone()))
            .after(SITE_HOLD)
    });
    let is_recent = |event: &&SiteHistoryEvent| wall_clock_ms() < event.time_ms + FAILOVER_SHOWN_MS;
    let failover = site.history.iter().filter(is_recent).rfind(|event| event.event == "failover");
    let failover = failover.map(|event| {
        let summary = summary(diagnosis, |state| state == FailedOver);
        AlertCondition::new("failover", "", summary.unwrap_or_else(|| event.detail.clone()))
    });
    alarm.into_iter().chain(failover).collect()
}

fn of_read_only(reason: ReadOnlyReason, diagnosis: &Diagnosis) -> Option<AlertCondition> {
    let cause = match reason {
        // `NoQuorum` has its own alert, and `DisasterRecovery` is the normal state of a standby.
        ReadOnlyReason::NoQuorum | ReadOnlyReason::DisasterRecovery => return None,
        ReadOnlyReason::Quota | ReadOnlyReason::DiskReserve => State::Full,
        ReadOnlyReason::StorageFailed => State::StorageFailed,
        ReadOnlyReason::Disputed => State::Disputed,
        ReadOnlyReason::Operator | ReadOnlyReason::Import => State::ReadOnly,
    };
    let summary = summary(diagnosis, |state| state == cause)
        .unwrap_or_else(|| format!("writes are refused: {}; {}", reason.why(), reason.remedy()));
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
    fn the_certificate_that_expires_first_is_an_alert_in_its_last_two_weeks() {
        let expiring = |expires_at_ms| CertificateReport {
            listener: "peer".to_owned(),
            name: None,
            expires_at_ms,
        };
        let certificates = [expiring(9 * CERTIFICATE_LEFT_MS), expiring(CERTIFICATE_LEFT_MS)];
        let fires = |now_ms| of_certificates(&certificates, now_ms).is_some();
        assert_eq!([0, 1, 2 * CERTIFICATE_LEFT_MS].map(fires), [false, true, true]);
        assert!(of_certificates(&[], 0).is_none());
    }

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
