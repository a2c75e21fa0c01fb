//! Lets a batch wait briefly for more requests while many clients are active.
//!
//! The messages and syncs of a batch cost as much as dozens of requests in it. The clients of a
//! large batch come back one by one, and without a wait the first ones would each get a batch of
//! their own. So after a large batch, the next ones wait until they have half its size. With few
//! clients there is no large batch, and nothing waits.

use std::time::Duration;

use mainstay_world::{self as world, Instant};
use tokio::sync::mpsc;

/// The size from which a batch is large, and for how long it is remembered.
const LARGE: usize = 32;
pub(crate) const REMEMBERED_FOR: Duration = Duration::from_millis(50);

/// The longest wait, and the most requests that are waited for.
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(2);
pub(crate) const WANTED_MAX: usize = 128;

/// The size of the largest recent batch of one queue.
#[derive(Debug, Default)]
pub(crate) struct BatchLinger {
    largest: Option<(usize, Instant)>,
    /// When the last batch began, if it had only one request.
    single_request_batch_at: Option<Instant>,
}

impl BatchLinger {
    /// Starts a batch of requests with `first`, and may wait briefly for more, so that under load
    /// they share the cost of one batch. If a recent batch was large, this waits up to
    /// [`LINGER_MAX`] until the new one has half that size. A request for which `may_wait` is false
    /// ends the wait. The caller adds the requests that are still in `queue` to the returned batch.
    pub(crate) async fn start<T>(
        &mut self,
        first: T,
        queue: &mut mpsc::Receiver<T>,
        may_wait: fn(&T) -> bool,
    ) -> Vec<T> {
        // Forgets the largest batch once it is no longer recent.
        self.largest.take_if(|(_size, at)| at.elapsed() > REMEMBERED_FOR);
        let largest = self.largest.map_or(0, |(size, _at)| size);
        let wanted = WANTED_MAX.min(largest / 2);
        let mut batch = vec![first];
        if 1 + queue.len() < wanted {
            wait_until_filled(&mut batch, queue, wanted, may_wait).await;
        }
        // Yielding lets requests that have already arrived at a socket join the batch, but costs a
        // system call. That does not pay while requests arrive one at a time.
        let is_traffic_sparse = queue.is_empty()
            && self.single_request_batch_at.is_some_and(|at| at.elapsed() >= LINGER_MAX);
        if !is_traffic_sparse {
            tokio::task::yield_now().await;
        }
        let size = batch.len() + queue.len();
        self.single_request_batch_at = (size == 1).then(Instant::now);
        if size >= LARGE.max(largest) {
            self.largest = Some((size, Instant::now()));
        }
        batch
    }
}

/// Adds requests from `queue` to `batch` until it has `wanted`, for up to [`LINGER_MAX`]. A request
/// for which `may_wait` is false ends the wait.
pub(crate) async fn wait_until_filled<T>(
    batch: &mut Vec<T>,
    queue: &mut mpsc::Receiver<T>,
    wanted: usize,
    may_wait: fn(&T) -> bool,
) {
    let filling = async {
        while batch.len() < wanted
            && batch.last().is_some_and(may_wait)
            && let Some(next) = queue.recv().await
        {
            batch.push(next);
        }
    };
    let _filled = world::timeout(LINGER_MAX, filling).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long the next batch waits if `size` requests are queued and no more arrive.
    async fn wait_of(linger: &mut BatchLinger, size: usize, may_wait: bool) -> Duration {
        let (sender, mut queue) = mpsc::channel(size);
        (1..size).for_each(|_| sender.try_send(may_wait).expect("has room"));
        let began = Instant::now();
        let batch = linger.start(may_wait, &mut queue, |may_wait| *may_wait).await;
        assert_eq!(batch.len() + queue.len(), size);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_small_batch_soon_after_a_large_one_waits() {
        let linger = &mut BatchLinger::default();
        for size in [1, LARGE - 1, 1, LARGE, LARGE / 2] {
            assert_eq!(wait_of(linger, size, true).await, Duration::ZERO, "{size}");
        }
        assert_eq!(wait_of(linger, 3, true).await, LINGER_MAX);
        assert_eq!(wait_of(linger, 3, false).await, Duration::ZERO);
        world::sleep(REMEMBERED_FOR).await;
        assert_eq!(wait_of(linger, 3, true).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_leaves_as_soon_as_enough_requests_have_come() {
        let (mut linger, began) = (BatchLinger::default(), Instant::now());
        wait_of(&mut linger, LARGE, true).await;
        let (sender, mut queue) = mpsc::channel(LARGE);
        let arriving = async {
            world::sleep(LINGER_MAX / 2).await;
            (1..LARGE / 2).for_each(|number| sender.try_send(number).expect("has room"));
        };
        let (batch, ()) = tokio::join!(linger.start(0, &mut queue, |_any| true), arriving);
        assert_eq!((batch, began.elapsed()), ((0..LARGE / 2).collect(), LINGER_MAX / 2));
    }
}
