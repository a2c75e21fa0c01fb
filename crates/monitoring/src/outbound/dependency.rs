//! A dependency of the node: its circuit breaker, its bulkhead, and the outcomes of its calls.
//!
//! It neither makes nor retries calls itself.

use std::time::Duration;

use mainstay_api::{BreakerState, CircuitBreaker};
use mainstay_resilience::{
    Breaker, Bulkhead,
    breaker::{BreakerSettings, Permit, State},
    bulkhead::BulkheadPermit,
};
use mainstay_world::{Instant, whole_ms};
use parking_lot::Mutex;
use tracing::{info, warn};

/// A call that is dropped after this time counts as failed: callers time out by dropping it.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// How often a waiting caller asks again, so that it notices a reset.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// A system that the node calls, with its circuit breaker and bulkhead.
pub struct Dependency {
    name: String,
    /// The origin of the breaker's times.
    origin: Instant,
    breaker: Breaker,
    bulkhead: Bulkhead,
    /// Locked while the breaker opens or closes, so that both agree.
    record: Mutex<OutboundCallStats>,
}

struct OutboundCallStats {
    /// The fields that are not computed for each report.
    report: CircuitBreaker,
    open_since: Option<Instant>,
}

/// Why a call was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OutboundCallRejection {
    #[error("the circuit breaker is open, so the call was not made; the last error was: {0}")]
    Open(String),
    #[error("an operator holds the circuit breaker open; mainstay reliability reset {0} ends that")]
    ForcedOpen(String),
    #[error("{0} calls are running already, so the call was not made")]
    Full(u32),
}

/// What an operator can do with a breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BreakerCommand {
    /// Closes it, and lets it follow the calls again.
    Reset,
    /// Holds it open.
    ForceOpen,
    /// Holds it closed.
    ForceClosed,
}

/// The outcome of a call.
#[derive(Debug)]
pub(crate) enum CallOutcome {
    Succeeded,
    /// Reported as a failure, but a success for the breaker, because the dependency answered.
    Refused(String),
    Failed(String),
}

/// A call that may be made. It holds a place in the bulkhead.
#[must_use = "the breaker needs the result of the call"]
pub(crate) struct CallPermit<'a> {
    dependency: &'a Dependency,
    /// `None` once the result is reported.
    permit: Option<Permit>,
    is_probe: bool,
    started: Instant,
    _bulkhead_permit: BulkheadPermit<'a>,
}

impl Dependency {
    /// `target` says where it is, and must not contain credentials.
    pub(crate) fn new(
        name: String,
        target: String,
        breaker: BreakerSettings,
        permits: u32,
    ) -> Self {
        let report = CircuitBreaker { target, running_max: permits, ..CircuitBreaker::default() };
        Self {
            name,
            origin: Instant::now(),
            breaker: Breaker::new(breaker),
            bulkhead: Bulkhead::new(permits),
            record: Mutex::new(OutboundCallStats { report, open_since: None }),
        }
    }

    /// The name of its circuit breaker.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Requests permission for a call now.
    pub(crate) fn enter(&self) -> Result<CallPermit<'_>, OutboundCallRejection> {
        self.try_enter().inspect_err(|_why| self.record.lock().report.rejected += 1)
    }

    /// Waits for permission for a call. The caller bounds the wait.
    pub(crate) async fn wait_to_enter(&self) -> CallPermit<'_> {
        loop {
            if let Ok(call) = self.try_enter() {
                return call;
            }
            mainstay_world::sleep(ASK_INTERVAL).await;
        }
    }

    fn try_enter(&self) -> Result<CallPermit<'_>, OutboundCallRejection> {
        let record = self.record.lock();
        // The bulkhead is checked first, or a call that it rejects could use up the breaker's
        // probe.
        let full = |_full| OutboundCallRejection::Full(record.report.running_max);
        let place = self.bulkhead.enter().map_err(full)?;
        match (self.breaker.enter(self.origin.elapsed()), self.breaker.state()) {
            (Ok(permit), state) => Ok(CallPermit {
                dependency: self,
                permit: Some(permit),
                is_probe: state == State::HalfOpen,
                started: Instant::now(),
                _bulkhead_permit: place,
            }),
            (Err(_rejected), State::ForcedOpen) => {
                Err(OutboundCallRejection::ForcedOpen(self.name.clone()))
            }
            (Err(_rejected), _) => Err(OutboundCallRejection::Open(
                record.report.last_error.clone().unwrap_or_default(),
            )),
        }
    }

    /// Counts messages for this dependency that were given up.
    pub(crate) fn count_dropped(&self, messages: usize) {
        self.record.lock().report.dropped += messages as u64;
    }

    /// Overrides the breaker.
    pub fn switch(&self, switch: BreakerCommand) {
        let mut record = self.record.lock();
        match switch {
            BreakerCommand::Reset => self.breaker.reset(),
            BreakerCommand::ForceOpen => self.breaker.force_open(),
            BreakerCommand::ForceClosed => self.breaker.force_closed(),
        };
        self.follow_breaker(&mut record);
    }

    /// The state of its circuit breaker.
    pub fn report(&self) -> CircuitBreaker {
        let record = self.record.lock();
        let state = match self.breaker.state() {
            State::Closed => BreakerState::Closed,
            State::Open => BreakerState::Open,
            State::HalfOpen => BreakerState::HalfOpen,
            State::ForcedOpen => BreakerState::ForcedOpen,
            State::ForcedClosed => BreakerState::ForcedClosed,
        };

        CircuitBreaker {
            name: self.name.clone(),
            state: state.to_string(),
            open_for_ms: record.open_since.map(|since| whole_ms(since.elapsed())),
            running: self.bulkhead.used(),
            ..record.report.clone()
        }
    }

    /// Records and logs the beginning and the end of an outage. Failed probes are part of it.
    fn follow_breaker(&self, record: &mut OutboundCallStats) {
        let is_closed = matches!(self.breaker.state(), State::Closed | State::ForcedClosed);
        if is_closed && record.open_since.take().is_some() {
            info!(breaker = self.name, "the circuit breaker is closed again");
        } else if !is_closed && record.open_since.is_none() {
            record.open_since = Some(Instant::now());
            record.report.opened += 1;
            let last_error = record.report.last_error.as_deref();
            warn!(breaker = self.name, last_error, "the circuit breaker is open");
        }
    }
}

