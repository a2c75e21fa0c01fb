//! The facts that say what this node can serve, among them every reason to refuse writes.

use std::time::Duration;

use mainstay_consensus::{LogFault, ReadOnlyReason, Role};
use mainstay_diagnosis::{Fact, FactKind};
use mainstay_kv::{SiteRole, Store};
use mainstay_replica::damage::Damage;
use mainstay_world::{Instant, planted};

use crate::operations::Service;

/// A node that is further behind its leader, beyond the time of a write, has not caught up.
/// Kubernetes gives a probe one second.
const LAG_MAX: Duration = Duration::from_millis(800);

impl Service {
    /// Whether this node has not been in a cluster with a quorum since its start.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.cluster().is_starting()
    }

    /// Waits while a leader is being found, at most until `deadline`; returns whether there is one.
    pub async fn wait_for_leader(&self, deadline: Instant) -> bool {
        self.cluster().wait_for_leader(deadline).await
    }

    /// Whether this node counts towards the quorum, so that another voter may stop.
    ///
    /// # Errors
    /// Why it does not, as a clause that names no other member.
    pub async fn check_votes_and_has_caught_up(&self) -> Result<(), String> {
        let log = self.log();
        let status = self.cluster().status();
        let Some(own) = status.members.get(&status.node_id).filter(|own| own.voter) else {
            return Err("this node has no vote yet".to_owned());
        };
        // In a joint configuration, the quorum of the old voters still counts the one that is replaced.
        let mut others = status.members.values().filter(|member| member.id != own.id);
        if others.any(|other| other.voter && other.record.name == own.record.name) {
            return Err("this node has not replaced its former self yet".to_owned());
        }
        // Under load a follower often has no bound of its staleness, although it keeps up.
        let lag_max = LAG_MAX + log.commit_time();
        if log.staleness().is_some_and(|staleness| staleness <= lag_max) {
            return Ok(());
        }
        let caught_up = log.read_index(Instant::now() + lag_max).await;
        caught_up.map_err(|error| format!("this node has not caught up with a leader: {error}"))
    }

    /// The facts about membership, quorum, storage and writes. Probes show them to every client.
    #[must_use]
    pub fn facts(&self) -> Vec<Fact> {
        let (status, conditions) = (self.public_status(), self.write_conditions());
        let trouble = |otherwise| status.unavailable_reason.as_deref().unwrap_or(otherwise);
        let is = |reason| status.read_only == Some(reason);
        let is_outsider = status.role == Role::Outsider || status.cluster_id == 0;
        let has_leader = status.leader.is_some() && status.has_quorum;
        let is_leader_damaged =
            status.leader.is_some_and(|leader| self.replica().is_damaged_at(leader));
        let stated = [
            (is_outsider, FactKind::NotMember, trouble("this node is not in a cluster yet")),
            (status.role == Role::Learner, FactKind::Learner, "this node has no vote yet"),
            (!has_leader, FactKind::NoLeader, trouble("there is no leader with a quorum")),
            (
                is_leader_damaged,
                FactKind::LeaderDamaged,
                "the leader's store is damaged, and no other voter has taken over yet",
            ),
            (
                status.disk_nearly_full,
                FactKind::DiskNearlyFull,
                "the disk of this node is nearly full: make room on it; writes go on through the \
                 others",
            ),
            (
                !conditions.is_site_open,
                FactKind::SiteClosed,
                ReadOnlyReason::DisasterRecovery.why(),
            ),
            (
                !conditions.is_site_open && self.is_empty_standby(),
                FactKind::StandbyEmpty,
                "this standby has not loaded the primary's data from the archive yet",
            ),
        ];
        let refusals = [
            (is(ReadOnlyReason::DiskReserve), FactKind::DiskReserve, ReadOnlyReason::DiskReserve),
            (is(ReadOnlyReason::OldFormat), FactKind::OldFormat, ReadOnlyReason::OldFormat),
            (conditions.is_full, FactKind::Quota, ReadOnlyReason::Quota),
            (conditions.is_read_only, FactKind::Operator, ReadOnlyReason::Operator),
            (conditions.is_importing, FactKind::Import, ReadOnlyReason::Import),
        ];
        let stated = stated.into_iter().filter(|(holds, ..)| *holds);
        let mut facts: Vec<Fact> = stated.map(|(_, kind, detail)| kind.fact(detail)).collect();
        let mut log_fault = status.log_fault;
        planted!(self.buggify(), HealthIgnoresLog, log_fault = None);
        facts.extend(log_fault.map(of_log_fault));
        let refusals = refusals.into_iter().filter(|(holds, ..)| *holds);
        facts.extend(
            refusals.map(|(_, kind, it)| kind.fact(format!("{}: {}", it.why(), it.remedy()))),
        );
        if is(ReadOnlyReason::Disputed) {
            let (why, remedy) = (ReadOnlyReason::Disputed.why(), ReadOnlyReason::Disputed.remedy());
            facts.push(FactKind::Disputed.fact(format!("ALARM CORRUPT: {why}; {remedy}")));
        }
        facts.extend(self.storage_failure().map(|why| {
            let effect =
                "the node serves what it has in memory, and takes no write until a restart";
            FactKind::StorageFailed.fact(format!("{effect}: {why}"))
        }));
        let mut damage = self.damage();
        planted!(self.buggify(), HealthIgnoresDamage, damage.clear());
        facts.extend(damage.iter().map(of_damage));
        let memory = self.0.pipeline.admission.memory_refusal();
        facts.extend(memory.map(|why| FactKind::Memory.fact(why)));
        facts
    }

    /// Whether this node waits for its first data from the primary. A standby that is filled again
    /// serves its earlier data meanwhile.
    fn is_empty_standby(&self) -> bool {
        let replica = self.replica();
        // A new standby has the default role, `Primary`, until it has found the primary's archive.
        matches!(replica.site().role, SiteRole::Primary | SiteRole::Filling)
            && replica.primary_epoch().is_err()
            && replica.read(Store::revision) <= 1
    }
}

