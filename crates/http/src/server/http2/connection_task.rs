//! Runs the requests of an HTTP/2 connection in the task of the connection.
//!
//! In a task of its own, a small request costs more in the scheduler than in the handler: it may
//! move to another thread, and its response has to wake the connection. Here one task polls the
//! connection and all of its requests, each only when it was woken. When none is left to poll, it
//! sends what they have written.
//!
//! A request that computes for long delays the others of its connection, so such work belongs into
//! a task of its own. A panic of a request closes the connection, as with HTTP/1.1.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use mainstay_world::BoxFuture;
use parking_lot::Mutex;
use tokio::{io::AsyncWrite, task::coop};

use crate::server::coalescing_stream::CoalescingStream;

/// Polls a connection and its requests.
pub(crate) struct ConnectionTask<'a, S> {
    stream: CoalescingStream<S>,
    requests: RunningRequests<'a>,
    /// The children that are being polled; a field, so that its allocation is reused.
    batch: Vec<usize>,
    connection: Arc<SubtaskWaker>,
    connection_waker: Waker,
}

/// The running requests of a connection.
#[derive(Default)]
pub(crate) struct RunningRequests<'a> {
    /// Slots and their wakers are reused, so a request only allocates its future.
    slots: Vec<RequestSlot<'a>>,
    free: Vec<usize>,
    woken: Arc<ReadyQueue>,
}

struct RequestSlot<'a> {
    request: Option<BoxFuture<'a, ()>>,
    child: Arc<SubtaskWaker>,
    waker: Waker,
}

/// Turns after which responses are sent even if more requests can go on.
const UNSENT_MAX: u32 = 16;

/// The number of the connection among the children; those of requests follow.
const CONNECTION: usize = 0;

/// The waker state of a connection or a request.
struct SubtaskWaker {
    number: usize,
    is_woken: AtomicBool,
    woken: Arc<ReadyQueue>,
}

/// The children to poll next.
#[derive(Default)]
struct ReadyQueue(Mutex<ReadySubtasks>);

#[derive(Default)]
struct ReadySubtasks {
    numbers: Vec<usize>,
    /// Wakes the task. `None` while the task runs, or once it has been woken.
    task: Option<Waker>,
}

impl Wake for SubtaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let task = {
            let mut woken = self.woken.0.lock();
            woken.numbers.push(self.number);
            woken.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl SubtaskWaker {
    fn new(number: usize, woken: &Arc<ReadyQueue>) -> Arc<Self> {
        Arc::new(Self { number, is_woken: AtomicBool::new(false), woken: Arc::clone(woken) })
    }
}

impl<'a, S: AsyncWrite + Unpin> ConnectionTask<'a, S> {
    /// A task that sends what is written to `stream`.
    pub(crate) fn new(stream: CoalescingStream<S>) -> Self {
        let requests = RunningRequests::default();
        let connection = SubtaskWaker::new(CONNECTION, &requests.woken);
        let connection_waker = Waker::from(Arc::clone(&connection));
        Self { stream, requests, batch: Vec::new(), connection, connection_waker }
    }

    /// Polls the connection and the requests that it starts, until the connection ends. May be
    /// cancelled and called again.
    pub(crate) async fn run<T>(
        &mut self,
        mut poll_connection: impl FnMut(&mut RunningRequests<'a>, &mut Context<'_>) -> Poll<T>,
    ) -> T {
        // The caller may have changed the connection.
        self.connection.wake_by_ref();
        poll_fn(|context| self.poll(&mut poll_connection, context)).await
    }

