//! The rules from the model to the diagnosis. Each cause yields one condition, and what follows from
//! a cause is listed below it instead of being reported again.
//!
//! This file has the rules about the whole deployment. The others are in:
//!
//! ```text
//! cluster        one cluster and its members
//! quorum         a cluster without a leader
//! replication    a log that does not flow
//! repairs        damage and its repair
//! warnings       what has not failed yet, such as links and disks that are too slow
//! facts          the conditions that are rows of the table
//! options        options that differ
//! failed_checks  the doctor's checks
//! sites          the roles of two sites, the witness and the archive
//! reach          endpoints that have sent no report, and those of unrelated clusters
//! way_out        the command that ends an outage
//! writes         whether writes succeed, and which failure would stop them
//! ```

mod cluster;
mod facts;
mod failed_checks;
mod options;
mod quorum;
mod reach;
mod repairs;
mod replication;
mod sites;
#[cfg(test)]
mod tests;
mod warnings;
mod way_out;
mod writes;

use std::{cmp::Reverse, collections::BTreeSet};

use mainstay_api::{FailoverState, SiteStatus};

use crate::{
    condition::{Condition, Diagnosis},
    deployment::{Deployment, MemberState, Site, SiteRole},
    state::{Severity, State, Writes},
    text::{count, duration, list},
    view::Unanswered,
};

pub(crate) use self::sites::FAILOVER_SHOWN_MS;

/// Says what is the case, why, and what to do.
#[must_use]
pub fn diagnose(deployment: &Deployment) -> Diagnosis {
    diagnose_with(deployment, &[])
}

/// The diagnosis, given the results of the doctor's checks that have `failed`.
pub(crate) fn diagnose_with(deployment: &Deployment, failed: &[Condition]) -> Diagnosis {
    let mut diagnosis = writes::add(deployment, causes(deployment, failed));
    diagnosis.main.consequences.extend(facts::explanations(deployment));
    diagnosis
}

/// The same before the main condition says whether writes succeed.
pub(crate) fn causes(deployment: &Deployment, failed: &[Condition]) -> Diagnosis {
    if let Some(main) = reach::unrelated_clusters(deployment) {
        return Diagnosis { writes: Writes::Unknown, main, others: Vec::new() };
    }
    let mut conditions = Vec::new();
    if deployment.sites.is_empty() {
        conditions.push(without_cluster(deployment));
    } else {
        for site in deployment.responding_sites() {
            conditions.extend(cluster::conditions(deployment, site));
            conditions.extend(options::conditions(site));
            repairs::add(site, &mut conditions);
        }
        conditions.extend(sites::conditions(deployment));
        conditions.extend(outsiders(deployment));
        reach::note_unanswered(deployment, &mut conditions);
    }
    if conditions.is_empty() {
        conditions.extend(facts::unexplained_refusals(deployment));
    }
    if conditions.is_empty() {
        conditions.extend(facts::not_checked(deployment));
    }
    let role = conditions.is_empty().then(|| sound(deployment, failed));
    conditions.extend(failed_checks::conditions(failed, &conditions));
    // A standby's role explains its refusals, whatever the measurements say.
    conditions.extend(role.filter(|role| role.state == State::Standby));
    conditions.sort_by_key(|condition| (Reverse(condition.severity), condition.state));
    let mut conditions = conditions.into_iter();
    let main = conditions.next().unwrap_or_else(|| sound(deployment, failed));
    let main = way_out::add(deployment, main);
    let main = main.with_all(deployment.sites.iter().flat_map(repairs::kept_files));
    Diagnosis { writes: writes::of(deployment), main, others: conditions.collect() }
}

fn unanswered(deployment: &Deployment) -> impl Iterator<Item = String> {
    let endpoints = deployment.unanswered.iter();
    endpoints.map(|Unanswered { endpoint, error, is_rejected, .. }| {
        let what = if *is_rejected { "was not checked" } else { "does not respond" };
        format!("{endpoint} {what}: {error}.")
    })
}

fn without_cluster(deployment: &Deployment) -> Condition {
    let outsiders = &deployment.outsiders;
    if outsiders.is_empty() {
        let headline = if deployment.has_rejected_login() {
            "Not checked: no node accepts this login"
        } else {
            "No node responds"
        };
        return Condition::new(State::NoResponse, Severity::Critical, headline)
            .with_all(unanswered(deployment))
            .advise(
                "Start the nodes, or check the endpoints, certificates and credentials.",
                "",
                "runbook/lost-node.md",
            );
    }
    let missing: BTreeSet<_> = outsiders.iter().flat_map(|it| &it.missing_founders).collect();
    if missing.is_empty() {
        let troubles = outsiders.iter().filter_map(|outsider| {
            Some(format!("{} reports: {}.", outsider.endpoint, outsider.trouble.as_ref()?))
        });
        return Condition::new(State::Founding, Severity::Critical, "No node is in a cluster yet")
            .with_all(troubles.chain(unanswered(deployment)))
            .with("Reads and writes are refused.")
            .advise(
                "Follow what the nodes report. Founders must all run, with the same bootstrap list.",
                "",
                "runbook/restored-cluster.md",
            );
    }
    let names = list(missing.iter().map(|founder| founder.name.as_str()));
    let addresses =
        missing.iter().map(|it| format!("{} does not respond at {}.", it.name, it.peer_address));
    let headline = format!("The cluster is not founded yet: waiting for {names}");
    Condition::new(State::Founding, Severity::Critical, headline)
        .with_all(addresses)
        .with("Reads and writes are refused until every founder has started.")
        .advise(
            format!("Start {names} with the same bootstrap list, or correct the addresses in it."),
            "",
            "operate/production.md",
        )
}

