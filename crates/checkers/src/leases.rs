//! Checks that leases live as long as promised, end in time, and protect a lock from a second
//! holder.
//!
//! The check is based on what clients know. The server renews a lease after the request was sent,
//! so the lease must exist until that time plus its time to live. It renews it before the response
//! arrives, so the lease must have ended some time after that moment plus its time to live. In
//! between, both are allowed. The replicated clock stops while no leader has a quorum, and during a
//! switchover, so these periods do not count towards the latest end. For the earliest end there are
//! no exceptions.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{CheckerTolerances, Rule, Violation};
use crate::{
    history::{
        Call, CasExpectation, Consistency, EscapedBytes, History, Operation, Outcome, Response,
        SecondsDisplay,
    },
    known_writes::{KnownWriteEvidence, KnownWrites},
};

/// The earliest possible end of each lease in microseconds: its first revocation, or the
/// expiry after its last acknowledged renewal.
#[must_use]
pub fn earliest_ends_us(history: &History, bounds: &CheckerTolerances) -> BTreeMap<u64, u64> {
    let leases = LeaseFacts::gather(history);
    leases.0.into_iter().map(|(id, lease)| (id, lease.earliest_end_us(bounds))).collect()
}

/// Checks the leases of a history. `disturbed_us` are the periods in which the replicated clock may
/// have stopped, ordered and without overlap.
#[must_use]
pub fn check(
    history: &History,
    bounds: &CheckerTolerances,
    disturbed_us: &[(u64, u64)],
) -> Vec<Violation> {
    let (writes, _contradictions) = KnownWrites::gather(history);
    let leases = LeaseFacts::gather(history);
    let mut violations = leases.gone_early(history, bounds);
    violations.extend(leases.deleted_early(&writes, bounds));
    violations.extend(leases.outlived(history, &writes, bounds, disturbed_us));
    violations.extend(leases.two_holders(history, bounds));
    violations.extend(revived(history));
    violations
}

/// Reports responses that show a lease as alive although it was known to have ended before the
/// request.
fn revived(history: &History) -> Vec<Violation> {
    let mut gone: BTreeMap<u64, &Operation> = BTreeMap::new();
    for operation in &history.operations {
        let revoked = match (&operation.call, operation.response()) {
            (Call::LeaseRevoke { lease }, Some(_)) => Some(*lease),
            _ => operation.missing_lease(),
        };
        let Some(lease) = revoked else { continue };
        let first = gone.entry(lease).or_insert(operation);
        if operation.settled_us() < first.settled_us() {
            *first = operation;
        }
    }
    let revived = history.operations.iter().filter_map(|operation| {
        let first = gone.get(&operation.living_lease()?)?;
        // A client sends one request at a time, so its next request follows the response.
        let after = first.settled_us() < operation.invoked_us
            || first.settled_us() == operation.invoked_us && first.client == operation.client;
        after.then(|| {
            let what = format!("{operation}; but before it was sent: {first}");
            operation.violation(Rule::LeaseRevived, what)
        })
    });
    revived.collect()
}

/// The known facts about each lease.
struct LeaseFacts<'a>(BTreeMap<u64, ObservedLease<'a>>);

/// The known facts about a lease.
#[derive(Default)]
struct ObservedLease<'a> {
    /// Its time to live.
    ttl_ms: u64,
    /// The grant, and the keep-alives that renewed it or may have.
    renewals: Vec<&'a Operation>,
    /// The time at which the first revocation that may have taken effect was sent.
    revoked_us: Option<u64>,
}

impl ObservedLease<'_> {
    fn earliest_end_us(&self, bounds: &CheckerTolerances) -> u64 {
        let certain = self.renewals.iter().filter(|renewal| renewal.response().is_some());
        let renewed_us = certain.map(|renewal| renewal.invoked_us).max().unwrap_or(0);
        let runs_out_us = renewed_us.saturating_add(bounds.shortest_us(self.ttl_ms));
        self.revoked_us.map_or(runs_out_us, |revoked_us| revoked_us.min(runs_out_us))
    }

    /// The time by which the last renewal sent before `at_us` had certainly taken effect;
    /// `u64::MAX` if the outcome of one of them is unknown.
    fn last_renewed_us(&self, at_us: u64, other_than: &Operation) -> u64 {
        let earlier = self
            .renewals
            .iter()
            .filter(|renewal| !std::ptr::eq(**renewal, other_than) && renewal.invoked_us <= at_us);
        earlier.map(|renewal| renewal.settled_us()).max().unwrap_or(u64::MAX)
    }
}

