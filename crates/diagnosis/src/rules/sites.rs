//! The rules about two sites. Those about their roles are here, and the others in the submodules.
//!
//! One cause raises several alarms, at both sites. Each rule takes the alarms that its cause
//! explains, and only what is left over is reported by itself.

mod archive;
mod lost_site;
mod witness;

use mainstay_api::{Fact, ReadOnly};

pub(crate) use self::lost_site::{FAILOVER_SHOWN_MS, loss_in_failover};
use super::writes::has_writer;
use crate::{
    condition::Condition,
    deployment::{Deployment, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::capitalised,
};

const SITE_STATUS: &str = "mainstay dr status";

struct SiteRules<'a> {
    deployment: &'a Deployment,
    /// The alarms that no rule has explained yet.
    alarms: Vec<(&'a Site, &'a Fact)>,
}

pub(super) fn conditions(deployment: &Deployment) -> Vec<Condition> {
    // A site without a quorum raises alarms only because of that.
    let led = || deployment.sites.iter().filter(|site| site.leader.is_some());
    let alarms = led().flat_map(|site| site.alarm_facts.iter().map(move |it| (site, it)));
    let mut rules = SiteRules { deployment, alarms: alarms.collect() };
    let mut conditions: Vec<_> = led().filter_map(|site| rules.of_role(site)).collect();
    let fork = rules.forked();
    conditions.extend(rules.witness_away());
    conditions.extend(rules.witness_degraded());
    conditions.extend(rules.primary_lost());
    conditions.extend(rules.failed_over());
    conditions.extend(fork.or_else(|| rules.archive_away()));
    let explains_standby = |condition: &Condition| {
        matches!(condition.state, State::FailedOver | State::ArchiveAway | State::ChangingRoles)
    };
    if !conditions.iter().any(explains_standby) {
        conditions.extend(rules.standby_lost());
    }
    let is_outage_explained = conditions.iter().any(|it| it.severity == Severity::Critical);
    conditions.extend(rules.unexplained(is_outage_explained));
    conditions
}

fn reported((site, alarm): (&Site, &Fact)) -> String {
    format!("{} reports: {}.", capitalised(&site.label()), alarm.detail)
}

fn lacks_archive(site: &Site) -> bool {
    site.warnings.values().flat_map(|warnings| &warnings.options).any(|it| it.prevents_leading)
}

impl<'a> SiteRules<'a> {
    /// Removes the alarms that a rule explains, and returns each text once.
    fn take(&mut self, is_explained: impl Fn(&Site, &Fact) -> bool) -> Vec<(&'a Site, &'a Fact)> {
        let mut taken: Vec<(&Site, &Fact)> = Vec::new();
        for (site, alarm) in self.alarms.extract_if(.., |(site, alarm)| is_explained(site, alarm)) {
            if taken.iter().all(|(_site, known)| *known != alarm) {
                taken.push((site, alarm));
            }
        }
        taken
    }

    fn take_kind(&mut self, kind: FactKind) -> Vec<(&'a Site, &'a Fact)> {
        self.take(|_site, alarm| kind.is(alarm))
    }

