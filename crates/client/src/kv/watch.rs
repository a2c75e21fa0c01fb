//! Watches: all changes of some keys, in order, without gaps or duplicates.
//!
//! A watch reads from its connection only while [`Watch::next`] is running. So a slow caller causes
//! backpressure at the node, which eventually cancels the watch, instead of using memory here. If
//! the connection is closed or silent for too long, or the node has lost its leader, it resumes at the next endpoint after
//! the last revision it saw. A watch without a start revision first reads the present revision, so
//! that it can always resume. It ends if it finds another cluster at its endpoints.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header::ACCEPT};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use mainstay_api::{
    CancelReason, Cancelled, Change, Consistency, InitialState, StartCompacted, TookEffect,
};
use mainstay_kv_types::{Event, RevisionChanges};
use mainstay_resilience::Backoff;
use mainstay_world::{Instant, random_u64, sleep, timeout, whole_ms};

use crate::{
    client::Client,
    endpoint::Endpoint,
    error::refusal,
    error::{CallError, Failure},
    kv::keys::GetRequest,
    retry::Call,
    transport::{
        Transport,
        sse::{SseMessage, SseParser},
        term,
    },
};

/// The number of missed progress intervals after which a connection counts as dead.
const SILENT_INTERVALS: u32 = 3;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The header in which a node names the history that its revisions belong to, and the one in which a
/// watch that resumes sends that name back.
const HISTORY_ID: HeaderName = HeaderName::from_static("mainstay-history-id");
const LAST_HISTORY_ID: HeaderName = HeaderName::from_static("last-history-id");

/// Why a message of the stream cannot be read.
#[derive(Debug, thiserror::Error)]
enum UnreadableMessage {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the id '{0}' is no revision")]
    Id(String),
}

/// The parameters of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    /// The key or prefix.
    pub key: Bytes,
    /// Whether `key` is a prefix.
    pub is_prefix: bool,
    /// The first revision to report; `None` starts after the present one.
    pub from_revision: Option<u64>,
    /// Whether events include the previous pair.
    pub previous: bool,
}

/// A message of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchMessage {
    /// The events of one revision.
    Change(RevisionChanges),
    /// There are no other events up to this revision.
    Progress {
        /// The revision.
        revision: u64,
    },
}

/// Why a watch ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The next revision was compacted; read the keys again and watch from there.
    #[error("the watch cannot go on: revisions below {compact_revision} are compacted")]
    Compacted {
        /// The lowest readable revision.
        compact_revision: u64,
    },
    /// The store was restored to an earlier state, or another cluster has taken its place; read the
    /// keys again and watch from there.
    #[error("the watch cannot go on: the store was restored, or replaced by another cluster")]
    StoreReplaced,
    /// No endpoint could resume the watch in time, or a node refused it permanently.
    #[error("the watch ended before revision {next_revision}")]
    Ended {
        /// The revision from which to resume.
        next_revision: u64,
        /// The cause.
        #[source]
        source: Box<CallError>,
    },
}

/// A running watch.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    request: WatchRequest,
    /// The first revision not yet reported.
    next_revision: u64,
    /// Whether a message was received before, so that the watch resumes by event id.
    resumes: bool,
    /// The history that `next_revision` belongs to, once a node has named it.
    history_id: Option<HeaderValue>,
    /// The part of the present state that has arrived, until all of it is reported.
    initial: Option<Vec<Event>>,
    consistency: Consistency,
    /// The node that serves the watch.
    node: Arc<Transport>,
    stream: Option<WatchStream>,
    /// When the connection was lost, if no message has arrived since.
    disconnected_since: Option<Instant>,
    backoff: Backoff,
}

#[derive(Debug)]
struct WatchStream {
    body: Incoming,
    parser: SseParser,
}

/// The result of processing a message of the stream.
enum WatchStep {
    /// A message for the caller.
    Told(WatchMessage),
    /// A part of the state with which the watch begins.
    Initial(InitialState),
    /// Nothing to report.
    Nothing,
    /// The stream ended; resume at another endpoint.
    Interrupted(Failure),
    /// The watch cannot be resumed.
    Over(WatchError),
}

