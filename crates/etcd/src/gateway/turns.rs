//! Keeps the conversion to JSON from holding up other clients. It costs many times more than
//! encoding the message did.

use mainstay_service::{Remote, Service};

/// The bytes of messages that are converted before other tasks run: about half a millisecond.
pub(super) const TURN_BYTES: usize = 16 * 1024;

/// Counts what was converted of one response.
pub(super) struct Turns {
    service: Service,
    client: Remote,
    converted: usize,
}

impl Turns {
    pub(super) const fn new(service: Service, client: Remote) -> Self {
        Self { service, client, converted: 0 }
    }

    /// Waits until `bytes` more may be converted.
    pub(super) async fn spend(&mut self, bytes: usize) {
        self.converted += bytes;
        if self.converted >= TURN_BYTES {
            self.converted = 0;
            self.service.take_turn(&self.client).await;
        }
    }
}