    fn with_role(&self, role: SiteRole) -> Option<&'a Site> {
        self.deployment.with_role(role)
    }

    fn of_role(&mut self, site: &'a Site) -> Option<Condition> {
        let label = capitalised(&site.label());
        let has_writer = has_writer(self.deployment);
        let changing = |severity, what: &str| {
            Condition::new(State::ChangingRoles, severity, format!("{label} {what}"))
        };
        let wait = "The sites finish this by themselves; follow their progress.";
        let condition = match site.role {
            SiteRole::Closed if site.replaced_by.is_some() => self.replaced(site),
            SiteRole::Fenced => self.fenced(site),
            SiteRole::TakingOver => {
                self.take_kind(FactKind::PermitExpired);
                changing(Severity::Critical, "is taking over as the primary")
                    .with("Writes are refused until it has applied the rest of the archive.")
                    .advise(wait, SITE_STATUS, "runbook/lost-site.md")
            }
            SiteRole::Closed if has_writer => changing(Severity::Notice, "is becoming the standby")
                .with("It cannot take over until it is done.")
                .advise(wait, SITE_STATUS, "operate/second-site.md"),
            SiteRole::Closed => changing(Severity::Critical, "is handing over to the standby")
                .with("It takes no writes; the other site does as soon as it has taken over.")
                .advise(wait, SITE_STATUS, "operate/second-site.md"),
            SiteRole::Filling => {
                self.take_kind(FactKind::NoStandby);
                changing(Severity::Notice, "is loading the primary's data to become the standby")
                    .with("It cannot take over until it is done.")
                    .advise(wait, SITE_STATUS, "operate/second-site.md")
            }
            // A site that is closed for want of its archive has a condition for that.
            SiteRole::Standby if site.status.is_none() && !lacks_archive(site) => {
                let headline = format!("{label} takes no writes: it is a standby, or closed");
                Condition::new(State::SiteAlarm, Severity::Warning, headline).advise(
                    "Ask it for its role.",
                    SITE_STATUS,
                    "operate/second-site.md",
                )
            }
            SiteRole::Primary
                if let Some(other) = self.deployment.other_than(site)
                    && other.role == SiteRole::TakingOver =>
            {
                let alarms = self.take(|of, _alarm| of.cluster_id == site.cluster_id);
                // A site that has responded has this condition itself.
                if other.leader.is_some() {
                    return None;
                }
                let what = format!("is being replaced by {}", other.label());
                changing(Severity::Critical, &what)
                    .with_all(alarms.into_iter().map(reported))
                    .advise(
                        "Wait while that site finishes. If it is down, start its nodes.",
                        SITE_STATUS,
                        "runbook/lost-site.md",
                    )
            }
            SiteRole::Single | SiteRole::Primary | SiteRole::Standby => return None,
        };
        Some(condition.at(site))
    }

    /// A new cluster whose place another one holds. Its alarm offers a forced failover, so it is not
    /// quoted if that would replace newer data.
    fn fenced(&mut self, site: &Site) -> Condition {
        let alarms = self.take(|of, _alarm| of.cluster_id == site.cluster_id);
        let label = capitalised(&site.label());
        let headline = format!("{label} is fenced: another cluster holds its place");
        let condition = Condition::new(State::Fenced, Severity::Critical, headline)
            .with("It takes no writes, so that the two clusters cannot diverge.");
        let page = "runbook/fenced-site.md";
        if site.revision <= 1 && self.deployment.witness.is_some() && !site.name.is_empty() {
            let (severity, advice) = if has_writer(self.deployment) {
                (Severity::Warning, "Wait: it becomes the standby by itself, unless there is one.")
            } else {
                let advice = "Fail over to the other site, unless that has taken over. This cluster \
                     then becomes the standby by itself.";
                (Severity::Critical, advice)
            };
            let condition = Condition { severity, ..condition }.with("It has no data.");
            return condition.advise(advice, SITE_STATUS, page);
        }
        if has_writer(self.deployment) {
            let advice = "Stop it, or start its nodes with empty data directories. A forced failover \
                 to it would discard the writes of the primary.";
            return condition.advise(advice, SITE_STATUS, page);
        }
        condition.with_all(alarms.into_iter().map(reported)).advise(
            "Decide which cluster's data to keep, and follow what this one reports.",
            SITE_STATUS,
            page,
        )
    }

    /// A primary that has not found out that the other site has taken over.
    fn replaced(&mut self, site: &Site) -> Condition {
        let alarms = self.take(|of, _alarm| of.cluster_id == site.cluster_id);
        let successor =
            self.deployment.sites.iter().find(|it| Some(it.cluster_id) == site.replaced_by);
        let (old, new) = (site.label(), successor.map(Site::label).unwrap_or_default());
        let headline =
            format!("The primary is {new}, but {old} does not know yet that it was replaced");
        let (severity, effect, advice) = if site.read_only == Some(ReadOnly::DisasterRecovery) {
            let advice = format!(
                "Let {old} reach the archive: it then becomes the standby by itself. Never force \
                 a failover to it, which would discard the writes of {new}."
            );
            (Severity::Warning, "refuses writes, so no data is in danger", advice)
        } else {
            let advice = format!("Stop the nodes of {old}, and move its clients to {new}.");
            (Severity::Critical, "still accepts writes, which will be lost", advice)
        };
        Condition::new(State::FailedOver, severity, headline)
            .with(format!("{} {effect}.", capitalised(&old)))
            .with_all(alarms.into_iter().map(reported))
            .advise(advice, SITE_STATUS, "runbook/lost-site.md")
    }

    fn forked(&mut self) -> Option<Condition> {
        let (site, _alarm) = self.take_kind(FactKind::Forked).pop()?;
        let headline =
            format!("{} has lost entries that it had committed", capitalised(&site.label()));
        let condition = Condition::new(State::Forked, Severity::Critical, headline)
            .at(site)
            .with("Its disks were put back to an earlier state, or a copy of it is running.")
            .with("It rejects writes and linearizable reads, and nothing more is archived.");
        Some(condition.advise(
            "Stop any copy. Then let the standby take over, restore from the archive, or keep this \
             state as a new cluster.",
            "",
            "runbook/forked-cluster.md",
        ))
    }

    fn unexplained(&mut self, is_outage_explained: bool) -> Option<Condition> {
        let alarms = self.take(|_site, _alarm| true);
        let has = |kind: FactKind| alarms.iter().any(|(_site, alarm)| kind.is(alarm));
        let closed = self.deployment.sites.iter().find(|site| site.is_closed_primary());
        // A forked site has a condition that says why it is closed.
        let closed =
            closed.filter(|site| site.alarm(FactKind::Forked).is_none() && !is_outage_explained);
        let site = closed.or(alarms.first().map(|(site, _alarm)| *site))?;
        let label = capitalised(&site.label());
        let (headline, page) = if has(FactKind::SeparateArchives) {
            ("The sites use different archives".to_owned(), "runbook/archive-unreachable.md")
        } else if closed.is_some() {
            (format!("{label} cannot prove that it is the primary"), "runbook/lost-witness.md")
        } else if has(FactKind::UnarchivedWrites) || has(FactKind::PrimaryYields) {
            ("The primary cannot use the archive".to_owned(), "runbook/archive-unreachable.md")
        } else if has(FactKind::PrimaryUnreported) {
            (
                "The witness knows nothing current of the primary".to_owned(),
                "runbook/lost-witness.md",
            )
        } else if has(FactKind::StandbyBehind) {
            ("The standby falls behind".to_owned(), "operate/second-site.md")
        } else if has(FactKind::Unprotected) {
            (
                "A protection that the options ask for is not in force".to_owned(),
                "operate/second-site.md#the-stored-rules",
            )
        } else if has(FactKind::WitnessGrows) {
            (
                "The history of the witness is not compacted".to_owned(),
                "operate/second-site.md#configuring-by-hand",
            )
        } else {
            (format!("{label} raises an alarm"), "operate/second-site.md")
        };
        let severity = if closed.is_some() { Severity::Critical } else { Severity::Warning };
        let condition = Condition::new(State::SiteAlarm, severity, headline).at(site);
        Some(condition.with_all(alarms.iter().copied().map(reported)).advise(
            "Compare the state of both sites.",
            SITE_STATUS,
            page,
        ))
    }
}