fn of_log_fault(fault: LogFault) -> Fact {
    let kind = match fault {
        LogFault::NoAppends | LogFault::CannotForward | LogFault::LinkLosesLarge => {
            FactKind::CutOff
        }
        LogFault::NotCommitting | LogFault::QuorumLosesLarge => FactKind::NotCommitting,
        LogFault::Stuck | LogFault::Behind | LogFault::CatchingUp => FactKind::LogBehind,
    };
    let subject = if fault == LogFault::QuorumLosesLarge { "large" } else { "" };
    kind.fact(fault.to_string()).about(subject)
}

fn of_damage(damage: &Damage) -> Fact {
    if damage.affects_store() {
        FactKind::StoreDamaged.fact(format!("ALARM CORRUPT: the node serves nothing: {damage}"))
    } else {
        FactKind::FileDamaged.fact(damage.to_string())
    }
}

/// The conditions under which a node refuses writes; several may hold at once.
///
/// The reasons have several sources: consensus (quorum, disk reserve, failed storage), the store
/// (quota, import, the operator's setting) and the write gate (the permit of disaster recovery).
/// This type combines them for status pages, probes and metrics; refused writes get the same
/// reason ([`read_only`](crate::ServiceError::read_only)).
///
/// Writes are refused elsewhere: in `apply` for the quota and the operator's setting, so that all
/// replicas refuse the same writes, and before the proposal for all other reasons.
#[derive(Debug, Clone, Copy)]
pub struct ReadOnlyConditions {
    /// The reason that consensus has, if any.
    pub consensus: Option<ReadOnlyReason>,
    /// Whether this site may act as the primary.
    pub is_site_open: bool,
    /// Whether the operator has set `read_only`.
    pub is_read_only: bool,
    /// Whether an import is running.
    pub is_importing: bool,
    /// Whether the store has reached its quota.
    pub is_full: bool,
}

