//! Counts calls of peers that are not served yet, so that a stopping node can wait for them.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Notify;

/// Calls of peers in progress, until their responses are written.
#[derive(Debug, Default)]
pub struct InFlightRequests {
    running: AtomicUsize,
    none: Notify,
}

/// A call in progress, until this is dropped.
#[derive(Debug)]
pub struct InFlightGuard(Arc<InFlightRequests>);

impl InFlightRequests {
    /// Counts a call.
    pub fn enter(self: &Arc<Self>) -> InFlightGuard {
        self.running.fetch_add(1, Ordering::AcqRel);
        InFlightGuard(Arc::clone(self))
    }

    /// Returns when no call is in progress.
    pub async fn idle(&self) {
        loop {
            let none = self.none.notified();
            if self.running.load(Ordering::Acquire) == 0 {
                return;
            }
            none.await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.none.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world as world;

    use super::*;

    #[tokio::test]
    async fn a_node_waits_for_the_last_response_to_a_peer() {
        let calls = Arc::new(InFlightRequests::default());
        calls.idle().await;
        let (first, second) = (calls.enter(), calls.enter());
        let waiter = {
            let calls = Arc::clone(&calls);
            world::spawn(async move { calls.idle().await })
        };
        drop(first);
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(second);
        waiter.await.expect("returns");
    }
}
