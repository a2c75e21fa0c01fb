//! A circuit breaker: stops calling a dependency that fails, and probes whether it has recovered.
//!
//! ```text
//!            5 failures in a row                after 60 s, the next call is the probe
//!   closed ──────────────────────> open ─────────────────────────────────> half-open
//!     ^                             ^                                       │     │
//!     │                             └──────────────── the probe fails ──────┘     │
//!     └─────────────────────────────────────────── the probe succeeds ────────────┘
//! ```
//!
//! Every change of state starts a new *generation*, and each permit carries the generation it was
//! issued in. A result that arrives in a later generation is ignored: a timeout of a call from
//! before the outage must not open a breaker that has just closed.
//!
//! A permit that is dropped without a result, because its future was cancelled, changes nothing.
//! If it was the probe, the next one is let through when the open time has passed once more, so
//! that a lost probe cannot keep the breaker open for ever.
//!
//! Failures are counted in a row, not as a ratio over a window: at a failure rate of one half,
//! five in a row are expected within 62 calls. The breaker makes no calls, retries nothing and has
//! no callbacks; a change of state is returned to the caller whose call caused it. The states
//! follow resilience4j, and the single probe Hystrix.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::time_units::millis;

/// A circuit breaker for one dependency, shared by all its callers without a lock.
#[derive(Debug)]
pub struct Breaker {
    /// A packed [`PackedState`]. It is the only shared data, so relaxed ordering is sufficient.
    phase: AtomicU64,
    settings: BreakerSettings,
}

/// When a breaker opens, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerSettings {
    /// The number of failures in a row that opens the breaker; 0 counts as 1.
    pub failures: u32,
    /// The time from opening to the first probe, in whole milliseconds and at least one.
    pub open_for: Duration,
    /// A successful call that takes longer than this counts as a failure.
    pub slow_after: Option<Duration>,
}

impl Default for BreakerSettings {
    fn default() -> Self {
        Self { failures: 5, open_for: Duration::from_secs(60), slow_after: None }
    }
}

/// The state of a breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// Calls are let through and their failures counted.
    Closed,
    /// Calls are rejected until the open time has passed.
    Open,
    /// One probe is in flight; other calls are rejected.
    HalfOpen,
    /// An operator rejects all calls.
    ForcedOpen,
    /// An operator lets all calls through, whatever their results.
    ForcedClosed,
}

/// A change of state, for logs, metrics and alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transition {
    /// The state before.
    pub from: State,
    /// The state after.
    pub to: State,
}

/// Permission for one call. Its result goes to [`Breaker::succeeded`] or [`Breaker::failed`].
#[derive(Debug)]
#[must_use = "the breaker learns nothing from a call whose result is not reported"]
pub struct Permit {
    generation: u64,
    started: Duration,
    transition: Option<Transition>,
}

impl Permit {
    /// The change of state that issuing this permit caused: the first probe makes an open breaker
    /// half-open.
    #[must_use]
    pub const fn transition(&self) -> Option<Transition> {
        self.transition
    }
}

/// The breaker rejected a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the circuit breaker is open, the call was not made")]
pub struct Rejected {
    /// The time until a probe is let through; `None` if that is not known, because it depends on a
    /// probe in flight or on an operator.
    pub retry_after: Option<Duration>,
}

impl Breaker {
    /// A closed breaker.
    #[must_use]
    pub const fn new(settings: BreakerSettings) -> Self {
        let phase = PackedState { state: State::Closed, generation: 0, value: 0 };
        Self { phase: AtomicU64::new(phase.pack()), settings }
    }

    /// The present state. An open breaker stays open until the call that becomes the probe.
    #[inline]
    #[must_use]
    pub fn state(&self) -> State {
        PackedState::state(self.phase.load(Relaxed))
    }

    /// Whether [`Self::enter`] would let a call through now, for a caller that chooses between
    /// dependencies. It changes nothing.
    #[must_use]
    pub fn would_admit(&self, now: Duration) -> bool {
        let phase = PackedState::unpack(self.phase.load(Relaxed));
        match phase.state {
            State::Closed | State::ForcedClosed => true,
            State::ForcedOpen => false,
            State::Open | State::HalfOpen => phase.value <= millis(now),
        }
    }

    /// Requests permission for a call.
    ///
    /// # Errors
    /// [`Rejected`] if the breaker is open, or half-open with its probe in flight.
    #[inline]
    pub fn enter(&self, now: Duration) -> Result<Permit, Rejected> {
        let phase = PackedState::unpack(self.phase.load(Relaxed));
        match phase.state {
            State::Closed | State::ForcedClosed => {
                Ok(Permit { generation: phase.generation, started: now, transition: None })
            }
            State::ForcedOpen => Err(Rejected { retry_after: None }),
            State::Open | State::HalfOpen => self.probe(phase, now),
        }
    }

