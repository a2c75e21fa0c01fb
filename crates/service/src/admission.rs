//! Decides whether a request runs now, waits, or is refused.
//!
//! ```text
//! built-in limits ──> memory ──> rates ──> fair queue ──> runs
//!        └──────────────── urgent ──────────────────────────^
//! ```
//!
//! Delaying a request is preferred to refusing it. A refusal costs a node nearly as much as an
//! answer and makes the client retry at once, while a request that waits costs nothing and slows
//! its client down. No request waits for more than half of the time to its deadline, so one that
//! starts can finish.
//!
//! By default no place stays free while a request waits: one client may take all of them, and
//! places that become free go to the waiting clients in turn.
//!
//! Reads and writes have separate queues, so writes that wait for a disk do not hold up reads. All
//! decisions are made under one lock, which is never held across a wait.

pub(crate) mod cost;
pub(crate) mod limits;
pub(crate) mod load;
mod memory;
pub(crate) mod protection;
mod rates;
mod request;
pub(crate) mod stats;
#[cfg(test)]
mod tests;

use std::{
    num::NonZeroU32,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_resilience::{
    AdaptiveLimit, FairQueue, Priority as Room, TokenBucket, fair_queue::Ticket, rollout::Action,
};
use mainstay_world::{self as world, Instant};
use tokio::sync::oneshot;

use self::{
    cost::Cost,
    limits::{Admission, Permits},
    load::{Compartment, Load},
    protection::{Pattern, Protection},
};
use self::{
    memory::MemoryGauge,
    rates::{Rates, Throttled},
};
use crate::{
    auth::authorizer::Caller,
    error::{DoorError, limit::Limit},
    sabotage::Sabotage,
};

pub(crate) use self::{memory::Sizes, request::Request};

/// The longest wait for a token. etcd's clients do not retry a refusal, so a burst is delayed.
const THROTTLE_MAX: Duration = Duration::from_millis(100);

/// Rate-limit refusals beyond this many per second are delayed; otherwise a client that retries at
/// once would saturate the CPU with them.
const REFUSALS_PER_SECOND: NonZeroU32 = NonZeroU32::new(200).expect("is not zero");

/// The retry delay for a request that was shed or timed out in the queue.
const RETRY_LATER: Duration = Duration::from_secs(1);

/// Fewer writes are admitted while the queue delay of every proposal exceeds this.
const QUEUE_DELAY_TARGET: Duration = Duration::from_millis(50);

type Queue = FairQueue<oneshot::Sender<()>>;

/// See the module comment.
#[derive(Debug)]
pub(crate) struct Entrance {
    admission: Arc<Admission>,
    sabotage: Sabotage,
    /// The origin of the timestamps that are passed to the resilience patterns.
    opened: Instant,
    refusals: TokenBucket,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    protection: Protection,
    rates: Option<Rates>,
    reads: Queue,
    writes: Queue,
    write_places: AdaptiveLimit,
    memory_bytes_max: Option<u64>,
    memory: MemoryGauge,
    admitted: u64,
    urgent: u64,
}

/// The admission of one request. Its places are free again when it is dropped.
#[derive(Debug)]
#[must_use = "the request counts as finished when this value is dropped"]
pub struct Pass<'a> {
    entrance: &'a Entrance,
    cost: Cost,
    ticket: Option<Ticket>,
    permits: Option<Permits<'a>>,
    /// The authorized caller; `None` for a read that is denied unless newer permissions allow it.
    pub(crate) caller: Option<Caller>,
    /// Whether it takes the urgent lane.
    pub(crate) is_urgent: bool,
    /// Whether the rollout lets it fall back to a stale read.
    pub(crate) may_fall_back: bool,
    /// Whether a rate made it wait.
    pub(crate) was_throttled: bool,
}

/// What a request waits for.
enum Wait {
    Token(Throttled),
    Turn(Limit, oneshot::Receiver<()>),
}

impl Entrance {
    pub(crate) fn new(admission: Arc<Admission>, sabotage: Sabotage) -> Self {
        let protection = Protection::default();
        let places = protection.concurrency;
        let state = State {
            protection,
            rates: None,
            reads: Queue::new(places, places),
            writes: Queue::new(places, places),
            write_places: AdaptiveLimit::new(places, QUEUE_DELAY_TARGET),
            memory_bytes_max: None,
            memory: MemoryGauge::default(),
            admitted: 0,
            urgent: 0,
        };
        let entrance = Self {
            admission,
            sabotage,
            opened: Instant::now(),
            refusals: TokenBucket::new(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND),
            state: Mutex::new(state),
        };
        entrance.protect(Protection::default());
        entrance
    }

