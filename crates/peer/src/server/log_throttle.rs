//! Limits how often the same message about a peer is logged.

use std::{collections::BTreeMap, time::Duration};

use mainstay_world::Instant;
use parking_lot::Mutex;

/// The interval at which the same message about the same node is logged.
const INTERVAL: Duration = Duration::from_secs(60);

/// The number of remembered messages; beyond it, all are forgotten.
const MESSAGES_MAX: usize = 256;

/// When each message about each node was last logged.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<BTreeMap<(u64, String), Instant>>);

impl LogThrottle {
    /// Whether `text` about `node` should be logged; then it counts as logged.
    pub fn should_log(&self, node: u64, text: String) -> bool {
        let mut logged = self.0.lock();
        let key = (node, text);
        if logged.get(&key).is_some_and(|at| at.elapsed() < INTERVAL) {
            return false;
        }
        if logged.len() >= MESSAGES_MAX {
            logged.clear();
        }
        logged.insert(key, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_same_message_is_logged_once_a_minute_even_if_two_messages_alternate() {
        let logged = LogThrottle::default();
        let should_log = |node, text: &str| logged.should_log(node, text.to_owned());
        assert!(
            should_log(4, "removed")
                && should_log(5, "removed")
                && should_log(4, "of another cluster")
        );
        assert!(!should_log(4, "removed") && !should_log(4, "of another cluster"));
        tokio::time::advance(INTERVAL).await;
        assert!(should_log(4, "removed"));
        for node in 10..10 + MESSAGES_MAX as u64 {
            assert!(should_log(node, "removed"));
        }
    }
}
