//! The circuit breaker of one endpoint.
//!
//! Only attempts without any response count as failures; a node that refuses a request is alive. An
//! endpoint whose breaker is open is left out while there is another. If there is none, calls go on
//! at the pace of the retry budget, because failing without an attempt would help nobody.

use std::time::Duration;

use mainstay_resilience::{
    Breaker,
    breaker::{BreakerSettings, Permit, State},
};
use mainstay_world::{Buggify, Instant, planted};

use crate::error::Failure;

/// A node is back within seconds and a probe is cheap, so the breaker opens early and briefly.
const SETTINGS: BreakerSettings =
    BreakerSettings { failures: 3, open_for: Duration::from_millis(500), slow_after: None };

/// The circuit breaker of one endpoint, shared by all calls.
#[derive(Debug)]
pub(crate) struct EndpointBreaker {
    breaker: Breaker,
    created: Instant,
    buggify: Buggify,
}

/// An attempt whose result the breaker awaits.
#[derive(Debug)]
pub(crate) struct BreakerAttempt {
    permit: Option<Permit>,
    is_probe: bool,
}

impl EndpointBreaker {
    pub(crate) fn new(buggify: Buggify) -> Self {
        Self { breaker: Breaker::new(SETTINGS), created: Instant::now(), buggify }
    }

    /// Whether the breaker is closed, or a probe is due.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        self.breaker.would_admit(self.time(now))
    }

    pub(crate) fn begin(&self, now: Instant) -> BreakerAttempt {
        let is_probe = self.breaker.state() != State::Closed;
        BreakerAttempt { permit: self.breaker.enter(self.time(now)).ok(), is_probe }
    }

    /// Records the result of an exchange; returns the new state if it has changed.
    pub(crate) fn end(
        &self,
        attempt: BreakerAttempt,
        failure: Option<&Failure>,
        now: Instant,
    ) -> Option<State> {
        let changed = match failure {
            // The client's own limit says nothing about the node.
            Some(Failure::Busy { .. }) => None,
            Some(_no_response) => self.breaker.failed(attempt.permit?, self.time(now)),
            // A successful probe closes the breaker even if it was so slow that the next probe has
            // started.
            None if attempt.is_probe => self.breaker.reset(),
            None => self.breaker.succeeded(attempt.permit?, self.time(now)),
        };
        changed.map(|transition| transition.to)
    }

    fn time(&self, now: Instant) -> Duration {
        planted!(self.buggify, BreakerStaysOpen, return Duration::ZERO);
        now.since(self.created)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_timeouts_open_the_breaker_and_one_slow_response_closes_it() {
        let (circuit, now) = (EndpointBreaker::new(Buggify::none()), Instant::now());
        let (endpoint, waited) = (|| "127.0.0.1:1".parse().expect("an endpoint"), Duration::ZERO);
        let fail = |failure| circuit.end(circuit.begin(now), Some(&failure), now);
        let from_before = circuit.begin(now);
        for expected in [None, None, Some(State::Open)] {
            assert_eq!(fail(Failure::Busy { endpoint: endpoint(), waited }), None);
            assert_eq!(fail(Failure::TimedOut { endpoint: endpoint(), waited }), expected);
        }
        assert_eq!(circuit.end(from_before, None, now), None, "a late answer proves nothing");
        let (due, later) = (now + SETTINGS.open_for, now + 2 * SETTINGS.open_for);
        assert!(!circuit.admits(now) && circuit.admits(due));
        let probe = circuit.begin(due);
        assert!(!circuit.admits(due), "one probe at a time");
        let _next = circuit.begin(later);
        assert_eq!(circuit.end(probe, None, later), Some(State::Closed));
    }
}
