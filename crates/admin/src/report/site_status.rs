//! The state of the site for the API, health checks, metrics and the console.

use std::time::Duration;

use mainstay_api::{
    Fact, FailoverState, OtherSite, SiteHistoryEvent, SiteRole, SiteStatus, WitnessStatus,
};
use mainstay_consensus::Role;
use mainstay_diagnosis::{FactKind, alarms, text::list};
use mainstay_disaster_recovery::{Phase, SiteObservations, Sites, WitnessState, unmet_protections};
use mainstay_kv::{ArchiveAck, FailoverMode, SiteEvent, SiteEventKind, Store};
use mainstay_replica::write_gate::{ARCHIVE_LAG_MAX, PendingWriteAck, WriteGateState};
use mainstay_world::{Instant, planted, wall_clock_ms, whole_ms};

/// The targets for the time without a primary, in milliseconds.
const SWITCHOVER_MS_MAX: u64 = 2_000;
const FAILOVER_MS_MAX: u64 = 30_000;

/// A site whose last report or whose state is older than this raises an alarm, in milliseconds.
const SILENCE_MS_MAX: u64 = 30_000;

/// A failed call to the archive that is retried with success within this time holds up no client.
const ARCHIVE_RETRY_MAX: Duration = Duration::from_millis(500);

/// A call to the archive that has not returned after this time counts as failing.
const ARCHIVE_CALL_MAX: Duration = Duration::from_secs(3);

/// The alarm of a standby whose primary has left the pair.
const PAIR_LEFT: &str = "the primary has left the pair, so this site will not take over; stop it, or \
    form a pair again with mainstay dr pair move-witness URLS";

/// The site as this node sees it.
pub(crate) fn of(sites: &Sites) -> SiteStatus {
    with_alarms(sites).0
}

/// The same, and its alarms as facts.
pub(super) fn with_alarms(sites: &Sites) -> (SiteStatus, Vec<Fact>) {
    let replica = sites.replica();
    let findings = sites.observations();
    let (own, site, gate) = (sites.cluster().status(), replica.site(), replica.gate());
    let is_primary = gate.rules().is_primary(&site);
    let role = match sites.phase() {
        // A restored cluster with `standby_of` keeps its data, like a fenced one.
        Phase::Joining if replica.read(Store::revision) > 1 => SiteRole::Fenced,
        Phase::Fenced if findings.fenced_by.is_some() => SiteRole::Fenced,
        Phase::Fenced | Phase::Deposed if findings.displaced.is_some() => SiteRole::Fenced,
        Phase::Fenced | Phase::Primary => SiteRole::Primary,
        Phase::Draining(_) | Phase::HandingOver(_) | Phase::Deposed => SiteRole::Closed,
        Phase::TakingOver(_) | Phase::Replacing => SiteRole::TakingOver,
        Phase::Standby => SiteRole::Standby,
        Phase::Joining | Phase::Filling { .. } => SiteRole::Filling,
    };
    let rules = &gate.pair().rules;
    let failover = match rules.failover_in_force() {
        FailoverMode::On if findings.witness.paused_until_ms.is_some() => FailoverState::Paused,
        FailoverMode::On => FailoverState::On,
        FailoverMode::Observe => FailoverState::Observe,
        FailoverMode::Off => FailoverState::Off,
    };
    let (gate_state, archive) = (gate.facts(site.chain.epoch), sites.archiver().status());
    let permit = gate_state.permit_until.map_or(Duration::ZERO, |it| it.since(Instant::now()));
    let permit_ms = (is_primary && gate.rules().has_witness).then(|| whole_ms(permit));
    // Both sites count the epochs of their chains, whatever those of their clusters are.
    let epoch = if site.chain.id == 0 { own.epoch } else { site.chain.epoch };
    let open = sites.cluster().site_takes_writes();
    let mut status = SiteStatus {
        site: sites.name(),
        cluster_id: own.cluster_id,
        pair_id: Some(sites.cluster().history_id()).filter(|id| *id != 0),
        role: role.to_string(),
        epoch,
        revision: replica.read(Store::revision),
        open,
        leads: own.leader == Some(own.node_id),
        lacks_quorum: !own.has_quorum,
        failover: failover.to_string(),
        permit_ms,
        permit_ttl_ms: gate.rules().permit_ttl.map(whole_ms),
        lag_ms: sites.log().staleness_across_sites().filter(|_lag| !is_primary).map(whole_ms),
        loss_ms_max: sites.loss_ms_max(),
        other: other_site(&findings.witness, own.cluster_id, epoch, is_primary),
        other_endpoints: findings.other_endpoints.clone(),
        witness: gate.rules().has_witness.then(|| WitnessStatus {
            cluster_id: findings.witness.cluster_id,
            readable: findings.is_witness_readable(),
            voters: findings.witness_voters.clone(),
        }),
        needs_archive: gate.rules().ack != ArchiveAck::Before || permit_ms == Some(0),
        waits_for_archive: open && waits_for_archive(sites, &gate_state, archive.error.is_some()),
        alarms: Vec::new(),
        history: site.history.iter().map(event).collect(),
    };
    // A fork or a fence explains every other alarm.
    let is_forked = is_primary && gate_state.is_forked;
    let held_up = archive.error.filter(|_why| status.waits_for_archive);
    let held_up = held_up.map(|why| format!("writes wait for the archive: {why}"));
    let facts = match (&role, archive.alarm.or(held_up)) {
        (SiteRole::Fenced, _) => {
            findings.error.into_iter().map(|it| FactKind::SiteError.fact(it)).collect()
        }
        (_role, Some(fork)) if is_forked => vec![FactKind::Forked.fact(fork)],
        (_role, archive) => {
            let mut facts = alarms(&status, findings, is_primary);
            if role == SiteRole::Standby && sites.lacks_report() {
                facts.push(FactKind::PrimaryUnreported.fact(alarms::PRIMARY_UNREPORTED));
            }
            if role == SiteRole::Standby && rules.has_left {
                facts.push(FactKind::Unprotected.fact(PAIR_LEFT));
            }
            if is_primary && gate.stored_pair().is_some() {
                facts.extend(unprotected(&unmet_protections(
                    rules,
                    &sites.cluster().voter_options(),
                )));
            }
            facts.extend(archive.map(|why| FactKind::Unarchived.fact(why)));
            facts
        }
    };
    status.alarms = facts.iter().map(|fact| fact.detail.clone()).collect();
    planted!(
        sites.buggify(),
        IgnoreOtherSite,
        (status.other, status.other_endpoints) = (None, Vec::new())
    );
    (status, facts)
}

