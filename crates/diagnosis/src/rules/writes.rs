//! Whether writes succeed, where, and which single further failure would stop them. The main
//! condition says that first, whatever its cause is.

use std::collections::BTreeSet;

use mainstay_api::{FailoverState, ReadOnly};

use crate::{
    condition::Diagnosis,
    deployment::{Deployment, Member, MemberState, Site, SiteRole},
    state::{Severity, State, Writes},
    table::FactKind,
    text::{alternatives, capitalised},
};

/// Whether writes succeed, as far as the nodes that have responded show it.
pub(super) fn of(deployment: &Deployment) -> Writes {
    if deployment.writable_site().is_some() {
        return Writes::Succeed;
    }
    // A standby that still reports as one has not taken over.
    let may_write = |site: &Site| !(site.role == SiteRole::Standby && site.is_reporting);
    let is_known = match deployment.responding_sites().collect::<Vec<_>>()[..] {
        [] => false,
        [only] if only.role == SiteRole::Single => true,
        // No other site can take over while this one holds the permit.
        [only] if only.status.as_ref().is_some_and(|it| it.permit_ms > Some(0)) => true,
        [only] => deployment.other_than(only).is_some_and(|other| !may_write(other)),
        _ => true,
    };
    if is_known { Writes::Fail } else { Writes::Unknown }
}

/// Whether a site takes writes, or reports that to the witness.
pub(super) fn has_writer(deployment: &Deployment) -> bool {
    deployment.sites.iter().any(|site| site.takes_writes() || site.reports_writes)
}

/// Puts the answers in front of the main condition, which is critical if nothing shows that a site
/// takes writes.
pub(super) fn add(deployment: &Deployment, mut diagnosis: Diagnosis) -> Diagnosis {
    let main = &mut diagnosis.main;
    if deployment.sites.is_empty() || main.state == State::SeveralClusters {
        return diagnosis;
    }
    let is_planned = |site: &Site| {
        site.is_working_primary()
            && matches!(site.read_only, Some(ReadOnly::Operator | ReadOnly::Import))
    };
    let reporting = deployment.sites.iter().find(|site| site.reports_writes);
    let answer = match (deployment.writable_site(), reporting) {
        (Some(site), _) => {
            let risks = risks(deployment, site);
            // A healthy cluster states the failures that it tolerates.
            let is_said = main.state == State::Healthy && !deployment.has_sites();
            let none = "No single failure of a node would stop writes.".to_owned();
            let none = (risks.is_empty() && !is_said).then_some(none);
            main.consequences.splice(..0, risks.into_iter().chain(none));
            if deployment.has_sites() {
                format!("Writes succeed at {}", site.label())
            } else {
                "Writes succeed".to_owned()
            }
        }
        _ if deployment.sites.iter().any(is_planned) => "Writes are switched off".to_owned(),
        (None, Some(site)) => {
            format!("{} reports that it takes writes", capitalised(&site.label()))
        }
        // The caller has named only a standby, which knows no address of its primary.
        (None, None) if is_standby_alone(deployment) => "The primary was not checked".to_owned(),
        (None, None) => {
            main.severity = Severity::Critical;
            match diagnosis.writes {
                _ if deployment.members().any(loses_large_writes) => "Large writes fail".to_owned(),
                _ if deployment.sites.iter().any(Site::holds_writes_up) => "Writes wait".to_owned(),
                Writes::Fail if deployment.has_sites() => "No site takes writes".to_owned(),
                Writes::Fail => "Writes fail".to_owned(),
                Writes::Succeed | Writes::Unknown => {
                    "No site that was checked takes writes".to_owned()
                }
            }
        }
    };
    // These headlines give the answer themselves.
    if !matches!(main.state, State::Healthy | State::Standby) || main.severity > Severity::Ok {
        main.headline = format!("{answer}. {}", main.headline);
    }
    diagnosis
}

fn loses_large_writes(member: &Member) -> bool {
    member.fact(FactKind::NotCommitting).is_some_and(|fact| fact.subject == "large")
}

/// Whether the only site that was asked is a standby that has no witness, or has not joined its pair.
fn is_standby_alone(deployment: &Deployment) -> bool {
    let [only] = &deployment.sites[..] else { return false };
    let lacks_witness = only.role == SiteRole::Standby && deployment.witness.is_none();
    (lacks_witness || only.role == SiteRole::Filling) && deployment.unanswered.is_empty()
}

