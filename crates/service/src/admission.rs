//! Decides whether a request runs now, waits, or is refused.
//!
//! ```text
//! built-in limits ──> memory ──> connections ──> rates ──> fair queue ──> runs
//!        └──────────────── urgent ──────────────────────────────────────────^
//! ```
//!
//! Delaying a request is preferred to refusing it. A refusal costs a node nearly as much as an
//! response and makes the client retry at once, while a request that waits costs nothing and slows
//! its client down. No request waits for more than half of the time to its deadline, so one that
//! starts can finish.
//!
//! By default one client may take all slots for writes and nine tenths of those for reads. Slots
//! that become free go to the waiting clients in turn.
//!
//! Reads and writes have separate queues, so writes that wait for a disk do not hold up reads. All
//! decisions are made under one lock, which is never held across a wait.
//!
//! A busy client is deliberately not throttled for the sake of a quiet one's latency. With such a rule,
//! twelve clients that wrote once a second cut an application from 8,251 to 702 puts a second.

pub(crate) mod layers;
pub(crate) mod limits;
mod memory;
pub(crate) mod protection;
pub(crate) mod rates;
pub(crate) mod request;
pub(crate) mod stats;
#[cfg(test)]
mod tests;

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use bytesize::ByteSize;
use mainstay_replica::memory_limit::MemoryLimit;
use mainstay_resilience::{
    AdaptiveLimit, FairQueue, Priority as BucketPriority, TokenBucket, fair_queue::Ticket,
    rollout::Action,
};
use mainstay_world::{self as world, Buggify, Instant, planted};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::{
    limits::{InFlightCounters, InFlightPermits},
    memory::MemoryGauge,
    protection::{Protection, ProtectionMechanism},
    rates::RateLimiter,
    request::RequestCost,
    stats::{AdmissionLoad, QueueLoad},
};
use crate::{
    accounts::Account,
    auth::authorizer::Caller,
    error::{
        ServiceError,
        limit::{Limit, Throttled},
    },
};

pub(crate) use self::{memory::MemorySample, request::AdmissionRequest};

/// The longest wait for a token. etcd's clients do not retry a refusal, so a burst is delayed.
const THROTTLE_MAX: Duration = Duration::from_millis(100);

/// Rate-limit refusals beyond this many per second are delayed; otherwise a client that retries at
/// once would saturate the CPU with them.
const REFUSALS_PER_SECOND: NonZeroU32 = NonZeroU32::new(200).expect("is not zero");

/// The retry delay for a request that was shed or timed out in the queue.
const RETRY_LATER: Duration = Duration::from_secs(1);

/// Fewer writes are admitted while the queue delay of every proposal exceeds this.
const QUEUE_DELAY_TARGET: Duration = Duration::from_millis(50);

/// The percentage of the memory limit for the part of the store that cannot move to disk. A node that
/// catches up holds it twice, beside the cache of values.
pub const FIXED_MEMORY_PERCENT: u64 = 40;

type Queue = FairQueue<oneshot::Sender<()>>;

/// Applies the memory limit, the rates and the fair queues to requests.
#[derive(Debug)]
pub(crate) struct AdmissionController {
    in_flight: Arc<InFlightCounters>,
    buggify: Buggify,
    /// The origin of the timestamps that are passed to the resilience patterns.
    started: Instant,
    refusals: TokenBucket,
    state: Mutex<AdmissionState>,
}

#[derive(Debug)]
struct AdmissionState {
    protection: Protection,
    rates: Option<RateLimiter>,
    reads: Queue,
    writes: Queue,
    write_slots: AdaptiveLimit,
    memory_bytes_max: Option<u64>,
    memory: MemoryGauge,
    /// The memory of the store that cannot move to disk.
    fixed_memory_bytes: u64,
    admitted: u64,
    urgent: u64,
}

