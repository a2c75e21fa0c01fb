//! The request of a call, and whether it is safe to send twice.

use std::{fmt::Write as _, time::Duration};

use bytes::Bytes;
use http::{
    HeaderName, HeaderValue, Method, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use http_body_util::Full;
use mainstay_api::{BatchOperation, TookEffect, encode_key};
use mainstay_kv_types::Origin;
use mainstay_world::whole_ms;
use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, PercentEncode, percent_encode, utf8_percent_encode,
};
use serde::Serialize;

use crate::{
    client::ClientState,
    endpoint::Endpoint,
    error::{CallError, Failure},
    json::to_bytes,
    transport::Lane,
};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const SESSION: HeaderName = HeaderName::from_static("mainstay-session");
const SESSION_NUMBER: HeaderName = HeaderName::from_static("mainstay-session-number");
const SESSION_LOWEST_AWAITED: HeaderName =
    HeaderName::from_static("mainstay-session-lowest-awaited");
const TIMEOUT_MS: HeaderName = HeaderName::from_static("mainstay-timeout-ms");

/// The characters that are not percent-encoded in a path.
const PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
/// The characters that are not percent-encoded in a query.
const QUERY: &AsciiSet = &PATH.add(b'/');

/// The longest timeout that a node accepts for a request.
const NODE_TIMEOUT_MS_MAX: u64 = 60_000;

/// The lowest bandwidth between nodes that an attempt allows for, in bytes a second.
const BANDWIDTH_MIN: u64 = 128 * 1024;

/// The most bytes of keys and values of a call in a batch. A larger call would delay the others,
/// and base64 would cost it more than a request of its own.
pub(crate) const BATCHED_BYTES_MAX: usize = 16 * 1024;

/// A request that is not yet assigned to an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    /// Path and query, percent-encoded.
    pub(crate) path: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
    origin: Origin,
    /// The same call as an operation of a batch, with its size, if it may be sent as one.
    operation: Option<(BatchOperation, usize)>,
    pub(super) idempotency: Idempotency,
    /// A status that is treated as a result, although it is not a success.
    pub(super) accepted_status: Option<StatusCode>,
    /// For how long the node may wait before it responds.
    pub(super) long_poll: Duration,
    /// Whether it waits for a primary when every endpoint is one of a standby or a closed site.
    pub(super) awaits_primary: bool,
}

/// The effect of sending the request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Idempotency {
    /// None: it is a read.
    Read,
    /// None: the cluster recognises the repetition, or the write is idempotent.
    Idempotent,
    /// It would be applied twice.
    NotIdempotent,
}

