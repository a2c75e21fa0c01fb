//! Executing a call: it is attempted at one endpoint after another until there is an answer, the
//! deadline passes, or a retry could do harm.
//!
//! | result of the attempt | read | idempotent write | other write |
//! |---|---|---|---|
//! | not sent | next endpoint | next endpoint | next endpoint |
//! | refused temporarily, without effect | retry | retry | retry |
//! | answer lost | retry | retry | fails as unknown |
//! | refused permanently | fails | fails | fails |
//!
//! Every attempt after the first is charged to the retry budget, even at another endpoint:
//! otherwise a cluster that answers late would get a multiple of its load. If the budget is
//! exhausted, the call waits for it until the deadline. After one attempt at every endpoint, there
//! is always a pause. If an earlier attempt had an unknown outcome, the call's outcome stays
//! unknown unless the last answer settles it. While the circuit breakers of all endpoints are open,
//! first attempts are charged, too.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{
    HeaderName, HeaderValue, Method, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use http_body_util::Full;
use mainstay_api::{Problem, ReadOnly, TookEffect};
use mainstay_kv::Origin;
use mainstay_resilience::{Backoff, RetryBudget};
use mainstay_world::{BoxFuture, Instant, random_u64, sleep, whole_ms};
use serde::de::DeserializeOwned;

use crate::{
    client::{Client, Shared},
    endpoint::Endpoint,
    error::{CallError, Failure, problem_of, settles_earlier_attempts},
    response::{Answer, AnswerHeader},
    transport::{RawAnswer, Transport},
};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const SESSION: HeaderName = HeaderName::from_static("mainstay-session");
const SESSION_NUMBER: HeaderName = HeaderName::from_static("mainstay-session-number");
const SESSION_LOWEST_AWAITED: HeaderName =
    HeaderName::from_static("mainstay-session-lowest-awaited");
const TIMEOUT_MS: HeaderName = HeaderName::from_static("mainstay-timeout-ms");

/// The longest timeout that a node accepts for a request.
const NODE_TIMEOUT_MS_MAX: u64 = 60_000;

/// A request that is not yet assigned to an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    /// Path and query, percent-encoded.
    path: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
    repeat: Repeat,
    /// A status that is treated as an answer, although it is not a success.
    also_answers: Option<StatusCode>,
}

/// The effect of sending the request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repeat {
    /// None: it is a read.
    Read,
    /// None: the cluster recognises the repetition, or the write is idempotent.
    Recognised,
    /// It would be applied twice.
    Twice,
}

impl Call {
    pub(crate) fn read(path: String) -> Self {
        Self::new(Method::GET, path, Repeat::Read)
    }

    pub(crate) fn write(method: Method, path: String) -> Self {
        Self::new(method, path, Repeat::Twice)
    }

    const fn new(method: Method, path: String, repeat: Repeat) -> Self {
        Self { method, path, headers: Vec::new(), body: Bytes::new(), repeat, also_answers: None }
    }

    /// Marks an idempotent write.
    pub(crate) const fn repeatable(mut self) -> Self {
        self.repeat = Repeat::Recognised;
        self
    }

    /// Marks a POST request that only reads.
    pub(crate) const fn reads_only(mut self) -> Self {
        self.repeat = Repeat::Read;
        self
    }