/// The admission of one request. Its slots are free again when it is dropped.
#[derive(Debug)]
#[must_use = "the request counts as finished when this value is dropped"]
pub struct AdmissionPermit<'a> {
    admission: &'a AdmissionController,
    cost: RequestCost,
    ticket: Option<Ticket>,
    in_flight: Option<InFlightPermits<'a>>,
    /// The authorized caller; `None` for a read that is denied unless newer permissions allow it.
    pub(crate) caller: Option<Caller>,
    pub(crate) account: Arc<Account>,
    /// Whether it takes the urgent lane.
    pub(crate) is_urgent: bool,
    /// Whether the rollout lets it fall back to a stale read.
    pub(crate) may_fall_back: bool,
    /// Whether a rate made it wait.
    pub(crate) was_throttled: bool,
}

/// What a request waits for.
enum AdmissionWait {
    Token(Throttled),
    Slot(Limit, oneshot::Receiver<()>),
}

impl AdmissionController {
    pub(crate) fn new(in_flight: Arc<InFlightCounters>, buggify: Buggify) -> Self {
        let protection = Protection::default();
        let slots = protection.concurrency;
        let state = AdmissionState {
            protection,
            rates: None,
            reads: Queue::new(slots, slots),
            writes: Queue::new(slots, slots),
            write_slots: AdaptiveLimit::new(slots, QUEUE_DELAY_TARGET),
            memory_bytes_max: None,
            memory: MemoryGauge::default(),
            fixed_memory_bytes: 0,
            admitted: 0,
            urgent: 0,
        };
        let admission = Self {
            in_flight,
            buggify,
            started: Instant::now(),
            refusals: TokenBucket::new(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND),
            state: Mutex::new(state),
        };
        admission.set_protection(Protection::default());
        admission
    }