impl<'a> LeaseFacts<'a> {
    fn gather(history: &'a History) -> Self {
        let mut leases: BTreeMap<u64, ObservedLease<'a>> = BTreeMap::new();
        for operation in &history.operations {
            match (&operation.call, &operation.outcome) {
                (_, Outcome::Refused { .. }) => {}
                (_, Outcome::Ok { response: Response::LeaseGranted { lease, ttl_ms }, .. }) => {
                    let lease = leases.entry(*lease).or_default();
                    lease.ttl_ms = *ttl_ms;
                    lease.renewals.push(operation);
                }
                (Call::LeaseKeepAlive { lease }, Outcome::Unknown) => {
                    leases.entry(*lease).or_default().renewals.push(operation);
                }
                (
                    Call::LeaseKeepAlive { lease },
                    Outcome::Ok {
                        response: Response::LeaseKeptAlive { ttl_ms: Some(ttl_ms) }, ..
                    },
                ) => {
                    let lease = leases.entry(*lease).or_default();
                    // The grant is unknown if a failover may have lost it.
                    if lease.ttl_ms == 0 {
                        lease.ttl_ms = *ttl_ms;
                    }
                    lease.renewals.push(operation);
                }
                (Call::LeaseRevoke { lease }, _) => {
                    let revoked_us = &mut leases.entry(*lease).or_default().revoked_us;
                    *revoked_us = Some(revoked_us.unwrap_or(u64::MAX).min(operation.invoked_us));
                }
                _ => {}
            }
        }
        Self(leases)
    }

    /// Reports responses that the lease does not exist before its earliest possible end.
    fn gone_early(&self, history: &History, bounds: &CheckerTolerances) -> Vec<Violation> {
        let mut violations = Vec::new();
        for operation in &history.operations {
            let Some(id) = operation.missing_lease() else { continue };
            let Some(lease) = self.0.get(&id) else { continue };
            let end_us = lease.earliest_end_us(bounds);
            if operation.settled_us() < end_us {
                let end = SecondsDisplay(end_us);
                let what = format!("lease {id} was promised to live until {end}, but: {operation}");
                violations.push(operation.violation(Rule::LeaseTooShort, what));
            }
        }
        violations
    }

    /// Reports keys that were deleted with a lease before its earliest possible end.
    fn deleted_early(
        &self,
        writes: &KnownWrites<'a>,
        bounds: &CheckerTolerances,
    ) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (key, known) in writes.iter() {
            let mut attached: Option<u64> = None;
            for (revision, write) in known {
                let (KnownWriteEvidence::Watch(watched), None) = (write.source, write.value) else {
                    attached = write.value.and_then(|value| single_lease(writes, key, value));
                    continue;
                };
                if let Some(id) = attached.take()
                    && !writes.may_be_deleted(key, watched.at_us)
                    && let Some(lease) = self.0.get(&id)
                    && watched.at_us < lease.earliest_end_us(bounds)
                {
                    let what = format!(
                        "{} went with lease {id} at revision {revision}, but the lease was \
                         promised to live until {}",
                        EscapedBytes(key),
                        SecondsDisplay(lease.earliest_end_us(bounds)),
                    );
                    violations.push(watched.violation(Rule::LeaseTooShort, what));
                }
            }
        }
        violations
    }

    /// Reports leases that still exist long after their time to live.
    fn outlived(
        &self,
        history: &'a History,
        writes: &KnownWrites<'a>,
        bounds: &CheckerTolerances,
        disturbed_us: &[(u64, u64)],
    ) -> Vec<Violation> {
        let mut violations = Vec::new();
        for operation in &history.operations {
            let Some(id) = shows_alive(operation, writes) else { continue };
            let Some(lease) = self.0.get(&id) else { continue };
            let renewed_us = lease.last_renewed_us(operation.settled_us(), operation);
            if renewed_us >= operation.invoked_us {
                continue;
            }
            let healthy_us = healthy_us(renewed_us, operation.invoked_us, disturbed_us);
            let allowed_us =
                bounds.longest_us(lease.ttl_ms) + bounds.longest_us(bounds.lease_end_ms);
            if healthy_us > allowed_us {
                let what = format!(
                    "lease {id} of {} ms lives, {} ms of healthy time after it was renewed \
                     last: {operation}",
                    lease.ttl_ms,
                    healthy_us / 1_000
                );
                violations.push(operation.violation(Rule::LeaseTooLong, what));
            }
        }
        violations
    }

    /// Reports locks that were acquired while the lease of the previous holder was still valid.
    fn two_holders(&self, history: &'a History, bounds: &CheckerTolerances) -> Vec<Violation> {
        let mut held: BTreeMap<&Bytes, Vec<(u64, &Operation, u64)>> = BTreeMap::new();
        for operation in &history.operations {
            if let Call::CompareAndSet { key, expected: CasExpectation::Absent, lease, .. } =
                &operation.call
                && *lease != 0
                && let Some(revision) = operation.wrote_at()
            {
                held.entry(key).or_default().push((revision, operation, *lease));
            }
        }
        let mut violations = Vec::new();
        for (key, mut holders) in held {
            holders.sort_by_key(|(revision, ..)| *revision);
            holders.dedup_by_key(|(revision, ..)| *revision);
            for pair in holders.windows(2) {
                let [(_, first, lease), (_, second, _)] = pair else { continue };
                let end_us = self.0.get(lease).map_or(0, |lease| lease.earliest_end_us(bounds));
                if second.settled_us() < end_us && !given_up(history, key, first, second) {
                    let what = format!(
                        "{} has two holders: {first}; and while its lease {lease} lives: {second}",
                        EscapedBytes(key)
                    );
                    violations.push(second.violation(Rule::TwoHolders, what));
                }
            }
        }
        violations
    }
}

