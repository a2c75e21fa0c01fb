//! The latest drills, which survive a restart, and requests for another one.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use mainstay_api::Drill;
use mainstay_world::{EventLog, History};
use tokio::sync::Notify;

/// The stored drills. Records of another version may lack fields or have others.
const DRILLS: EventLog<Drill> = EventLog {
    kind: "drill",
    keep: KEPT,
    encode: |event| serde_json::to_vec(event).ok(),
    decode: |bytes| serde_json::from_slice(bytes).ok(),
};

/// The drills that are kept.
pub(crate) const KEPT: usize = 200;

/// The drills of a node.
pub struct DrillLog {
    history: Arc<dyn History>,
    requested: Notify,
    is_running: AtomicBool,
    /// Whether this node can do drills.
    is_able: AtomicBool,
}

impl DrillLog {
    pub(crate) fn new(history: Arc<dyn History>) -> Self {
        Self {
            history,
            requested: Notify::new(),
            is_running: AtomicBool::new(false),
            is_able: AtomicBool::new(false),
        }
    }

    /// The newest drills, newest first.
    pub fn newest(&self, limit: usize) -> Vec<Drill> {
        DRILLS.newest(self.history.as_ref(), limit).collect()
    }

    /// Records a finished drill.
    pub fn add(&self, drill: &Drill) {
        DRILLS.append(self.history.as_ref(), drill);
    }

    /// Requests a drill now; `None` if this node does none, false if one is running. A dry run
    /// only gives that response.
    pub fn request(&self, dry_run: bool) -> Option<bool> {
        if !self.is_able.load(Ordering::Acquire) {
            return None;
        }
        let starts = !self.is_running.load(Ordering::Acquire);
        if starts && !dry_run {
            self.requested.notify_one();
        }
        Some(starts)
    }

    /// Notes that this node can do drills.
    pub fn enable(&self) {
        self.is_able.store(true, Ordering::Release);
    }

    /// Waits until a drill is requested.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }

    /// Notes whether a drill is running.
    pub fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_world::MemoryHistory;

    use super::*;

    #[test]
    fn drills_are_kept_in_the_history_and_requested_where_they_are_possible() {
        let history = Arc::new(MemoryHistory::default());
        let log = DrillLog::new(Arc::clone(&history) as _);
        for revision in [7, 8] {
            log.add(&Drill { revision, point: "newest".to_owned(), ..Drill::default() });
        }
        history.append("drill", Bytes::from_static(b"{\"revision\":\"9\",\"later\":1}"), KEPT);
        history.append("drill", Bytes::from_static(b"damaged"), KEPT);
        let after_a_restart = DrillLog::new(history);
        let revisions: Vec<_> =
            after_a_restart.newest(9).into_iter().map(|drill| drill.revision).collect();
        assert_eq!(revisions, [9, 8, 7]);
        assert_eq!(log.request(false), None, "nobody does drills here");
        log.enable();
        assert_eq!(log.request(false), Some(true));
        log.set_running(true);
        assert_eq!(log.request(false), Some(false));
    }
}