impl CallPermit<'_> {
    /// Reports the outcome, and frees the place.
    pub(crate) fn finish(mut self, outcome: CallOutcome) {
        self.report(outcome);
    }

    fn report(&mut self, outcome: CallOutcome) {
        let Some(permit) = self.permit.take() else { return };
        let Dependency { breaker, origin, .. } = self.dependency;
        let mut record = self.dependency.record.lock();
        if let CallOutcome::Refused(why) | CallOutcome::Failed(why) = &outcome {
            record.report.failed += 1;
            record.report.last_error = Some(why.clone());
        } else {
            record.report.succeeded += 1;
        }
        if matches!(outcome, CallOutcome::Failed(_)) {
            breaker.failed(permit, origin.elapsed());
        } else {
            breaker.succeeded(permit, origin.elapsed());
            // The breaker ignores a probe once it has let the next one through. If every call takes
            // longer than the open time, it would never close.
            if self.is_probe && breaker.state() == State::HalfOpen {
                breaker.reset();
            }
        }
        self.dependency.follow_breaker(&mut record);
    }
}

impl Drop for CallPermit<'_> {
    fn drop(&mut self) {
        let waited = self.started.elapsed();
        if self.permit.is_some() && waited >= ABANDONED_AFTER {
            self.report(CallOutcome::Failed(format!(
                "there was no answer within {} s",
                waited.as_secs()
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const OPEN_FOR: Duration = Duration::from_secs(1);

    fn dependency() -> Dependency {
        let settings = BreakerSettings { failures: 1, open_for: OPEN_FOR, slow_after: None };
        Dependency::new("store".to_owned(), "there".to_owned(), settings, 2)
    }

    fn fail(dependency: &Dependency) {
        dependency
            .enter()
            .expect("is let through")
            .finish(CallOutcome::Failed("it broke".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_probes_belong_to_one_outage() {
        let dependency = dependency();
        fail(&dependency);
        assert_eq!(
            dependency.enter().err(),
            Some(OutboundCallRejection::Open("it broke".to_owned()))
        );
        advance(OPEN_FOR).await;
        fail(&dependency);
        let report = dependency.report();
        assert_eq!((report.opened, report.failed, report.rejected), (1, 2, 1));
        assert_eq!(report.open_for_ms, Some(1_000));
        dependency.wait_to_enter().await.finish(CallOutcome::Succeeded);
        assert_eq!(dependency.report().open_for_ms, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_that_is_slower_than_the_open_time_closes_the_breaker() {
        let dependency = dependency();
        fail(&dependency);
        let slow = dependency.wait_to_enter().await;
        let _next = dependency.wait_to_enter().await;
        slow.finish(CallOutcome::Succeeded);
        assert_eq!(dependency.report().state(), BreakerState::Closed);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_hang_fill_the_bulkhead_and_fail_when_they_are_abandoned() {
        let dependency = dependency();
        drop(dependency.enter());
        assert_eq!(dependency.report().failed, 0, "an early cancellation says nothing");
        let hanging = [dependency.enter(), dependency.enter()];
        assert_eq!(dependency.enter().err(), Some(OutboundCallRejection::Full(2)));
        advance(ABANDONED_AFTER).await;
        drop(hanging);
        let report = dependency.report();
        assert_eq!((report.state(), report.running), (BreakerState::Open, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_forced_state_lasts_until_the_reset() {
        let dependency = dependency();
        dependency.switch(BreakerCommand::ForceOpen);
        advance(10 * OPEN_FOR).await;
        assert_eq!(
            dependency.enter().err(),
            Some(OutboundCallRejection::ForcedOpen("store".to_owned()))
        );
        dependency.switch(BreakerCommand::ForceClosed);
        fail(&dependency);
        assert_eq!(dependency.report().state(), BreakerState::ForcedClosed);
        dependency.switch(BreakerCommand::Reset);
        fail(&dependency);
        assert_eq!(dependency.report().state(), BreakerState::Open);
    }
}
