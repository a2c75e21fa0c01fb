//! The rules about endpoints that have sent no report, and about those of unrelated clusters.

use mainstay_api::ReadOnly;

use crate::{
    condition::Condition,
    deployment::{Deployment, Site, SiteRole},
    state::{Severity, State},
    text::{agree, capitalised, duration, list},
    view::Unanswered,
};

/// The only condition of endpoints that belong to clusters which are no pair of sites. Any other
/// rule would take the facts of one cluster for those of the other.
pub(super) fn unrelated_clusters(deployment: &Deployment) -> Option<Condition> {
    let sites: Vec<&Site> = deployment.responding_sites().collect();
    match sites[..] {
        [] | [_] => return None,
        [one, other] if is_pair(one, other) => return None,
        _ => {}
    }
    let witnesses = || sites.iter().filter_map(|site| site.status.as_ref()?.witness.as_ref());
    let members = sites.iter().map(|site| {
        let names = site.members.iter().filter(|it| it.responded).map(|it| it.name.as_str());
        let which = if witnesses().any(|witness| witness.cluster_id == site.cluster_id) {
            ", the witness,".to_owned()
        } else if site.name.is_empty() {
            String::new()
        } else {
            format!(" ({})", site.label())
        };
        format!("Cluster {}{which} responds through {}.", site.cluster_id, list(names))
    });
    let headline = format!("The endpoints belong to {} different clusters", sites.len());
    let condition = Condition::new(State::SeveralClusters, Severity::Critical, headline)
        .with_all(members)
        .with("Clients with these endpoints see different data. None of the clusters was judged.");
    Some(condition.advise(
        "Name only the nodes of one cluster or pair of sites, without the witness. Stop any node \
         that a recovery has left behind.",
        "",
        "runbook/lost-quorum.md",
    ))
}

fn is_pair(one: &Site, other: &Site) -> bool {
    let Some((one_pair, other_pair)) = one.pair_id.zip(other.pair_id) else { return false };
    let either = |holds: fn(&Site) -> bool| holds(one) || holds(other);
    // A new or fenced cluster has not adopted the archive of its pair.
    either(|site| matches!(site.role, SiteRole::Filling | SiteRole::Fenced))
        || one.replaced_by == Some(other.cluster_id)
        || other.replaced_by == Some(one.cluster_id)
        || one_pair == other_pair
            && either(|site| site.read_only == Some(ReadOnly::DisasterRecovery))
}

/// Reports the endpoints of no known member: as a site that was not checked, as evidence of a lost
/// site if there is one, or else each by itself.
pub(super) fn note_unanswered(deployment: &Deployment, conditions: &mut Vec<Condition>) {
    let all: Vec<&Unanswered> = deployment.unanswered.iter().collect();
    let lacks_site = deployment.responding_sites().count() == 1;
    if lacks_site && deployment.has_rejected_login() {
        return conditions.push(not_checked(deployment, &all));
    }
    let lost = conditions.iter_mut().find(|condition| match condition.state {
        State::PrimaryLost | State::StandbyLost => true,
        State::FailedOver | State::ChangingRoles => condition.severity >= Severity::Warning,
        _ => false,
    });
    if let Some(lost) = lost {
        return lost.consequences.extend(silence(&all));
    }
    let is_of_site = |it: &&Unanswered| lacks_site && deployment.is_url_of_other_site(&it.endpoint);
    let (of_site, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_of_site);
    conditions.extend((!of_site.is_empty()).then(|| silent_site(deployment, &of_site)));
    conditions.extend(others.into_iter().map(|asked| {
        let headline = format!("{} does not respond", asked.endpoint);
        Condition::new(State::Unreachable, Severity::Warning, headline)
            .about(&asked.endpoint)
            .with(format!("The error is: {}.", asked.error))
            .with("No member has published this address.")
            .advise("Correct the endpoint, or start the node.", "", "runbook/lost-node.md")
    }));
}

/// The site that is known only from its report, and what to call it.
fn other_site(deployment: &Deployment) -> (Option<&Site>, String) {
    let site = deployment.sites.iter().find(|site| !site.responded());
    (site, site.map_or_else(|| "the other site".to_owned(), Site::label))
}

fn silence(asked: &[&Unanswered]) -> Option<String> {
    let names = list(asked.iter().map(|asked| asked.endpoint.as_str()));
    (!asked.is_empty())
        .then(|| format!("{names} {} not respond.", agree(asked.len(), "does", "do")))
}

fn last_report(site: Option<&Site>) -> Option<String> {
    Some(format!("It last reported to the witness {} ago.", duration(site?.report_age_ms?)))
}

fn not_checked(deployment: &Deployment, asked: &[&Unanswered]) -> Condition {
    let (site, label) = other_site(deployment);
    let (rejected, silent): (Vec<&Unanswered>, _) = asked.iter().partition(|it| it.is_rejected);
    let is_site = deployment.has_sites();
    let subject =
        if is_site { label } else { list(rejected.iter().map(|it| it.endpoint.as_str())) };
    let named = if is_site { capitalised(&subject) } else { subject.clone() };
    let severity =
        if site.is_some_and(|it| it.is_reporting) { Severity::Notice } else { Severity::Warning };
    Condition::new(
        State::Unknown,
        severity,
        format!("{named} was not checked: it rejects this login"),
    )
    .about(&subject)
    .with_all(rejected.first().map(|it| format!("{} says: {}.", it.endpoint, it.error)))
    .with_all(silence(&silent))
    .with_all(last_report(site))
    .advise(
        "Ask again with a user or a certificate that it accepts.",
        "",
        "operate/security.md#users-and-roles",
    )
}

/// The other site has not responded, and is not known to be lost.
fn silent_site(deployment: &Deployment, asked: &[&Unanswered]) -> Condition {
    let (site, label) = other_site(deployment);
    let (named, runs) = (capitalised(&label), site.is_some_and(|site| site.is_reporting));
    let condition = if runs && asked.iter().all(|asked| asked.is_unlisted) {
        let headline = format!("{named} was not checked: it cannot be reached from here");
        Condition::new(State::Unknown, Severity::Notice, headline)
    } else {
        Condition::new(State::Unreachable, Severity::Warning, format!("{named} does not respond"))
    };
    let (evidence, advice) = if runs {
        (last_report(site), "Check the network to its client addresses, or ask one of its nodes.")
    } else {
        let unknown =
            "Whether it runs is not known, because the witness has no current report of it.";
        (Some(unknown.to_owned()), "Start its nodes, or repair the network to them.")
    };
    let condition = condition.about(&label).with_all(silence(asked)).with_all(evidence);
    condition.advise(advice, "", "runbook/lost-site.md")
}