    /// A permit that holds nothing yet. It is filled in place, which is faster than
    /// moving it from step to step.
    pub(crate) const fn permit(
        &self,
        cost: RequestCost,
        account: Arc<Account>,
    ) -> AdmissionPermit<'_> {
        AdmissionPermit {
            admission: self,
            cost,
            account,
            ticket: None,
            in_flight: None,
            caller: None,
            is_urgent: false,
            was_throttled: false,
            may_fall_back: false,
        }
    }

    /// Admits a request, after a wait if necessary.
    pub(crate) async fn admit<'a>(
        &'a self,
        request: &AdmissionRequest<'_>,
        permit: &mut AdmissionPermit<'a>,
    ) -> Result<(), ServiceError> {
        match self.decide(request, permit)? {
            // Boxed: rare, and it keeps the futures of requests small.
            Some(wait) => Box::pin(self.wait(request, permit, wait)).await,
            None => Ok(()),
        }
    }

    /// Admits a request of [`RequestCost::Local`] that cannot wait. It uses a reserved token early,
    /// or a client that is being slowed down to its rate could never start a watch.
    pub(crate) fn admit_now(&self, request: &AdmissionRequest<'_>) -> Result<(), ServiceError> {
        match self.decide(request, &mut self.permit(request.cost, Arc::clone(request.account)))? {
            Some(AdmissionWait::Token(throttled)) if !throttled.is_reserved => {
                Err(self.refuse(throttled))
            }
            _admitted => Ok(()),
        }
    }

    /// Takes the request as far as it gets without waiting.
    fn decide<'a>(
        &'a self,
        request: &AdmissionRequest<'_>,
        permit: &mut AdmissionPermit<'a>,
    ) -> Result<Option<AdmissionWait>, ServiceError> {
        let mut state = self.state.lock();
        let is_on = |mechanism| state.action(mechanism, request) == Action::Enforce;
        permit.is_urgent = request.is_urgent() && is_on(ProtectionMechanism::Lanes);
        planted!(self.buggify, OneLane, permit.is_urgent = false);
        permit.may_fall_back =
            request.context.stale_if_error.is_some() && is_on(ProtectionMechanism::Fallback);
        permit.in_flight = Some(self.in_flight.take(request.cost, permit.is_urgent)?);
        if !request.is_urgent() && !request.context.is_continuation {
            self.check_memory(&state, request)?;
            self.check_connection(request)?;
            if let Some(throttled) = self.charge(&mut state, request) {
                return Ok(Some(AdmissionWait::Token(throttled)));
            }
        }
        self.join_queue(&mut state, request, permit)
    }

    fn check_memory(
        &self,
        state: &AdmissionState,
        request: &AdmissionRequest<'_>,
    ) -> Result<(), ServiceError> {
        let Some((max, percent)) = state.memory_bytes_max.zip(request.shed_from()) else {
            return Ok(());
        };
        let (fixed, fixed_max) = (state.fixed_memory_bytes, max / 100 * FIXED_MEMORY_PERCENT);
        let is_store_full =
            fixed > fixed_max && matches!(request.cost, RequestCost::Write { grows: true, .. });
        if !is_store_full && self.memory_bytes(state) < max / 100 * percent {
            return Ok(());
        }
        let stats = &self.in_flight.stats;
        match state.action(ProtectionMechanism::Memory, request) {
            Action::Enforce => {
                let usage = is_store_full
                    .then(|| format!("{} of {}", ByteSize(fixed), ByteSize(fixed_max)).into());
                return Err(stats.refuse_for(Limit::Memory, usage, RETRY_LATER));
            }
            Action::Observe => stats.observe(Limit::Memory),
            Action::Skip => {}
        }
        Ok(())
    }

    /// Refuses a request whose connection is beyond its client's share.
    fn check_connection(&self, request: &AdmissionRequest<'_>) -> Result<(), ServiceError> {
        let Some(connection) = &request.context.connection else { return Ok(()) };
        let Some((own, share)) = connection.excess() else { return Ok(()) };
        connection.note_refusal();
        let usage = format!(
            "it has {own} and may have {share}; use those, close some, or raise the node's limit \
             of open files (ulimit -n)"
        );
        Err(self.in_flight.stats.refuse_for(Limit::Connections, Some(usage.into()), RETRY_LATER))
    }

    /// The memory in use. The bytes of running requests are added to the last measurement, because
    /// a burst can arrive before the next one.
    fn memory_bytes(&self, state: &AdmissionState) -> u64 {
        state
            .memory
            .used(state.memory_bytes_max)
            .saturating_add(self.in_flight.bytes_in_use() as u64)
    }

    /// Charges a request to the rates of its roles and of this node.
    fn charge(
        &self,
        state: &mut AdmissionState,
        request: &AdmissionRequest<'_>,
    ) -> Option<Throttled> {
        if state.rates.is_none() && !request.is_limited {
            return None;
        }
        let now = Instant::now();
        // Local requests ignore the deadline: for a watch on an old stream it has long passed.
        let wait_max = match request.cost {
            RequestCost::Local => THROTTLE_MAX,
            RequestCost::Read | RequestCost::Write { .. } => {
                THROTTLE_MAX.min(request.context.wait_max(now))
            }
        };
        let frees_space = matches!(request.cost, RequestCost::Write { grows: false, .. });
        let of_roles = request
            .is_limited
            .then(|| request.account.charge_teams(request.cost.bytes(), frees_space, wait_max))
            .flatten();
        let action = state.action(ProtectionMechanism::Rates, request);
        let is_refused = of_roles.as_ref().is_some_and(|throttled| !throttled.is_reserved);
        let rates = state.rates.as_mut().filter(|_rates| action != Action::Skip && !is_refused);
        match rates.and_then(|rates| rates.charge(request, now.since(self.started), wait_max)) {
            Some(throttled) if action == Action::Observe => {
                self.in_flight.stats.observe(throttled.limit);
                of_roles
            }
            of_node => Throttled::worse(of_roles, of_node),
        }
    }

    fn join_queue(
        &self,
        state: &mut AdmissionState,
        request: &AdmissionRequest<'_>,
        permit: &mut AdmissionPermit<'_>,
    ) -> Result<Option<AdmissionWait>, ServiceError> {
        let (client, cost) = (request.account.key, request.cost);
        let action = state.action(ProtectionMechanism::Fairness, request);
        if !permit.is_urgent && cost != RequestCost::Local && action != Action::Skip {
            let queue = state.queue(cost);
            permit.ticket = queue.enter(client, cost.slots());
            let limit = if queue.is_full() { Limit::Concurrency } else { Limit::ClientConcurrency };
            match permit.ticket {
                Some(_) => {}
                None if action == Action::Observe => self.in_flight.stats.observe(limit),
                // The remaining queue capacity is reserved for clients that have no request
                // waiting.
                None if queue.has_backlog(client) && self.in_flight.is_nearly_full(cost) => {
                    return Err(self.in_flight.stats.refuse_for(limit, None, RETRY_LATER));
                }
                None => {
                    let (waker, granted) = oneshot::channel();
                    permit.ticket = Some(queue.wait(client, cost.slots(), waker));
                    return Ok(Some(AdmissionWait::Slot(limit, granted)));
                }
            }
        }
        state.admitted += 1;
        state.urgent += u64::from(permit.is_urgent);
        Ok(None)
    }

    async fn wait(
        &self,
        request: &AdmissionRequest<'_>,
        permit: &mut AdmissionPermit<'_>,
        wait: AdmissionWait,
    ) -> Result<(), ServiceError> {
        let now = Instant::now();
        let wait_max = request.context.wait_max(now);
        let wait = match wait {
            AdmissionWait::Token(throttled) => {
                self.await_token(throttled, request.cost, wait_max).await?;
                permit.was_throttled = true;
                self.join_queue(&mut self.state.lock(), request, permit)?
            }
            AdmissionWait::Slot(..) => Some(wait),
        };
        let Some(AdmissionWait::Slot(limit, granted)) = wait else { return Ok(()) };
        self.in_flight.stats.delay(limit);
        if world::timeout(wait_max.saturating_sub(now.elapsed()), granted).await.is_err() {
            return Err(self.in_flight.stats.refuse_for(limit, None, RETRY_LATER));
        }
        Ok(())
    }

    async fn await_token(
        &self,
        throttled: Throttled,
        cost: RequestCost,
        wait_max: Duration,
    ) -> Result<(), ServiceError> {
        if self.in_flight.is_nearly_full(cost) {
            return Err(self.refuse(throttled));
        }
        if throttled.is_reserved {
            self.in_flight.stats.delay(throttled.limit);
            world::sleep(throttled.wait).await;
            return Ok(());
        }
        let paced =
            self.refusals.reserve(BucketPriority::Critical, 1, self.started.elapsed(), wait_max);
        world::sleep(paced.unwrap_or(wait_max)).await;
        Err(self.refuse(throttled))
    }

    /// Refuses a result for a client whose roles will have used up their bytes with the `unsent`
    /// ones.
    pub(crate) fn check_bytes_after(
        &self,
        account: &Account,
        unsent: u64,
    ) -> Result<(), ServiceError> {
        let exceeded = account.check_bytes_after(unsent).filter(|it| it.wait > THROTTLE_MAX);
        exceeded.map_or(Ok(()), |throttled| Err(self.refuse(throttled)))
    }

    fn refuse(&self, Throttled { limit, of, wait, .. }: Throttled) -> ServiceError {
        // Rounded up, since clients receive the delay in whole milliseconds.
        self.in_flight.stats.refuse_for(limit, of, wait + Duration::from_micros(999))
    }

    /// Puts checked settings in force. Requests that run or wait keep their slots.
    pub(crate) fn set_protection(&self, protection: Protection) {
        let memory_limit = protection.memory_limit();
        let mut state = self.state.lock();

        if protection.rates != state.protection.rates {
            state.rates = RateLimiter::new(&protection.rates);
        }
        if protection.concurrency != state.protection.concurrency {
            state.write_slots = AdaptiveLimit::new(protection.concurrency, QUEUE_DELAY_TARGET);
        }
        state.protection = protection;
        self.set_memory_limit(&mut state, memory_limit);
        state.resize();
    }

    /// Reads the memory limit again, because that of a container can change while the node runs.
    pub(crate) fn follow_memory_limit(&self) -> MemoryLimit {
        let setting = self.state.lock().protection.memory_bytes;
        let limit = MemoryLimit(setting.or_else(world::memory_bytes_max));
        let mut state = self.state.lock();
        if state.protection.memory_bytes == setting {
            self.set_memory_limit(&mut state, limit);
        }
        limit
    }

    fn set_memory_limit(&self, state: &mut AdmissionState, MemoryLimit(limit): MemoryLimit) {
        state.memory_bytes_max = limit;
        self.in_flight.set_memory_limit(
            limit.filter(|_| state.protection.is_on(ProtectionMechanism::Memory)),
        );
    }

    /// Records the periodic measurements: the memory of the process, and the delay of proposals.
    pub(crate) fn record_load(&self, sizes: MemorySample, queue_delay: Option<Duration>) {
        let (mut state, now) = (self.state.lock(), self.started.elapsed());
        let limit = state.memory_bytes_max;
        state.memory.measure(sizes, limit, now);
        let idle = (state.writes.used() == 0).then_some(Duration::ZERO);
        if let Some(delay) = queue_delay.or(idle) {
            state.write_slots.record(delay, now);
        }
        if let Some(rates) = &mut state.rates {
            rates.sweep(now);
        }
        state.resize();
    }

    /// Why every write that adds data is refused for lack of memory now, if it is.
    pub(crate) fn memory_refusal(&self) -> Option<String> {
        let state = self.state.lock();
        let is_enforced = state.protection.is_on(ProtectionMechanism::Memory);
        let max = state.memory_bytes_max.filter(|_max| is_enforced)?;
        let (fixed, fixed_max) = (state.fixed_memory_bytes, max / 100 * FIXED_MEMORY_PERCENT);
        let used = self.memory_bytes(&state);
        if fixed > fixed_max {
            let (fixed, fixed_max) = (ByteSize(fixed), ByteSize(fixed_max));
            Some(format!("keys and small values take {fixed} of memory, and may take {fixed_max}"))
        } else {
            (used >= max / 100 * request::MEMORY_FULL_PERCENT).then(|| {
                format!("this node uses {} of {} of memory", ByteSize(used), ByteSize(max))
            })
        }
    }

    /// Records the memory of the store that cannot move to disk.
    pub(crate) fn record_fixed_memory(&self, bytes: u64) {
        self.state.lock().fixed_memory_bytes = bytes;
    }

    /// The part of the load that admission control knows.
    pub(crate) fn load(&self) -> AdmissionLoad {
        let state = self.state.lock();
        let compartment = |queue: &Queue| QueueLoad {
            running: queue.used(),
            waiting: queue.waiting() as u64,
            slots: queue.places().into(),
            clients: queue.clients() as u64,
        };
        AdmissionLoad {
            limits: self.in_flight.stats.counts(),
            reads: compartment(&state.reads),
            writes: compartment(&state.writes),
            admitted: state.admitted,
            urgent: state.urgent,
            memory_bytes: self.memory_bytes(&state),
            memory_bytes_max: state.memory_bytes_max,
            ..AdmissionLoad::default()
        }
    }
}

