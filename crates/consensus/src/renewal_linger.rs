//! Lets lease renewals wait briefly for each other while many clients renew at the same time.
//!
//! A commit costs as much as dozens of renewals, and a lease does not notice two milliseconds. So a
//! batch waits until it has as many renewals as were recently unanswered at the same time. Each node
//! does this for its clients, and the leader for the nodes. Otherwise they would fall into groups
//! that take turns, each with a commit of its own.

use std::time::Duration;

use mainstay_world::{Instant, timeout};
use tokio::sync::mpsc;

/// The longest wait, and the most renewals that are waited for.
const LINGER_MAX: Duration = Duration::from_millis(2);
const WANTED_MAX: usize = 128;

/// For how long a busy moment makes batches wait.
const REMEMBERED_FOR: Duration = Duration::from_millis(50);

/// The most renewals of one queue that were recently unanswered at the same time.
#[derive(Debug, Default)]
pub struct RenewalLinger {
    most_unanswered: Option<(usize, Instant)>,
}

impl RenewalLinger {
    /// Adds requests from `queue` to `batch`, which has one already, and may wait briefly for them.
    /// `unanswered` renewals are queued or in flight now. A request for which `may_wait` is false
    /// ends the wait. The caller adds the requests that are still in `queue`.
    pub async fn gather<T>(
        &mut self,
        batch: &mut Vec<T>,
        queue: &mut mpsc::Receiver<T>,
        unanswered: usize,
        may_wait: fn(&T) -> bool,
    ) {
        self.most_unanswered.take_if(|(_count, at)| at.elapsed() > REMEMBERED_FOR);
        let wanted = WANTED_MAX.min(self.most_unanswered.map_or(0, |(count, _at)| count));
        let filling = async {
            while batch.len() < wanted
                && batch.last().is_some_and(may_wait)
                && let Some(next) = queue.recv().await
            {
                batch.push(next);
            }
        };
        let _filled = timeout(LINGER_MAX, filling).await;
        let unanswered = unanswered.max(batch.len() + queue.len());
        if unanswered >= wanted {
            self.most_unanswered = Some((unanswered, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_for_further_renewals_only_soon_after_a_busy_moment() {
        let (mut linger, (_sender, mut queue)) = (RenewalLinger::default(), mpsc::channel(1));
        let mut wait_with = async |unanswered, may_wait: bool| {
            let began = Instant::now();
            linger.gather(&mut vec![may_wait], &mut queue, unanswered, |it| *it).await;
            began.elapsed()
        };
        assert_eq!([wait_with(1, true).await, wait_with(16, true).await], [Duration::ZERO; 2]);
        assert_eq!(wait_with(1, true).await, LINGER_MAX);
        assert_eq!(wait_with(1, false).await, Duration::ZERO);
        mainstay_world::sleep(REMEMBERED_FOR).await;
        assert_eq!(wait_with(1, true).await, Duration::ZERO);
    }
}