/// The outsiders that do not run at the address of a member that is down.
fn outsiders(deployment: &Deployment) -> impl Iterator<Item = Condition> {
    let is_known = move |url: &str| {
        deployment.members().any(|it| it.state == MemberState::Down && it.has_url(url))
    };
    deployment.outsiders.iter().filter(move |it| !is_known(&it.endpoint)).map(|outsider| {
        let headline = format!("The node at {} is no member", outsider.endpoint);
        Condition::new(State::Outsider, Severity::Warning, headline)
            .about(&outsider.endpoint)
            .with_all(outsider.trouble.iter().map(|trouble| format!("It reports: {trouble}.")))
            .advise("Let it join, or remove it from the endpoints.", "", "operate/members.md")
    })
}

/// The diagnosis if no rule applies. It claims only what the model shows.
fn sound(deployment: &Deployment, failed: &[Condition]) -> Condition {
    let standby = deployment.with_role(SiteRole::Standby);
    let serving = deployment.sites.iter().find(|it| it.responded() && it.role != SiteRole::Standby);
    let primary = deployment.with_role(SiteRole::Primary);
    // Both sites know the rule, so the primary can speak for a standby that was not asked.
    let modes = standby.into_iter().chain(primary).filter_map(|site| site.status.as_ref());
    let manual = modes.map(SiteStatus::failover).next();
    let manual = manual.filter(|mode| standby.is_some() && *mode != FailoverState::On);
    let but = if manual.is_some() { ", but failover is manual" } else { "" };
    let mut condition = match (serving, standby) {
        (Some(primary), Some(standby)) => {
            let (primary, standby) = (primary.label(), standby.label());
            let headline = format!("Healthy{but}: {primary} takes writes and {standby} stands by");
            Condition::new(State::Healthy, Severity::Ok, headline)
        }
        (None, Some(standby)) => {
            let followed = primary.map_or_else(|| "the archive".to_owned(), Site::label);
            let headline = format!("Healthy standby{but}: {} follows {followed}", standby.label());
            let unchecked = "Without a witness, it cannot tell whether the primary runs.";
            Condition::new(State::Standby, Severity::Ok, headline)
                .with("A standby serves stale reads and watches; writes go to the primary.")
                .with_all(deployment.witness.is_none().then(|| unchecked.to_owned()))
        }
        (serving, None) => {
            let headline = match serving.map_or(0, |site| site.members.len()) {
                1 => "Healthy: the only member is up and takes writes".to_owned(),
                members => format!("Healthy: all {members} members are up and take writes"),
            };
            Condition::new(State::Healthy, Severity::Ok, headline)
        }
    };
    for site in deployment.responding_sites() {
        let leader = site.leader.and_then(|id| site.member(id)).map_or("", |it| it.name.as_str());
        let tolerance = match site.failures_tolerated {
            ..=0 => "; tolerating a failure takes three voters".to_owned(),
            nodes => format!(", which tolerates the loss of {}", count(nodes, "node")),
        };
        let cluster = if standby.is_some() { site.label() } else { "the cluster".to_owned() };
        condition = condition.with(format!("{leader} leads {cluster}{tolerance}."));
        condition = condition.with_all(warnings::distant_forecasts(site));
        condition = condition.with_all(facts::remarks(site));
    }
    if let Some(mode) = manual {
        let advice = if mode == FailoverState::Paused {
            "The pause ends by itself, or with mainstay dr resume; mainstay dr pair says when."
        } else if deployment.witness.is_some() {
            "For automatic failover, run mainstay dr pair set failover=on."
        } else {
            "For automatic failover, give both sites a witness and failover = \"on\"."
        };
        condition = condition
            .with(format!("The standby does not take over by itself: failover = {mode}."))
            .with(advice);
    }
    // The standby knows best what it can apply.
    let loss = standby.map(|standby| {
        let status = standby.status.as_ref().or(primary.and_then(|site| site.status.as_ref()));
        match status.and_then(|status| status.loss_ms_max) {
            None => "What a failover would lose is not known.".to_owned(),
            Some(0) => "A failover would lose no acknowledged write.".to_owned(),
            Some(ms) => {
                format!("A failover would lose at most the last {} of writes.", duration(ms))
            }
        }
    });
    let checks: BTreeSet<&str> =
        failed.iter().filter_map(|result| Some(result.check?.as_str())).collect();
    let checks = (!checks.is_empty())
        .then(|| format!("`mainstay doctor` has recommendations on: {}.", list(checks)));
    condition.with_all(loss).with_all(checks)
}
