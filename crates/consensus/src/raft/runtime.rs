//! The asynchronous runtime for openraft: tokio within the scope of the node.
//!
//! openraft takes time, tasks and random numbers from its runtime. This one takes them from
//! `world`, so in a simulation they come from the node's clock and seed; in production it is plain
//! tokio.
//!
//! openraft's times are fixed when it starts, and are the floors. It computes each deadline by
//! adding one of them to a [`RaftInstant`], and here that sum is stretched by the factor by which
//! the lease in force exceeds its floor. So the lease follows the network without a restart.

use std::{
    future::Future,
    ops::{Add, AddAssign, Sub, SubAssign},
    time::Duration,
};

use mainstay_peer::timeouts::SharedTimeouts;
use mainstay_world as world;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioWatch};

tokio::task_local! {
    /// The times of the node whose openraft runs in this task.
    static TIMEOUTS: SharedTimeouts;
}

/// Wraps a `call` to openraft, so that it and the tasks that it spawns scale openraft's fixed
/// timeouts to the measured ones in `timeouts`.
pub(crate) fn with_timeouts<F: Future>(
    timeouts: &SharedTimeouts,
    call: F,
) -> impl Future<Output = F::Output> + use<F> {
    TIMEOUTS.scope(timeouts.clone(), call)
}

/// Lengthens one of openraft's fixed timeouts to suit a slow network. The leader lease adapts to
/// measured times, and `duration` grows by the same factor by which that lease exceeds its
/// configured minimum. Outside [`with_timeouts`] there are no measurements, and `duration` is
/// returned unchanged.
fn stretched(duration: Duration) -> Duration {
    match TIMEOUTS.try_with(|timeouts| timeouts.get().lease_per_mille()) {
        Ok(per_mille @ 1_001..) => duration.saturating_mul(per_mille) / 1_000,
        Ok(_) | Err(_) => duration,
    }
}

/// The runtime of one node.
#[derive(Debug)]
pub(crate) struct RaftAsyncRuntime(tokio::runtime::Runtime);

impl AsyncRuntime for RaftAsyncRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = world::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = RaftRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    /// Spawns a task of openraft, which inherits the caller's timeouts. Its panic ends the node.
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // openraft awaits only some of its tasks, and none can be restarted by itself.
        match TIMEOUTS.try_with(SharedTimeouts::clone) {
            Ok(timeouts) => {
                world::spawn_critical_job("raft", with_timeouts(&timeouts, Box::pin(future)))
            }
            Err(_outside) => world::spawn_critical_job("raft", future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        world::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        world::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        #[expect(clippy::disallowed_methods, reason = "this is where openraft's time meets ours")]
        tokio::time::timeout(world::true_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Self::timeout(deadline.0.since(world::Instant::now()), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        RaftRng
    }

    fn new(_threads: usize) -> Self {
        let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self(built.expect("a runtime for a test of openraft's own"))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

/// A time on the node's clock, as openraft expects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftInstant(pub(crate) world::Instant);

impl openraft::Instant for RaftInstant {
    fn now() -> Self {
        Self(world::Instant::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(stretched(duration)).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(stretched(duration)).map(Self)
    }
}

impl Add<Duration> for RaftInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + stretched(duration))
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += stretched(duration);
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - stretched(duration))
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= stretched(duration);
    }
}

impl Sub for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.since(earlier.0)
    }
}

/// Random numbers of the calling task's scope.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaftRng;

impl rand::TryRng for RaftRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(u32::try_from(world::random_u64() >> 32).unwrap_or(u32::MAX))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(world::random_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        world::random_bytes(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mainstay_peer::timeouts::Timeouts;
    use openraft::Instant as _;

    use super::*;

    #[tokio::test]
    async fn the_lease_of_a_running_openraft_follows_the_times_of_its_node() {
        let floors = Timeouts::floors(50, 150, 300);
        let timeouts = SharedTimeouts::new(floors);
        let lease = || async {
            let now = RaftInstant::now();
            ((now + Duration::from_millis(300)) - now).as_millis()
        };
        assert_eq!(with_timeouts(&timeouts, lease()).await, 300);
        let in_task = async {
            let task = RaftAsyncRuntime::spawn(lease());
            timeouts.set(floors.measured(Duration::from_millis(300), Duration::ZERO));
            task.await.expect("does not panic")
        };
        assert_eq!(with_timeouts(&timeouts, in_task).await, 750);
        assert_eq!(lease().await, 300, "other nodes of the process are not affected");
    }
}
