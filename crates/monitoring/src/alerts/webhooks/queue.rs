//! The notifications that wait for one webhook. They are stored in the node's history until they are
//! delivered, so they survive a restart.

use std::{collections::VecDeque, sync::Arc};

use mainstay_api::Alert;
use mainstay_world::History;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The notifications that may wait for one webhook.
const WAITING_MAX: usize = 100;

/// An alert began to fire, or was resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notification {
    /// The same in every attempt.
    pub(super) id: String,
    /// When it happened, in milliseconds since 1970.
    pub(super) at_ms: u64,
    pub(super) cluster_id: u64,
    pub(super) node: String,
    pub(super) alert: Alert,
    pub(super) fires: bool,
}

/// A bounded queue with one consumer, stored as one record.
pub(super) struct NotificationQueue {
    history: Arc<dyn History>,
    kind: &'static str,
    waiting: Mutex<VecDeque<Notification>>,
    filled: Notify,
}

impl NotificationQueue {
    pub(super) fn load(history: Arc<dyn History>, kind: &'static str) -> Self {
        let record = history.newest(kind, 1).pop();
        let waiting = record.and_then(|record| serde_json::from_slice(&record.bytes).ok());
        let waiting = Mutex::new(waiting.unwrap_or_default());
        Self { history, kind, waiting, filled: Notify::new() }
    }

    /// Adds a notification; returns the oldest one if that was dropped for it.
    pub(super) fn push(&self, notification: Notification) -> Option<Notification> {
        let mut waiting = self.waiting.lock();
        let dropped = if waiting.len() >= WAITING_MAX { waiting.pop_front() } else { None };
        waiting.push_back(notification);
        self.store(&waiting);
        self.filled.notify_one();
        dropped
    }

    /// Waits for a notification, and returns the oldest, which stays in the queue.
    pub(super) async fn oldest(&self) -> Notification {
        loop {
            if let Some(oldest) = self.waiting.lock().front() {
                return oldest.clone();
            }
            self.filled.notified().await;
        }
    }

    pub(super) fn remove(&self, id: &str) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|notification| notification.id != id);
        self.store(&waiting);
    }

    fn store(&self, waiting: &VecDeque<Notification>) {
        let record = serde_json::to_vec(waiting).expect("notifications are plain data");
        self.history.append(self.kind, record.into(), 1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use mainstay_world::MemoryHistory;

    use super::*;
    use crate::alerts::webhooks::tests::notification;

    #[test]
    fn a_notification_survives_restarts_until_it_is_removed_or_displaced() {
        let history = Arc::new(MemoryHistory::default());
        let restarted = || NotificationQueue::load(Arc::clone(&history) as _, "webhook-1");
        let oldest = || restarted().oldest().now_or_never().map(|oldest| oldest.id);
        assert_eq!(oldest(), None);
        let queue = restarted();
        let numbered = |id: usize| Notification { id: id.to_string(), ..notification(true) };
        let dropped: Vec<_> = (0..=WAITING_MAX).filter_map(|id| queue.push(numbered(id))).collect();
        assert!(dropped.iter().map(|dropped| &dropped.id).eq(["0"]));
        assert_eq!(oldest().as_deref(), Some("1"));
        restarted().remove("1");
        assert_eq!(oldest().as_deref(), Some("2"));
    }
}