impl WatchRequest {
    /// Watches one key from now on.
    #[must_use]
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), is_prefix: false, from_revision: None, previous: false }
    }

    /// Watches all keys with `prefix` from now on.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self { is_prefix: true, ..Self::key(prefix) }
    }
}

impl Client {
    /// Starts a watch; it connects with the first call of [`Watch::next`]. Without a start
    /// revision, it reports every write made after this call has returned. If the endpoints are those of
    /// a standby, it also reports the earlier writes that have not arrived there yet.
    ///
    /// # Errors
    /// [`CallError`] if the present revision cannot be read.
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, CallError> {
        let next_revision = match request.from_revision {
            Some(revision) => revision,
            None => self.present_revision(&request).await? + 1,
        };
        Ok(self.watch_from(request, next_revision))
    }

    /// Starts a watch whose first message is the present state: a [`WatchMessage::Change`] with a
    /// put for each key, or none. The request's start revision is ignored.
    #[must_use]
    pub fn watch_with_state(&self, request: WatchRequest) -> Watch {
        Watch { initial: Some(Vec::new()), ..self.watch_from(request, 0) }
    }

    fn watch_from(&self, request: WatchRequest, next_revision: u64) -> Watch {
        let options = self.options();
        Watch {
            node: self.shared.endpoints.preferred(Instant::now()),
            client: self.clone(),
            request,
            next_revision,
            resumes: false,
            history_id: None,
            initial: None,
            consistency: Consistency::Linearizable,
            stream: None,
            disconnected_since: None,
            backoff: Backoff::new(options.backoff, options.backoff_max),
        }
    }

    /// A revision that includes every write acknowledged so far; at a standby, the newest that it has.
    async fn present_revision(&self, request: &WatchRequest) -> Result<u64, CallError> {
        let any_key =
            if request.key.is_empty() { Bytes::from_static(b"/") } else { request.key.clone() };
        match self.revision_at_primary(&any_key).await {
            Err(error) if error.failure.is_of_closed_site() => {
                let stale =
                    GetRequest { consistency: Consistency::Stale, ..GetRequest::new(any_key) };
                Ok(self.get(stale).await?.header.revision)
            }
            read => read,
        }
    }
}

impl Watch {
    /// The first revision not yet reported, from which another watch could continue.
    #[must_use]
    pub const fn next_revision(&self) -> u64 {
        self.next_revision
    }

    /// Lets the watch stay at a node that has lost its leader, where it may miss changes for as long
    /// as that lasts.
    #[must_use]
    pub const fn allowing_stale(mut self) -> Self {
        self.consistency = Consistency::Stale;
        self
    }

    /// Whether its last message came over a connection that is still open.
    pub(crate) const fn is_connected(&self) -> bool {
        self.stream.is_some() && self.disconnected_since.is_none()
    }

    /// Waits for the next message. The future can be dropped without losing messages.
    ///
    /// # Errors
    /// [`WatchError`]. After [`WatchError::Ended`], another call tries to resume the watch.
    pub async fn next(&mut self) -> Result<WatchMessage, WatchError> {
        loop {
            if let Some(message) = self.step().await? {
                return Ok(message);
            }
        }
    }

    /// Connects, or reads some bytes or a message.
    pub(crate) async fn step(&mut self) -> Result<Option<WatchMessage>, WatchError> {
        let step = match &mut self.stream {
            None => match self.connect().await {
                Ok(()) => WatchStep::Nothing,
                Err(failure) => self.after_refusal(failure)?,
            },
            Some(stream) => {
                let silence = self.client.options().watch_silence_max;
                stream.read(self.node.endpoint(), silence).await
            }
        };
        let message = match step {
            WatchStep::Told(message) => message,
            WatchStep::Initial(InitialState { revision, events, more, .. }) => {
                self.initial.get_or_insert_default().extend(events.into_iter().map(Event::from));
                let Some(events) = self.initial.take_if(|_events| !more) else { return Ok(None) };
                WatchMessage::Change(RevisionChanges { revision, events })
            }
            WatchStep::Nothing => return Ok(None),
            // Every node would say the same.
            WatchStep::Interrupted(Failure::Cancelled { endpoint, reason })
                if CancelReason::from(reason.as_str()) == CancelReason::TooLarge =>
            {
                self.stream = None;
                return Err(self.ended(Failure::Cancelled { endpoint, reason }));
            }
            WatchStep::Interrupted(failure) => return self.interrupt(failure).await.map(|()| None),
            WatchStep::Over(error) => {
                self.stream = None;
                return Err(error);
            }
        };
        self.disconnected_since = None;
        let options = self.client.options();
        self.backoff = Backoff::new(options.backoff, options.backoff_max);
        Ok(self.advance(&message).then_some(message))
    }

