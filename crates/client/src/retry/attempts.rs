//! Attempts a call at one endpoint after another, until there is a response, the deadline passes, or
//! a retry could do harm.
//!
//! Every attempt after the first is charged to the retry budget, even at another endpoint:
//! otherwise a cluster that responds late would get a multiple of its load. If the budget is
//! exhausted, the call waits for it until the deadline. After one attempt at every endpoint, there
//! is always a pause. If an earlier attempt had an unknown outcome, the call's outcome stays
//! unknown unless the last response settles it. While the circuit breakers of all endpoints are
//! open, first attempts are charged, too.

use std::{io, sync::Arc, time::Duration};

use http::StatusCode;
use mainstay_api::TookEffect;
use mainstay_resilience::{Backoff, RetryBudget};
use mainstay_world::{BoxFuture, Instant, planted, random_u64, sleep};
use serde::de::DeserializeOwned;

use super::{
    call::Call,
    decode::decode_json,
    policy::{CallKind, CallRules, Idempotency, RetryDecision, decide},
};
use crate::{
    client::{Client, ClientState},
    endpoint::Endpoint,
    error::{CallError, Failure, refusal, settles_earlier_attempts},
    response::Response,
    transport::{self, RawResponse, Transport},
};

/// The state of a call between attempts.
#[derive(Debug)]
struct RetryState {
    attempts: u32,
    /// The endpoints that have failed in this round; trying another one needs no pause.
    tried: Vec<Endpoint>,
    /// Whether a connection to any endpoint succeeded.
    reached: bool,
    /// Whether an earlier attempt may have taken effect.
    may_have_taken_effect: bool,
    started: Instant,
    backoff: Backoff,
}

/// What a successful attempt says about its node.
pub(super) trait NodeResponse {
    fn term(&self) -> u64;

    /// Whether the node responded from its copy because it reached no leader.
    fn is_degraded(&self) -> bool;
}

impl NodeResponse for RawResponse {
    fn term(&self) -> u64 {
        transport::term(&self.headers)
    }

    fn is_degraded(&self) -> bool {
        self.headers.contains_key("mainstay-degraded")
    }
}

/// The least time that must be left for repeating a write that was refused.
const RESPONSE_TIME_MIN: Duration = Duration::from_millis(200);

impl Client {
    /// Executes the call.
    pub(crate) async fn call(&self, call: &Call) -> Result<RawResponse, CallError> {
        self.call_until(call, self.deadline()).await
    }

