//! Hedged calls to an object store: one that takes long is made again while the first still runs.
//!
//! A connection that died silently then delays a call by the hedging delay instead of its whole
//! deadline, and a call that is merely slow is not given up. All calls of the archive may be
//! repeated: a second create-only put finds the first one. Delays and deadlines are floors, which grow
//! with the measured time of the store's calls.

use std::{sync::Arc, time::Duration};

use mainstay_resilience::LatencyEstimate;
use mainstay_world::{self as world, BoxFuture, Instant, ObjectError};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// How long a call without a large body may take before it is made again.
pub(crate) const HEDGE_AFTER: Duration = Duration::from_millis(1_500);

/// The most calls that are hedged at once, so that a slow link does not carry everything twice.
const HEDGED_MAX: usize = 4;

/// Slower calls prolong no delay and no deadline further.
const LATENCY_MAX: Duration = Duration::from_secs(5);

/// How long the calls to one store take; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoreLatency(Arc<Mutex<LatencyEstimate>>);

impl StoreLatency {
    /// A time that few calls exceed.
    pub(crate) fn upper_bound(&self) -> Duration {
        self.0.lock().upper_bound().min(LATENCY_MAX)
    }
}

/// Makes hedged calls; clones share the limit.
#[derive(Debug, Clone)]
pub(crate) struct RequestHedger {
    permits: Arc<Semaphore>,
    latency: StoreLatency,
}

impl RequestHedger {
    pub(crate) fn new(latency: StoreLatency) -> Self {
        Self { permits: Arc::new(Semaphore::new(HEDGED_MAX)), latency }
    }

    /// The result of the first attempt, or an earlier definite one of a later attempt; `None` if
    /// there is neither within `deadline`.
    pub(crate) async fn call<'a, T>(
        &self,
        delay: Duration,
        deadline: Duration,
        attempt: impl Fn() -> BoxFuture<'a, Result<T, ObjectError>>,
    ) -> Option<Result<T, ObjectError>> {
        let latency = self.latency.upper_bound();
        let (delay, deadline) = (delay.max(2 * latency), deadline.max(4 * latency));
        let attempt = || async {
            let began = Instant::now();
            let result = attempt().await;
            if !result.as_ref().is_err_and(ObjectError::is_retryable) {
                self.latency.0.lock().record(began.elapsed());
            }
            result
        };
        let later = async {
            world::sleep(delay).await;
            let _permit = self.permits.acquire().await;
            loop {
                match world::timeout(2 * delay, attempt()).await {
                    Ok(Err(error)) if error.is_retryable() => world::sleep(delay).await,
                    Ok(result) => return result,
                    Err(_elapsed) => {}
                }
            }
        };
        tokio::select! {
            biased;
            result = attempt() => Some(result),
            result = later => Some(result),
            () = world::sleep(deadline) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    /// The attempt that responded and the milliseconds until then, if attempts take these seconds.
    async fn responded(latency: &StoreLatency, seconds: &'static [u64]) -> Option<(usize, u128)> {
        let (attempts, started) = (AtomicUsize::new(0), Instant::now());
        let attempt = || -> BoxFuture<'static, _> {
            let number = attempts.fetch_add(1, Relaxed);
            Box::pin(async move {
                world::sleep(Duration::from_secs(*seconds.get(number).unwrap_or(&999))).await;
                Ok(number)
            })
        };
        let result = RequestHedger::new(latency.clone())
            .call(HEDGE_AFTER, Duration::from_secs(30), attempt)
            .await;
        Some((result?.ok()?, started.elapsed().as_millis()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_call_is_overtaken_and_a_slow_one_is_not_given_up() {
        let responded = async |seconds| responded(&StoreLatency::default(), seconds).await;
        assert_eq!(responded(&[1]).await, Some((0, 1_000)));
        assert_eq!(responded(&[999, 0]).await, Some((1, 1_500)));
        assert_eq!(responded(&[999, 999, 0]).await, Some((2, 4_500)));
        assert_eq!(responded(&[20]).await, Some((0, 20_000)));
        assert_eq!(responded(&[]).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_calls_to_a_store_that_is_always_slow_are_not_made_twice() {
        let latency = StoreLatency::default();
        assert_eq!(responded(&latency, &[2, 0]).await, Some((1, 1_500)));
        for _call in 0..20 {
            responded(&latency, &[2]).await;
        }
        assert_eq!(responded(&latency, &[2, 0]).await, Some((0, 2_000)));
    }
}
