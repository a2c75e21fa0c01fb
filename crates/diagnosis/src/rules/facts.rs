//! The conditions that follow from the table alone, and the rules that keep a deployment from being
//! called healthy while it refuses writes or was not checked.

use std::collections::BTreeMap;

use mainstay_api::Fact;

use crate::{
    condition::Condition,
    deployment::{Deployment, Member, MemberState, Site, SiteRole},
    rule::{OwnCondition, Shown},
    state::{Severity, State},
    table::FactKind,
    text::{agree, list},
};

const ESCALATION: &str = "runbook/escalation.md";

fn of_members(site: &Site) -> impl Iterator<Item = (&Member, &Fact)> {
    site.members.iter().flat_map(|member| member.facts.iter().map(move |fact| (member, fact)))
}

fn reported(member: &Member, fact: &Fact) -> String {
    format!("{} reports: {}.", member.name, fact.detail)
}

/// One condition for each member and kind of fact that is a condition by itself, or is unknown.
pub(super) fn conditions(site: &Site) -> Vec<Condition> {
    let mut conditions: BTreeMap<(u64, &str), Condition> = BTreeMap::new();
    for (member, fact) in of_members(site) {
        let (name, kind) = (&member.name, FactKind::of(fact));
        let condition = match kind.map(|kind| kind.rule().shown) {
            Some(Shown::As(OwnCondition { severity, headline, advice, page })) => {
                Condition::new(State::NodeFault, severity, format!("{name} {headline}"))
                    .advise(advice, "", page)
            }
            Some(Shown::Through(_) | Shown::Remark | Shown::Cause) => continue,
            None => {
                let headline = format!("{name} reports the condition {:?}", fact.code);
                let advice = "Repeat the command with the version of mainstay that the nodes run.";
                Condition::new(State::NodeFault, Severity::Warning, headline)
                    .advise(advice, "", ESCALATION)
            }
        };
        let condition = Condition { fact: kind, ..condition.about(name) };
        let condition = conditions.entry((member.id, &fact.code)).or_insert(condition);
        condition.consequences.push(format!("It reports: {}.", fact.detail));
    }
    conditions.into_values().collect()
}

/// The sentences of the facts that are only remarks.
pub(super) fn remarks(site: &Site) -> impl Iterator<Item = String> {
    let is_remark = |kind: FactKind| matches!(kind.rule().shown, Shown::Remark);
    let remarks = of_members(site).filter(move |(_, it)| FactKind::of(it).is_some_and(is_remark));
    remarks.map(|(member, fact)| reported(member, fact))
}

/// The sentences of the facts that may explain any condition.
pub(super) fn explanations(deployment: &Deployment) -> impl Iterator<Item = String> {
    let is_cause = |kind: FactKind| matches!(kind.rule().shown, Shown::Cause);
    let facts = deployment.sites.iter().flat_map(of_members);
    facts
        .filter(move |(_, it)| FactKind::of(it).is_some_and(is_cause))
        .map(|(member, fact)| reported(member, fact))
}

/// A condition for each member that refuses writes although no other rule has found a cause.
pub(super) fn unexplained_refusals(deployment: &Deployment) -> Vec<Condition> {
    let refusal = |site: &Site, member: &Member| {
        let is_planned = |kind| kind == FactKind::SiteClosed && site.role == SiteRole::Standby;
        let (kind, fact) = member.facts.iter().find_map(|fact| {
            let kind = FactKind::of(fact).filter(|kind| kind.blocks_writes())?;
            (!is_planned(kind)).then_some((kind, fact))
        })?;
        let headline = format!("{} refuses writes that its leader takes", member.name);
        let condition = Condition::new(State::NodeFault, Severity::Warning, headline)
            .with(format!("It reports: {}.", fact.detail))
            .advise("Ask again in a few seconds; if this lasts, read its log.", "", ESCALATION);
        Some(Condition { fact: Some(kind), ..condition.about(&member.name).at(site) })
    };
    let sites = deployment.sites.iter();
    sites.flat_map(|site| site.members.iter().filter_map(|it| refusal(site, it))).collect()
}

/// The members that are up and were not asked.
pub(super) fn not_checked(deployment: &Deployment) -> Option<Condition> {
    let unasked =
        deployment.members().filter(|member| member.state == MemberState::Up && !member.responded);
    let names: Vec<&str> = unasked.map(|member| member.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let (was, them) = (agree(names.len(), "was", "were"), agree(names.len(), "it", "them"));
        let headline = format!("Unknown: {} {was} not checked", list(names));
        Condition::new(State::Unknown, Severity::Notice, headline)
            .with(format!("The other members hear {them}, and report nothing wrong."))
            .advise(
                "Name every member as an endpoint, or give it advertise_client_urls that this \
                 machine can reach.",
                "",
                "reference/options.md",
            )
    })
}
