//! Waits for a rare event in a task that is woken often.
//!
//! A `select!` polls all of its branches whenever one of them is woken, and polling a channel takes
//! a lock. For a signal that comes once in the life of a connection, every request would pay that.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use crate::BoxFuture;

/// A future that polls another one only after that has used its waker.
pub struct PollWhenWoken<'a, T> {
    future: BoxFuture<'a, T>,
    relay: Option<Arc<FlagWaker>>,
}

/// Records a wake-up, and passes it on to the task.
struct FlagWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl<'a, T> PollWhenWoken<'a, T> {
    /// Wraps `future`.
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> Self {
        Self { future: Box::pin(future), relay: None }
    }
}

impl<T> Future for PollWhenWoken<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if let Some(relay) = &self.relay
            && !relay.is_woken.load(Ordering::Acquire)
            && relay.task.will_wake(context.waker())
        {
            return Poll::Pending;
        }
        let relay = FlagWaker { is_woken: AtomicBool::new(false), task: context.waker().clone() };
        let waker = Waker::from(Arc::clone(self.relay.insert(Arc::new(relay))));
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt as _;
    use tokio::{sync::oneshot, task::yield_now};

    use super::*;
    use crate::spawn;

    #[tokio::test]
    async fn the_inner_future_is_polled_only_after_its_own_wake_up_or_a_change_of_task() {
        let (signal, mut signalled) = oneshot::channel();
        let mut polls = 0;
        let mut rare = PollWhenWoken::new(poll_fn(move |context| {
            polls += 1;
            signalled.poll_unpin(context).map(|_signal| polls)
        }));
        assert_eq!((&mut rare).now_or_never(), None);
        let busy = async {
            for _turn in 0..100 {
                yield_now().await;
            }
            signal.send(()).expect("is awaited");
        };
        let task = spawn(async { tokio::join!(rare, busy).0 });
        assert_eq!(task.await.expect("ends"), 3);
    }
}
