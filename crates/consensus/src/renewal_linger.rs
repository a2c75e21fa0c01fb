//! Lets lease renewals wait briefly for each other while many clients renew at the same time.
//!
//! A commit costs as much as dozens of renewals, and a lease does not notice two milliseconds. So a
//! batch waits until it has as many renewals as were recently unanswered at the same time. Each node
//! does this for its clients, and the leader for the nodes. Otherwise they would fall into groups
//! that take turns, each with a commit of its own.

use mainstay_world::Instant;
use tokio::sync::mpsc;

use crate::batch_linger::{REMEMBERED_FOR, WANTED_MAX, wait_until_filled};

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
        wait_until_filled(batch, queue, wanted, may_wait).await;
        let unanswered = unanswered.max(batch.len() + queue.len());
        if unanswered >= wanted {
            self.most_unanswered = Some((unanswered, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::batch_linger::LINGER_MAX;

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