    fn poll<T>(
        &mut self,
        mut poll_connection: impl FnMut(&mut RunningRequests<'a>, &mut Context<'_>) -> Poll<T>,
        context: &mut Context<'_>,
    ) -> Poll<T> {
        // Turns since the last sending; 0 if nothing was written after it.
        let mut unsent = 1;
        loop {
            // Bounds the turns of the task: children may wake themselves again and again.
            let Poll::Ready(budget) = coop::poll_proceed(context) else { return Poll::Pending };
            {
                let mut woken = self.requests.woken.0.lock();
                if woken.numbers.is_empty() && unsent == 0 {
                    woken.task = Some(context.waker().clone());
                    return Poll::Pending;
                }
                if unsent < UNSENT_MAX {
                    woken.task = None;
                    std::mem::swap(&mut woken.numbers, &mut self.batch);
                }
            }
            if self.batch.is_empty() {
                self.stream.send(&mut Context::from_waker(&self.connection_waker));
                unsent = 0;
                continue;
            }
            budget.made_progress();
            let mut is_connection_woken = false;
            for child in self.batch.drain(..) {
                match child.checked_sub(1) {
                    Some(slot) => self.requests.poll(slot),
                    None => is_connection_woken = true,
                }
            }
            // Last, since the requests wake it.
            if is_connection_woken {
                self.connection.is_woken.store(false, Ordering::Release);
                let mut context = Context::from_waker(&self.connection_waker);
                let polled = poll_connection(&mut self.requests, &mut context);
                if polled.is_ready() {
                    self.stream.send(&mut context);
                    return polled;
                }
                unsent += 1;
            }
        }
    }
}

impl<'a> RunningRequests<'a> {
    /// Adds a request and polls it for the first time.
    pub(crate) fn start(&mut self, request: BoxFuture<'a, ()>) {
        let number = self.free.pop().unwrap_or_else(|| {
            let child = SubtaskWaker::new(self.slots.len() + 1, &self.woken);
            let waker = Waker::from(Arc::clone(&child));
            self.slots.push(RequestSlot { request: None, child, waker });
            self.slots.len() - 1
        });
        self.slots[number].request = Some(request);
        self.poll(number);
    }

    fn poll(&mut self, number: usize) {
        let RequestSlot { request, child, waker } = &mut self.slots[number];
        child.is_woken.store(false, Ordering::Release);
        // A waker may outlive its request.
        let Some(running) = request else { return };
        if running.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            *request = None;
            self.free.push(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    type Request = BoxFuture<'static, ()>;

    /// Runs a connection that starts `requests` when it is first polled, and ends when `ends` says
    /// so. Like h2, a request wakes the connection when it has a response. Returns how often the
    /// connection was polled.
    async fn polls_of_connection(
        mut requests: Vec<Request>,
        ends: impl Fn() -> bool,
        meanwhile: impl Future<Output = ()>,
    ) -> u32 {
        let mut polls = 0;
        let mut task = ConnectionTask::new(CoalescingStream::new(tokio::io::sink()));
        let running = task.run(|running, context| {
            polls += 1;
            for request in requests.drain(..) {
                let connection = context.waker().clone();
                running.start(Box::pin(async move {
                    request.await;
                    connection.wake();
                }));
            }
            if ends() { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::join!(running, meanwhile);
        polls
    }

    #[tokio::test]
    async fn responses_that_are_ready_together_need_one_poll_of_the_connection() {
        let responded = Arc::new(AtomicBool::new(false));
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..20).map(|_| oneshot::channel()).unzip();
        let left = Arc::new(Mutex::new(receivers.len()));
        let requests = receivers.into_iter().map(|receiver: oneshot::Receiver<()>| {
            let (left, responded) = (Arc::clone(&left), Arc::clone(&responded));
            Box::pin(async move {
                receiver.await.expect("is answered");
                *left.lock() -= 1;
                responded.store(*left.lock() == 0, Ordering::Relaxed);
            }) as Request
        });
        let responding = async {
            tokio::task::yield_now().await;
            for sender in senders {
                sender.send(()).expect("the request runs");
            }
        };
        let ends = || responded.load(Ordering::Relaxed);
        // The first poll starts the requests.
        assert_eq!(polls_of_connection(requests.collect(), ends, responding).await, 2);
    }

    #[tokio::test]
    async fn a_request_that_wakes_itself_lets_other_tasks_run() {
        let done = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&done);
        let restless = Box::pin(poll_fn(move |context| {
            if ends.load(Ordering::Relaxed) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }));
        let other = async {
            mainstay_world::spawn(async {}).await.expect("has its turn");
            done.store(true, Ordering::Relaxed);
        };
        polls_of_connection(vec![restless], || done.load(Ordering::Relaxed), other).await;
    }
}
