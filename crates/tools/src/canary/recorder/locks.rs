//! Takes a lock through one node, and records the hold.

use std::time::Duration;

use mainstay_checkers::history::{LockHold, LockRemoval};
use mainstay_client::{GetRequest, LockRequest, PutRequest, QueueError};
use mainstay_world::{timeout, with_causes};

use crate::canary::{prefix::GUARDED_KEY, recorder::Recorder};

/// Long enough for a second holder to show, and for the others to be waiting.
const HOLD: Duration = Duration::from_millis(30);

/// The time to live of a place, and the wait: longer than a place can block that was not given back.
const TTL: Duration = Duration::from_secs(4);
const PATIENCE: Duration = Duration::from_secs(8);

impl Recorder {
    /// Waits for the lock, writes under it, and releases it.
    pub(crate) async fn hold_lock(&self, node: u32, name: &'static str, limit: u32) {
        let Some(client) = self.client(node) else { return };
        let (name_in_store, asked_us) = (format!("{}{name}", self.prefix), self.now_us());
        let request =
            LockRequest { name: name_in_store.into(), ttl: TTL, patience: Some(PATIENCE) };
        let lock = match Box::pin(client.semaphore(request, limit)).await {
            Ok(lock) => lock,
            Err(error) => return self.lock_failed(node, &error),
        };
        let from_us = self.now_us();
        let _is_held_to_the_end = timeout(HOLD, lock.lost()).await;
        let (key, until_us) = (lock.key().clone(), self.now_us());
        let put = PutRequest::new(format!("{}{GUARDED_KEY}", self.prefix), "");
        let written = lock.put(PutRequest { lease: lock.lease(), ..put }).await;
        // Only a key that is still there proves that nobody has deleted it, and that its lease lived.
        let read = client.get(GetRequest::new(key.clone())).await;
        if !read.is_ok_and(|read| read.value.is_some()) {
            let removal = LockRemoval { key: key.clone(), began_us: asked_us, done: None };
            self.record.borrow_mut().history.lock_removals.push(removal);
        }
        let written = written.inspect_err(|error| self.lock_failed(node, error));
        let hold = LockHold {
            name: name.into(),
            limit,
            client: node,
            key,
            token: Some(lock.fencing_token()),
            asked_us,
            from_us,
            until_us,
            guarded_writes: written.into_iter().collect(),
            denied_us: None,
        };
        self.record.borrow_mut().history.lock_holds.push(hold);
        let _ends_with_its_lease = lock.release().await;
    }

    fn lock_failed(&self, node: u32, error: &QueueError) {
        match error {
            QueueError::Call(error) => self.call_failed(node, error),
            other => self.failed(node, format!("a lock failed: {}", with_causes(other))),
        }
    }
}