/// Whether this node leads, and could acknowledge a new write only after archiving it, which makes no
/// progress.
fn waits_for_archive(sites: &Sites, gate: &WriteGateState, has_failed: bool) -> bool {
    let (raft, now) = (sites.log().raft_position(), Instant::now());
    let unarchived = PendingWriteAck { term: raft.term, sequence: u64::MAX, is_barrier: false };
    let patience = if has_failed { ARCHIVE_RETRY_MAX } else { ARCHIVE_CALL_MAX };
    raft.role == Role::Leader
        && gate.stalled_since.is_some_and(|since| now.since(since) >= patience)
        && !sites.replica().gate().rules().may_acknowledge(gate, unarchived, now)
}

/// The other site's last report. A site that takes itself for the primary learns from it that it is
/// being replaced, even while it has no quorum.
fn other_site(
    witness: &WitnessState,
    own_cluster_id: u64,
    epoch: u64,
    is_primary: bool,
) -> Option<OtherSite> {
    let (report, role) = if let Some(successor) = witness.successor_of(epoch) {
        (successor, SiteRole::Primary)
    } else if let Some(claim) = witness.claim_after(epoch) {
        (claim, SiteRole::TakingOver)
    } else if is_primary {
        // A standby counts from when the primary has looked for its proof.
        witness.shares_store()?;
        (witness.standby.as_ref()?, SiteRole::Standby)
    } else {
        (witness.primary.as_ref()?, SiteRole::Primary)
    };
    (report.cluster_id != own_cluster_id).then(|| OtherSite {
        site: report.site.clone(),
        cluster_id: report.cluster_id,
        endpoint: report.endpoint.clone(),
        revision: report.revision,
        age_ms: wall_clock_ms().saturating_sub(report.wall_ms),
        role: Some(role.to_string()),
        open: report.is_open,
    })
}