    pub(crate) const fn also_answers(mut self, status: StatusCode) -> Self {
        self.also_answers = Some(status);
        self
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(crate) fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    pub(crate) fn json(self, body: Vec<u8>) -> Self {
        let json = HeaderValue::from_static("application/json");
        self.header(CONTENT_TYPE, json).body(Bytes::from(body))
    }

    /// Adds the identity of a write, by which the cluster recognises a repetition.
    pub(crate) fn origin(self, origin: &Origin) -> Result<Self, CallError> {
        match origin {
            Origin::Unnumbered => Ok(self),
            Origin::Session { session, number, lowest_awaited } => Ok(self
                .header(SESSION, HeaderValue::from(*session))
                .header(SESSION_NUMBER, HeaderValue::from(*number))
                .header(SESSION_LOWEST_AWAITED, HeaderValue::from(*lowest_awaited))
                .repeatable()),
            Origin::Key(key) => {
                let value = HeaderValue::from_bytes(key).map_err(|_control_characters| {
                    unsendable("an idempotency key cannot hold control characters")
                })?;
                Ok(self.header(IDEMPOTENCY_KEY, value).repeatable())
            }
        }
    }

    fn is_read(&self) -> bool {
        self.repeat == Repeat::Read
    }

    /// Whether it renews or revokes a lease.
    fn is_urgent(&self) -> bool {
        !self.is_read() && self.path.starts_with("/v1/leases/")
    }

    /// The request for one endpoint, with the timeout `wait`. Every request of a client is made here,
    /// so none lacks its credentials.
    pub(crate) fn request(
        &self,
        client: &Shared,
        endpoint: &Endpoint,
        wait: Duration,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let mut builder = Request::builder()
            .method(self.method.clone())
            .uri(self.path.as_str())
            .header(HOST, endpoint.address())
            .header(TIMEOUT_MS, node_timeout_ms(wait));
        for (name, value) in &self.headers {
            builder = builder.header(name, value);
        }
        if let Some(credentials) = &client.credentials {
            builder = builder.header(AUTHORIZATION, credentials.header());
        }
        builder
            .body(Full::new(self.body.clone()))
            .map_err(|_invalid| Failure::Unsendable { what: "its path or headers are not HTTP" })
    }
}

/// The state of a call between attempts.
#[derive(Debug)]
struct Progress {
    attempts: u32,
    /// The endpoints tried in this round; trying another one needs no pause.
    tried: Vec<Endpoint>,
    /// Whether a connection to any endpoint succeeded.
    reached: bool,
    /// Whether an earlier attempt may have taken effect.
    left_unknown: bool,
    started: Instant,
    backoff: Backoff,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Fail.
    Final,
    /// Try another endpoint at once; if all were tried, retry after a pause.
    Elsewhere,
    /// Try another endpoint at once; if all were tried, fail.
    ElsewhereOnly,
    /// Retry after the backoff, but not before this duration has passed.
    After(Duration),
}

impl Client {
    /// Executes the call.
    pub(crate) async fn call(&self, call: &Call) -> Result<RawAnswer, CallError> {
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
    ) -> BoxFuture<'a, Result<RawAnswer, CallError>> {
        Box::pin(self.attempts(call, deadline))
    }

