//! Limits the batches of one queue that are in flight.
//!
//! On a fast network a few are best: the next batch grows while it waits, and what is still queued
//! can be cancelled, overtaken by urgent requests, or sent to the next leader. Where a commit takes
//! long, that would make every request wait for an earlier batch. So further batches may leave there
//! at a steady pace, as long as they are small.

use std::{sync::Arc, time::Duration};

use mainstay_peer::timeouts::SharedTimeouts;
use mainstay_world as world;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most batches in flight on the slowest links.
const BATCHES_MAX: u32 = 64;

/// The time between two batches beyond the usual number.
const PACE: Duration = Duration::from_millis(25);

/// After a batch with more bytes than this, only the usual number may be in flight. Otherwise a
/// link that is slow because it is full would get even more to carry.
const SMALL_BYTES_MAX: usize = 16 * 1024;

/// The window of one queue; clones share it. A batch is in flight until its permit is dropped.
#[derive(Clone)]
pub(crate) struct BatchWindow {
    permits: Arc<Semaphore>,
    usual: u32,
    timeouts: SharedTimeouts,
}

impl BatchWindow {
    /// A window for `usual` batches on a fast network.
    pub(crate) fn new(usual: u32, timeouts: SharedTimeouts) -> Self {
        Self { permits: Arc::new(Semaphore::new(BATCHES_MAX as usize)), usual, timeouts }
    }

    /// Waits until the next batch may be sent. It counts as in flight until the permit is dropped.
    ///
    /// A batch is admitted immediately while fewer than `self.usual` are in flight. If commits are
    /// slow, a higher limit applies after a wait of [`PACE`]. That limit is used only if the
    /// previous batch was small; `previous_bytes` is its size.
    pub(crate) async fn admit(&self, previous_bytes: usize) -> OwnedSemaphorePermit {
        loop {
            if let Some(permit) = self.admit_below_within(self.usual, PACE).await {
                return permit;
            }
            if previous_bytes <= SMALL_BYTES_MAX
                && let Some(permit) = self.try_admit_below(self.in_flight_max())
            {
                return permit;
            }
        }
    }

    /// Admits the next batch as soon as no other is in flight. If that takes longer than `wait`, it
    /// is admitted beside the others, by the rules of [`Self::admit`].
    pub(crate) async fn admit_after_earlier(
        &self,
        wait: Duration,
        previous_bytes: usize,
    ) -> OwnedSemaphorePermit {
        match self.admit_below_within(1, wait).await {
            Some(permit) => permit,
            None => self.admit(previous_bytes).await,
        }
    }

    /// Whether no batch is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.permits.available_permits() == BATCHES_MAX as usize
    }

    /// Waits until no batch is in flight, and admits none until the permit is dropped.
    pub(crate) async fn hold(&self) -> OwnedSemaphorePermit {
        let all = Arc::clone(&self.permits).acquire_many_owned(BATCHES_MAX).await;
        all.expect("the semaphore is never closed")
    }

    /// The most batches that may be in flight: the usual number, plus one for each [`PACE`] that a
    /// commit takes.
    fn in_flight_max(&self) -> u32 {
        let paced = self.timeouts.get().commit().as_millis() / PACE.as_millis();
        u32::try_from(paced).unwrap_or(u32::MAX).saturating_add(self.usual).min(BATCHES_MAX)
    }

    /// A permit for one batch, if fewer than `limit` batches are in flight.
    fn try_admit_below(&self, limit: u32) -> Option<OwnedSemaphorePermit> {
        // This many permits are free only then. All but one are given back.
        let free = Arc::clone(&self.permits).try_acquire_many_owned(BATCHES_MAX + 1 - limit);
        free.ok()?.split(1)
    }

    /// Waits until fewer than `limit` batches are in flight, and returns a permit for one more.
    /// `None` if that takes longer than `wait`.
    async fn admit_below_within(&self, limit: u32, wait: Duration) -> Option<OwnedSemaphorePermit> {
        // This many permits are free only then. All but one are given back.
        let free = Arc::clone(&self.permits).acquire_many_owned(BATCHES_MAX + 1 - limit);
        world::timeout(wait, free).await.ok()?.ok()?.split(1)
    }
}

#[cfg(test)]
impl BatchWindow {
    /// A window on links with this round trip.
    pub(crate) fn at_round_trip(usual: u32, round_trip: Duration) -> Self {
        let floors = mainstay_peer::timeouts::Timeouts::floors(50, 150, 300);
        Self::new(usual, SharedTimeouts::new(floors.measured(round_trip, Duration::ZERO)))
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::Instant;

    use super::*;

    const LONG: Duration = Duration::from_secs(10);

    /// The milliseconds at which batches of `bytes` are admitted, if none of them ends.
    async fn admitted_at(window: &BatchWindow, bytes: usize) -> Vec<u128> {
        let (began, mut permits, mut times) = (Instant::now(), Vec::new(), Vec::new());
        while let Ok(permit) = world::timeout(LONG, window.admit(bytes)).await {
            permits.push(permit);
            times.push(began.elapsed().as_millis());
        }
        times
    }

    #[tokio::test(start_paused = true)]
    async fn on_a_fast_network_only_the_usual_batches_are_in_flight() {
        let window = BatchWindow::at_round_trip(2, Duration::from_millis(2));
        assert_eq!(admitted_at(&window, 100).await, [0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn on_long_links_further_small_batches_leave_at_a_steady_pace() {
        let window = BatchWindow::at_round_trip(2, Duration::from_millis(40));
        assert_eq!(admitted_at(&window, SMALL_BYTES_MAX).await, [0, 0, 25, 50, 75]);
        assert_eq!(admitted_at(&window, SMALL_BYTES_MAX + 1).await, [0, 0]);
        let longest = BatchWindow::at_round_trip(2, Duration::MAX);
        assert_eq!(admitted_at(&longest, 100).await.len(), BATCHES_MAX as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn no_batch_overtakes_a_hold_that_waits_for_an_earlier_batch() {
        let window = BatchWindow::at_round_trip(1, Duration::from_secs(1));
        let earlier = window.admit(0).await;
        let (held, later) = tokio::join!(biased; world::timeout(2 * LONG, window.hold()), async {
            let later = world::timeout(LONG, window.admit(0)).await;
            drop(earlier);
            later
        });
        assert!(held.is_ok() && later.is_err());
    }
}
