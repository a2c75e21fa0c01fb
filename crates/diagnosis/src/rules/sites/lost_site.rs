//! The rules about a lost primary, the failover that follows, and a lost standby.

use mainstay_api::{FailoverState, SiteEventKind, SiteHistoryEvent};

use super::{SITE_STATUS, SiteRules};
use crate::{
    condition::Condition,
    deployment::{REPORT_LATE_MS, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::{self, capitalised, duration},
};

/// For how long a failover is reported although a standby follows again.
pub(crate) const FAILOVER_SHOWN_MS: u64 = 10 * 60 * 1_000;

/// The time after a change of roles within which the new primary counts its standby.
const FIRST_REPORT_MS_MAX: u64 = 10_000;

impl SiteRules<'_> {
    pub(super) fn primary_lost(&mut self) -> Option<Condition> {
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

    pub(super) fn failed_over(&mut self) -> Option<Condition> {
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

    pub(super) fn standby_lost(&mut self) -> Option<Condition> {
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
            return Some(condition.advise(advice, SITE_STATUS, "operate/second-site.md"));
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
        Some(condition.advise(advice, SITE_STATUS, "operate/second-site.md"))
    }
}

/// What the failover to `primary` has lost, as a sentence.
pub(crate) fn loss_in_failover(primary: &Site) -> Option<String> {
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