impl AdmissionState {
    fn action(&self, mechanism: ProtectionMechanism, request: &AdmissionRequest<'_>) -> Action {
        self.protection.action(mechanism, request.context.listener, request.account.key)
    }

    const fn queue(&mut self, cost: RequestCost) -> &mut Queue {
        match cost {
            RequestCost::Local | RequestCost::Read => &mut self.reads,
            RequestCost::Write { .. } => &mut self.writes,
        }
    }

    fn resize(&mut self) {
        let share = self.protection.share();
        // A read may wait for its client to receive other responses, and keeps its slot meanwhile.
        let concurrency = self.protection.concurrency;
        self.reads.resize(concurrency, share.min(concurrency - concurrency / 10));
        self.writes.resize(self.write_slots.limit(), share);
        self.start_waiting();
    }

    fn start_waiting(&mut self) {
        while let Some(waker) = self.writes.start_next().or_else(|| self.reads.start_next()) {
            // If the request has just been cancelled, dropping its permit releases its slots.
            self.admitted += u64::from(waker.send(()).is_ok());
        }
    }
}

impl Drop for AdmissionPermit<'_> {
    fn drop(&mut self) {
        self.leave_queue();
    }
}

impl AdmissionPermit<'_> {
    /// Frees the slots of a request that waits in a queue of its own from now on.
    pub(crate) fn leave_queue(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            let mut state = self.admission.state.lock();
            state.queue(self.cost).leave(ticket);
            state.start_waiting();
        }
    }
}