    /// A pass for `request` that holds nothing yet. It is filled in place, which is faster than
    /// moving it from step to step.
    pub(crate) const fn pass(&self, request: &Request<'_>) -> Pass<'_> {
        Pass {
            entrance: self,
            cost: request.cost,
            ticket: None,
            permits: None,
            caller: None,
            is_urgent: false,
            was_throttled: false,
            may_fall_back: false,
        }
    }

    /// Admits a request, after a wait if necessary.
    pub(crate) async fn admit<'a>(
        &'a self,
        request: &Request<'_>,
        pass: &mut Pass<'a>,
    ) -> Result<(), DoorError> {
        match self.decide(request, pass)? {
            // Boxed: rare, and it keeps the futures of requests small.
            Some(wait) => Box::pin(self.wait(request, pass, wait)).await,
            None => Ok(()),
        }
    }

    /// Admits a request of [`Cost::Local`] that cannot wait. It uses a reserved token early, or a
    /// client that is being slowed down to its rate could never start a watch.
    pub(crate) fn admit_now(&self, request: &Request<'_>) -> Result<(), DoorError> {
        match self.decide(request, &mut self.pass(request))? {
            Some(Wait::Token(throttled)) if !throttled.is_reserved => Err(self.refuse(throttled)),
            _admitted => Ok(()),
        }
    }

