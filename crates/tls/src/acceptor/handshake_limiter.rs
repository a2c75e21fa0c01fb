//! Limits how many TLS handshake steps run before other tasks do.
//!
//! A step of a handshake takes 0.1 ms of processor time, and up to 1 ms with an RSA key. After a
//! change of leader thousands of clients may connect at once; their handshakes would delay the
//! heartbeats of the node on the same thread until the others call an election.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    sync::{AcquireError, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};

/// The most steps of handshakes in one pass over all tasks that can run.
const STEPS_MAX: usize = 16;

/// The permits that all handshakes of a listener share.
#[derive(Debug, Clone)]
pub(crate) struct HandshakeLimiter(Arc<Semaphore>);

/// One handshake's pending request for a permit.
#[derive(Default)]
pub(crate) struct HandshakeRequest(Option<Acquiring>);

type Acquiring =
    Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;

/// Permits one step. When it is dropped, other tasks run before the next handshake gets it.
pub(crate) struct HandshakePermit(Option<OwnedSemaphorePermit>);

impl HandshakeLimiter {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(STEPS_MAX)))
    }

    /// Waits for a permit.
    pub(crate) fn poll(
        &self,
        waiting: &mut HandshakeRequest,
        context: &mut Context<'_>,
    ) -> Poll<HandshakePermit> {
        if waiting.0.is_none()
            && let Ok(permit) = Arc::clone(&self.0).try_acquire_owned()
        {
            return Poll::Ready(HandshakePermit(Some(permit)));
        }
        let acquiring =
            waiting.0.get_or_insert_with(|| Box::pin(Arc::clone(&self.0).acquire_owned()));
        let permit = ready!(acquiring.as_mut().poll(context));
        waiting.0 = None;
        // The semaphore is never closed.
        Poll::Ready(HandshakePermit(permit.ok()))
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let permit = self.0.take();
        #[expect(clippy::disallowed_methods, reason = "a task for one handshake")]
        mainstay_world::spawn(async move {
            yield_now().await;
            drop(permit);
        });
    }
}