/// The alarm for protections that all voters ask for, and that are not in force.
fn unprotected(unmet: &[String]) -> Option<Fact> {
    let remedy = match unmet.iter().find_map(|rule| rule.strip_prefix("witness=")) {
        Some(urls) => format!("move-witness {urls}"),
        None => format!("set {}", unmet.join(" ")),
    };
    let text = format!(
        "all voters of the primary have the options {}, and the rules in force protect less; run \
         mainstay dr pair {remedy}, or change the options",
        unmet.join(" ")
    );
    (!unmet.is_empty()).then(|| FactKind::Unprotected.fact(text))
}

fn alarms(status: &SiteStatus, findings: SiteObservations, is_primary: bool) -> Vec<Fact> {
    let SiteObservations {
        witness,
        witness_error,
        error: trouble,
        doubts_store,
        compaction_error,
        ..
    } = findings;
    let is_known = witness_error.is_none() && witness.primary.is_some();
    let primary = witness.primary.clone().unwrap_or_default();
    let is_silent = status.other.as_ref().is_none_or(|other| other.age_ms > SILENCE_MS_MAX);
    let alarms = [
        (is_primary && !status.open, FactKind::RoleUnproven, alarms::ROLE_UNPROVEN),
        (status.open && status.permit_ms == Some(0), FactKind::NoPermit, alarms::NO_PERMIT),
        (is_known && primary.yields, FactKind::PrimaryYields, alarms::PRIMARY_YIELDS),
        (
            is_known && (witness.shares_store() == Some(false) || doubts_store && !is_primary),
            FactKind::SeparateArchives,
            alarms::SEPARATE_ARCHIVES,
        ),
        (
            is_known && primary.loss_ms_max.is_none(),
            FactKind::UnarchivedWrites,
            alarms::UNARCHIVED_WRITES,
        ),
        (is_known && is_primary && is_silent, FactKind::NoStandby, alarms::NO_STANDBY),
        (
            is_known && !is_primary && witness.permit.is_none(),
            FactKind::PermitExpired,
            alarms::PERMIT_EXPIRED,
        ),
        (
            is_known && !is_silent && status.lag_ms > Some(SILENCE_MS_MAX),
            FactKind::StandbyBehind,
            alarms::STANDBY_BEHIND,
        ),
    ];
    let raised = alarms.into_iter().filter(|(is_raised, ..)| *is_raised);
    let errors = [
        (FactKind::SiteError, trouble),
        (FactKind::WitnessAway, witness_error),
        (FactKind::WitnessDegraded, status.witness.as_ref().and_then(lost_voters)),
        (FactKind::WitnessGrows, compaction_error),
    ];
    let errors = errors.into_iter().filter_map(|(kind, error)| Some(kind.fact(error?)));
    errors.chain(raised.map(|(_is_raised, kind, text)| kind.fact(text))).collect()
}

/// The alarm of a witness that works without some of its voters.
fn lost_voters(witness: &WitnessStatus) -> Option<String> {
    let lost = witness.voters.iter().filter(|voter| witness.readable && !voter.healthy);
    let names = list(lost.map(|voter| voter.name.as_str()));
    (!names.is_empty()).then(|| format!("the witness works without {names}; see mainstay status"))
}

fn event(event: &SiteEvent) -> SiteHistoryEvent {
    let &SiteEvent { wall_ms, kind, epoch, revision, rto_ms, rpo_ms, ref detail } = event;
    let is_planned = matches!(kind, SiteEventKind::Switchover | SiteEventKind::SwitchoverDrill);
    let rto_ms_max = if is_planned { SWITCHOVER_MS_MAX } else { FAILOVER_MS_MAX };
    let is_within = rto_ms <= Some(rto_ms_max) && rpo_ms <= Some(whole_ms(ARCHIVE_LAG_MAX));
    // Only the site that takes over measures the pause, and only after its first write.
    let is_measured = rto_ms.is_some() || kind == SiteEventKind::Deposed && rpo_ms.is_some();
    SiteHistoryEvent {
        time_ms: wall_ms,
        event: kind.as_str().to_owned(),
        epoch,
        revision,
        rto_ms,
        rpo_ms,
        within_targets: (is_measured || !is_within).then_some(is_within),
        detail: detail.clone(),
    }
}