    /// Updates the position of the watch; returns false if the message is a duplicate.
    fn advance(&mut self, message: &WatchMessage) -> bool {
        let revision = match message {
            WatchMessage::Change(change) => change.revision,
            WatchMessage::Progress { revision } => *revision,
        };
        self.resumes = true;
        let is_new = revision >= self.next_revision;
        self.next_revision = self.next_revision.max(revision.saturating_add(1));
        is_new || matches!(message, WatchMessage::Progress { .. })
    }

    async fn connect(&mut self) -> Result<(), Failure> {
        self.client.refresh_members_if_due(Instant::now());
        let options = self.client.options();
        let wait = options.attempt_timeout;
        let deadline = Instant::now() + wait;
        let transport = &self.node;
        let request = self.call().request(&self.client.shared, transport.endpoint(), wait)?;
        let response = transport.stream(request, wait).await?;
        let parser = SseParser::new(options.watch_message_bytes_max);
        let (head, body) = response.into_parts();
        if head.status != StatusCode::OK {
            let body = transport.read_body(body, deadline, wait).await?;
            return Err(refusal(transport.endpoint(), head.status, &body));
        }
        self.client.shared.endpoints.responded(transport.endpoint(), term(&head.headers));
        if self.history_id.is_none() || self.initial.is_some() {
            self.history_id = head.headers.get(HISTORY_ID).cloned();
        }
        // A state that was cut off starts again, at another revision.
        self.initial.iter_mut().for_each(Vec::clear);
        self.stream = Some(WatchStream { body, parser });
        Ok(())
    }

    fn call(&self) -> Call {
        let key_name = if self.request.is_prefix { "prefix_base64" } else { "key_base64" };
        let progress = self.client.options().watch_silence_max / SILENT_INTERVALS;
        let names_start = !self.resumes && self.initial.is_none();
        let mut call = Call::read("/v1/watch")
            .base64(key_name, &self.request.key)
            .flag("previous", self.request.previous)
            .number("progress_ms", whole_ms(progress))
            .consistency(self.consistency)
            .flag("initial", self.initial.is_some())
            .number("from_revision", names_start.then_some(self.next_revision))
            .header(ACCEPT, HeaderValue::from_static("text/event-stream"));
        if let (Some(history_id), None) = (&self.history_id, &self.initial) {
            call = call.header(LAST_HISTORY_ID, history_id.clone());
        }
        if self.resumes {
            call.header(LAST_EVENT_ID, HeaderValue::from(self.next_revision.saturating_sub(1)))
        } else {
            call
        }
    }

    /// Handles a failed connection attempt: some refusals are permanent.
    fn after_refusal(&self, failure: Failure) -> Result<WatchStep, WatchError> {
        let Failure::Refused(problem) = &failure else {
            return Ok(WatchStep::Interrupted(failure));
        };
        let compact_revision = problem.compact_revision.as_ref();
        if let Some(compact_revision) = compact_revision.and_then(|text| text.parse().ok()) {
            return Ok(WatchStep::Over(WatchError::Compacted { compact_revision }));
        }
        let is_transient = problem.status >= 500 || problem.status == 429;
        if is_transient { Ok(WatchStep::Interrupted(failure)) } else { Err(self.ended(failure)) }
    }