/// The lease that exists according to the response: the renewed one, or that of the key.
fn shows_alive<'a>(operation: &'a Operation, writes: &KnownWrites<'a>) -> Option<u64> {
    match (&operation.call, operation.response()?.1) {
        (
            Call::Get { key, consistency: Consistency::Linearizable },
            Response::Got { found: Some(found), .. },
        ) => single_lease(writes, key, &found.value),
        _ => operation.living_lease(),
    }
}

/// The lease of a key with this value, if all writes of the value have the same lease.
fn single_lease<'a>(writes: &KnownWrites<'a>, key: &'a Bytes, value: &'a Bytes) -> Option<u64> {
    let mut leases =
        writes.writers(key, value).iter().filter_map(|writer| Some(writer.call.write()?.2));
    let lease = leases.next()?;
    (lease != 0 && leases.all(|other| other == lease)).then_some(lease)
}

/// Whether a call may have deleted or changed the key between the two acquisitions.
fn given_up(history: &History, key: &Bytes, first: &Operation, second: &Operation) -> bool {
    history.operations.iter().any(|operation| {
        !std::ptr::eq(operation, first)
            && !std::ptr::eq(operation, second)
            && operation.invoked_us <= second.settled_us()
            && operation.settled_us() >= first.invoked_us
            && operation.call.key() == Some(key)
            && match operation.call {
                Call::Get { .. } => false,
                _ => operation.outcome == Outcome::Unknown || operation.wrote_at().is_some(),
            }
    })
}

