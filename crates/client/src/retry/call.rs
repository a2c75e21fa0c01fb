//! The HTTP request of a call.

use std::{fmt::Write as _, time::Duration};

use bytes::Bytes;
use http::{
    HeaderName, HeaderValue, Method, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use http_body_util::Full;
use mainstay_api::encode_key;
use mainstay_kv_types::Origin;
use mainstay_world::whole_ms;
use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, PercentEncode, percent_encode, utf8_percent_encode,
};
use serde::Serialize;

use super::policy::{CallRules, Idempotency};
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

/// A request that is not yet assigned to an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    method: Method,
    /// Path and query, percent-encoded.
    pub(crate) path: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
    origin: Origin,
    pub(super) rules: CallRules,
    /// A status that is treated as a result, although it is not a success.
    pub(super) accepted_status: Option<StatusCode>,
    /// For how long the node may wait before it responds.
    pub(super) long_poll: Duration,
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
            rules: CallRules::new(idempotency),
            accepted_status: None,
            long_poll: Duration::ZERO,
        }
    }

    /// Makes it fail as soon as every endpoint has been tried, if the last one is no primary.
    pub(crate) const fn without_awaiting_primary(mut self) -> Self {
        self.rules.awaits_primary = false;
        self
    }

    /// Marks an idempotent write.
    pub(crate) const fn repeatable(mut self) -> Self {
        self.rules.idempotency = Idempotency::Idempotent;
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
        self.rules.body_bytes = body.len();
        self.body = body;
        self
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        self.json_text(to_bytes(body))
    }

    pub(crate) fn json_text(self, body: impl Into<Bytes>) -> Self {
        let json = HeaderValue::from_static("application/json");
        self.header(CONTENT_TYPE, json).body(body.into())
    }

    /// Adds the identity of a write, by which the cluster recognises a repetition.
    pub(crate) fn origin(mut self, origin: &Origin) -> Result<Self, CallError> {
        self.rules = self.rules.with_origin(origin)?;
        self.origin = origin.clone();
        Ok(self)
    }

    /// Gives it the rules and the origin of the call of which it is one attempt.
    pub(super) fn ruled_by(self, rules: CallRules, origin: Origin) -> Self {
        Self { origin, rules, ..self }
    }

    /// Lets it use the connections of `lane`.
    pub(crate) const fn in_lane(mut self, lane: Lane) -> Self {
        self.rules.lane = lane;
        self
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
