//! The rule about an archive that fails.

use super::SiteRules;
use crate::{
    condition::Condition,
    deployment::{Site, SiteRole},
    rules::{way_out::primary_yields, writes::has_writer},
    state::{Severity, State},
};

/// Writes that have waited this long for the archive are in danger.
const ARCHIVE_LAG_MS_CRITICAL: f64 = 60_000.0;

impl SiteRules<'_> {
    pub(super) fn archive_away(&mut self) -> Option<Condition> {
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
                "New writes are not archived; the nodes keep their log for that meanwhile."
            });
        if sites.iter().any(|site| site.role != SiteRole::Single) {
            condition = condition.with(if primary_yields(self.deployment) {
                "The standby can use the archive, and has every acknowledged write."
            } else if !has_writer(self.deployment) {
                "The sites cannot change roles without the archive."
            } else {
                "The standby falls behind; do not force a failover."
            });
        }
        let advice = format!("Bring {} back: the nodes catch up by themselves.", archive.location);
        Some(condition.advise(advice, "mainstay backup status", "runbook/archive-unreachable.md"))
    }
}
