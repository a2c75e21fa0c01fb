//! The checks behind health and readiness, by our names and etcd's.

pub mod archive_status;
pub mod integrity_status;
pub mod site_status;

use http::StatusCode;
use mainstay_api::HealthCheck;
use mainstay_consensus::{Damage, ReadOnlyReason, Role, Status};
use mainstay_disaster_recovery::Sites;
use mainstay_service::Service;
use mainstay_world::TaskReport;

use crate::reliability_state::Reliability;

/// The number of checks.
const CHECK_COUNT: usize = 10;

/// etcd's names of our checks. `storage` covers damage and disputes, too.
const ETCD_NAMES: [(&str, &str); 5] = [
    ("serializable_read", "member"),
    ("linearizable_read", "leader"),
    ("data_corruption", "storage"),
    ("NOSPACE", "quota"),
    ("CORRUPT", "storage"),
];

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HealthCheckResult {
    name: &'static str,
    ok: bool,
    detail: String,
    /// Whether the node is not ready if the check fails.
    needed_to_be_ready: bool,
    /// Whether writes fail if the check fails.
    needed_to_write: bool,
}

/// The inputs of the checks beyond the [`Status`] of consensus.
#[derive(Debug, Clone, Default)]
struct HealthCheckInputs {
    quota_reached: bool,
    operator: bool,
    failure: Option<String>,
    damage: Vec<Damage>,
    stopping: bool,
    /// The background tasks that have failed lately.
    tasks: Option<String>,
    /// What is wrong with the archive.
    archive: Option<String>,
    /// The first alarm of the site.
    site: Option<String>,
    site_closed: bool,
}

/// The health of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeHealth {
    checks: Vec<HealthCheckResult>,
    /// A check that only probes for etcd request; here, learners serve every call.
    voter: HealthCheckResult,
    /// A check that only load balancers in front of two sites request.
    primary: HealthCheckResult,
    serves: bool,
    site_closed: bool,
}

impl NodeHealth {
    /// Runs all checks; `stopping` says that the node is shutting down.
    pub fn check(
        service: &Service,
        reliability: &Reliability,
        sites: Option<&Sites>,
        stopping: bool,
    ) -> Self {
        let conditions = service.write_conditions();
        Self::evaluate(
            &service.public_status(),
            &HealthCheckInputs {
                quota_reached: conditions.is_full,
                operator: conditions.is_read_only || conditions.is_importing,
                failure: service.storage_failure(),
                damage: service.damage(),
                stopping,
                tasks: failing_tasks(&reliability.tasks.reports()),
                archive: sites.map(Sites::archiver).and_then(archive_status::problem),
                site: sites.and_then(|sites| site_status::of(sites).alarms.into_iter().next()),
                site_closed: !conditions.is_site_open,
            },
        )
    }

