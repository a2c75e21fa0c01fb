//! Sends the attempts of concurrent calls in one request, `POST /v1/batch`.
//!
//! The first call of a batch starts a task. That lets the other tasks of the runtime add their
//! calls, waits for a connection, and sends what has gathered by then. It never waits for a timer,
//! nor for the response to an earlier batch. The results are streamed, so a slow operation delays
//! no other.
//!
//! Only single attempts are shared. Each call keeps its own deadline, and decides by itself on a
//! retry.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use mainstay_api::{BatchOperation, BatchRequest, BatchResult};
use mainstay_world::{Instant, spawn, timeout};
use tokio::{sync::oneshot, task::yield_now};

use super::{
    call::{Call, node_timeout_ms},
    policy::CallRules,
};
use crate::{
    client::ClientState,
    error::{Failure, refusal},
    response::{Response, ResponseMetadata},
    transport::{
        Lane, RESPONSE_BYTES_MAX, Transport,
        gathering::{BatchReply, ReplySender, WaitingCall},
    },
};

/// The most turns that other tasks get to add their calls.
const TURNS_MAX: usize = 4;

/// An attempt that has joined the batch `id`.
pub(super) struct Joined {
    id: u64,
    result: oneshot::Receiver<BatchReply>,
}

/// Adds `operation` to the next batch for `transport`.
pub(super) fn join(
    client: &Arc<ClientState>,
    transport: &Arc<Transport>,
    operation: BatchOperation,
    CallRules { lane, body_bytes, .. }: CallRules,
    deadline: Instant,
) -> Joined {
    let (reply, result) = oneshot::channel();
    let call = WaitingCall { operation, deadline, reply };
    let (id, is_new) = transport.gathering.join(call, body_bytes, lane == Lane::Urgent);
    if is_new {
        spawn(
            Batch { client: Arc::clone(client), transport: Arc::clone(transport), id, lane }.run(),
        );
    }
    Joined { id, result }
}

impl Joined {
    /// Waits up to `wait` for the result.
    pub(super) async fn result(mut self, transport: &Transport, wait: Duration) -> BatchReply {
        if let Ok(Ok(result)) = timeout(wait, &mut self.result).await {
            return result;
        }
        self.result.close();
        let is_unsent = transport.gathering.size_of(self.id).is_some();
        Err(if is_unsent { transport.busy(wait) } else { transport.timed_out(wait) })
    }
}

/// A batch that is gathering or in flight.
struct Batch {
    client: Arc<ClientState>,
    transport: Arc<Transport>,
    id: u64,
    lane: Lane,
}

impl Batch {
    async fn run(self) {
        let Self { client, transport, id, lane } = &self;
        if self.gather().await == 1 && transport.has_free_permit() {
            // Alone, a call takes the node's fast path.
            let calls = transport.gathering.take(*id);
            return calls.into_iter().for_each(|call| drop(call.reply.send(Ok(None))));
        }
        let _permits = transport.permits(*lane).await;
        let attempt = transport.circuit.begin(Instant::now());
        let connected = transport.connect_ahead(Instant::now() + client.options.timeout).await;
        let calls = transport.gathering.take(*id);
        let Some(deadline) = calls.iter().map(|call| call.deadline).max() else { return };
        let now = Instant::now();
        let (operations, mut replies): (Vec<_>, Vec<_>) = calls
            .into_iter()
            .map(|WaitingCall { operation, deadline, reply }| {
                let timeout_ms = Some(node_timeout_ms(deadline.since(now)));
                (BatchOperation { timeout_ms, ..operation }, Some(reply))
            })
            .unzip();
        let mut has_responded = false;
        let exchange = async {
            connected?;
            let call = Call::write(Method::POST, "/v1/batch?stream=true")
                .json(&BatchRequest { operations });
            let request = call.request(client, transport.endpoint(), deadline.since(now))?;
            self.exchange(request, deadline, &mut replies, &mut has_responded).await
        };
        let failure = exchange.await.err();
        transport.end_attempt(attempt, failure.as_ref().filter(|_failure| !has_responded));
        for reply in replies.into_iter().flatten() {
            let missing = || self.malformed("a result of the batch is missing".to_owned());
            let _unless_cancelled =
                reply.send(Err(failure.as_ref().map_or_else(missing, Failure::duplicate)));
        }
    }

