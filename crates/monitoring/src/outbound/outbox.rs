//! A bounded queue of messages for one sender. When it is full the oldest message is dropped, since
//! the newest describes the present.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A bounded queue that drops its oldest message when it is full.
pub(crate) struct Outbox<T> {
    messages: Mutex<VecDeque<T>>,
    len_max: usize,
    filled: Notify,
}

impl<T> Outbox<T> {
    pub(crate) fn new(len_max: usize) -> Self {
        Self { messages: Mutex::default(), len_max, filled: Notify::new() }
    }

    /// Adds a message; returns the one that was dropped for it.
    pub(crate) fn push(&self, message: T) -> Option<T> {
        let mut messages = self.messages.lock();
        let dropped = if messages.len() >= self.len_max { messages.pop_front() } else { None };
        messages.push_back(message);
        self.filled.notify_one();
        dropped
    }

    /// Waits for a message, and takes the oldest ones, at most `count`.
    pub(crate) async fn take(&self, count: usize) -> Vec<T> {
        while self.messages.lock().is_empty() {
            self.filled.notified().await;
        }
        let mut messages = self.messages.lock();
        let count = count.min(messages.len());
        messages.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_oldest_message_makes_room_and_the_others_keep_their_order() {
        let outbox = Outbox::new(3);
        assert_eq!([1, 2, 3, 4].map(|number| outbox.push(number)), [None, None, None, Some(1)]);
        assert_eq!(outbox.take(2).now_or_never(), Some(vec![2, 3]));
        assert_eq!(outbox.take(2).now_or_never(), Some(vec![4]));
        assert_eq!(outbox.take(2).now_or_never(), None);
    }
}
