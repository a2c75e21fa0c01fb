//! Runs the requests of a connection in the task of the connection.
//!
//! hyper hands each HTTP/2 request to an executor. In a task of its own, a small request costs more
//! in the scheduler than in the handler: it may move to another thread, and its answer has to wake
//! the connection. Here one task polls the connection and all of its requests, each only when it was
//! woken. When none is left to poll, it sends what they have written.
//!
//! A request that computes for long delays the others of its connection, so such work belongs into
//! a task of its own. A panic of a request closes the connection, as with HTTP/1.1.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use mainstay_world::BoxFuture;
use tokio::{io::AsyncWrite, task::coop};

use crate::server::gathered_stream::GatheredStream;

type Request = BoxFuture<'static, ()>;

/// hyper's executor for one connection: keeps new requests until the connection's task takes them.
#[derive(Clone, Default)]
pub(crate) struct ConnectionExecutor(Arc<Mutex<Vec<Request>>>);

impl<F> hyper::rt::Executor<F> for ConnectionExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        lock(&self.0).push(Box::pin(request));
    }
}

/// The running requests of a connection.
pub(crate) struct ConnectionTask<S> {
    stream: GatheredStream<S>,
    arrived: ConnectionExecutor,
    /// Places and their wakers are reused, so a request only allocates its future.
    places: Vec<Place>,
    free: Vec<usize>,
    woken: Arc<Woken>,
    /// The children that are being polled; a field, so that its allocation is reused.
    turn: Vec<usize>,
    connection: Arc<Child>,
    connection_waker: Waker,
}

struct Place {
    request: Option<Request>,
    child: Arc<Child>,
    waker: Waker,
}

/// Turns after which answers are sent even if more requests can go on.
const UNSENT_MAX: u32 = 16;

/// The number of the connection among the children; those of requests follow.
const CONNECTION: usize = 0;

/// The waker state of a connection or a request.
struct Child {
    number: usize,
    is_woken: AtomicBool,
    woken: Arc<Woken>,
}

/// The children to poll next.
#[derive(Default)]
struct Woken(Mutex<WokenChildren>);

#[derive(Default)]
struct WokenChildren {
    numbers: Vec<usize>,
    /// Wakes the task. `None` while the task runs, or once it has been woken.
    task: Option<Waker>,
}

impl Wake for Child {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let task = {
            let mut woken = lock(&self.woken.0);
            woken.numbers.push(self.number);
            woken.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl Child {
    fn new(number: usize, woken: &Arc<Woken>) -> Arc<Self> {
        Arc::new(Self { number, is_woken: AtomicBool::new(false), woken: Arc::clone(woken) })
    }
}

impl<S: AsyncWrite + Unpin> ConnectionTask<S> {
    /// Runs the requests that hyper gives to `arrived`, and sends what is written to `stream`.
    pub(crate) fn new(arrived: ConnectionExecutor, stream: GatheredStream<S>) -> Self {
        let woken = Arc::<Woken>::default();
        let connection = Child::new(CONNECTION, &woken);
        let connection_waker = Waker::from(Arc::clone(&connection));
        let (places, free, turn) = (Vec::new(), Vec::new(), Vec::new());
        Self { stream, arrived, places, free, woken, turn, connection, connection_waker }
    }

    /// Polls `connection` and its requests until the connection ends. May be cancelled and called
    /// again.
    pub(crate) async fn run<C: Future>(&mut self, mut connection: Pin<&mut C>) -> C::Output {
        // The caller may have changed the connection.
        self.connection.wake_by_ref();
        poll_fn(|context| self.poll(connection.as_mut(), context)).await
    }

    fn poll<C: Future>(
        &mut self,
        mut connection: Pin<&mut C>,
        context: &mut Context<'_>,
    ) -> Poll<C::Output> {
        // Without concurrent requests, as in HTTP/1.1, there is nothing to schedule.
        if self.places.is_empty() {
            let polled = connection.as_mut().poll(context);
            self.stream.send(context);
            if polled.is_ready() || lock(&self.arrived.0).is_empty() {
                return polled;
            }
            // `run` has woken the connection, so it is polled again and gets its own waker.
            self.start_arrived();
        }
        // Turns since the last sending; 0 if nothing was written after it.
        let mut unsent = 1;
        loop {
            // Bounds the turns of the task: children may wake themselves again and again.
            let Poll::Ready(budget) = coop::poll_proceed(context) else { return Poll::Pending };
            {
                let mut woken = lock(&self.woken.0);
                if woken.numbers.is_empty() && unsent == 0 {
                    woken.task = Some(context.waker().clone());
                    return Poll::Pending;
                }
                if unsent < UNSENT_MAX {
                    woken.task = None;
                    std::mem::swap(&mut woken.numbers, &mut self.turn);
                }
            }
            if self.turn.is_empty() {
                self.stream.send(&mut Context::from_waker(&self.connection_waker));
                unsent = 0;
                continue;
            }
            budget.made_progress();
            let mut is_connection_woken = false;
            for index in 0..self.turn.len() {
                match self.turn[index].checked_sub(1) {
                    Some(place) => self.poll_request(place),
                    None => is_connection_woken = true,
                }
            }
            self.turn.clear();
            // Last, since the requests wake it.
            if is_connection_woken {
                self.connection.is_woken.store(false, Ordering::Release);
                let mut context = Context::from_waker(&self.connection_waker);
                let polled = connection.as_mut().poll(&mut context);
                if polled.is_ready() {
                    self.stream.send(&mut context);
                    return polled;
                }
                self.start_arrived();
                unsent += 1;
            }
        }
    }