    /// Lets other tasks run for as long as they add calls; returns the number of calls.
    async fn gather(&self) -> usize {
        let size = || self.transport.gathering.size_of(self.id).unwrap_or_default();
        let (mut len, mut is_full) = size();
        for _turn in 0..TURNS_MAX {
            if is_full {
                break;
            }
            yield_now().await;
            let before = len;
            (len, is_full) = size();
            if len == before {
                break;
            }
        }
        len
    }

    /// Sends the request, and passes each result to its call as it arrives.
    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Instant,
        replies: &mut [Option<ReplySender>],
        has_responded: &mut bool,
    ) -> Result<(), Failure> {
        let (transport, wait) = (&self.transport, deadline.since(Instant::now()));
        let (connection, response) = transport.send_pooled(request, deadline, wait).await?;
        *has_responded = true;
        if !response.status().is_success() {
            let refused = transport.read_whole(response, deadline, wait).await?;
            transport.keep(connection);
            return Err(refusal(&refused.endpoint, refused.status, &refused.body));
        }
        let header = ResponseMetadata::from_headers(response.headers());
        let reading = self.read_results(response.into_body(), header, replies);
        timeout(deadline.since(Instant::now()), reading)
            .await
            .map_err(|_elapsed| transport.timed_out(wait))??;
        transport.keep(connection);
        Ok(())
    }

    async fn read_results(
        &self,
        mut body: Incoming,
        header: ResponseMetadata,
        replies: &mut [Option<ReplySender>],
    ) -> Result<(), Failure> {
        // The beginning of a line whose end has not arrived yet.
        let mut unread = Vec::new();
        while let Some(frame) = body.frame().await {
            let lost = |source: hyper::Error| Failure::Lost {
                endpoint: self.transport.endpoint().clone(),
                source: source.into(),
            };
            let data = frame.map_err(lost)?.into_data().unwrap_or_default();
            if unread.len() + data.len() > RESPONSE_BYTES_MAX {
                return Err(
                    self.malformed(format!("a result is longer than {RESPONSE_BYTES_MAX} bytes"))
                );
            }
            let end = data.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            let (mut lines, incomplete) = data.split_at(end);
            if !lines.is_empty() {
                if !unread.is_empty() {
                    unread.extend_from_slice(lines);
                    lines = &unread;
                }
                deliver(lines, header, replies).map_err(|what| self.malformed(what))?;
                unread.clear();
            }
            unread.extend_from_slice(incomplete);
        }
        Ok(())
    }

    fn malformed(&self, what: String) -> Failure {
        Failure::Malformed { endpoint: self.transport.endpoint().clone(), what }
    }
}

/// The runtime may drop the task before it has run. Later calls must not join its batch then.
impl Drop for Batch {
    fn drop(&mut self) {
        self.transport.gathering.take(self.id);
    }
}

/// Passes the results in `lines` to their calls.
fn deliver(
    lines: &[u8],
    header: ResponseMetadata,
    replies: &mut [Option<ReplySender>],
) -> Result<(), String> {
    let text = str::from_utf8(lines).map_err(|error| error.to_string())?;
    for result in serde_json::Deserializer::from_str(text).into_iter::<BatchResult>() {
        let mut result = result.map_err(|error| error.to_string())?;
        let reply = replies.get_mut(result.index).and_then(Option::take);
        let reply = reply.ok_or("a result belongs to no operation of the batch")?;
        let _unless_cancelled = reply.send(match result.error.take() {
            Some(problem) => Err(Failure::Refused(problem)),
            None => {
                Ok(Some(Box::new(Response { header: header.of_result(&result), value: result })))
            }
        });
    }
    Ok(())
}
