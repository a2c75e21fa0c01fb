//! The rules about a witness that cannot be used, or has lost voters.

use super::{SiteRules, reported};
use crate::{
    condition::Condition,
    deployment::{Deployment, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::{self, capitalised},
};

fn names_of_lost_voters(deployment: &Deployment) -> String {
    let lost = deployment.witness_voters().iter().filter(|voter| !voter.healthy);
    text::list(lost.map(|voter| voter.name.as_str()))
}

impl SiteRules<'_> {
    pub(super) fn witness_away(&mut self) -> Option<Condition> {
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

    pub(super) fn witness_degraded(&mut self) -> Option<Condition> {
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
}