/// The single failures that would stop or pause the writes at `site`, as sentences.
fn risks(deployment: &Deployment, site: &Site) -> Vec<String> {
    let (mut stop, mut pause, mut reason) = (critical_voters(site), Vec::new(), None);
    let standby = deployment.other_than(site);
    if deployment.has_sites() {
        reason = why_no_takeover(site, standby);
        if reason.is_none() {
            pause = std::mem::take(&mut stop);
            reason = witness_falls(deployment, site);
        }
        let whole = format!("{} as a whole", site.label());
        if reason.is_none() { &mut pause } else { &mut stop }.push(whole);
    }
    stop.extend(critical_services(deployment, site));
    let any_of = |parts: &[String]| alternatives(parts.iter().map(String::as_str));
    let stop =
        (!stop.is_empty()).then(|| format!("The loss of {} would stop writes.", any_of(&stop)));
    let pause = standby.filter(|_standby| !pause.is_empty()).map(|standby| {
        let (lost, label) = (any_of(&pause), standby.label());
        format!("The loss of {lost} would pause writes until {label} has taken over.")
    });
    [stop, reason, pause].into_iter().flatten().collect()
}

/// The voters, or else the zones, without any one of which the site has no quorum.
fn critical_voters(site: &Site) -> Vec<String> {
    let working: Vec<&Member> = site.voters().filter(|it| it.state == MemberState::Up).collect();
    let quorum = site.voters().count() / 2 + 1;
    if site.failures_tolerated <= 0 {
        if working.len() != quorum {
            // The log or a link fails, and not every voter matters.
            return vec!["one more voter".to_owned()];
        }
        return working.iter().map(|voter| voter.name.clone()).collect();
    }
    let zones: BTreeSet<&str> = working.iter().map(|voter| voter.zone.as_str()).collect();
    let is_needed = |zone: &str| working.iter().filter(|it| it.zone != zone).count() < quorum;
    let zones = zones.into_iter().filter(|zone| !zone.is_empty() && is_needed(zone));
    zones.map(|zone| format!("zone {zone}")).collect()
}

/// The archive or the witness, if writes depend on it. A primary needs one of them to prove its role.
fn critical_services(deployment: &Deployment, site: &Site) -> Option<String> {
    let status = site.status.as_ref()?;
    if status.needs_archive {
        return Some("the archive".to_owned());
    }
    deployment.archive.as_ref()?.error.as_ref()?;
    let witness = deployment.witness.as_ref()?;
    let working: Vec<&str> = witness.working_voters().map(|voter| voter.name.as_str()).collect();
    Some(match working.len() == witness.quorum() {
        true => format!("the witness ({})", alternatives(working)),
        false => "the witness as a whole".to_owned(),
    })
}

/// Why `standby` would not take over by itself now; `None` if it would.
fn why_no_takeover(primary: &Site, standby: Option<&Site>) -> Option<String> {
    let Some(standby) = standby.filter(|site| site.role == SiteRole::Standby && !site.is_lost)
    else {
        return Some("No standby is known to be ready to take over.".to_owned());
    };
    let knows_loss = |site: &Site| site.status.as_ref().is_some_and(|it| it.loss_ms_max.is_some());
    let why = match &standby.status {
        None => "was not checked, and may not be able to take over",
        Some(status) if status.failover() != FailoverState::On => "would not take over by itself",
        Some(_) if standby.leader.is_none() || !knows_loss(standby) || !knows_loss(primary) => {
            "could not take over now"
        }
        Some(_) => return None,
    };
    Some(format!("{} {why}.", capitalised(&standby.label())))
}

/// Why the witness would not allow a failover after the loss of the primary's location.
fn witness_falls(deployment: &Deployment, primary: &Site) -> Option<String> {
    let (witness, label) = (deployment.witness.as_ref()?, primary.label());
    let working = || witness.working_voters();
    if witness.falls_with(primary) {
        return Some(format!(
            "The witness would lose its quorum with {label}, so no site could take over."
        ));
    }
    let has_no_reserve = witness.voters.len() > 1 && working().count() == witness.quorum();
    (has_no_reserve && working().any(|voter| voter.site.is_empty()))
        .then(|| format!("If a voter of the witness runs at {label}, no site could take over."))
}