    fn evaluate(status: &Status, inputs: &HealthCheckInputs) -> Self {
        let HealthCheckInputs {
            quota_reached,
            operator,
            failure,
            stopping,
            damage,
            tasks,
            archive,
            site,
            site_closed,
        } = inputs;
        let check =
            |name, ok: bool, detail: &str, needed_to_be_ready, needed_to_write| HealthCheckResult {
                name,
                ok,
                detail: if ok { String::new() } else { detail.to_owned() },
                needed_to_be_ready,
                needed_to_write,
            };
        let member = status.role != Role::Outsider && status.cluster_id != 0;
        let trouble =
            status.unavailable_reason.as_deref().unwrap_or("this node is not in a cluster yet");
        let is = |reason| status.read_only == Some(reason);
        let quorum = status.leader.is_some() && status.has_quorum;
        let is_disk_reserved = is(ReadOnlyReason::DiskReserve);
        let checks: [HealthCheckResult; CHECK_COUNT] = [
            check("member", member, trouble, true, true),
            check(
                "leader",
                quorum,
                status.unavailable_reason.as_deref().unwrap_or("there is no leader with a quorum"),
                true,
                true,
            ),
            storage(status.read_only, failure.as_deref(), damage),
            check(
                "disk",
                !is_disk_reserved && !status.disk_nearly_full,
                if is_disk_reserved {
                    "the disks of too many nodes are nearly full: delete what is not needed, then \
                     compact, or make room on them"
                } else {
                    "the disk of this node is nearly full: make room on it; writes go on through \
                     the others"
                },
                false,
                is_disk_reserved,
            ),
            check(
                "quota",
                !quota_reached && !is(ReadOnlyReason::Quota),
                "the store is at its quota: delete what is not needed, then compact, or raise \
                 quota_bytes",
                false,
                true,
            ),
            check(
                "operator",
                !operator,
                "an operator made the cluster read-only, which mainstay read-only off ends, or an \
                 import is filling it",
                false,
                true,
            ),
            check("tasks", tasks.is_none(), tasks.as_deref().unwrap_or_default(), false, false),
            check(
                "archive",
                archive.is_none(),
                archive.as_deref().unwrap_or_default(),
                false,
                false,
            ),
            check("site", site.is_none(), site.as_deref().unwrap_or_default(), false, false),
            check("running", !stopping, "this node is shutting down", true, true),
        ];
        let voter = status.role != Role::Learner;
        let voter = check("non_learner", voter, "this node has no vote yet", true, false);
        let closed = ReadOnlyReason::DisasterRecovery.why();
        let primary = check("primary", !site_closed && quorum && !stopping, closed, true, true);
        Self {
            checks: checks.into(),
            voter,
            primary,
            site_closed: *site_closed,
            serves: member && !stopping && !damage.iter().any(Damage::affects_store),
        }
    }