    /// Moves to the next endpoint, with a pause unless messages had arrived on the last connection.
    async fn interrupt(&mut self, failure: Failure) -> Result<(), WatchError> {
        tracing::debug!(error = %failure, next_revision = self.next_revision, "watch interrupted");
        self.stream = None;
        let now = Instant::now();
        let endpoints = &self.client.shared.endpoints;
        // If this watcher was too slow or lost its permission, the node is not to blame.
        let is_own =
            |reason: &str| matches!(reason.into(), CancelReason::Slow | CancelReason::NotPermitted);
        if !matches!(&failure, Failure::Cancelled { reason, .. } if is_own(reason)) {
            endpoints.failed(self.node.endpoint(), now);
        }
        self.node = endpoints.after(self.node.endpoint(), now);
        let Some(since) = self.disconnected_since else {
            self.disconnected_since = Some(now);
            return Ok(());
        };
        if now.since(since) > self.client.options().watch_patience {
            self.disconnected_since = None;
            return Err(self.ended(failure));
        }
        sleep(self.backoff.wait(random_u64())).await;
        Ok(())
    }

    fn ended(&self, failure: Failure) -> WatchError {
        let source = CallError { took_effect: TookEffect::No, attempts: 1, failure };
        WatchError::Ended { next_revision: self.next_revision, source: Box::new(source) }
    }
}

impl WatchStream {
    /// Reads the next message, or more bytes of it.
    async fn read(&mut self, endpoint: &Endpoint, silence: Duration) -> WatchStep {
        let endpoint = || endpoint.clone();
        let malformed = |what: String| {
            WatchStep::Interrupted(Failure::Malformed { endpoint: endpoint(), what })
        };
        match self.parser.next_message() {
            Ok(Some(message)) => {
                return interpret(&message, endpoint)
                    .unwrap_or_else(|why| malformed(why.to_string()));
            }
            Ok(None) => {}
            Err(error) => return malformed(error.to_string()),
        }
        match timeout(silence, self.body.frame()).await {
            Ok(Some(Ok(frame))) => {
                if let Some(bytes) = frame.data_ref() {
                    self.parser.push(bytes);
                }
                WatchStep::Nothing
            }
            Ok(Some(Err(source))) => WatchStep::Interrupted(Failure::Lost {
                endpoint: endpoint(),
                source: source.into(),
            }),
            Ok(None) => malformed("the stream of the watch ended".to_owned()),
            Err(_elapsed) => {
                WatchStep::Interrupted(Failure::TimedOut { endpoint: endpoint(), waited: silence })
            }
        }
    }
}

/// Interprets a message; the error describes what is wrong with it.
fn interpret(
    message: &SseMessage,
    endpoint: impl Fn() -> Endpoint,
) -> Result<WatchStep, UnreadableMessage> {
    match message.event.as_str() {
        "change" => {
            let change: Change = serde_json::from_str(&message.data)?;
            Ok(WatchStep::Told(WatchMessage::Change(RevisionChanges::from(change))))
        }
        "initial" => Ok(WatchStep::Initial(serde_json::from_str(&message.data)?)),
        "progress" => {
            let id = &message.id;
            let revision = id.parse().map_err(|_not_a_number| UnreadableMessage::Id(id.clone()))?;
            Ok(WatchStep::Told(WatchMessage::Progress { revision }))
        }
        "compacted" => {
            let compacted: StartCompacted = serde_json::from_str(&message.data)?;
            let compact_revision = compacted.compact_revision;
            Ok(WatchStep::Over(WatchError::Compacted { compact_revision }))
        }
        "cancelled" => {
            let cancelled: Cancelled = serde_json::from_str(&message.data)?;
            if cancelled.reason() == CancelReason::StoreReplaced {
                return Ok(WatchStep::Over(WatchError::StoreReplaced));
            }
            // The watch resumes after the last message that it saw.
            let (endpoint, reason) = (endpoint(), cancelled.reason);
            Ok(WatchStep::Interrupted(Failure::Cancelled { endpoint, reason }))
        }
        _ => Ok(WatchStep::Nothing),
    }
}
