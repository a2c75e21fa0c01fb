//! The diagnosis as a list of findings: one for each condition, one for each part of the state that
//! is as it should be, and one for each result of a check.

use mainstay_api::{Finding, Verdict};

use super::{Observation, checks};
use crate::{
    condition::{Condition, Diagnosis},
    deployment::{Deployment, MemberState, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::{self, count},
    view::Unanswered,
};

const BRING_BACK: &str = "bring the missing voters back; docs/runbook/lost-node.md";
const START_IT: &str = "start the node, or correct the address; docs/runbook/lost-node.md";

/// The findings that follow from the diagnosis, such as `reach` and `quorum`, and then the `results`
/// of the checks.
pub(super) fn list(
    responses: &[Result<Observation, Unanswered>],
    deployment: &Deployment,
    diagnosis: &Diagnosis,
    results: &[Condition],
) -> Vec<Finding> {
    let mut findings: Vec<Finding> = diagnosis.conditions().filter_map(of_condition).collect();
    findings.extend(reach(responses, deployment, diagnosis));
    for site in deployment.responding_sites() {
        findings.extend(of_site(deployment, site, diagnosis));
        findings.extend(history(deployment, site));
        findings.extend(verified(site, deployment.now_ms));
    }
    findings.extend(results.iter().filter_map(of_result));
    findings
}

/// What the table shows for a subject, which is empty for the whole cluster.
fn or_dash(subject: &str) -> &str {
    if subject.is_empty() { "-" } else { subject }
}

fn of_result(result: &Condition) -> Option<Finding> {
    let (check, subject) = (result.check?.as_str(), or_dash(&result.subject));
    Some(Finding::judged(
        result.severity,
        check,
        subject,
        result.headline.clone(),
        &result.remedy(),
    ))
}

impl From<Severity> for Verdict {
    /// The verdict on a measurement, which passes unless it has reached a threshold.
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Ok | Severity::Notice => Self::Ok,
            Severity::Warning => Self::Warn,
            Severity::Critical => Self::Fail,
        }
    }
}

fn of_condition(condition: &Condition) -> Option<Finding> {
    let by_severity = match condition.severity {
        Severity::Critical => Verdict::Fail,
        Severity::Ok | Severity::Notice | Severity::Warning => Verdict::Warn,
    };
    let (check, verdict) = match condition.state {
        // Other findings have these: those of the endpoints, and the measurements.
        State::NoResponse | State::CheckFailed | State::ArchiveAway => return None,
        State::Healthy | State::Standby => return None,
        State::SeveralClusters | State::Founding | State::Outsider => ("cluster", Verdict::Fail),
        State::NoQuorum => ("quorum", Verdict::Fail),
        State::MemberDown | State::Unreachable => ("reach", Verdict::Fail),
        State::Replacing | State::Joining => ("quorum", Verdict::Warn),
        State::MemberCutOff if condition.severity == Severity::Notice => ("serving", Verdict::Warn),
        State::Full | State::StorageFailed | State::MemberCutOff => ("serving", Verdict::Fail),
        State::SlowDisk | State::SlowLinks => ("slow", by_severity),
        State::QuotaRunsOut | State::DiskRunsOut | State::MemoryRunsOut => ("trend", by_severity),
        State::Repairing | State::RepairGivenUp | State::LostWrites => ("repair", by_severity),
        State::PreferredZone => ("zone", by_severity),
        State::OptionsDiffer => ("options", by_severity),
        State::Damaged | State::Disputed => ("integrity", Verdict::Fail),
        State::ReadOnly => ("serving", by_severity),
        State::NodeFault => match condition.fact {
            Some(kind) if kind.blocks_writes() => ("serving", by_severity),
            kind => (kind.and_then(FactKind::check).unwrap_or("node"), by_severity),
        },
        // `reach` has the members that were not asked.
        State::Unknown if condition.subject.is_empty() => return None,
        State::Unknown => ("reach", by_severity),
        _ => ("site", by_severity),
    };
    Some(Finding {
        verdict,
        check,
        subject: or_dash(&condition.subject).to_owned(),
        found: condition.description(),
        remedy: condition.advice.as_ref().map(ToString::to_string).unwrap_or_default(),
        is_diagnosed: true,
    })
}

