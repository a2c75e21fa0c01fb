//! The rules about two sites, their witness and the archive.
//!
//! One cause raises several alarms, at both sites. Each rule takes the alarms that its cause
//! explains, and only what is left over is reported by itself.

use mainstay_api::{Fact, FailoverState, ReadOnly, SiteEventKind, SiteHistoryEvent};

use super::{way_out::primary_yields, writes::has_writer};
use crate::{
    condition::Condition,
    deployment::{Deployment, REPORT_LATE_MS, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::{self, capitalised, duration},
};

/// For how long a failover is reported although a standby follows again.
pub(crate) const FAILOVER_SHOWN_MS: u64 = 10 * 60 * 1_000;

/// The time after a change of roles within which the new primary counts its standby.
const FIRST_REPORT_MS_MAX: u64 = 10_000;

/// Writes that have waited this long for the archive are in danger.
const ARCHIVE_LAG_MS_CRITICAL: f64 = 60_000.0;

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

fn names_of_lost_voters(deployment: &Deployment) -> String {
    let lost = deployment.witness_voters().iter().filter(|voter| !voter.healthy);
    text::list(lost.map(|voter| voter.name.as_str()))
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
                .advise(wait, SITE_STATUS, "guides/sites.md"),
            SiteRole::Closed => changing(Severity::Critical, "is handing over to the standby")
                .with("It takes no writes; the other site does as soon as it has taken over.")
                .advise(wait, SITE_STATUS, "guides/sites.md"),
            SiteRole::Filling => {
                self.take_kind(FactKind::NoStandby);
                changing(Severity::Notice, "is loading the primary's data to become the standby")
                    .with("It cannot take over until it is done.")
                    .advise(wait, SITE_STATUS, "guides/sites.md")
            }
            // A site that is closed for want of its archive has a condition for that.
            SiteRole::Standby if site.status.is_none() && !lacks_archive(site) => {
                let headline = format!("{label} takes no writes: it is a standby, or closed");
                Condition::new(State::SiteAlarm, Severity::Warning, headline).advise(
                    "Ask it for its role.",
                    SITE_STATUS,
                    "guides/sites.md",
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

    fn witness_away(&mut self) -> Option<Condition> {
        let deployment = self.deployment;
        let error = deployment.sites.iter().find_map(|site| Some((site, site.witness_error()?)))?;
        for kind in [FactKind::WitnessAway, FactKind::NoPermit, FactKind::RoleUnproven] {
            self.take_kind(kind);
        }
        let failed_steps = self.take_kind(FactKind::SiteError);
        let (failing, working): (Vec<&Site>, Vec<&Site>) =
            deployment.responding_sites().partition(|site| site.witness_error().is_some());
        let is_used = working.iter().any(|site| site.reads_witness());
        let headline = match failing[..] {
            [site] if is_used => format!("{} cannot use the witness", capitalised(&site.label())),
            _ => "The witness cannot be used".to_owned(),
        };
        let primary = failing.iter().find(|site| site.is_working_primary());
        let is_closed = primary.is_some_and(|site| site.is_closed_primary());
        let writes =
            primary.map(|primary| match primary.status.as_ref().and_then(|it| it.permit_ms) {
                _ if is_closed => "The primary cannot prove its role, and refuses writes.",
                Some(1..) => {
                    "When the primary's permit has expired, its writes wait for the archive."
                }
                _ => "The primary has no permit, so its writes wait for the archive.",
            });
        let roles = if failing.iter().any(|site| site.role == SiteRole::Standby) {
            "There is no automatic failover and no switchover."
        } else {
            "There is no switchover. A standby that can use the witness may take over."
        };
        let lost = names_of_lost_voters(deployment);
        let severity = if is_closed { Severity::Critical } else { Severity::Warning };
        let condition = Condition::new(State::WitnessAway, severity, headline)
            .with(reported(error))
            .with_all((!lost.is_empty()).then(|| format!("The witness does not hear {lost}.")))
            .with_all(failed_steps.into_iter().map(reported))
            .with_all(writes.map(str::to_owned))
            .with(roles);
        Some(condition.advise(
            "Start the nodes of the witness, or repair the network to them.",
            "",
            "runbook/lost-witness.md",
        ))
    }

    fn witness_degraded(&mut self) -> Option<Condition> {
        self.take_kind(FactKind::WitnessDegraded);
        let witness = self.deployment.witness.as_ref().filter(|witness| witness.error.is_none())?;
        let lost = Some(names_of_lost_voters(self.deployment)).filter(|names| !names.is_empty())?;
        let (up, voters, needed) =
            (witness.working_voters().count(), witness.voters.len(), witness.quorum());
        let headline = format!("The witness has lost {lost}");
        let effect = "Its next failure would end automatic failover and switchovers.";
        let condition = Condition::new(State::WitnessDegraded, Severity::Warning, headline)
            .with(format!(
                "{up} of its {voters} voters {} up, and a quorum takes {needed}.",
                text::agree(up, "is", "are")
            ))
            .with_all((up <= needed).then(|| effect.to_owned()));
        let advice =
            format!("Start {lost} again, or repair the network between the witness's nodes.");
        Some(condition.advise(advice, "", "runbook/lost-witness.md"))
    }

    fn primary_lost(&mut self) -> Option<Condition> {
        let standby = self.with_role(SiteRole::Standby).filter(|site| site.responded())?;
        let status = standby.status.as_ref()?;
        let primary = self.deployment.sites.iter().find(|site| site.role != SiteRole::Standby);
        if let Some(primary) = primary.filter(|site| site.responded()) {
            // Its own conditions say why its permit has expired.
            let is_explained = primary.witness_error().is_some() || primary.leader.is_none();
            if is_explained || primary.role != SiteRole::Primary {
                self.take_kind(FactKind::PermitExpired);
            }
            return None;
        }
        let has_expired = !self.take_kind(FactKind::PermitExpired).is_empty();
        if self.deployment.has_rejected_login() {
            return None;
        }
        let is_lost = has_expired || primary.is_some_and(|site| site.is_lost);
        let is_reporting = primary.is_some_and(|site| site.is_reporting);
        if !is_lost && (is_reporting || self.deployment.unanswered.is_empty()) {
            return self.primary_silent(primary?);
        }
        self.take_kind(FactKind::PrimaryUnreported);
        let headline = match primary {
            Some(primary) if is_lost => format!("The primary, {}, is lost", primary.label()),
            _ => "No primary responds".to_owned(),
        };
        let age = primary.and_then(|site| site.report_age_ms);
        let age = age.map(|ms| format!("It last reported to the witness {} ago.", duration(ms)));
        let label = standby.label();
        let loss = match status.loss_ms_max {
            Some(0) => "A failover loses no acknowledged write.".to_owned(),
            Some(ms) => format!("A failover loses at most the last {} of writes.", duration(ms)),
            None => "What a failover would lose is not known.".to_owned(),
        };
        if standby.leader.is_none() {
            let advice = format!(
                "Bring the primary back. {} cannot take over without a quorum.",
                capitalised(&label)
            );
            let condition = Condition::new(State::PrimaryLost, Severity::Critical, headline);
            return Some(condition.with_all(age).advise(advice, "", "runbook/lost-site.md"));
        }
        if status.witness.is_some() && !standby.reads_witness() {
            let condition = Condition::new(State::PrimaryLost, Severity::Critical, headline).with(
                format!("The standby, {label}, cannot read the witness, and so cannot take over."),
            );
            let advice = "Bring the primary back, or the witness.";
            return Some(condition.advise(advice, SITE_STATUS, "runbook/lost-witness.md"));
        }
        let advice = if status.failover() == FailoverState::On && status.loss_ms_max.is_some() {
            format!("Wait: {label} takes over by itself when the primary's permit has expired.")
        } else if status.failover() == FailoverState::Paused {
            "Automatic failover is paused. Bring the primary back, or run mainstay dr resume."
                .to_owned()
        } else {
            format!(
                "{} does not take over by itself. Bring the primary back, or check what a failover \
                 would lose.",
                capitalised(&label)
            )
        };
        let condition = Condition::new(State::PrimaryLost, Severity::Critical, headline)
            .with_all(age)
            .with(format!("The standby, {label}, refuses writes until it has taken over."))
            .with(loss);
        Some(condition.advise(advice, "mainstay dr failover --dry-run", "runbook/lost-site.md"))
    }

    /// The first seconds of a lost primary, in which it may also be electing a leader.
    fn primary_silent(&self, primary: &Site) -> Option<Condition> {
        let age_ms = primary.report_age_ms.filter(|age_ms| *age_ms > REPORT_LATE_MS)?;
        let (label, age) = (primary.label(), duration(age_ms));
        let headline = format!("The primary, {label}, has not reported for {age}");
        let condition = Condition::new(State::PrimaryLost, Severity::Warning, headline)
            .with("It is electing a leader, or it is lost.");
        Some(condition.advise("Ask again in a few seconds.", SITE_STATUS, "runbook/lost-site.md"))
    }

    fn failed_over(&mut self) -> Option<Condition> {
        let mut primaries = self.deployment.sites.iter().filter(|it| it.role == SiteRole::Primary);
        let (primary, event) = primaries.find_map(|site| Some((site, last_failover(site)?)))?;
        let age_ms = self.deployment.now_ms.saturating_sub(event.time_ms);
        if self.deployment.sites.iter().any(|site| site.replaced_by.is_some()) {
            // The condition of the replaced site says more.
            self.take_kind(FactKind::NoStandby);
            return None;
        }
        let other = self.deployment.other_than(primary);
        let has_witness = self.deployment.witness.is_some();
        let follows = |site: &Site| site.is_reporting || !has_witness && site.leader.is_some();
        let has_standby = self.with_role(SiteRole::Standby).is_some_and(follows);
        // Without a witness, only the other site itself can say whether it follows.
        let is_standby_unknown = match has_witness {
            true => primary.witness_error().is_some(),
            false => self.deployment.unanswered.is_empty(),
        };
        let runs = other.is_some_and(Site::responded) || self.deployment.has_rejected_login();
        let is_recent = age_ms < FAILOVER_SHOWN_MS;
        // A standby that has followed since, and is lost now, is another incident.
        let is_alone =
            self.deployment.sites.len() == 1 && primary.alarm(FactKind::NoStandby).is_some();
        if !is_recent && !is_alone {
            return None;
        }
        self.take_kind(FactKind::NoStandby);
        let headline = format!("Failover: {} took over {} ago", primary.label(), text::age(age_ms));
        let pause = event.rto_ms.map(|ms| format!("Writes paused for {}.", duration(ms)));
        let loss = loss_in_failover(primary);
        let is_lossless = event.rpo_ms == Some(0);
        let (severity, headline, standby, advice) = if has_standby && is_lossless {
            let advice = "Nothing: the roles can stay as they are.";
            (Severity::Notice, headline, "The other site stands by again.", advice)
        } else if has_standby {
            let advice = "List any lost writes with mainstay backup lost-writes, and repeat those that \
                 still matter. If the other site was started empty, use mainstay lost-writes \
                 --data-dir on one of its old directories. The roles can stay as they are.";
            (Severity::Notice, headline, "The other site stands by again.", advice)
        } else if runs {
            let advice = "When the other site is the standby, list any lost writes with mainstay \
                 backup lost-writes.";
            (Severity::Notice, headline, "The other site is not known to follow it yet.", advice)
        } else if is_standby_unknown {
            (
                Severity::Notice,
                format!("{headline}; its standby was not checked"),
                "Without a witness, this site cannot tell whether the other site follows it.",
                "Add the nodes of the other site to the endpoints if they are missing.",
            )
        } else {
            (
                Severity::Warning,
                format!("{headline}, and has no standby"),
                if is_lossless {
                    "Until the other site is back, the loss of this one would need a restore."
                } else {
                    "The last writes of the lost site may be missing; they are listed when it is \
                     back. Until then, the loss of this site would need a restore."
                },
                "Start the nodes of the lost site: it becomes the standby by itself.",
            )
        };
        let condition = Condition::new(State::FailedOver, severity, headline).at(primary);
        Some(condition.with_all(pause).with_all(loss).with(standby).advise(
            advice,
            "mainstay dr history",
            "runbook/lost-site.md",
        ))
    }

    fn archive_away(&mut self) -> Option<Condition> {
        let archive = self.deployment.archive.as_ref()?;
        let error = archive.error.as_ref()?;
        // Everything else that two sites exchange passes through the archive.
        self.take(|_site, _alarm| true);
        let sites = &self.deployment.sites;
        let is_closed = sites.iter().any(Site::is_closed_primary)
            || sites.iter().any(|site| site.role == SiteRole::Closed)
                && self.with_role(SiteRole::Primary).is_none_or(|site| !site.responded());
        let is_urgent = is_closed || archive.status.lag_ms > ARCHIVE_LAG_MS_CRITICAL;
        let severity = if is_urgent { Severity::Critical } else { Severity::Warning };
        let mut condition = Condition::new(State::ArchiveAway, severity, "The archive is failing")
            .with(format!("The error is: {error}."))
            .with(if is_closed {
                "The primary refuses writes."
            } else if sites.iter().any(Site::waits_for_archive) {
                "The primary acknowledges only archived writes, and refuses writes if this lasts."
            } else {
                "New writes are not backed up; the nodes keep their log for that meanwhile."
            });
        let mut page = "runbook/archive-unreachable.md";
        if sites.iter().any(|site| site.role != SiteRole::Single) {
            condition = condition.with(if primary_yields(self.deployment) {
                "The standby can use the archive, and has every acknowledged write."
            } else if !has_writer(self.deployment) {
                "The sites cannot change roles without the archive."
            } else {
                "The standby falls behind; do not force a failover."
            });
            page = "runbook/sites-without-archive.md";
        }
        let advice = format!("Bring {} back: the nodes catch up by themselves.", archive.location);
        Some(condition.advise(advice, "mainstay backup status", page))
    }

    fn standby_lost(&mut self) -> Option<Condition> {
        let primary = self.with_role(SiteRole::Primary).filter(|site| site.responded())?;
        let standby = self.with_role(SiteRole::Standby);
        let has_alarm = !self.take_kind(FactKind::NoStandby).is_empty();
        let is_separate = self.alarms.iter().any(|(_site, it)| FactKind::SeparateArchives.is(it));
        // A standby that runs has a condition for what keeps it from reporting.
        let is_explained = |site: &Site| site.leader.is_none() || site.witness_error().is_some();
        let is_explained = standby.is_some_and(|site| site.responded() && is_explained(site))
            || self.deployment.has_rejected_login();
        if is_separate || is_explained || !(has_alarm || standby.is_some_and(|it| it.is_lost)) {
            return None;
        }
        let age_ms =
            |event: &SiteHistoryEvent| self.deployment.now_ms.saturating_sub(event.time_ms);
        if let Some(standby) = standby.filter(|site| site.responded())
            && last_change(primary).is_some_and(|event| age_ms(event) < FIRST_REPORT_MS_MAX)
        {
            let headline = format!("{} has just become the standby", capitalised(&standby.label()));
            let condition = Condition::new(State::ChangingRoles, Severity::Notice, headline)
                .at(standby)
                .with("The primary has not confirmed yet that it follows.");
            let advice = "Check again in a few seconds.";
            return Some(condition.advise(advice, SITE_STATUS, "guides/sites.md"));
        }
        let age = standby.and_then(|site| Some((site.label(), site.report_age_ms?)));
        let age = age.map(|(label, ms)| {
            format!("{} last reported to the witness {} ago.", capitalised(&label), duration(ms))
        });
        let headline = format!("No standby follows {}", primary.label());
        let condition = Condition::new(State::StandbyLost, Severity::Warning, headline)
            .at(primary)
            .with_all(age)
            .with("The loss of this site would need a restore.");
        let advice = if standby.is_some_and(Site::responded) {
            "Find out why the standby, which runs, does not report to the witness."
        } else {
            "Start the nodes of the standby: it catches up by itself."
        };
        Some(condition.advise(advice, SITE_STATUS, "guides/sites.md"))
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
            ("The sites use different archives".to_owned(), "runbook/sites-without-archive.md")
        } else if closed.is_some() {
            (format!("{label} cannot prove that it is the primary"), "guides/sites.md")
        } else if has(FactKind::UnarchivedWrites) || has(FactKind::PrimaryYields) {
            ("The primary cannot use the archive".to_owned(), "runbook/sites-without-archive.md")
        } else if has(FactKind::PrimaryUnreported) {
            (
                "The witness knows nothing current of the primary".to_owned(),
                "runbook/lost-witness.md",
            )
        } else if has(FactKind::StandbyBehind) {
            ("The standby falls behind".to_owned(), "guides/sites.md")
        } else if has(FactKind::Unprotected) {
            (
                "A protection that the options ask for is not in force".to_owned(),
                "reference/sites.md",
            )
        } else if has(FactKind::WitnessGrows) {
            ("The history of the witness is not compacted".to_owned(), "guides/sites.md")
        } else {
            (format!("{label} raises an alarm"), "guides/sites.md")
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

/// What the failover to `primary` has lost, as a sentence.
pub(super) fn loss_in_failover(primary: &Site) -> Option<String> {
    Some(match last_failover(primary)?.rpo_ms? {
        0 => "No acknowledged write was lost.".to_owned(),
        rpo_ms => format!("Up to {} of acknowledged writes may be lost.", duration(rpo_ms)),
    })
}

/// The failover that made this site the primary, unless the roles have changed since.
fn last_failover(site: &Site) -> Option<&SiteHistoryEvent> {
    last_change(site).filter(|event| event.event() == SiteEventKind::Failover)
}

/// The last change of this site's role.
fn last_change(site: &Site) -> Option<&SiteHistoryEvent> {
    let changes = [
        SiteEventKind::Failover,
        SiteEventKind::Switchover,
        SiteEventKind::SwitchoverDrill,
        SiteEventKind::HandedOver,
        SiteEventKind::Deposed,
    ];
    let history = &site.status.as_ref()?.history;
    history.iter().rfind(|event| changes.contains(&event.event()))
}
