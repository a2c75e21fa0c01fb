//! Counts calls of peers that are not answered yet, so that a stopping node can wait for them.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Notify;

/// Calls of peers in progress, until their answers are written.
#[derive(Debug, Default)]
pub(crate) struct PeerCalls {
    running: AtomicUsize,
    none: Notify,
}

/// A call in progress, until this is dropped.
#[derive(Debug)]
pub(crate) struct PeerCall(Arc<PeerCalls>);

impl PeerCalls {
    /// Counts a call.
    pub(crate) fn enter(self: &Arc<Self>) -> PeerCall {
        self.running.fetch_add(1, Ordering::AcqRel);
        PeerCall(Arc::clone(self))
    }

    /// Returns when no call is in progress.
    pub(crate) async fn idle(&self) {
        loop {
            let none = self.none.notified();
            if self.running.load(Ordering::Acquire) == 0 {
                return;
            }
            none.await;
        }
    }
}

impl Drop for PeerCall {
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
    async fn a_node_waits_for_the_last_answer_to_a_peer() {
        let calls = Arc::new(PeerCalls::default());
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