/// The nodes that respond, and those that do not and have no condition of their own.
fn reach(
    responses: &[Result<Observation, Unanswered>],
    deployment: &Deployment,
    diagnosis: &Diagnosis,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for response in responses {
        match response {
            Ok(observed) => {
                let found = format!("answers at {}", observed.view.endpoint);
                findings.push(Finding::ok("reach", &observed.name(), found));
            }
            Err(asked) => {
                let member = deployment.members().find(|member| member.has_url(&asked.endpoint));
                let subject = member.map_or(&asked.endpoint, |member| &member.name);
                let is_of_other_site = member.is_none() && (asked.is_unlisted || asked.is_rejected);
                let is_reported = is_of_other_site && !deployment.sites.is_empty()
                    || diagnosis.conditions().any(|condition| condition.subject == *subject);
                if !is_reported {
                    let found = format!("does not answer: {}", asked.error);
                    findings.push(Finding::fail("reach", subject, found, START_IT));
                }
            }
        }
    }
    let responded = |id| responses.iter().flatten().any(|observed| observed.node.id == id);
    let unasked =
        deployment.members().filter(|it| it.state == MemberState::Up && !responded(it.id));
    findings.extend(unasked.map(|member| {
        let found = "is a member, and its client address cannot be used".to_owned();
        let remedy = "start the node with --advertise-client-urls that others can reach";
        Finding::warn("reach", &member.name, found, remedy)
    }));
    findings
}

/// History that nothing compacts. It is only a remark in the diagnosis, since the cluster works.
fn history(deployment: &Deployment, site: &Site) -> Option<Finding> {
    let mut facts = site.members.iter().flat_map(|member| &member.facts);
    let found = facts.find(|fact| FactKind::HistoryGrows.is(fact))?.detail.clone();
    let remedy = "set auto_compaction_retention, such as 1h, unless a client compacts regularly; \
                  docs/start/data.md#history-grows-until-you-compact-it";
    Some(Finding::warn("history", or_dash(&checks::subject(deployment, site)), found, remedy))
}

/// What each member without damage has verified.
fn verified(site: &Site, now_ms: u64) -> impl Iterator<Item = Finding> {
    site.members.iter().filter_map(move |member| {
        let integrity = site.integrity.get(&member.id)?;
        if !integrity.damage.is_empty() || integrity.disputed_sequence.is_some() {
            return None;
        }
        let parts = text::SCRUBBED_PARTS
            .map(|part| format!("{part} {}", text::verified(integrity, part, now_ms)));
        let (confirmed, parts) = (text::confirmed(integrity), parts.join(", "));
        let found = format!("hash confirmed: {confirmed}; verified: {parts}");
        Some(Finding::ok("integrity", &member.name, found))
    })
}

/// The fault tolerance of a cluster that has a leader.
fn quorum(site: &Site, subject: &str) -> Finding {
    let (voters, tolerated) = (site.voters().count(), site.failures_tolerated.max(0));
    let found = format!("{}; failures tolerated now: {tolerated}", count(voters, "voter"));
    let away = [MemberState::Down, MemberState::CutOff, MemberState::Unreachable];
    if site.voters().any(|voter| away.contains(&voter.state)) {
        Finding::warn("quorum", subject, found, BRING_BACK)
    } else if tolerated > 0 {
        Finding::ok("quorum", subject, found)
    } else {
        let remedy = "tolerating a failure takes three voters that are healthy and reach each other; docs/operate/members.md";
        Finding::warn("quorum", subject, found, remedy)
    }
}

/// The rows that every cluster has, whatever its conditions are: monitors select them by their check.
fn of_site(deployment: &Deployment, site: &Site, diagnosis: &Diagnosis) -> Vec<Finding> {
    let subject = checks::subject(deployment, site);
    let subject = or_dash(&subject);
    let conditions = || diagnosis.conditions().filter(|it| it.cluster_id == Some(site.cluster_id));
    let mut findings = Vec::new();
    if diagnosis.conditions().all(|condition| condition.state != State::SeveralClusters) {
        let found = format!("{} in epoch {}", site.cluster_id, site.epoch);
        findings.push(Finding::ok("cluster", subject, found));
    }
    let has_condition = |name: &str| conditions().any(|condition| condition.subject == name);
    if site.leader.is_none() {
        let refusing = site.members.iter().filter(|it| it.responded && !has_condition(&it.name));
        findings.extend(refusing.map(|member| {
            let found = "refuses writes, because there is no quorum".to_owned();
            Finding::fail("serving", &member.name, found, BRING_BACK)
        }));
        return findings;
    }
    findings.push(quorum(site, subject));
    if let Some(mode) = site.manual_failover() {
        let found = format!("does not take over by itself: failover = {mode}");
        findings.push(Finding::ok("failover", subject, found));
    }
    let found = match site.role {
        SiteRole::Standby => "serves stale reads, as a standby does",
        _ if site.read_only.is_none() => "takes writes",
        _ => return findings,
    };
    let serving = site.members.iter().filter(|it| it.responded && !has_condition(&it.name));
    for member in serving {
        findings.push(match &member.read_only {
            Some(_reason) if site.read_only.is_none() => {
                let found = "refuses writes that the leader takes".to_owned();
                let remedy = "`mainstay health` has its reason; docs/runbook/README.md#why-writes-are-rejected";
                Finding::warn("serving", &member.name, found, remedy)
            }
            _ => Finding::ok("serving", &member.name, found.to_owned()),
        });
    }
    findings
}