    /// Lets a probe through if one is due.
    fn probe(&self, phase: PackedState, now: Duration) -> Result<Permit, Rejected> {
        let wait = phase.value.saturating_sub(millis(now));
        if wait > 0 {
            let is_open = phase.state == State::Open;
            return Err(Rejected { retry_after: is_open.then(|| Duration::from_millis(wait)) });
        }
        let half_open = phase.next(State::HalfOpen, self.due(now));
        if self.replace(phase, half_open).is_err() {
            // Another caller was faster: its call is the probe, or it has reset the breaker.
            return self.enter(now);
        }
        let transition = phase.transition_to(State::HalfOpen);
        Ok(Permit { generation: half_open.generation, started: now, transition })
    }

    /// Reports the success of a call. It counts as a failure if the call was slow.
    #[inline]
    pub fn succeeded(&self, permit: Permit, now: Duration) -> Option<Transition> {
        let took = now.saturating_sub(permit.started);
        let slow = self.settings.slow_after.is_some_and(|limit| took > limit);
        self.finish(permit.generation, !slow, now)
    }

    /// Reports the failure of a call. A call whose outcome is unknown, as after a timeout, failed.
    #[inline]
    pub fn failed(&self, permit: Permit, now: Duration) -> Option<Transition> {
        self.finish(permit.generation, false, now)
    }

    #[inline]
    fn finish(&self, generation: u64, good: bool, now: Duration) -> Option<Transition> {
        let mut phase = PackedState::unpack(self.phase.load(Relaxed));
        loop {
            if phase.generation != generation {
                return None;
            }
            let next = match phase.state {
                State::Closed if good && phase.value == 0 => return None,
                State::Closed if good => PackedState { value: 0, ..phase },
                State::Closed if phase.value + 1 < u64::from(self.settings.failures) => {
                    PackedState { value: phase.value + 1, ..phase }
                }
                State::HalfOpen if good => phase.next(State::Closed, 0),
                State::Closed | State::HalfOpen => phase.next(State::Open, self.due(now)),
                State::Open | State::ForcedOpen | State::ForcedClosed => return None,
            };
            match self.replace(phase, next) {
                Ok(()) => return phase.transition_to(next.state),
                Err(changed) => phase = changed,
            }
        }
    }

    /// Rejects all calls until [`Breaker::reset`].
    pub fn force_open(&self) -> Option<Transition> {
        self.switch(State::ForcedOpen)
    }

    /// Lets all calls through until [`Breaker::reset`].
    pub fn force_closed(&self) -> Option<Transition> {
        self.switch(State::ForcedClosed)
    }

    /// Closes the breaker and forgets its failures.
    pub fn reset(&self) -> Option<Transition> {
        self.switch(State::Closed)
    }

    fn switch(&self, to: State) -> Option<Transition> {
        let mut phase = PackedState::unpack(self.phase.load(Relaxed));
        while let Err(changed) = self.replace(phase, phase.next(to, 0)) {
            phase = changed;
        }
        phase.transition_to(to)
    }

    /// When the next probe is due, in milliseconds.
    fn due(&self, now: Duration) -> u64 {
        millis(now).saturating_add(millis(self.settings.open_for).max(1))
    }

    /// Replaces the phase; the error is the phase that another caller has set meanwhile.
    fn replace(&self, phase: PackedState, next: PackedState) -> Result<(), PackedState> {
        let replaced = self.phase.compare_exchange(phase.pack(), next.pack(), Relaxed, Relaxed);
        replaced.map(|_previous| ()).map_err(PackedState::unpack)
    }
}

/// The mutable state of a breaker, packed into one word so that it changes atomically: 3 bits of
/// state, 20 bits of generation and 41 bits of value.
///
/// The generation wraps after a million changes of state. The value holds 69 years of
/// milliseconds; a later time is capped, at which point every call of an open breaker is a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PackedState {
    state: State,
    generation: u64,
    /// Closed: the failures in a row. Open and half-open: when the next probe is due, in
    /// milliseconds. Forced: 0.
    value: u64,
}

const STATE_BITS: u32 = 3;
const GENERATION_BITS: u32 = 20;
const GENERATION_MAX: u64 = (1 << GENERATION_BITS) - 1;
const VALUE_MAX: u64 = u64::MAX >> (STATE_BITS + GENERATION_BITS);

impl PackedState {
    const fn pack(self) -> u64 {
        let value = if self.value < VALUE_MAX { self.value } else { VALUE_MAX };
        (value << (STATE_BITS + GENERATION_BITS))
            | (self.generation << STATE_BITS)
            | self.state as u64
    }

    #[inline]
    const fn unpack(word: u64) -> Self {
        Self {
            state: Self::state(word),
            generation: (word >> STATE_BITS) & GENERATION_MAX,
            value: word >> (STATE_BITS + GENERATION_BITS),
        }
    }

    #[inline]
    const fn state(word: u64) -> State {
        match word & ((1 << STATE_BITS) - 1) {
            0 => State::Closed,
            1 => State::Open,
            2 => State::HalfOpen,
            3 => State::ForcedOpen,
            _ => State::ForcedClosed,
        }
    }

    /// The first phase of the next generation.
    const fn next(self, state: State, value: u64) -> Self {
        Self { state, generation: (self.generation + 1) & GENERATION_MAX, value }
    }

    fn transition_to(self, to: State) -> Option<Transition> {
        (self.state != to).then_some(Transition { from: self.state, to })
    }
}

#[cfg(test)]
mod tests;