    fn poll_request(&mut self, number: usize) {
        let Place { request, child, waker } = &mut self.places[number];
        child.is_woken.store(false, Ordering::Release);
        // A waker may outlive its request.
        let Some(running) = request else { return };
        if running.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            *request = None;
            self.free.push(number);
        }
    }

    fn start_arrived(&mut self) {
        let mut arrived = lock(&self.arrived.0);
        for request in arrived.drain(..) {
            let place = self.free.pop().unwrap_or_else(|| {
                let child = Child::new(self.places.len() + 1, &self.woken);
                let waker = Waker::from(Arc::clone(&child));
                self.places.push(Place { request: None, child, waker });
                self.places.len() - 1
            });
            let place = &mut self.places[place];
            place.request = Some(request);
            place.child.wake_by_ref();
        }
    }
}

impl<S> Drop for ConnectionTask<S> {
    fn drop(&mut self) {
        // Breaks a reference cycle: requests hold the executor, which holds those not yet started.
        let arrived = std::mem::take(&mut *lock(&self.arrived.0));
        drop(arrived);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;

    /// Runs a connection that starts `requests` when it is first polled, and ends when `ends` says
    /// so. Like h2, a request wakes the connection when it has an answer. Returns how often the
    /// connection was polled.
    async fn polls_of_connection(
        requests: Vec<Request>,
        ends: impl Fn() -> bool,
        meanwhile: impl Future<Output = ()>,
    ) -> u32 {
        let executor = ConnectionExecutor::default();
        let (polls, requests) = (Cell::new(0), RefCell::new(requests));
        let waker = Arc::new(Mutex::new(Waker::noop().clone()));
        let connection = poll_fn(|context| {
            polls.set(polls.get() + 1);
            *lock(&waker) = context.waker().clone();
            for request in requests.take() {
                let waker = Arc::clone(&waker);
                executor.execute(async move {
                    request.await;
                    lock(&waker).wake_by_ref();
                });
            }
            if ends() { Poll::Ready(()) } else { Poll::Pending }
        });
        let mut connection = std::pin::pin!(connection);
        let mut task =
            ConnectionTask::new(executor.clone(), GatheredStream::new(tokio::io::sink()));
        tokio::join!(task.run(connection.as_mut()), meanwhile);
        polls.get()
    }

    #[tokio::test]
    async fn answers_that_are_ready_together_need_one_poll_of_the_connection() {
        let answered = Arc::new(AtomicBool::new(false));
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..20).map(|_| oneshot::channel()).unzip();
        let left = Arc::new(Mutex::new(receivers.len()));
        let requests = receivers.into_iter().map(|receiver: oneshot::Receiver<()>| {
            let (left, answered) = (Arc::clone(&left), Arc::clone(&answered));
            Box::pin(async move {
                receiver.await.expect("is answered");
                *lock(&left) -= 1;
                answered.store(*lock(&left) == 0, Ordering::Relaxed);
            }) as Request
        });
        let answering = async {
            tokio::task::yield_now().await;
            for sender in senders {
                sender.send(()).expect("the request runs");
            }
        };
        let ends = || answered.load(Ordering::Relaxed);
        // Two polls start the first requests of a connection.
        assert_eq!(polls_of_connection(requests.collect(), ends, answering).await, 2 + 1);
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

    #[tokio::test]
    async fn requests_end_with_their_connection() {
        let held = Arc::new(());
        let request = |held: Arc<()>| async move {
            std::future::pending::<()>().await;
            drop(held);
        };
        let executor = ConnectionExecutor::default();
        let mut task =
            ConnectionTask::new(executor.clone(), GatheredStream::new(tokio::io::sink()));
        executor.execute(request(Arc::clone(&held)));
        let mut polls = 0;
        let ended = poll_fn(|context| {
            polls += 1;
            context.waker().wake_by_ref();
            if polls == 3 { Poll::Ready(()) } else { Poll::Pending }
        });
        task.run(std::pin::pin!(ended)).await;
        executor.execute(request(Arc::clone(&held)));
        assert_eq!(Arc::strong_count(&held), 3);
        drop(task);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