    /// The deadline of a call that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.options.timeout
    }

    /// Executes the call; `deadline` is that of the whole request, of which this call may be a
    /// part.
    fn call_until<'a>(
        &'a self,
        call: &'a Call,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<RawResponse, CallError>> {
        let attempt = move |node: Arc<Transport>, _now| async move {
            self.shared.attempt(&node, call, deadline).await
        };
        Box::pin(self.attempts(call.rules, deadline, attempt))
    }

    /// Makes attempts until one succeeds; `attempt` gets the node and the present time.
    pub(super) async fn attempts<R: NodeResponse, F: Future<Output = Result<R, Failure>>>(
        &self,
        call: CallRules,
        deadline: Instant,
        attempt: impl Fn(Arc<Transport>, Instant) -> F,
    ) -> Result<R, CallError> {
        let shared = &*self.shared;
        let started = Instant::now();
        self.refresh_members_if_due(started);
        shared.budget(call).deposit();
        let mut retry = RetryState {
            attempts: 0,
            tried: Vec::new(),
            reached: false,
            may_have_taken_effect: false,
            started,
            backoff: Backoff::new(shared.options.backoff, shared.options.backoff_max),
        };
        let (mut node, mut now) = (shared.endpoints.preferred(started), started);
        if !node.circuit.admits(now) {
            if !shared.wait_for_budget(call, &mut retry, deadline).await {
                let endpoint = node.endpoint().clone();
                let source =
                    io::Error::other("no endpoint answers, and all circuit breakers are open");
                return Err(retry.into_error(call, Failure::Unreachable { endpoint, source }));
            }
            (node, now) = retry.next_node(shared);
        }
        loop {
            retry.attempts += 1;
            let failure = match attempt(Arc::clone(&node), now).await {
                Ok(response) => {
                    shared.endpoints.responded(node.endpoint(), response.term());
                    if response.is_degraded() {
                        // Another node may reach the leader.
                        shared.endpoints.failed(node.endpoint(), Instant::now());
                    }
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            tracing::debug!(attempt = retry.attempts, error = %failure, "attempt failed");
            retry.tried.push(node.endpoint().clone());
            let Some(wait) = shared.wait_before_retry(&mut retry, call, &failure, deadline) else {
                return Err(retry.into_error(call, failure));
            };
            retry.may_have_taken_effect |=
                !call.is_read() && failure.took_effect() == TookEffect::Unknown;
            if !matches!(&failure, Failure::Refused(problem) if problem.status == 429) {
                shared.endpoints.failed(node.endpoint(), Instant::now());
            }
            if !wait.is_zero() {
                sleep(wait).await;
            }
            if !shared.wait_for_budget(call, &mut retry, deadline).await {
                return Err(retry.into_error(call, failure));
            }
            (node, now) = retry.next_node(shared);
        }
    }

    /// Executes the call and decodes the response from JSON.
    pub(crate) async fn call_json<T: DeserializeOwned>(
        &self,
        call: &Call,
    ) -> Result<Response<T>, CallError> {
        self.call_json_until(call, self.deadline()).await
    }

    /// Sends any request with a JSON `body`, for a node that passes a request on to another member.
    ///
    /// # Errors
    /// [`CallError`].
    #[doc(hidden)]
    pub async fn forward<T: DeserializeOwned>(
        &self,
        method: http::Method,
        path_and_query: &str,
        body: Vec<u8>,
    ) -> Result<Response<T>, CallError> {
        let path = path_and_query.to_owned();
        let call = if method.is_safe() {
            Call::read(path)
        } else {
            Call::write(method, path).json_text(body)
        };
        // A job that has failed is passed on whole.
        self.call_json(&call.accepting(StatusCode::FAILED_DEPENDENCY)).await
    }

    /// As [`Self::call_json`], with the deadline of the whole request.
    pub(crate) async fn call_json_until<T: DeserializeOwned>(
        &self,
        call: &Call,
        deadline: Instant,
    ) -> Result<Response<T>, CallError> {
        let kind = if call.rules.is_read() { CallKind::Read } else { CallKind::Write };
        decode_json(kind, self.call_until(call, deadline).await?)
    }
}

impl ClientState {
    pub(crate) async fn attempt(
        &self,
        transport: &Transport,
        call: &Call,
        deadline: Instant,
    ) -> Result<RawResponse, Failure> {
        let began = Instant::now();
        let (wait, limit) = self.time_for_attempt(transport, call.rules, deadline.since(began));
        let request = call.request(self, transport.endpoint(), wait)?;
        let response = if call.long_poll.is_zero() {
            let attempt = transport.circuit.begin(Instant::now());
            let response = transport.exchange(request, wait, call.rules.lane).await;
            if call.rules.idempotency != Idempotency::NotIdempotent {
                let has_succeeded = response.as_ref().is_ok_and(|it| !it.status.is_server_error());
                transport.responses.record(has_succeeded, began.elapsed(), limit);
            }
            transport.end_attempt(attempt, response.as_ref().err());
            response?
        } else {
            transport.long_poll(request, wait + call.long_poll).await?
        };
        if response.status.is_success() || call.accepted_status == Some(response.status) {
            return Ok(response);
        }
        Err(refusal(&response.endpoint, response.status, &response.body))
    }

    /// How long an attempt may take if its call has the time `left`, and how long it could
    /// otherwise.
    pub(super) fn time_for_attempt(
        &self,
        transport: &Transport,
        call: CallRules,
        left: Duration,
    ) -> (Duration, Duration) {
        // A retry of a large write would queue behind its first copy on a slow link, and prolong
        // the wait.
        let limit =
            transport.responses.timeout(self.options.attempt_timeout) + call.transfer_time();
        match call.idempotency {
            Idempotency::NotIdempotent => (left, limit),
            Idempotency::Read | Idempotency::Idempotent => (left.min(limit), limit),
        }
    }

    /// The pause before the next attempt, regardless of the budget; `None` if there must be no
    /// further attempt.
    fn wait_before_retry(
        &self,
        retry: &mut RetryState,
        call: CallRules,
        failure: &Failure,
        deadline: Instant,
    ) -> Option<Duration> {
        retry.reached |= !matches!(failure, Failure::Unreachable { .. });
        let now = Instant::now();
        let left = deadline.since(now);
        let at_least = match decide(call, failure) {
            RetryDecision::NextEndpoint | RetryDecision::NextEndpointOrFail
                if self.endpoints.pick(&retry.tried, now).is_some() =>
            {
                return (!left.is_zero()).then_some(Duration::ZERO);
            }
            RetryDecision::Fail | RetryDecision::NextEndpointOrFail => return None,
            RetryDecision::NextEndpoint => Duration::ZERO,
            RetryDecision::RetryAfter(at_least) => at_least,
        };
        let wait = retry.backoff.wait(random_u64()).max(at_least);
        // An attempt without the time for a response would turn a refusal into an unknown outcome.
        let is_refused = !call.is_read() && failure.took_effect() != TookEffect::Unknown;
        let needed = if is_refused {
            RESPONSE_TIME_MIN.min(self.options.timeout / 10)
        } else {
            Duration::ZERO
        };
        (wait + needed < left && !self.is_unreachable_too_long(retry, now)).then_some(wait)
    }

    /// Whether no endpoint has been reachable for so long that the call should fail early.
    fn is_unreachable_too_long(&self, retry: &RetryState, now: Instant) -> bool {
        !retry.reached && now.since(retry.started) > self.options.unreachable_patience
    }

    /// Charges one retry to the budget; false if it is exhausted.
    pub(crate) fn try_charge_retry(&self, now: Instant) -> bool {
        self.retries.withdraw(now.since(self.started))
    }

    fn budget(&self, call: CallRules) -> &RetryBudget {
        if call.is_urgent() { &self.urgent_retries } else { &self.retries }
    }

    /// Charges the next attempt to the budget unless it is free, waiting for it if necessary; false
    /// if the deadline comes first.
    async fn wait_for_budget(
        &self,
        call: CallRules,
        retry: &mut RetryState,
        deadline: Instant,
    ) -> bool {
        loop {
            let now = Instant::now();
            let is_free = retry.attempts == 0 && self.endpoints.preferred(now).circuit.admits(now);
            let pay = || self.budget(call).withdraw(now.since(self.started));
            let mut is_allowed = is_free || pay();
            planted!(self.buggify, FreeRetries, is_allowed = true);
            if is_allowed {
                return true;
            }
            let wait = retry.backoff.wait(random_u64());
            if wait >= deadline.since(now) || self.is_unreachable_too_long(retry, now) {
                return false;
            }
            sleep(wait).await;
        }
    }
}

impl RetryState {
    /// The next node to try, and the present time; starts a new round when all were tried.
    fn next_node(&mut self, shared: &ClientState) -> (Arc<Transport>, Instant) {
        let now = Instant::now();
        let node = shared.endpoints.pick(&self.tried, now).unwrap_or_else(|| {
            self.tried.clear();
            shared.endpoints.preferred(now)
        });
        (node, now)
    }

    fn into_error(self, call: CallRules, failure: Failure) -> CallError {
        let settled =
            matches!(&failure, Failure::Refused(problem) if settles_earlier_attempts(problem));
        let took_effect = if call.is_read() {
            TookEffect::No
        } else if self.may_have_taken_effect && !settled {
            TookEffect::Unknown
        } else {
            failure.took_effect()
        };
        CallError { took_effect, attempts: self.attempts, failure }
    }
}