    /// Takes the request as far as it gets without waiting.
    fn decide<'a>(
        &'a self,
        request: &Request<'_>,
        pass: &mut Pass<'a>,
    ) -> Result<Option<Wait>, DoorError> {
        let mut state = self.state();
        let is_on = |pattern| state.action(pattern, request) == Action::Enforce;
        pass.is_urgent = self.sabotage.is_urgent(request.is_urgent() && is_on(Pattern::Lanes));
        pass.may_fall_back = request.context.stale_if_error.is_some() && is_on(Pattern::Fallback);
        pass.permits = Some(self.admission.take(request.cost, pass.is_urgent)?);
        if !request.is_urgent() {
            self.check_memory(&state, request)?;
            if let Some(throttled) = self.charge(&mut state, request) {
                return Ok(Some(Wait::Token(throttled)));
            }
        }
        self.join_queue(&mut state, request, pass)
    }

    fn check_memory(&self, state: &State, request: &Request<'_>) -> Result<(), DoorError> {
        let room = state.memory_bytes_max.zip(request.shed_from());
        if room.is_none_or(|(max, percent)| self.memory_bytes(state) < max / 100 * percent) {
            return Ok(());
        }
        let tally = &self.admission.tally;
        match state.action(Pattern::Memory, request) {
            Action::Enforce => return Err(tally.refuse_for(Limit::Memory, None, RETRY_LATER)),
            Action::Observe => tally.observe(Limit::Memory),
            Action::Skip => {}
        }
        Ok(())
    }

    /// The memory in use. The bytes of running requests are added to the last measurement, because
    /// a burst can arrive before the next one.
    fn memory_bytes(&self, state: &State) -> u64 {
        state
            .memory
            .used(state.memory_bytes_max)
            .saturating_add(self.admission.bytes_in_use() as u64)
    }

    fn charge(&self, state: &mut State, request: &Request<'_>) -> Option<Throttled> {
        let action = state.action(Pattern::Rates, request);
        let rates = state.rates.as_mut().filter(|_rates| action != Action::Skip)?;
        let now = Instant::now();
        // Local requests ignore the deadline: for a watch on an old stream it has long passed.
        let patience = match request.cost {
            Cost::Local => THROTTLE_MAX,
            Cost::Read | Cost::Write { .. } => THROTTLE_MAX.min(request.context.patience(now)),
        };
        let throttled = rates.charge(request, now.since(self.opened), patience)?;
        if action == Action::Observe {
            self.admission.tally.observe(throttled.limit);
            return None;
        }
        Some(throttled)
    }

    fn join_queue(
        &self,
        state: &mut State,
        request: &Request<'_>,
        pass: &mut Pass<'_>,
    ) -> Result<Option<Wait>, DoorError> {
        let Request { client, cost, .. } = *request;
        let action = state.action(Pattern::Fairness, request);
        if !pass.is_urgent && cost != Cost::Local && action != Action::Skip {
            let queue = state.queue(cost);
            pass.ticket = queue.enter(client, cost.places());
            let limit = if queue.is_full() { Limit::Concurrency } else { Limit::ClientConcurrency };
            match pass.ticket {
                Some(_) => {}
                None if action == Action::Observe => self.admission.tally.observe(limit),
                // The remaining queue capacity is reserved for clients that have no request
                // waiting.
                None if queue.has_backlog(client) && self.admission.is_crowded(cost) => {
                    return Err(self.admission.tally.refuse_for(limit, None, RETRY_LATER));
                }
                None => {
                    let (waker, turn) = oneshot::channel();
                    pass.ticket = Some(queue.wait(client, cost.places(), waker));
                    return Ok(Some(Wait::Turn(limit, turn)));
                }
            }
        }
        state.admitted += 1;
        state.urgent += u64::from(pass.is_urgent);
        Ok(None)
    }

    async fn wait(
        &self,
        request: &Request<'_>,
        pass: &mut Pass<'_>,
        wait: Wait,
    ) -> Result<(), DoorError> {
        let now = Instant::now();
        let patience = request.context.patience(now);
        let wait = match wait {
            Wait::Token(throttled) => {
                self.await_token(throttled, request.cost, patience).await?;
                pass.was_throttled = true;
                self.join_queue(&mut self.state(), request, pass)?
            }
            Wait::Turn(..) => Some(wait),
        };
        let Some(Wait::Turn(limit, turn)) = wait else { return Ok(()) };
        self.admission.tally.delay(limit);
        if world::timeout(patience.saturating_sub(now.elapsed()), turn).await.is_err() {
            return Err(self.admission.tally.refuse_for(limit, None, RETRY_LATER));
        }
        Ok(())
    }

    async fn await_token(
        &self,
        throttled: Throttled,
        cost: Cost,
        patience: Duration,
    ) -> Result<(), DoorError> {
        if self.admission.is_crowded(cost) {
            return Err(self.refuse(throttled));
        }
        if throttled.is_reserved {
            self.admission.tally.delay(throttled.limit);
            world::sleep(throttled.wait).await;
            return Ok(());
        }
        let paced = self.refusals.reserve(Room::Critical, 1, self.opened.elapsed(), patience);
        world::sleep(paced.unwrap_or(patience)).await;
        Err(self.refuse(throttled))
    }

    fn refuse(&self, Throttled { limit, of, wait, .. }: Throttled) -> DoorError {
        // Rounded up, since clients receive the delay in whole milliseconds.
        self.admission.tally.refuse_for(limit, of, wait + Duration::from_micros(999))
    }

    /// Puts checked settings in force. Requests that run or wait keep their places.
    pub(crate) fn protect(&self, protection: Protection) {
        let memory_bytes_max = protection.memory_bytes.or_else(world::memory_bytes_max);
        let mut state = self.state();
        self.admission.fit_buffers(memory_bytes_max.filter(|_| protection.is_on(Pattern::Memory)));
        if protection.rates != state.protection.rates {
            state.rates = Rates::new(&protection.rates);
        }
        if protection.concurrency != state.protection.concurrency {
            state.write_places = AdaptiveLimit::new(protection.concurrency, QUEUE_DELAY_TARGET);
        }
        (state.protection, state.memory_bytes_max) = (protection, memory_bytes_max);
        state.resize();
    }

    pub(crate) fn protection(&self) -> Protection {
        self.state().protection.clone()
    }

    /// Records the periodic measurements: the memory of the process, and the delay of proposals.
    pub(crate) fn upkeep(&self, sizes: Sizes, queue_delay: Option<Duration>) {
        let (mut state, now) = (self.state(), self.opened.elapsed());
        let limit = state.memory_bytes_max;
        state.memory.measure(sizes, limit, now);
        let idle = (state.writes.used() == 0).then_some(Duration::ZERO);
        if let Some(delay) = queue_delay.or(idle) {
            state.write_places.record(delay, now);
        }
        if let Some(rates) = &mut state.rates {
            rates.sweep(now);
        }
        state.resize();
    }

    /// The part of the load that the entrance knows.
    pub(crate) fn load(&self) -> Load {
        let state = self.state();
        let compartment = |queue: &Queue| Compartment {
            running: queue.used(),
            waiting: queue.waiting() as u64,
            places: queue.places().into(),
            clients: queue.clients() as u64,
        };
        Load {
            limits: self.admission.tally.counts(),
            reads: compartment(&state.reads),
            writes: compartment(&state.writes),
            admitted: state.admitted,
            urgent: state.urgent,
            memory_bytes: self.memory_bytes(&state),
            memory_bytes_max: state.memory_bytes_max,
            ..Load::default()
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn action(&self, pattern: Pattern, request: &Request<'_>) -> Action {
        self.protection.action(pattern, request.context.listener, request.client)
    }

    const fn queue(&mut self, cost: Cost) -> &mut Queue {
        match cost {
            Cost::Local | Cost::Read => &mut self.reads,
            Cost::Write { .. } => &mut self.writes,
        }
    }

    fn resize(&mut self) {
        let share = self.protection.share();
        self.reads.resize(self.protection.concurrency, share);
        self.writes.resize(self.write_places.limit(), share);
        self.start_waiting();
    }

    fn start_waiting(&mut self) {
        while let Some(waker) = self.writes.start_next().or_else(|| self.reads.start_next()) {
            // If the request has just been cancelled, dropping its pass releases its places.
            self.admitted += u64::from(waker.send(()).is_ok());
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            let mut state = self.entrance.state();
            state.queue(self.cost).leave(ticket);
            state.start_waiting();
        }
    }
}
