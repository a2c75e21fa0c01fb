//! Counts the bytes exchanged with clients.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The bytes on all client connections since the start.
#[derive(Debug, Default)]
pub struct ClientTraffic {
    received: AtomicU64,
    sent: AtomicU64,
}

impl ClientTraffic {
    /// Counts bytes from a client.
    pub fn count_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts bytes to a client.
    pub fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
    }

    /// Received and sent bytes.
    pub fn totals(&self) -> (u64, u64) {
        (self.received.load(Relaxed), self.sent.load(Relaxed))
    }
}