    async fn attempts(&self, call: &Call, deadline: Instant) -> Result<RawAnswer, CallError> {
        let shared = &*self.shared;
        let started = Instant::now();
        self.refresh_members_if_due(started);
        shared.budget(call).deposit();
        let mut progress = Progress {
            attempts: 0,
            tried: Vec::new(),
            reached: false,
            left_unknown: false,
            started,
            backoff: Backoff::new(shared.options.backoff, shared.options.backoff_max),
        };
        if !shared.affords_attempt(call, &mut progress, deadline).await {
            let endpoint = shared.endpoints.preferred(started).endpoint().clone();
            let source = io::Error::other("no endpoint answers, and all circuit breakers are open");
            return Err(progress.into_error(call, Failure::Unreachable { endpoint, source }));
        }
        loop {
            progress.attempts += 1;
            let node = progress.next_node(shared);
            let failure = match shared.attempt(&node, call, deadline).await {
                Ok(answer) => {
                    shared.endpoints.answered(node.endpoint(), answer.term());
                    if answer.is_degraded() {
                        // Another node may reach the leader.
                        shared.endpoints.failed(node.endpoint(), Instant::now());
                    }
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            tracing::debug!(attempt = progress.attempts, error = %failure, "attempt failed");
            let Some(wait) = shared.wait_before_retry(&mut progress, call, &failure, deadline)
            else {
                return Err(progress.into_error(call, failure));
            };
            progress.left_unknown |=
                !call.is_read() && failure.took_effect() == TookEffect::Unknown;
            if !matches!(&failure, Failure::Refused(problem) if problem.status == 429) {
                shared.endpoints.failed(node.endpoint(), Instant::now());
            }
            if !wait.is_zero() {
                sleep(wait).await;
            }
            if !shared.affords_attempt(call, &mut progress, deadline).await {
                return Err(progress.into_error(call, failure));
            }
        }
    }

    /// Executes the call and decodes the answer from JSON.
    pub(crate) async fn call_json<T: DeserializeOwned>(
        &self,
        call: &Call,
    ) -> Result<Answer<T>, CallError> {
        self.call_json_until(call, self.deadline()).await
    }

    /// As [`Self::call_json`], with the deadline of the whole request.
    pub(crate) async fn call_json_until<T: DeserializeOwned>(
        &self,
        call: &Call,
        deadline: Instant,
    ) -> Result<Answer<T>, CallError> {
        let answer = self.call_until(call, deadline).await?;
        match serde_json::from_slice(&answer.body) {
            Ok(value) => Ok(Answer { value, header: AnswerHeader::from_headers(&answer.headers) }),
            Err(error) => Err(malformed(call, answer.endpoint, error.to_string())),
        }
    }
}

impl Shared {
    pub(crate) async fn attempt(
        &self,
        transport: &Transport,
        call: &Call,
        deadline: Instant,
    ) -> Result<RawAnswer, Failure> {
        let remaining = deadline.since(Instant::now());
        let wait = match call.repeat {
            Repeat::Twice => remaining,
            Repeat::Read | Repeat::Recognised => remaining.min(self.options.attempt_timeout),
        };
        let request = call.request(self, transport.endpoint(), wait)?;
        let attempt = transport.circuit.begin(Instant::now());
        let answer = transport.exchange(request, wait, call.is_urgent()).await;
        if let Some(state) = transport.circuit.end(attempt, answer.as_ref().err(), Instant::now()) {
            tracing::debug!(endpoint = %transport.endpoint(), ?state, "the circuit breaker changed");
        }
        let answer = answer?;
        if answer.status.is_success() || call.also_answers == Some(answer.status) {
            return Ok(answer);
        }
        Err(refusal(&answer.endpoint, answer.status, &answer.body))
    }

    /// The pause before the next attempt, regardless of the budget; `None` if there must be no
    /// further attempt.
    fn wait_before_retry(
        &self,
        progress: &mut Progress,
        call: &Call,
        failure: &Failure,
        deadline: Instant,
    ) -> Option<Duration> {
        progress.reached |= !matches!(failure, Failure::Unreachable { .. });
        let now = Instant::now();
        let left = deadline.since(now);
        let at_least = match verdict(call, failure) {
            Verdict::Elsewhere | Verdict::ElsewhereOnly
                if self.endpoints.pick(&progress.tried, now).is_some() =>
            {
                return (!left.is_zero()).then_some(Duration::ZERO);
            }
            Verdict::Final | Verdict::ElsewhereOnly => return None,
            Verdict::Elsewhere => Duration::ZERO,
            Verdict::After(at_least) => at_least,
        };
        let wait = progress.backoff.wait(random_u64()).max(at_least);
        (wait < left && !self.is_hopeless(progress, now)).then_some(wait)
    }

    /// Whether no endpoint has been reachable for so long that the call should fail early.
    fn is_hopeless(&self, progress: &Progress, now: Instant) -> bool {
        !progress.reached && now.since(progress.started) > self.options.unreachable_patience
    }

    /// Charges one retry to the budget; false if it is exhausted.
    pub(crate) fn pays_for_retry(&self, now: Instant) -> bool {
        self.retries.withdraw(now.since(self.started))
    }

    fn budget(&self, call: &Call) -> &RetryBudget {
        if call.is_urgent() { &self.urgent_retries } else { &self.retries }
    }

    /// Charges the next attempt to the budget unless it is free, waiting for it if necessary; false
    /// if the deadline comes first.
    async fn affords_attempt(
        &self,
        call: &Call,
        progress: &mut Progress,
        deadline: Instant,
    ) -> bool {
        loop {
            let now = Instant::now();
            let is_free =
                progress.attempts == 0 && self.endpoints.preferred(now).circuit.admits(now);
            let pay = || self.budget(call).withdraw(now.since(self.started));
            if is_free || self.sabotage.may_retry(pay()) {
                return true;
            }
            let wait = progress.backoff.wait(random_u64());
            if wait >= deadline.since(now) || self.is_hopeless(progress, now) {
                return false;
            }
            sleep(wait).await;
        }
    }
}

impl Progress {
    /// The next node to try; starts a new round when all were tried.
    fn next_node(&mut self, shared: &Shared) -> Arc<Transport> {
        let now = Instant::now();
        let node = shared.endpoints.pick(&self.tried, now).unwrap_or_else(|| {
            self.tried.clear();
            shared.endpoints.preferred(now)
        });
        self.tried.push(node.endpoint().clone());
        node
    }

    fn into_error(self, call: &Call, failure: Failure) -> CallError {
        let settled =
            matches!(&failure, Failure::Refused(problem) if settles_earlier_attempts(problem));
        let took_effect = if call.is_read() {
            TookEffect::No
        } else if self.left_unknown && !settled {
            TookEffect::Unknown
        } else {
            failure.took_effect()
        };
        CallError { took_effect, attempts: self.attempts, failure }
    }
}

/// Decides what to do after `failure`, according to the table in the module comment.
fn verdict(call: &Call, failure: &Failure) -> Verdict {
    let repeatable = call.repeat != Repeat::Twice;
    match failure {
        Failure::Refused(problem) => verdict_on_refusal(problem, repeatable, call.is_read()),
        // Certificates do not become valid within the time of a call.
        Failure::Unreachable { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
            Verdict::ElsewhereOnly
        }
        Failure::Unreachable { .. } | Failure::NotSent { .. } | Failure::Busy { .. } => {
            Verdict::Elsewhere
        }
        Failure::Lost { .. } | Failure::TimedOut { .. } if repeatable => Verdict::Elsewhere,
        Failure::Malformed { .. } if repeatable => Verdict::ElsewhereOnly,
        Failure::Lost { .. }
        | Failure::TimedOut { .. }
        | Failure::Cancelled { .. }
        | Failure::Malformed { .. }
        | Failure::Unsendable { .. } => Verdict::Final,
    }
}

fn verdict_on_refusal(problem: &Problem, repeatable: bool, is_read: bool) -> Verdict {
    if !is_read {
        match problem.took_effect {
            TookEffect::Yes => return Verdict::Final,
            TookEffect::Unknown if !repeatable => return Verdict::Final,
            TookEffect::Unknown | TookEffect::No => {}
        }
    }
    match (problem.status, problem.code.as_str()) {
        // Another node may be able to answer at once. A full store stays full until somebody frees
        // space.
        (503, "shutting_down" | "not_ready") => Verdict::Elsewhere,
        (503, "read_only") if problem.read_only().is_some_and(|reason| passes(&reason)) => {
            Verdict::After(Duration::ZERO)
        }
        // Another endpoint may be one of the primary site.
        (503, "read_only") if problem.read_only() == Some(ReadOnly::DisasterRecovery) => {
            Verdict::Elsewhere
        }
        (503, "read_only") => Verdict::Final,
        (503 | 504, _) => Verdict::After(Duration::ZERO),
        (429, _) => Verdict::After(Duration::from_millis(problem.retry_after_ms.unwrap_or(0))),
        _ => Verdict::Final,
    }
}

/// Converts an unsuccessful response to a failure.
pub(crate) fn refusal(endpoint: &Endpoint, status: StatusCode, body: &[u8]) -> Failure {
    match problem_of(status, body) {
        Some(problem) => Failure::Refused(Box::new(problem)),
        None => Failure::Malformed {
            endpoint: endpoint.clone(),
            what: format!("status {status} without a problem document"),
        },
    }
}

/// The error for a successful response that cannot be decoded.
pub(crate) fn malformed(call: &Call, endpoint: Endpoint, what: String) -> CallError {
    let took_effect = if call.is_read() { TookEffect::No } else { TookEffect::Unknown };
    CallError { took_effect, attempts: 1, failure: Failure::Malformed { endpoint, what } }
}

/// The error for a call that cannot be sent.
pub(crate) const fn unsendable(what: &'static str) -> CallError {
    CallError { took_effect: TookEffect::No, attempts: 0, failure: Failure::Unsendable { what } }
}

/// The timeout for the node: a little shorter than the client's, so that its error still arrives.
fn node_timeout_ms(wait: Duration) -> u64 {
    let margin = (wait / 10).min(Duration::from_millis(100));
    let wait_ms = whole_ms(wait - margin);
    wait_ms.clamp(1, NODE_TIMEOUT_MS_MAX)
}

/// Whether the cause may pass without any action, so that a retry here or at another node may
/// succeed.
pub(crate) const fn passes(reason: &ReadOnly) -> bool {
    matches!(reason, ReadOnly::NoQuorum | ReadOnly::StorageFailed)
}
