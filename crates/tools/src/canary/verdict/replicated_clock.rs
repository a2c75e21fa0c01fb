//! Compares the cluster's replicated clock, by which leases expire, with the canary's own.
//!
//! The first lease of a round is never renewed, so the time that it has lost is the time that the
//! replicated clock has counted since its grant.

use mainstay_checkers::history::{Call, History, Operation, Response};

/// The readings of the replicated clock in one round.
#[derive(Debug, Default)]
pub(super) struct ClockReadings<'a> {
    /// When the grant was sent.
    granted_us: u64,
    /// When the last renewal of any lease had certainly taken effect.
    renewed_us: u64,
    /// The calls that read the clock, each with the milliseconds that it showed since the grant.
    readings: Vec<(&'a Operation, u64)>,
}

impl<'a> ClockReadings<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let calls = || history.operations.iter();
        let grant = calls().find_map(|operation| match operation.response()?.1 {
            Response::LeaseGranted { lease, ttl_ms } => Some((operation, *lease, *ttl_ms)),
            _ => None,
        });
        let Some((grant, lease, ttl_ms)) = grant else { return Self::default() };
        let readings = calls().filter_map(|operation| match operation.response()?.1 {
            Response::LeaseTimeToLive { left_ms: Some(left_ms) }
                if operation.call == (Call::LeaseTimeToLive { lease }) =>
            {
                Some((operation, ttl_ms.saturating_sub(*left_ms)))
            }
            _ => None,
        });
        let renewals = calls().filter(|operation| {
            matches!(operation.call, Call::LeaseKeepAlive { .. }) && operation.response().is_some()
        });
        let renewed_us = renewals.map(Operation::settled_us).max().unwrap_or(0);
        Self { granted_us: grant.invoked_us, renewed_us, readings: readings.collect() }
    }

    /// How much more time the replicated clock has counted than the canary's clock.
    pub(super) fn ahead_ms(&self) -> u64 {
        let ahead = self.readings.iter().map(|(reading, counted_ms)| {
            counted_ms.saturating_sub(reading.settled_us().saturating_sub(self.granted_us) / 1_000)
        });
        ahead.max().unwrap_or(0)
    }

    /// The periods in which the replicated clock may have stood still, as it does without a quorum.
    /// It is only known how far it advanced between two readings, so that time is put as late as
    /// possible, where it makes no lease look older than it was.
    pub(super) fn maybe_stopped_us(&self) -> Vec<(u64, u64)> {
        let first = self.readings.iter().find(|(reading, _)| reading.invoked_us >= self.renewed_us);
        let (Some((_, first_ms)), Some((last, last_ms))) = (first, self.readings.last()) else {
            return vec![(0, u64::MAX)];
        };
        let counted_us = last_ms.saturating_sub(*first_ms).saturating_mul(1_000);
        vec![(0, last.settled_us().saturating_sub(counted_us)), (last.settled_us(), u64::MAX)]
    }
}
