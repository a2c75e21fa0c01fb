//! Limits how often the same message about a peer is logged.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_world::Instant;

/// The interval at which the same message about the same node is logged.
const INTERVAL: Duration = Duration::from_secs(60);

/// The number of remembered messages; beyond it, all are forgotten.
const TOLD_MAX: usize = 256;

/// When each message about each node was last logged.
#[derive(Debug, Default)]
pub(crate) struct Told(Mutex<BTreeMap<(u64, String), Instant>>);

impl Told {
    /// Whether `text` about `node` should be logged; then it counts as logged.
    pub(crate) fn is_news(&self, node: u64, text: String) -> bool {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (node, text);
        if told.get(&key).is_some_and(|at| at.elapsed() < INTERVAL) {
            return false;
        }
        if told.len() >= TOLD_MAX {
            told.clear();
        }
        told.insert(key, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_same_message_is_logged_once_a_minute_even_if_two_messages_alternate() {
        let told = Told::default();
        let is_news = |node, text: &str| told.is_news(node, text.to_owned());
        assert!(is_news(4, "removed") && is_news(5, "removed") && is_news(4, "of another cluster"));
        assert!(!is_news(4, "removed") && !is_news(4, "of another cluster"));
        tokio::time::advance(INTERVAL).await;
        assert!(is_news(4, "removed"));
        for node in 10..10 + TOLD_MAX as u64 {
            assert!(is_news(node, "removed"));
        }
    }
}
