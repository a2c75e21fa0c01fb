//! Calls that are sent either alone or as an operation of a batch. Each attempt builds only the
//! form that it sends.

use std::sync::Arc;

use mainstay_api::{BatchOperation, BatchResult, IDEMPOTENCY_KEY_BYTES_MAX};
use mainstay_kv_types::Origin;
use mainstay_world::{BoxFuture, Instant};
use serde::de::DeserializeOwned;

use super::{
    attempts::NodeResponse,
    batch,
    call::Call,
    decode::{decode_json, malformed},
    policy::{CallKind, CallRules, Idempotency},
};
use crate::{
    client::Client,
    endpoint::Endpoint,
    error::{CallError, Failure},
    response::Response,
    transport::{Lane, RawResponse, Transport},
};

/// The most bytes of keys and values of a call in a batch. A larger call would delay the others,
/// and base64 would cost it more than a request of its own.
pub(crate) const BATCHED_BYTES_MAX: usize = 16 * 1024;

/// A request that a batch can carry.
pub(crate) trait Batchable: Sync {
    fn kind(&self) -> CallKind;

    /// The size of its keys and values.
    fn bytes(&self) -> usize;

    /// Whether it has an option that only a request of its own can carry.
    fn needs_own_request(&self, _client: &Client) -> bool {
        false
    }

    fn to_call(&self, client: &Client) -> Call;

    /// `None` if it has to be sent alone after all.
    fn to_operation(&self, client: &Client) -> Option<BatchOperation>;
}

/// The response to a [`Batchable`]. Both are boxed, which keeps the futures of calls small.
pub(crate) enum Reply {
    Alone(Box<RawResponse>),
    Batched(Endpoint, Box<Response<BatchResult>>),
}

/// Takes the value of a call from the revision and the result of its operation.
pub(crate) type OfResult<T> = fn(u64, &mut BatchResult) -> Option<T>;

impl NodeResponse for Reply {
    fn term(&self) -> u64 {
        match self {
            Self::Alone(response) => response.term(),
            Self::Batched(_endpoint, response) => response.header.term,
        }
    }

    fn is_degraded(&self) -> bool {
        matches!(self, Self::Alone(response) if response.is_degraded())
    }
}

impl Client {
    /// Executes `request`, together with concurrent calls if possible.
    pub(crate) fn call_in_batch<'a>(
        &'a self,
        request: &'a dyn Batchable,
        origin: &'a Origin,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Reply, CallError>> {
        Box::pin(async move {
            let rules = self.rules_of(request).with_origin(origin)?;
            let attempt = move |node, now| {
                self.attempt_in_batch(node, (request, origin, rules), now, deadline)
            };
            self.attempts(rules, deadline, attempt).await
        })
    }

    /// As [`Self::call_in_batch`], for a request whose own response is JSON.
    pub(crate) async fn call_json_in_batch<T: DeserializeOwned>(
        &self,
        request: &dyn Batchable,
        origin: &Origin,
        deadline: Instant,
        of_result: OfResult<T>,
    ) -> Result<Response<T>, CallError> {
        match self.call_in_batch(request, origin, deadline).await? {
            Reply::Alone(response) => decode_json(request.kind(), *response),
            Reply::Batched(endpoint, mut response) => {
                decode_result(request.kind(), endpoint, &mut response, of_result)
            }
        }
    }

    fn rules_of(&self, request: &dyn Batchable) -> CallRules {
        let body_bytes = request.bytes();
        let is_small = body_bytes <= BATCHED_BYTES_MAX && !request.needs_own_request(self);
        let lane = if is_small { Lane::Small } else { Lane::Other };
        let (idempotency, lane) = match request.kind() {
            CallKind::Read => (Idempotency::Read, lane),
            CallKind::Write => (Idempotency::NotIdempotent, lane),
            CallKind::Renewal => (Idempotency::Idempotent, Lane::Urgent),
        };
        CallRules { lane, body_bytes, ..CallRules::new(idempotency) }
    }

    async fn attempt_in_batch(
        &self,
        node: Arc<Transport>,
        (request, origin, rules): (&dyn Batchable, &Origin, CallRules),
        began: Instant,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let shared = &self.shared;
        let in_flight = (self.sends_batches && rules.lane != Lane::Other)
            .then(|| node.gathering.begin_call(rules.is_urgent()));
        let (wait, limit) = shared.time_for_attempt(&node, rules, deadline.since(began));
        // In a block, so that the future has no room for the operation.
        let joined = {
            let has_company = in_flight.as_ref().is_some_and(|call| !call.is_alone);
            let operation = has_company.then(|| numbered(request.to_operation(self)?, origin));
            operation.flatten().map(|it| batch::join(shared, &node, it, rules, began + wait))
        };
        if let Some(joined) = joined {
            let is_complete =
                |result: &BatchResult| !result.get.as_ref().is_some_and(|it| it.value_omitted);
            let result = joined.result(&node, wait).await;
            let result = result.map(|response| response.filter(|it| is_complete(&it.value)));
            if let Some(result) = result.transpose() {
                let has_succeeded = result.as_ref().err().is_none_or(
                    |it| matches!(it, Failure::Refused(problem) if problem.status < 500),
                );
                if rules.idempotency != Idempotency::NotIdempotent {
                    node.responses.record(has_succeeded, began.elapsed(), limit);
                }
                return result.map(|response| Reply::Batched(node.endpoint().clone(), response));
            }
        }
        // Boxed, because it is several times as large as the rest of this future.
        let alone = Box::pin(async {
            let call = request.to_call(self).ruled_by(rules, origin.clone());
            shared.attempt(&node, &call, deadline).await.map(Box::new)
        });
        alone.await.map(Reply::Alone)
    }
}

/// `operation` with the identity of its write; `None` if a batch cannot carry that.
fn numbered(mut operation: BatchOperation, origin: &Origin) -> Option<BatchOperation> {
    match origin {
        Origin::Unnumbered => {}
        Origin::Session { session, number, lowest_awaited } => {
            operation.session = Some(*session);
            operation.session_number = Some(*number);
            operation.session_lowest_awaited = Some(*lowest_awaited);
        }
        // A header loses the blanks around a key. The key must be the same in every attempt.
        Origin::Key(key)
            if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
                && key.iter().all(u8::is_ascii_graphic) =>
        {
            operation.idempotency_key = Some(String::from_utf8_lossy(key).into_owned());
        }
        Origin::Key(_) => return None,
    }
    Some(operation)
}

/// The value in the result of an operation in a batch.
pub(crate) fn decode_result<T>(
    kind: CallKind,
    endpoint: Endpoint,
    Response { value: result, header }: &mut Response<BatchResult>,
    of_result: OfResult<T>,
) -> Result<Response<T>, CallError> {
    let value = result.revision.and_then(|revision| of_result(revision, result));
    let what = "the result in the batch does not fit its operation";
    let value = value.ok_or_else(|| malformed(kind, endpoint, what.to_owned()))?;
    Ok(Response { value, header: *header })
}