/// The length of the period without its disturbed parts.
fn healthy_us(from_us: u64, to_us: u64, disturbed_us: &[(u64, u64)]) -> u64 {
    let disturbed: u64 = disturbed_us
        .iter()
        .map(|(began_us, ended_us)| (*ended_us).min(to_us).saturating_sub((*began_us).max(from_us)))
        .sum();
    to_us.saturating_sub(from_us).saturating_sub(disturbed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_histories::{
        TimedCall, compared, created, delete, deleted, found, get, granted, history, kept_alive,
        leased, lock, ok, watch,
    };

    const MS: u64 = 1_000;

    fn grant(at_ms: u64) -> TimedCall {
        (at_ms * MS, (at_ms + 5) * MS, Call::LeaseGrant { ttl_ms: 1_000 }, granted(7, 1_000))
    }

    fn keep_alive(at_ms: u64, ttl_ms: Option<u64>) -> TimedCall {
        let call = Call::LeaseKeepAlive { lease: 7 };
        (at_ms * MS, (at_ms + 5) * MS, call, kept_alive(2, ttl_ms))
    }

    fn revoke(at_ms: u64) -> TimedCall {
        let outcome = ok(3, Response::LeaseRevoked { deleted: 0 });
        (at_ms * MS, (at_ms + 5) * MS, Call::LeaseRevoke { lease: 7 }, outcome)
    }

    fn take(at_ms: u64, value: &str, lease: u64, revision: u64) -> TimedCall {
        let call = lock("lock", CasExpectation::Absent, value, lease);
        (at_ms * MS, (at_ms + 5) * MS, call, compared(revision, true))
    }

    fn broken(calls: Vec<TimedCall>, disturbed_us: &[(u64, u64)]) -> Vec<Rule> {
        let violations = check(&history(calls), &CheckerTolerances::default(), disturbed_us);
        violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn a_lease_that_is_gone_before_its_time_is_found() {
        assert_eq!(broken(vec![grant(0), keep_alive(900, None)], &[]), [Rule::LeaseTooShort]);
        let renewed = vec![grant(0), keep_alive(900, Some(1_000)), keep_alive(1_800, None)];
        assert_eq!(broken(renewed, &[]), [Rule::LeaseTooShort]);
        assert_eq!(broken(vec![grant(0), keep_alive(1_000, None)], &[]), []);
        assert_eq!(broken(vec![grant(0), revoke(500), keep_alive(900, None)], &[]), []);
    }

    #[test]
    fn a_fast_clock_is_allowed_for_only_as_far_as_stated() {
        let calls = vec![grant(0), keep_alive(960, None)];
        let bounds =
            CheckerTolerances { clock_error_per_mille: 50, ..CheckerTolerances::default() };
        assert_eq!(check(&history(calls.clone()), &bounds, &[]), []);
        let bounds = CheckerTolerances { clock_error_per_mille: 10, ..bounds };
        assert_eq!(check(&history(calls), &bounds, &[]).len(), 1);
    }

    #[test]
    fn a_key_deleted_before_its_lease_ends_is_found() {
        let calls = vec![grant(0), (10 * MS, 15 * MS, leased("a", "1", 7), created(2))];
        let seen = |calls: Vec<TimedCall>, at_ms: u64| {
            let mut history = history(calls);
            watch(&mut history, 0, 20 * MS, 2, &[("a", Some("1"))]);
            watch(&mut history, 0, at_ms * MS, 3, &[("a", None)]);
            check(&history, &CheckerTolerances::default(), &[]).len()
        };
        assert_eq!(seen(calls.clone(), 500), 1);
        assert_eq!(seen(calls.clone(), 1_000), 0);
        let mut deleted_by_call = calls;
        deleted_by_call.push((400 * MS, 410 * MS, delete("a"), Outcome::Unknown));
        assert_eq!(seen(deleted_by_call, 500), 0);
    }

    #[test]
    fn a_lease_that_outlives_its_time_is_found() {
        let calls = vec![grant(0), keep_alive(4_000, Some(1_000))];
        assert_eq!(broken(calls.clone(), &[]), [Rule::LeaseTooLong]);
        // The replicated clock was stopped for two of the four seconds.
        assert_eq!(broken(calls, &[(1_000 * MS, 3_000 * MS)]), []);
        assert_eq!(broken(vec![grant(0), keep_alive(2_900, Some(1_000))], &[]), []);
    }

    #[test]
    fn a_key_that_outlives_its_lease_is_found() {
        let calls = |at_ms: u64| {
            vec![
                grant(0),
                (10 * MS, 15 * MS, leased("a", "1", 7), created(2)),
                (at_ms * MS, (at_ms + 5) * MS, get("a"), found(2, "1", 2)),
            ]
        };
        assert_eq!(broken(calls(3_100), &[]), [Rule::LeaseTooLong]);
        assert_eq!(broken(calls(2_900), &[]), []);
    }

    #[test]
    fn a_renewal_of_unknown_outcome_may_have_renewed_at_any_time() {
        let mut unknown = keep_alive(500, None);
        unknown.3 = Outcome::Unknown;
        assert_eq!(broken(vec![grant(0), unknown, keep_alive(9_000, Some(1_000))], &[]), []);
    }

    #[test]
    fn a_lease_that_comes_back_is_found() {
        let reported = |at_ms: u64, left_ms| {
            let call = Call::LeaseTimeToLive { lease: 7 };
            (at_ms * MS, (at_ms + 5) * MS, call, ok(3, Response::LeaseTimeToLive { left_ms }))
        };
        let revoked = vec![grant(0), revoke(100), keep_alive(200, Some(1_000))];
        assert_eq!(broken(revoked, &[]), [Rule::LeaseRevived]);
        assert_eq!(
            broken(vec![grant(0), revoke(100), reported(200, Some(1))], &[]),
            [Rule::LeaseRevived]
        );
        assert_eq!(broken(vec![grant(0), revoke(100), reported(200, None)], &[]), []);
        let found_ended = vec![grant(0), reported(1_100, None), keep_alive(1_200, Some(1_000))];
        assert!(broken(found_ended, &[]).contains(&Rule::LeaseRevived));
        // The keep-alive was sent before the revocation was acknowledged.
        assert_eq!(broken(vec![grant(0), revoke(100), keep_alive(103, Some(1_000))], &[]), []);
        assert_eq!(broken(vec![grant(0), reported(900, None)], &[]), [Rule::LeaseTooShort]);
    }

    #[test]
    fn a_lock_acquired_while_its_holders_lease_is_valid_is_found() {
        let stolen = vec![grant(0), take(10, "1", 7, 2), take(500, "2", 8, 3)];
        assert_eq!(broken(stolen, &[]), [Rule::TwoHolders]);
        let later = vec![grant(0), take(10, "1", 7, 2), take(1_000, "2", 8, 3)];
        assert_eq!(broken(later, &[]), []);
        let revoked = vec![grant(0), take(10, "1", 7, 2), revoke(400), take(500, "2", 8, 3)];
        assert_eq!(broken(revoked, &[]), []);
        let freed = vec![
            grant(0),
            take(10, "1", 7, 2),
            (400 * MS, 410 * MS, delete("lock"), deleted(3, true)),
            take(500, "2", 8, 4),
        ];
        assert_eq!(broken(freed, &[]), []);
    }
}
