//! The cheapest command that ends an outage of a site or of its archive.
//!
//! Each cause advises its own repair, which may take long or be out of the operator's hands. So while no
//! site takes writes, the headline first names a command that ends the outage now, whatever caused it.
//! A command that may lose writes is named only after the repair.

use mainstay_api::{FailoverState, ReadOnly};

use crate::{
    condition::{Advice, Condition},
    deployment::{Deployment, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::duration,
};

const LOST_SITE: &str = "docs/runbook/lost-site.md";

/// Whether a way out loses acknowledged writes.
#[derive(Clone, Copy)]
enum Loss {
    None,
    Possible,
}

/// Adds the way out of an outage, if there is one, to the advice of the main condition.
pub(super) fn add(deployment: &Deployment, mut main: Condition) -> Condition {
    if deployment.sites.iter().any(is_open) {
        return main;
    }
    let way_out = match failover(deployment, &main) {
        Some((advice, Loss::None)) => Some((advice, Loss::None)),
        lossy => writes_without_archive(deployment).map(|advice| (advice, Loss::None)).or(lossy),
    };
    let Some((mut way_out, loss)) = way_out else { return main };
    // The advice for a lost primary is this very failover.
    if let Some(repair) = main.advice.take().filter(|_advice| main.state != State::PrimaryLost) {
        way_out.text = match loss {
            Loss::None => format!("{} To repair the cause instead: {}", way_out.text, repair.text),
            Loss::Possible => format!("{} {}", repair.text, way_out.text),
        };
        way_out.page = way_out.page.or(repair.page);
    }
    Condition { severity: Severity::Critical, advice: Some(way_out), ..main }
}

/// Whether the primary lets its permit expire, because only the standby can use the archive.
pub(super) fn primary_yields(deployment: &Deployment) -> bool {
    deployment.sites.iter().any(|site| raises(site, FactKind::PrimaryYields))
}

fn raises(site: &Site, kind: FactKind) -> bool {
    site.alarm(kind).is_some()
}

fn is_open(site: &Site) -> bool {
    matches!(site.role, SiteRole::Primary | SiteRole::Single)
        && site.leader.is_some()
        && site.read_only != Some(ReadOnly::DisasterRecovery)
}

/// A failover that the standby would accept without force, now or when the permit has expired.
fn failover(deployment: &Deployment, main: &Condition) -> Option<(Advice, Loss)> {
    let is_ready = |site: &&Site| site.role == SiteRole::Standby && site.leader.is_some();
    let standby = deployment.sites.iter().filter(is_ready).max_by_key(|site| site.epoch)?;
    let (status, label) = (standby.status.as_ref()?, standby.label());
    let (has_expired, yields) =
        (raises(standby, FactKind::PermitExpired), primary_yields(deployment));
    let loss_ms = status.loss_ms_max.filter(|_bound| has_expired || yields)?;
    let when = match (status.failover(), has_expired) {
        (FailoverState::On, _) => " That happens by itself within seconds.",
        (_, false) => " That is possible in a few seconds, when the primary's permit has expired.",
        (_, true) => "",
    };
    let (text, command, loss) = if loss_ms == 0 || yields {
        let text = format!("Fail over to {label}, which loses no acknowledged write.{when}");
        (text, "mainstay dr failover", Loss::None)
    } else if main.state == State::PrimaryLost || deployment.has_rejected_login() {
        // Bringing the primary back may be cheaper, and its advice names both ways. One that rejects
        // the caller's login still runs.
        return None;
    } else {
        let loss = duration(loss_ms);
        let text = format!("A failover to {label} loses the last {loss} of writes at most.{when}");
        (text, "mainstay dr failover --dry-run", Loss::Possible)
    };
    Some((
        Advice { text, command: Some(command.to_owned()), page: Some(LOST_SITE.to_owned()) },
        loss,
    ))
}

/// A primary that can prove its role refuses writes only because its rules make them wait for the
/// archive.
fn writes_without_archive(deployment: &Deployment) -> Option<Advice> {
    deployment.archive.as_ref()?.error.as_ref()?;
    let can_prove_role =
        |site: &Site| site.status.as_ref().is_some_and(|it| it.permit_ms != Some(0));
    let is_held_up = |site: &Site| {
        site.is_closed_primary() && can_prove_role(site) && !raises(site, FactKind::Forked)
    };
    deployment.sites.iter().any(is_held_up).then(|| Advice {
        text: "To take writes now, let them go on without the archive. They are not backed up until it \
               is back; set archive_ack to its earlier value then."
            .to_owned(),
        command: Some("mainstay dr pair set archive_ack=before".to_owned()),
        page: None,
    })
}
