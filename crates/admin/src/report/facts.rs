//! The facts that a node states. Those about requests come from `service`, those of a site from
//! `site_status`, and all others are found here.

use std::time::Duration;

use mainstay_api::{
    BreakerState, CertificateReport, CircuitBreaker, Drill, DrillPoint, ErrorBudget, Fact, Urgency,
};
use mainstay_consensus::{Cluster, Status};
use mainstay_diagnosis::{FactKind, NodeHealth, text::duration, thresholds::CERTIFICATE_ALERT_MS};
use mainstay_kv::{RecordedLoss, Store};
use mainstay_repair::ONLY_COPY;
use mainstay_replica::damage::{Damage, LostWrites};
use mainstay_world::{TaskReport, wall_clock_ms};

use super::{archive_status, site_status};
use crate::node::Node;

/// For how long a member that was allowed to leave for a repair is expected back.
const REPAIR_ABSENCE: Duration = Duration::from_secs(60);

/// History is no concern in a store below this size and below a tenth of its quota, or with fewer
/// old versions than these, in all and for each key.
const SMALL_STORE_BYTES: u64 = 64 * 1024 * 1024;
const OLD_VERSIONS_MIN: u64 = 1_000;
const OLD_VERSIONS_PER_KEY_MIN: u64 = 3;

/// The health of a node, from the facts that fail a check. They name no key and no member, because
/// probes need no user.
pub fn health(node: &Node) -> NodeHealth {
    let alarms = node.sites.as_ref().map(|sites| site_status::with_alarms(sites).1);
    NodeHealth::of(of_checks(node, alarms.unwrap_or_default()))
}

fn of_checks(node: &Node, site_alarms: Vec<Fact>) -> Vec<Fact> {
    let mut facts = node.etcd.facts();
    let archive = node.archiver().and_then(archive_status::problem);
    facts.extend(archive.map(|why| FactKind::ArchiveFailing.fact(why)));
    facts.extend(site_alarms);
    facts.extend(node.reliability.tasks.reports().iter().filter_map(of_task));
    facts
}

/// All facts of a node.
pub(super) fn all(node: &Node, site_alarms: Vec<Fact>) -> Vec<Fact> {
    let (reliability, status) = (&node.reliability, node.cluster.status());
    let mut facts = of_checks(node, site_alarms);
    facts.extend(of_members(node, &status));
    facts.extend(of_links(&node.cluster, &status));
    facts.extend(node.repairs.is_only_copy().then(|| FactKind::OnlyCopy.fact(ONLY_COPY)));
    // All members have the same history, so the leader speaks for them.
    if status.leader == Some(status.node_id) {
        facts.extend(node.replica.read(of_history));
    }
    facts.extend(of_certificates(&(node.certificates)(), wall_clock_ms()));
    facts.extend(of_drills(&reliability.drills.newest(2)));
    let damage =
        node.jobs.latest_verification().and_then(|found| found.problems.into_iter().next());
    facts.extend(damage.map(|problem| FactKind::VerificationFailed.fact(problem)));
    facts.extend(reliability.error_budgets().iter().filter_map(of_budget));
    facts.extend(reliability.breakers().iter().filter_map(of_breaker));
    facts
}

fn of_members(node: &Node, status: &Status) -> impl Iterator<Item = Fact> {
    let Node { replica, cluster, repairs, .. } = node;
    let own = cluster.own_record().peer_address;
    let stored = status.members.get(&status.node_id).map(|member| &member.record);
    // Peer URLs that were set through etcd's API stay in force by design.
    let stored = stored.filter(|stored| stored.former_address != own);
    let moved = stored.filter(|it| it.peer_address != own && !status.has_quorum).map(|stored| {
        let stored = &stored.peer_address;
        let detail =
            format!("it runs at the peer address {own}, and its cluster knows it at {stored}");
        FactKind::PeerAddressChanged.fact(detail)
    });
    let founders = cluster.link_problems().missing_founders.into_iter();
    let founders = founders.map(|it| FactKind::FounderMissing.fact(it.peer_address).about(it.name));
    let away = repairs.members_leaving(REPAIR_ABSENCE).into_iter().map(|id| {
        FactKind::AwayForRepair
            .fact(format!("node {id} may leave for a repair"))
            .about(id.to_string())
    });
    // A loss is reported until the member that has the writes was removed or replaced.
    let losses = replica.read(|store| store.losses().to_vec()).into_iter().filter_map(|loss| {
        let RecordedLoss { member, first_revision, last_revision } = loss;
        let lost = LostWrites { shared_index: None, first_revision, last_revision };
        let name = &status.members.get(&member)?.record.name;
        Some(FactKind::LostWrites.fact(Damage::LostWrites(lost).to_string()).about(name))
    });
    let losses: Vec<Fact> = losses.collect();
    moved.into_iter().chain(founders).chain(away).chain(losses)
}

