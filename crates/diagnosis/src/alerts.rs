//! The alerts that follow from the view of one node, so that they need no quorum. An alert about the
//! deployment has the diagnosis of that view as its summary.

use std::{slice, time::Duration};

use mainstay_api::{Fact, SiteEventKind, SiteHistoryEvent};

use crate::{
    condition::{Condition, Diagnosis},
    deployment::{Deployment, Member, MemberState, Site},
    rule::{AlertRule, HOLD, Shown},
    rules::{FAILOVER_SHOWN_MS, causes},
    state::{Severity, State},
    table::{FactKind, SITE_HOLD},
    view::NodeView,
};

/// Longer than the restart of a member.
const MEMBER_HOLD: Duration = Duration::from_secs(120);

/// Something that is wrong at this moment. Name and subject identify it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlertCondition {
    /// The name of its alert.
    pub name: &'static str,
    /// What it is about; may be empty.
    pub subject: String,
    /// What is wrong, and what to do.
    pub summary: String,
    /// How long it must hold before its alert fires.
    pub hold: Duration,
}

impl AlertCondition {
    /// A condition that must hold for the usual five seconds.
    #[must_use]
    pub fn new(name: &'static str, subject: &str, summary: String) -> Self {
        Self { name, subject: subject.to_owned(), summary, hold: HOLD }
    }

    fn after(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }
}

/// All conditions that hold at `now_ms` since 1970, each once.
#[must_use]
pub fn alert_conditions(view: &NodeView, now_ms: u64) -> Vec<AlertCondition> {
    let deployment = Deployment::of(slice::from_ref(view), &[], now_ms);
    let diagnosis = causes(&deployment, &[]);
    let own = deployment.responding_sites();
    let all = own
        .flat_map(|site| of_members(site, &diagnosis))
        .chain(view.facts.iter().filter_map(|fact| of_fact(fact, &diagnosis)))
        .chain(failover(view, &diagnosis, now_ms))
        .chain(diagnosis.conditions().flat_map(of_condition));
    let mut conditions: Vec<AlertCondition> = Vec::new();
    for new in all {
        if !conditions.iter().any(|it| it.name == new.name && it.subject == new.subject) {
            conditions.push(new);
        }
    }
    conditions
}

/// The first condition that is wanted, as one line.
fn summary(diagnosis: &Diagnosis, is_wanted: impl Fn(&Condition) -> bool) -> Option<String> {
    diagnosis.conditions().find(|condition| is_wanted(condition)).map(ToString::to_string)
}

fn of_fact(fact: &Fact, diagnosis: &Diagnosis) -> Option<AlertCondition> {
    let kind = FactKind::of(fact)?;
    let cause = summary(diagnosis, |condition| match kind.rule().shown {
        Shown::Through(states) => states.contains(&condition.state),
        Shown::As(_own) => condition.fact == Some(kind),
        Shown::Remark | Shown::Cause => false,
    });
    let summary = cause.unwrap_or_else(|| fact.detail.clone());
    match kind.rule().alert {
        AlertRule::None => None,
        AlertRule::ReadOnly => Some(AlertCondition::new("read_only", kind.code(), summary)),
        AlertRule::Named { name, hold } => {
            Some(AlertCondition::new(name, &fact.subject, summary).after(hold))
        }
    }
}

/// The alerts for the members that are down or damaged.
fn of_members(site: &Site, diagnosis: &Diagnosis) -> Vec<AlertCondition> {
    // Without a quorum they have no conditions, and their alerts must not count as resolved.
    let alert = |alert, Member { name, .. }: &Member| {
        let own = summary(diagnosis, |condition| condition.subject == *name);
        AlertCondition::new(alert, name, own.unwrap_or_else(|| diagnosis.main.to_string()))
    };
    let down = site.members.iter().filter(|member| member.state == MemberState::Down);
    let has_damage = |it: &&Member| site.damage_of(it.id).is_some_and(|it| it.damage.is_some());
    let damaged = site.members.iter().filter(has_damage).map(|member| alert("damaged", member));
    let down = down.map(|member| alert("member_lost", member).after(MEMBER_HOLD));
    // At a site that was replaced, the takeover is the condition and the lost quorum its evidence.
    let leaderless = (site.leader.is_none() && site.replaced_by.is_some())
        .then(|| AlertCondition::new("leader_lost", "", diagnosis.main.to_string()));
    down.chain(damaged).chain(leaderless).collect()
}

/// The alerts of the causes that the rules find. That for a resource which lasts a day goes on
/// firing with that for an hour, because its end would read as good news.
fn of_condition(condition: &Condition) -> Vec<AlertCondition> {
    let alert = |name, subject: &str| AlertCondition::new(name, subject, condition.to_string());
    let resource = match condition.state {
        State::NoQuorum => return vec![alert("leader_lost", "")],
        State::SlowDisk => return vec![alert("slow_disk", &condition.subject)],
        State::SlowLinks => return vec![alert("slow_links", &condition.subject)],
        State::OptionsDiffer if condition.severity >= Severity::Warning => {
            return vec![alert("options_differ", "").after(SITE_HOLD)];
        }
        State::QuotaRunsOut => "quota",
        State::DiskRunsOut => "disk",
        State::MemoryRunsOut => "memory",
        _ => return Vec::new(),
    };
    let is_near = condition.severity == Severity::Critical;
    let names = ["runs_out_in_a_day"].into_iter().chain(is_near.then_some("runs_out_in_an_hour"));
    names.map(|name| alert(name, resource)).collect()
}

fn failover(view: &NodeView, diagnosis: &Diagnosis, now_ms: u64) -> Option<AlertCondition> {
    let is_recent = |it: &&SiteHistoryEvent| now_ms.saturating_sub(it.time_ms) < FAILOVER_SHOWN_MS;
    let mut recent = view.site.as_ref()?.history.iter().filter(is_recent);
    let event = recent.rfind(|event| event.event() == SiteEventKind::Failover)?;
    let summary = summary(diagnosis, |condition| condition.state == State::FailedOver);
    Some(AlertCondition::new("failover", "", summary.unwrap_or_else(|| event.detail.clone())))
}
