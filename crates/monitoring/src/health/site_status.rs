//! The state of the site for the API, health checks, metrics and the console.

use std::time::Duration;

use mainstay_api::{OtherSite, SiteHistoryEvent, SiteStatus};
use mainstay_consensus::ARCHIVE_LAG_MAX;
use mainstay_diagnosis::alarms;
use mainstay_disaster_recovery::{FailoverMode, SiteObservations, Sites};
use mainstay_kv::{SiteEvent, SiteEventKind, SiteRole, Store};
use mainstay_world::{Instant, wall_clock_ms, whole_ms};

/// The targets for the time without a primary, in milliseconds.
const SWITCHOVER_MS_MAX: u64 = 2_000;
const FAILOVER_MS_MAX: u64 = 30_000;

/// A site whose last report or whose state is older than this raises an alarm, in milliseconds.
const SILENCE_MS_MAX: u64 = 30_000;

/// The site as this node sees it.
pub fn of(sites: &Sites) -> SiteStatus {
    let (consensus, findings) = (sites.consensus(), sites.observations());
    let (own, site, gate) = (consensus.status(), consensus.site(), consensus.gate());
    let is_primary = gate.rules().is_primary(&site);
    // A restored cluster with `standby_of` keeps its data, like a fenced one.
    let has_own_data = !is_primary && consensus.read(Store::revision) > 1;
    let role = match site.role {
        SiteRole::Primary
            if site.chain.id == 0 && (findings.fenced_by.is_some() || has_own_data) =>
        {
            "fenced"
        }
        SiteRole::Primary if is_primary => "primary",
        SiteRole::Closed(_) if site.takeover.is_some() => "taking_over",
        SiteRole::Closed(_) => "closed",
        SiteRole::Standby if site.takeover.is_some() => "taking_over",
        SiteRole::Standby => "standby",
        SiteRole::Primary | SiteRole::Filling => "filling",
    };
    let failover = match sites.failover_mode() {
        FailoverMode::Off => "off",
        FailoverMode::Observe => "observe",
        FailoverMode::On => "on",
    };
    let until = gate.facts(site.chain.epoch).permit_until;
    let permit = until.map_or(Duration::ZERO, |until| until.since(Instant::now()));
    let other = if is_primary { &findings.witness.standby } else { &findings.witness.primary };
    // A standby counts from when the primary has looked for its proof.
    let is_checked = !is_primary || findings.witness.shares_store().is_some();
    let other = other.as_ref().filter(|other| other.cluster_id != own.cluster_id && is_checked);
    let mut status = SiteStatus {
        site: consensus.own_record().site,
        cluster_id: own.cluster_id,
        role: role.to_owned(),
        epoch: own.epoch.max(site.chain.epoch),
        revision: consensus.read(Store::revision),
        open: consensus.is_site_open(),
        leads: own.leader == Some(own.node_id),
        failover: failover.to_owned(),
        permit_ms: (is_primary && gate.rules().has_witness).then(|| whole_ms(permit)),
        lag_ms: consensus.staleness_across_sites().filter(|_lag| !is_primary).map(whole_ms),
        loss_ms_max: sites.loss_ms_max(),
        other: other.map(|other| OtherSite {
            site: other.site.clone(),
            cluster_id: other.cluster_id,
            endpoint: other.endpoint.clone(),
            revision: other.revision,
            age_ms: wall_clock_ms().saturating_sub(other.wall_ms),
        }),
        alarms: Vec::new(),
        history: site.history.iter().map(event).collect(),
    };
    // A fork or a fence explains every other alarm.
    let is_forked = is_primary && gate.facts(site.chain.epoch).is_forked;
    status.alarms = match (role, sites.archiver().status().alarm) {
        ("fenced", _archive) => findings.error.into_iter().collect(),
        (_role, Some(fork)) if is_forked => vec![fork],
        (_role, archive) => {
            alarms(&status, findings, is_primary).into_iter().chain(archive).collect()
        }
    };
    status
}

fn alarms(status: &SiteStatus, findings: SiteObservations, is_primary: bool) -> Vec<String> {
    let SiteObservations { witness, witness_error, error: trouble, doubts_store, .. } = findings;
    let is_known = witness_error.is_none() && witness.primary.is_some();
    let primary = witness.primary.clone().unwrap_or_default();
    let is_silent = status.other.as_ref().is_none_or(|other| other.age_ms > SILENCE_MS_MAX);
    let alarms = [
        (is_primary && !status.open, alarms::ROLE_UNPROVEN),
        (status.open && status.permit_ms == Some(0), alarms::NO_PERMIT),
        (is_known && primary.yields, alarms::PRIMARY_YIELDS),
        (
            is_known && (witness.shares_store() == Some(false) || doubts_store && !is_primary),
            alarms::SEPARATE_ARCHIVES,
        ),
        (is_known && primary.loss_ms_max.is_none(), alarms::UNARCHIVED_WRITES),
        (is_known && is_primary && is_silent, alarms::NO_STANDBY),
        (is_known && !is_primary && witness.permit.is_none(), alarms::PERMIT_EXPIRED),
        (is_known && !is_silent && status.lag_ms > Some(SILENCE_MS_MAX), alarms::STANDBY_BEHIND),
    ];
    let raised = alarms.into_iter().filter(|(is_raised, _text)| *is_raised);
    trouble
        .into_iter()
        .chain(witness_error)
        .chain(raised.map(|(_is_raised, text)| text.to_owned()))
        .collect()
}

fn event(event: &SiteEvent) -> SiteHistoryEvent {
    let &SiteEvent { wall_ms, kind, epoch, revision, rto_ms, rpo_ms, ref detail } = event;
    let is_planned = matches!(kind, SiteEventKind::Switchover | SiteEventKind::SwitchoverDrill);
    let rto_ms_max = if is_planned { SWITCHOVER_MS_MAX } else { FAILOVER_MS_MAX };
    let is_within = rto_ms <= Some(rto_ms_max) && rpo_ms <= Some(whole_ms(ARCHIVE_LAG_MAX));
    SiteHistoryEvent {
        time_ms: wall_ms,
        event: kind.as_str().to_owned(),
        epoch,
        revision,
        rto_ms,
        rpo_ms,
        within_targets: rto_ms.or(rpo_ms).map(|_measured| is_within),
        detail: detail.clone(),
    }
}
