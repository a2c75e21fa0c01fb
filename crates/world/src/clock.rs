//! The clock of a node.
//!
//! Every node has its own clock. In production it is the machine's; in a simulation it has its own
//! rate, and its wall clock has an offset. [`Instant`] is a point in time on the caller's clock,
//! and [`sleep`] and [`timeout`] use the same clock. So a simulated node with a fast clock waits
//! for a shorter time, as a real one would.
//!
//! Everything is based on tokio's clock, which a simulation can pause. The crates above this one do
//! not use `std::time::Instant`.

use std::{
    future::Future,
    ops::{Add, AddAssign, Sub, SubAssign},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::FutureExt as _;

use crate::{
    node_clock::{NodeClock, machine_wall_ms},
    scope::with_clock,
};

/// A point in time on the clock of the calling node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(tokio::time::Instant);

impl Instant {
    /// The present time on the caller's clock.
    #[must_use]
    pub fn now() -> Self {
        let now = tokio::time::Instant::now();
        Self(with_clock(|clock| clock.local(now)).unwrap_or(now))
    }

    /// The time `duration` later, if the clock can represent it.
    #[must_use]
    pub fn checked_add(self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    /// The time `duration` earlier, if the clock can represent it.
    #[must_use]
    pub fn checked_sub(self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }

    /// The time from `earlier` to `self`; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    /// The time from `self` to now; zero if `self` is in the future.
    #[must_use]
    pub fn elapsed(self) -> Duration {
        Self::now().since(self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

/// The timeout expired before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the deadline passed")]
pub struct Elapsed;

/// Waits for `duration` on the caller's clock.
///
/// The duration is converted by this call, so the returned future can be polled by any task.
pub fn sleep(duration: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(true_duration(duration))
}

/// Converts a duration on the caller's clock to true time, which tokio's timers use.
#[must_use]
pub fn true_duration(duration: Duration) -> Duration {
    with_clock(|clock| clock.true_duration(duration)).unwrap_or(duration)
}

/// Waits until `deadline` on the caller's clock.
pub fn sleep_until(deadline: Instant) -> tokio::time::Sleep {
    sleep(deadline.since(Instant::now()))
}

/// The step to which periodic tasks align their timers: the default period of heartbeats.
pub const ALIGNMENT: Duration = Duration::from_millis(50);

/// The time nearest to `deadline` at which the wall clock is a multiple of `step`.
///
/// An idle process spends more CPU on waking up than on its work. Aligned timers fire together,
/// also on different nodes, whose messages then arrive while the receiver is awake. The wall clock
/// gives only the phase: whatever it does, the result is within half a step of `deadline`.
#[must_use]
pub fn aligned(deadline: Instant, step: Duration) -> Instant {
    let (now, wall) = (Instant::now(), Duration::from_nanos(wall_clock_ns()));
    let wall = (wall + deadline.since(now)).saturating_sub(now.since(deadline));
    let beyond = wall.as_nanos().checked_rem(step.as_nanos()).unwrap_or(0);
    let beyond = Duration::from_nanos(u64::try_from(beyond).unwrap_or(0));
    if beyond < step / 2 { deadline - beyond } else { deadline + step.saturating_sub(beyond) }
}

/// The pause of a periodic task: `duration`, rounded so that it ends together with the pauses of
/// the other such tasks. See [`aligned`].
pub fn sleep_aligned(duration: Duration) -> tokio::time::Sleep {
    sleep_until(aligned(Instant::now() + duration, ALIGNMENT.min(duration)))
}

/// Runs `future` for at most `duration` from now, on the caller's clock.
///
/// # Errors
/// [`Elapsed`] if the time is up first; the future is then dropped.
pub fn timeout<F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    // Not an `async fn`, whose future would have room for `future` twice.
    tokio::time::timeout(true_duration(duration), future).map(|done| done.or(Err(Elapsed)))
}

/// The node's wall clock in milliseconds since 1970. It may jump in both directions, so it measures
/// no duration.
#[must_use]
pub fn wall_clock_ms() -> u64 {
    with_clock(NodeClock::wall_ms).unwrap_or_else(machine_wall_ms)
}

/// As [`wall_clock_ms`], in nanoseconds. A simulated clock has whole milliseconds.
#[must_use]
pub fn wall_clock_ns() -> u64 {
    if is_simulated() {
        return wall_clock_ms().saturating_mul(1_000_000);
    }
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX)
}

/// Whether the caller is a task of a simulated node.
pub(crate) fn is_simulated() -> bool {
    with_clock(|clock| !clock.is_real()).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::Scope;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn a_fast_clock_sleeps_less_true_time_but_measures_the_full_duration() {
        let clock = Arc::new(NodeClock::simulated(1_000, 2.0));
        Scope::simulated(1, clock)
            .run(async {
                let true_start = tokio::time::Instant::now();
                let start = Instant::now();
                sleep(Duration::from_secs(10)).await;
                assert_eq!(start.elapsed(), Duration::from_secs(10));
                assert_eq!(true_start.elapsed(), Duration::from_secs(5));
                assert_eq!(wall_clock_ms(), 11_000);
            })
            .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_of_rate_does_not_alter_the_time_already_elapsed() {
        let clock = Arc::new(NodeClock::simulated(0, 1.0));
        Scope::simulated(1, Arc::clone(&clock))
            .run(async move {
                let start = Instant::now();
                sleep(Duration::from_secs(4)).await;
                clock.set_rate(0.5);
                assert_eq!(start.elapsed(), Duration::from_secs(4));
                tokio::time::sleep(Duration::from_secs(4)).await;
                assert_eq!(start.elapsed(), Duration::from_secs(6));
                clock.jump_wall_ms(-5_000);
                assert_eq!(wall_clock_ms(), 1_000);
            })
            .await;
    }

    #[tokio::test(start_paused = true)]
    async fn aligned_pauses_end_together_and_keep_their_length_whatever_the_wall_clock_does() {
        let ms = Duration::from_millis;
        let clock = Arc::new(NodeClock::simulated(1_000_000, 1.0));
        let node = Scope::simulated(1, Arc::clone(&clock)).run(async move {
            for jump in -60..60 {
                clock.jump_wall_ms(jump);
                let start = Instant::now();
                sleep_aligned(ms(250)).await;
                assert!((ms(225)..=ms(275)).contains(&start.elapsed()), "{jump}");
                assert_eq!(wall_clock_ms() % 50, 0, "{jump}");
                let start = Instant::now();
                sleep_aligned(ms(100)).await;
                assert_eq!(start.elapsed(), ms(100), "{jump}");
            }
            let now = Instant::now();
            assert_eq!(aligned(now - ms(60), ALIGNMENT), now - ms(50));
            assert_eq!(aligned(now, Duration::ZERO), now);
        });
        node.await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_node_runs_no_tasks_while_its_clock_advances() {
        let clock = Arc::new(NodeClock::simulated(0, 1.0));
        let node = tokio::spawn(Scope::simulated(1, Arc::clone(&clock)).run(async {
            let start = Instant::now();
            let child = crate::scope::spawn(sleep(Duration::from_secs(1)));
            child.await.expect("the child ends");
            start.elapsed()
        }));
        tokio::task::yield_now().await;
        clock.pause();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(!node.is_finished(), "a paused node went on");
        clock.resume();
        assert_eq!(node.await.expect("the node ends"), Duration::from_secs(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_spins_panics_and_a_panic_is_noted() {
        let clock = Arc::new(NodeClock::simulated(0, 1.0));
        clock.allow_polls(1_000);
        let node = Scope::simulated(1, Arc::clone(&clock)).run(async {
            let spin = || async {
                loop {
                    tokio::task::yield_now().await;
                }
            };
            let children = [crate::scope::spawn(spin()), crate::scope::spawn(spin())];
            for child in children {
                let _: () = child.await.expect("no child ends");
            }
        });
        let node = tokio::spawn(node);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(clock.panicked().expect("a task panicked").contains("the node spins"));
        assert!(!node.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_ends_a_future_that_never_completes() {
        let outcome = timeout(Duration::from_millis(5), std::future::pending::<()>()).await;
        assert_eq!(outcome, Err(Elapsed));
    }
}