    /// Removes checks by name; unknown names are ignored.
    pub fn without<'a>(mut self, names: impl Iterator<Item = &'a str>) -> Self {
        for name in names {
            self.checks.retain(|check| !check.has_name(name));
        }
        self
    }

    /// Keeps only the check with this name.
    pub fn only(mut self, name: &str) -> Option<Self> {
        self.checks.extend([self.voter.clone(), self.primary.clone()]);
        self.checks.retain(|check| check.has_name(name));
        for check in &mut self.checks {
            check.needed_to_be_ready = true;
        }
        (!self.checks.is_empty()).then_some(self)
    }

    /// The failed checks that make the node not ready.
    fn not_ready(&self) -> impl Iterator<Item = &HealthCheckResult> {
        self.checks.iter().filter(|check| !check.ok && check.needed_to_be_ready)
    }

    /// The result of the checks in etcd's format; `name` is that of a single requested check.
    pub fn readiness(&self, name: Option<&str>, verbose: bool) -> (StatusCode, String) {
        let mut text = String::new();
        for check in self.checks.iter().filter(|check| check.needed_to_be_ready) {
            let name = name.unwrap_or(check.name);
            if !check.ok {
                text.push_str(&format!("[-]{name} failed: {}\n", check.detail));
            } else if verbose {
                text.push_str(&format!("[+]{name} ok\n"));
            }
        }
        match self.not_ready().next() {
            None => (StatusCode::OK, text + "ok\n"),
            Some(_check) => (StatusCode::SERVICE_UNAVAILABLE, text + "not ready\n"),
        }
    }

    fn can_write(&self) -> bool {
        !self.site_closed && self.checks.iter().all(|check| check.ok || !check.needed_to_write)
    }

    /// The status of `GET /health`.
    pub const fn status_code(&self) -> StatusCode {
        if self.serves { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    /// The body of `GET /health`.
    pub fn report(&self) -> mainstay_api::Health {
        let status = match (self.serves, self.checks.iter().all(|check| check.ok)) {
            (false, _) => "unhealthy",
            (true, false) => "degraded",
            (true, true) => "healthy",
        };
        let failed = self.checks.iter().find(|check| !check.ok);
        let checks = self.checks.iter().map(|check| HealthCheck {
            name: check.name.to_owned(),
            ok: check.ok,
            detail: check.detail.clone(),
        });
        mainstay_api::Health {
            status: status.to_owned(),
            health: self.can_write().to_string(),
            reason: failed.map_or_else(String::new, |check| check.detail.clone()),
            checks: checks.collect(),
        }
    }
}

/// The check `storage`: whether the node's disk works, and its memory and files are sound.
fn storage(
    read_only: Option<ReadOnlyReason>,
    failure: Option<&str>,
    damage: &[Damage],
) -> HealthCheckResult {
    let result = |detail: String, needed_to_be_ready, needed_to_write| HealthCheckResult {
        name: "storage",
        ok: detail.is_empty(),
        detail,
        needed_to_be_ready,
        needed_to_write,
    };
    match (damage.iter().find(|damage| damage.affects_store()), read_only, damage.first()) {
        (Some(damage), ..) => {
            result(format!("ALARM CORRUPT: the node serves nothing: {damage}"), true, true)
        }
        (None, Some(ReadOnlyReason::StorageFailed), _) => {
            let why = failure.unwrap_or("its storage failed");
            let detail =
                format!("the node serves what it has in memory and must be restarted: {why}");
            result(detail, true, true)
        }
        (None, Some(reason @ ReadOnlyReason::Disputed), _) => {
            result(format!("ALARM CORRUPT: {}; {}", reason.why(), reason.remedy()), false, true)
        }
        (None, _, Some(damage)) => result(damage.to_string(), false, false),
        (None, _, None) => result(String::new(), true, true),
    }
}

/// Names the tasks that are failing, if there are any.
fn failing_tasks(reports: &[TaskReport]) -> Option<String> {
    let describe = |report: &TaskReport| {
        let failure = report.failing?;
        Some(if failure.is_critical {
            format!("{failure}, so the node ends")
        } else {
            format!("{failure} and is restarted (failures: {})", report.failures)
        })
    };
    let failing: Vec<_> = reports.iter().filter_map(describe).collect();
    (!failing.is_empty()).then(|| format!("{}; the log has the cause", failing.join("; ")))
}

impl HealthCheckResult {
    /// Whether this is its name, or etcd's name of it.
    fn has_name(&self, name: &str) -> bool {
        self.name == name || ETCD_NAMES.contains(&(name, self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn status() -> Status {
        Status {
            cluster_id: 1,
            epoch: 1,
            node_id: 1,
            role: Role::Leader,
            term: 2,
            leader: Some(1),
            members: Arc::default(),
            last_log_index: 1,
            committed_index: 1,
            applied_index: 1,
            snapshot_index: 0,
            failures_tolerated: 1,
            has_quorum: true,
            disk_nearly_full: false,
            read_only: None,
            leader_changes: 1,
            unavailable_reason: None,
        }
    }

    /// (status code, status, health, ready) of a node.
    fn verdict(
        status: &Status,
        quota_reached: bool,
        stopping: bool,
    ) -> (u16, String, String, bool) {
        let inputs = HealthCheckInputs { quota_reached, stopping, ..HealthCheckInputs::default() };
        let health = NodeHealth::evaluate(status, &inputs);
        let report = health.report();
        let ready = health.not_ready().next().is_none();
        (health.status_code().as_u16(), report.status, report.health, ready)
    }

    fn expected(code: u16, status: &str, health: &str, ready: bool) -> (u16, String, String, bool) {
        (code, status.to_owned(), health.to_owned(), ready)
    }

    #[test]
    fn a_node_says_what_it_can_serve() {
        let read_only = |reason| Status { read_only: Some(reason), ..status() };
        assert_eq!(verdict(&status(), false, false), expected(200, "healthy", "true", true));
        assert_eq!(verdict(&status(), true, false), expected(200, "degraded", "false", true));
        assert_eq!(
            verdict(&read_only(ReadOnlyReason::DiskReserve), false, false),
            expected(200, "degraded", "false", true)
        );
        let short_of_room = Status { disk_nearly_full: true, ..status() };
        assert_eq!(verdict(&short_of_room, false, false), expected(200, "degraded", "true", true));
        let alone = Status { has_quorum: false, ..status() };
        assert_eq!(verdict(&alone, false, false), expected(200, "degraded", "false", false));
        assert_eq!(
            verdict(&read_only(ReadOnlyReason::StorageFailed), false, false),
            expected(200, "degraded", "false", false)
        );
        let leaderless = Status { leader: None, role: Role::Follower, ..status() };
        assert_eq!(verdict(&leaderless, false, false), expected(200, "degraded", "false", false));
        let outsider = Status { cluster_id: 0, role: Role::Outsider, ..leaderless };
        assert_eq!(verdict(&outsider, false, false), expected(503, "unhealthy", "false", false));
        assert_eq!(verdict(&status(), false, true), expected(503, "unhealthy", "false", false));
    }

    #[test]
    fn only_a_damaged_store_takes_no_traffic() {
        let disputed = Status { read_only: Some(ReadOnlyReason::Disputed), ..status() };
        assert_eq!(verdict(&disputed, false, false), expected(200, "degraded", "false", true));
        let file = mainstay_consensus::FileDamage { file: "log-1".to_owned(), offset: 512 };
        for (damage, status_word, is_ready) in [
            (Damage::Log(file), "degraded", true),
            (Damage::Diverged { sequence: 7 }, "unhealthy", false),
        ] {
            let inputs = HealthCheckInputs { damage: vec![damage], ..HealthCheckInputs::default() };
            let health = NodeHealth::evaluate(&status(), &inputs);
            assert_eq!(health.report().status, status_word);
            assert_eq!((health.not_ready().count() == 0, health.can_write()), (is_ready, is_ready));
        }
    }

    #[test]
    fn failed_checks_are_reported() {
        let status = Status { read_only: Some(ReadOnlyReason::StorageFailed), ..status() };
        let failure = Some("entry 7 of the log cannot be applied".to_owned());
        let health = NodeHealth::evaluate(
            &status,
            &HealthCheckInputs { failure, ..HealthCheckInputs::default() },
        );
        let reason = health.report().reason;
        assert!(reason.contains("entry 7 of the log"), "{reason}");
    }

    #[test]
    fn a_probe_can_leave_checks_out() {
        let inputs = HealthCheckInputs {
            quota_reached: true,
            operator: true,
            ..HealthCheckInputs::default()
        };
        let health = NodeHealth::evaluate(&Status { leader: None, ..status() }, &inputs);
        assert!(!health.can_write());
        let health = health.without(["leader", "NOSPACE", "operator", "nothing"].into_iter());
        assert!(health.can_write() && health.not_ready().next().is_none());
    }

    #[test]
    fn one_check_can_be_asked_for_by_our_name_or_etcds() {
        let learner = Status { leader: None, role: Role::Learner, ..status() };
        let passes = |name: &str| {
            let health =
                NodeHealth::evaluate(&learner, &HealthCheckInputs::default()).only(name)?;
            Some(health.not_ready().next().is_none())
        };
        for (name, expected) in [
            ("member", Some(true)),
            ("serializable_read", Some(true)),
            ("leader", Some(false)),
            ("linearizable_read", Some(false)),
            ("data_corruption", Some(true)),
            ("non_learner", Some(false)),
            ("nothing", None),
        ] {
            assert_eq!(passes(name), expected, "{name}");
        }
        let led = Status { leader: Some(2), ..learner.clone() };
        let health = NodeHealth::evaluate(&led, &HealthCheckInputs::default());
        assert!(health.not_ready().next().is_none(), "a learner takes traffic");
    }
}