/// The facts about this node's links to other members, each with the member's name as its subject.
fn of_links(cluster: &Cluster, status: &Status) -> Vec<Fact> {
    let members = &status.members;
    let problems = cluster.link_problems();
    let failing = problems.replication_failures.into_iter().filter_map(|failure| {
        let name = &members.get(&failure.member)?.record.name;
        Some(FactKind::ReplicationFailing.fact(failure.to_string()).about(name))
    });
    let former = problems.former_addresses_in_use.into_iter().filter_map(|(id, former)| {
        let record = &members.get(&id)?.record;
        let (name, recorded) = (&record.name, &record.peer_address);
        let detail =
            format!("it still reaches {name} at {former}, because {name} does not respond at its recorded peer address {recorded}");
        Some(FactKind::FormerAddressInUse.fact(detail).about(name))
    });
    failing.chain(former).collect()
}

/// The fact of a store that consists mostly of history which nothing compacts.
fn of_history(store: &Store) -> Option<Fact> {
    let (settings, space, keys) = (store.settings(), store.space(), store.key_count());
    // A client that compacts regularly, as Kubernetes does, soon has removed most revisions.
    let is_compacted = settings.compaction_revisions > 0
        || settings.compaction_age_ms > 0
        || store.compact_revision() > store.revision() / 2;
    let old = store.version_count().saturating_sub(keys);
    let is_large = space.bytes >= SMALL_STORE_BYTES.min(space.quota_bytes / 10)
        && old >= OLD_VERSIONS_MIN.max(keys.saturating_mul(OLD_VERSIONS_PER_KEY_MIN));
    (is_large && !is_compacted).then(|| {
        FactKind::HistoryGrows.fact(format!(
            "history grows without compaction: {old} of {} versions are old, and the store uses {} \
             MiB of its quota of {} MiB",
            store.version_count(),
            space.bytes >> 20,
            space.quota_bytes >> 20
        ))
    })
}

/// The fact of the certificate that expires first, if that is soon.
fn of_certificates(certificates: &[CertificateReport], now_ms: u64) -> Option<Fact> {
    let first = certificates.iter().min_by_key(|certificate| certificate.expires_at_ms)?;
    let when = match first.expires_at_ms.saturating_sub(now_ms) {
        0 => "has expired".to_owned(),
        CERTIFICATE_ALERT_MS.. => return None,
        left_ms => format!("expires in {}", duration(left_ms)),
    };
    let (listener, name) = (&first.listener, first.name.as_deref().unwrap_or("no name"));
    let summary = format!(
        "the certificate for {listener}s {when} ({}); replace it in its file, which needs no \
         restart; see docs/runbook/certificates.md",
        name.escape_debug()
    );
    Some(FactKind::CertificateExpires.fact(summary))
}

fn of_task(report: &TaskReport) -> Option<Fact> {
    let failure = report.failing?;
    let effect = if failure.is_critical {
        ", so the node ends".to_owned()
    } else {
        format!(" and is restarted (failures: {})", report.failures)
    };
    let detail = format!("{failure}{effect}; the log has the cause");
    Some(FactKind::TaskFailed.fact(detail).about(report.name))
}

/// A drill restores the newest point, and then a random one if there is one.
fn of_drills(newest_first: &[Drill]) -> Option<Fact> {
    let latest =
        newest_first.split_inclusive(|drill| drill.point() == DrillPoint::Newest).next()?;
    let error = latest.iter().find_map(|drill| drill.error.as_ref())?;
    let summary = format!("the latest restore drill failed: {error}; see mainstay backup drills");
    Some(FactKind::DrillFailed.fact(summary))
}

fn of_budget(budget: &ErrorBudget) -> Option<Fact> {
    (budget.alert() == Some(Urgency::Page)).then(|| {
        let ErrorBudget { name, objective_percent, .. } = budget;
        let summary = format!(
            "the {name} objective of {objective_percent} % is being missed at a rate that spends \
             the budget of 30 days in 5 days or less; see mainstay reliability"
        );
        FactKind::BudgetBurning.fact(summary).about(name)
    })
}

fn of_breaker(breaker: &CircuitBreaker) -> Option<Fact> {
    breaker.open_for_ms?;
    let error =
        breaker.last_error.as_deref().filter(|_error| breaker.state() != BreakerState::ForcedOpen);
    let why = error.unwrap_or("an operator holds the circuit breaker open");
    let summary = format!("calls to {} are suspended: {why}", breaker.target);
    Some(FactKind::BreakerOpen.fact(summary).about(&breaker.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_that_expires_first_is_an_alert_in_its_last_two_weeks() {
        let expiring = |expires_at_ms| CertificateReport {
            listener: "peer".to_owned(),
            name: None,
            expires_at_ms,
        };
        let certificates = [expiring(9 * CERTIFICATE_ALERT_MS), expiring(CERTIFICATE_ALERT_MS)];
        let fires = |now_ms| of_certificates(&certificates, now_ms).is_some();
        assert_eq!([0, 1, 2 * CERTIFICATE_ALERT_MS].map(fires), [false, true, true]);
        assert!(of_certificates(&[], 0).is_none());
    }

    #[test]
    fn a_drill_has_failed_if_either_of_its_restores_has() {
        let good = |point: &str| Drill { point: point.to_owned(), ..Drill::default() };
        let bad = |point| Drill { error: Some("damaged".to_owned()), ..good(point) };
        assert!(of_drills(&[]).is_none());
        assert!(of_drills(&[good("random"), bad("newest")]).is_some());
        assert!(of_drills(&[bad("random"), good("newest")]).is_some());
        assert!(of_drills(&[good("newest"), bad("random")]).is_none(), "that was the one before");
    }
}