impl Call {
    pub(crate) fn read(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path.into(), Idempotency::Read)
    }

    pub(crate) fn write(method: Method, path: impl Into<String>) -> Self {
        Self::new(method, path.into(), Idempotency::NotIdempotent)
    }

    const fn new(method: Method, path: String, idempotency: Idempotency) -> Self {
        Self {
            method,
            path,
            headers: Vec::new(),
            body: Bytes::new(),
            origin: Origin::Unnumbered,
            operation: None,
            idempotency,
            accepted_status: None,
            long_poll: Duration::ZERO,
            awaits_primary: true,
        }
    }

    /// Makes it fail as soon as every endpoint has been tried, if the last one is no primary.
    pub(crate) const fn without_awaiting_primary(mut self) -> Self {
        self.awaits_primary = false;
        self
    }

    /// Marks an idempotent write.
    pub(crate) const fn repeatable(mut self) -> Self {
        self.idempotency = Idempotency::Idempotent;
        self
    }

    /// Marks a POST request that only reads.
    pub(crate) const fn reads_only(mut self) -> Self {
        self.idempotency = Idempotency::Read;
        self
    }

    pub(crate) const fn accepting(mut self, status: StatusCode) -> Self {
        self.accepted_status = Some(status);
        self
    }

    /// Marks a read that the node holds back for up to `wait`. It gets a connection of its own.
    pub(crate) const fn long_polling(mut self, wait: Duration) -> Self {
        self.long_poll = wait;
        self
    }

    /// Ends the path with a key or a name, or sends it as `parameter` if a path cannot carry it.
    pub(crate) fn subject(mut self, parameter: &str, subject: &[u8]) -> Self {
        let Some(encoded) = in_path(subject) else { return self.base64(parameter, subject) };
        self.path.extend(encoded);
        self
    }

    /// Appends a query parameter, if it has a value.
    pub(crate) fn parameter(mut self, name: &str, value: Option<&str>) -> Self {
        let Some(value) = value else { return self };
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let value = utf8_percent_encode(value, QUERY);
        write!(self.path, "{separator}{name}={value}").expect("a string takes all that is written");
        self
    }

    pub(crate) fn base64(self, name: &str, value: &[u8]) -> Self {
        self.parameter(name, Some(&encode_key(value)))
    }

    pub(crate) fn number(self, name: &str, value: impl Into<Option<u64>>) -> Self {
        self.parameter(name, value.into().map(|number| number.to_string()).as_deref())
    }

    pub(crate) fn flag(self, name: &str, is_set: bool) -> Self {
        self.parameter(name, is_set.then_some("true"))
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(crate) fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        self.json_text(to_bytes(body))
    }

    pub(crate) fn json_text(self, body: Vec<u8>) -> Self {
        let json = HeaderValue::from_static("application/json");
        self.header(CONTENT_TYPE, json).body(Bytes::from(body))
    }

    /// Adds the identity of a write, by which the cluster recognises a repetition.
    pub(crate) fn origin(mut self, origin: &Origin) -> Result<Self, CallError> {
        self.set_origin(origin.clone())?;
        Ok(self)
    }

    /// As [`Self::origin`], in place of any earlier one.
    pub(crate) fn set_origin(&mut self, origin: Origin) -> Result<(), CallError> {
        if matches!(&origin, Origin::Key(key) if HeaderValue::from_bytes(key).is_err()) {
            return Err(unsendable("an idempotency key cannot hold control characters"));
        }
        if origin != Origin::Unnumbered {
            self.idempotency = Idempotency::Idempotent;
        }
        self.origin = origin;
        Ok(())
    }

    /// Lets it be sent in a batch as `operation`, if its keys and values have few enough `bytes`.
    pub(crate) fn allow_batch(
        &mut self,
        bytes: usize,
        operation: impl FnOnce() -> Option<BatchOperation>,
    ) {
        if bytes <= BATCHED_BYTES_MAX {
            self.operation = operation().map(|operation| (operation, bytes));
        }
    }

    /// The time that a write's body may need between the nodes: to the leader, and on to the followers.
    pub(super) fn transfer_time(&self) -> Duration {
        let bytes = if self.is_read() { 0 } else { 2 * self.body.len() as u64 };
        Duration::from_millis(1_000 * bytes / BANDWIDTH_MIN)
    }

    pub(super) fn is_read(&self) -> bool {
        self.idempotency == Idempotency::Read
    }

    /// Whether it renews or revokes a lease.
    pub(super) fn is_urgent(&self) -> bool {
        !self.is_read() && self.path.starts_with("/v1/leases/")
    }

    pub(super) fn lane(&self) -> Lane {
        match &self.operation {
            _ if self.is_urgent() => Lane::Urgent,
            Some(_) => Lane::Small,
            None => Lane::Other,
        }
    }

    pub(super) const fn may_be_batched(&self) -> bool {
        self.operation.is_some()
    }

    /// The call as an operation of a batch, with its size.
    pub(super) fn to_operation(&self) -> Option<(BatchOperation, usize)> {
        let (mut operation, bytes) = self.operation.clone()?;
        match &self.origin {
            Origin::Unnumbered => {}
            Origin::Session { session, number, lowest_awaited } => {
                operation.session = Some(*session);
                operation.session_number = Some(*number);
                operation.session_lowest_awaited = Some(*lowest_awaited);
            }
            // A header loses the blanks around a key. The key must be the same in every attempt.
            Origin::Key(key)
                if key.len() <= 64 && !key.is_empty() && key.iter().all(u8::is_ascii_graphic) =>
            {
                operation.idempotency_key = Some(String::from_utf8_lossy(key).into_owned());
            }
            Origin::Key(_) => return None,
        }
        Some((operation, bytes))
    }

    /// The request for one endpoint, with the timeout `wait`. Every request of a client is made here,
    /// so none lacks its credentials.
    pub(crate) fn request(
        &self,
        client: &ClientState,
        endpoint: &Endpoint,
        wait: Duration,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let mut builder = Request::builder()
            .method(self.method.clone())
            .uri([endpoint.path(), self.path.as_str()].concat())
            .header(HOST, endpoint.authority())
            .header(TIMEOUT_MS, node_timeout_ms(wait));
        for (name, value) in &self.headers {
            builder = builder.header(name, value);
        }
        match &self.origin {
            Origin::Unnumbered => {}
            Origin::Session { session, number, lowest_awaited } => {
                builder = builder
                    .header(SESSION, *session)
                    .header(SESSION_NUMBER, *number)
                    .header(SESSION_LOWEST_AWAITED, *lowest_awaited);
            }
            Origin::Key(key) => builder = builder.header(IDEMPOTENCY_KEY, &key[..]),
        }
        if let Some(credentials) = &client.credentials {
            builder = builder.header(AUTHORIZATION, credentials.header());
        }
        builder
            .body(Full::new(self.body.clone()))
            .map_err(|_invalid| Failure::Unsendable { what: "its path or headers are not HTTP" })
    }
}

/// The error for a call that cannot be sent.
pub(crate) const fn unsendable(what: &'static str) -> CallError {
    CallError { took_effect: TookEffect::No, attempts: 0, failure: Failure::Unsendable { what } }
}

/// The timeout for the node: a little shorter than the client's, so that its error still arrives.
pub(super) fn node_timeout_ms(wait: Duration) -> u64 {
    let margin = (wait / 10).min(Duration::from_millis(100));
    let wait_ms = whole_ms(wait - margin);
    wait_ms.clamp(1, NODE_TIMEOUT_MS_MAX)
}

/// A key or a name as the end of a path, if it is short and no proxy would change it. Proxies decode
/// paths, merge slashes, resolve dots, and differ on most other signs; they leave a query alone.
fn in_path(bytes: &[u8]) -> Option<PercentEncode<'_>> {
    let is_plain = |segment: &[u8]| {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~:=@, ".contains(byte);
        segment.last().is_some_and(|last| !b". ".contains(last)) && segment.iter().all(is_plain)
    };
    let is_safe = bytes.len() <= 4 * 1024 && bytes.split(|byte| *byte == b'/').all(is_plain);
    is_safe.then(|| percent_encode(bytes, PATH))
}