impl ReadOnlyConditions {
    /// Why writes are rejected, if they are; stale reads and stale watches continue. If several reasons
    /// apply, the one that is hardest to clear is reported.
    #[must_use]
    pub fn reason(self) -> Option<ReadOnlyReason> {
        let Self { consensus, is_site_open, is_read_only, is_importing, is_full } = self;
        match consensus {
            Some(reason @ (ReadOnlyReason::StorageFailed | ReadOnlyReason::Disputed)) => {
                Some(reason)
            }
            _ if !is_site_open => Some(ReadOnlyReason::DisasterRecovery),
            Some(reason) => Some(reason),
            None if is_read_only => Some(ReadOnlyReason::Operator),
            None if is_importing => Some(ReadOnlyReason::Import),
            None if is_full => Some(ReadOnlyReason::Quota),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_consensus::RequestRejection;
    use mainstay_kv::Refusal;

    use super::*;
    use crate::error::ServiceError;

    const WRITABLE: ReadOnlyConditions = ReadOnlyConditions {
        consensus: None,
        is_site_open: true,
        is_read_only: false,
        is_importing: false,
        is_full: false,
    };

    #[test]
    fn of_several_reasons_the_one_that_is_hardest_to_clear_is_reported() {
        use ReadOnlyReason::{DisasterRecovery, DiskReserve, Import, NoQuorum, Operator, Quota};
        let all = ReadOnlyConditions {
            consensus: Some(ReadOnlyReason::StorageFailed),
            is_site_open: false,
            is_read_only: true,
            is_importing: true,
            is_full: true,
        };
        for (conditions, reason) in [
            (WRITABLE, None),
            (ReadOnlyConditions { is_full: true, ..WRITABLE }, Some(Quota)),
            (ReadOnlyConditions { is_read_only: true, is_full: true, ..WRITABLE }, Some(Operator)),
            (ReadOnlyConditions { is_importing: true, is_full: true, ..WRITABLE }, Some(Import)),
            (
                ReadOnlyConditions { consensus: Some(DiskReserve), is_read_only: true, ..WRITABLE },
                Some(DiskReserve),
            ),
            (
                ReadOnlyConditions { consensus: Some(NoQuorum), is_full: true, ..WRITABLE },
                Some(NoQuorum),
            ),
            (ReadOnlyConditions { consensus: Some(NoQuorum), ..all }, Some(DisasterRecovery)),
            (all, Some(ReadOnlyReason::StorageFailed)),
        ] {
            assert_eq!(conditions.reason(), reason, "{conditions:?}");
        }
    }

    #[test]
    fn every_refusal_names_its_reason_and_calls_the_data_safe_only_if_nothing_has_failed() {
        use ReadOnlyReason::{DiskReserve, Import, OldFormat, Operator, Quota};
        let full = Refusal::SpaceExceeded { bytes: 2, quota_bytes: 1 };
        let mut refusals = vec![
            (ServiceError::Refused(full), Quota),
            (ServiceError::Refused(Refusal::ReadOnly), Operator),
            (ServiceError::Refused(Refusal::Importing), Import),
        ];
        for reason in ReadOnlyReason::ALL {
            refusals.push((RequestRejection::ReadOnly { reason }.into(), reason));
        }
        for (error, reason) in refusals {
            assert_eq!(error.read_only(), Some(reason), "{error:?}");
            let is_safe = matches!(reason, Quota | DiskReserve | Operator | Import | OldFormat);
            assert_eq!(error.to_string().contains("the data is safe,"), is_safe, "{error}");
        }
        assert_eq!(ServiceError::ReadTimeout.read_only(), None);
        assert_eq!(ServiceError::Refused(Refusal::KeyEmpty).read_only(), None);
    }
}
