//! What a request carries besides its operation: identity, client address, deadline, priority,
//! trace and idempotency.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{Origin, auth::Secret};
use mainstay_world::Instant;
use serde::Serialize;

use crate::{
    accounts::connection::{Connection, Remote},
    request_id::RequestId,
};

/// The context of one request, created before the request is dispatched and passed down to the
/// store.
///
/// It has no default value, so code that loses track of the client cannot fall back to root.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// How the client identified itself.
    pub identity: Identity,
    /// The remote address of the client's connection.
    pub client: SocketAddr,
    /// That connection, if it is counted.
    pub connection: Option<Arc<Connection>>,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// The order in which requests should be served under overload.
    pub priority: Priority,
    /// The distributed trace that the request belongs to; zero for none.
    pub trace_id: [u8; 16],
    /// The session number or idempotency key by which a repeated write is recognised.
    pub origin: Origin,
    /// The client's span in that trace, if the client records the trace.
    pub sampled_span: Option<[u8; 8]>,
    /// The API through which the request came.
    pub listener: ClientApi,
    /// How stale the response to a linearizable read may be if no leader responds; `None` to fail
    /// then.
    pub stale_if_error: Option<Duration>,
    /// Whether a change is only checked, and not made.
    pub dry_run: bool,
    /// Whether this reads the next part of a response whose request was admitted already.
    pub is_continuation: bool,
}

impl RequestContext {
    /// A request to the native API without trace, idempotency or fallback.
    #[must_use]
    pub fn new(
        identity: Identity,
        client: impl Into<Remote>,
        deadline: Instant,
        priority: Priority,
    ) -> Self {
        let Remote { address: client, connection } = client.into();
        Self {
            identity,
            client,
            connection,
            deadline,
            priority,
            trace_id: [0; 16],
            origin: Origin::Unnumbered,
            sampled_span: None,
            listener: ClientApi::Native,
            stale_if_error: None,
            dry_run: false,
            is_continuation: false,
        }
    }

    /// Whether the store gets the client's idempotency key or session number as it is, and so
    /// remembers whatever outcome the request has. Through etcd's API, only changes are remembered.
    pub(crate) fn has_own_origin(&self) -> bool {
        self.origin != Origin::Unnumbered && self.listener == ClientApi::Native
    }

    /// Whether a retry of this request can be recognised: it has an idempotency key or a session
    /// number, and is no dry run.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.origin != Origin::Unnumbered && !self.dry_run
    }

    /// Whether this request takes effect, and a retry of it would count as a new request.
    pub(crate) fn has_unrepeatable_effect(&self) -> bool {
        self.origin == Origin::Unnumbered && !self.dry_run
    }

    /// The id of this request, which asks for `content`; `None` unless it [`Self::is_repeatable`].
    pub(crate) fn request_id(&self, content: &impl Serialize) -> Option<RequestId> {
        self.is_repeatable().then(|| RequestId::of(&self.origin, content))
    }

    /// A copy with another priority. Boxed: few requests need it, and it keeps the futures of all
    /// others small.
    #[must_use]
    pub fn with_priority(&self, priority: Priority) -> Box<Self> {
        Box::new(Self { priority, ..self.clone() })
    }

    /// Reads a W3C `traceparent` header. A malformed one is ignored, because tracing must not fail
    /// a request.
    pub fn join_trace(&mut self, traceparent: &[u8]) {
        let Some((trace, parent, flags)) = trace_fields(traceparent) else { return };
        self.trace_id = trace.to_be_bytes();
        self.sampled_span = parent.to_be_bytes().last_chunk().copied().filter(|_| flags & 1 == 1);
    }

    /// How long the request can wait and still have time for its work.
    pub(crate) fn wait_max(&self, now: Instant) -> Duration {
        self.deadline.since(now) / 2
    }
}

/// Trace id, parent id and flags of a valid `traceparent`.
fn trace_fields(traceparent: &[u8]) -> Option<(u128, u128, u128)> {
    let mut fields = std::str::from_utf8(traceparent).ok()?.split('-');
    let mut number = |len: usize| {
        let digits = fields.next().filter(|digits| digits.len() == len)?;
        let is_lower_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(digits, 16).ok().filter(|_| is_lower_hex)
    };
    let (version, trace, parent, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
    // Later versions may append fields.
    let is_known = version != 0xff && (version > 0 || fields.next().is_none());
    (is_known && trace != 0 && parent != 0).then_some((trace, parent, flags))
}

/// One of the APIs on the client port. Each protection can be rolled out for one of them alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientApi {
    /// The native HTTP API.
    Native,
    /// etcd's API, over gRPC or JSON.
    Etcd,
}

impl ClientApi {
    /// The names in settings, in the order of the variants.
    pub(crate) const NAMES: [&str; 2] = ["native", "etcd"];
}

/// How a client identified itself.
///
/// It is verified when the request is authorized, not before: only then is it known whether
/// authentication is on and which tokens are valid.
#[derive(Clone, PartialEq, Eq)]
pub enum Identity {
    /// No credentials, as with most clients while authentication is off.
    Anonymous,
    /// By the token of an earlier login, not verified yet.
    Token(Bytes),
    /// By a certificate that was verified in the TLS handshake; the name of its user.
    Certificate(Arc<str>),
    /// By name and password, not verified yet.
    Password {
        /// The name.
        user: Arc<str>,
        /// The password.
        password: Secret,
    },
}

impl Identity {
    /// The identity of a request with these credentials. A token takes precedence, as in etcd.
    #[must_use]
    pub fn of(token: Option<Bytes>, certificate: Option<&CertificateUser>) -> Self {
        match (token, certificate) {
            (Some(token), _) => Self::Token(token),
            (None, Some(CertificateUser(user))) => Self::Certificate(Arc::clone(user)),
            (None, None) => Self::Anonymous,
        }
    }
}

/// Omits tokens and passwords.
impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => formatter.write_str("Anonymous"),
            Self::Token(_secret) => formatter.write_str("Token"),
            Self::Certificate(user) => formatter.debug_tuple("Certificate").field(user).finish(),
            Self::Password { user, .. } => formatter.debug_tuple("Password").field(user).finish(),
        }
    }
}

/// The user that a client certificate names. The TLS listener puts it into the extensions of each
/// request on the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateUser(pub Arc<str>);

/// The urgency of a request, given by its operation; the most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Lease keep-alives and revocations, unlocks, and administration: delaying these makes an
    /// overload worse.
    Urgent,
    /// Other writes.
    Write,
    /// Reads of single keys and leases.
    Read,
    /// Range reads and new watches.
    Scan,
}

/// Pauses between retries, for as long as the next one would end before `deadline`.
pub fn pauses_before(deadline: Instant, pause: Duration) -> impl Iterator<Item = Duration> {
    std::iter::from_fn(move || (Instant::now() + pause < deadline).then_some(pause))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(traceparent: &[u8]) -> ([u8; 16], Option<[u8; 8]>) {
        let client: SocketAddr = ([127, 0, 0, 1], 1).into();
        let mut context =
            RequestContext::new(Identity::Anonymous, client, Instant::now(), Priority::Write);
        context.join_trace(traceparent);
        (context.trace_id, context.sampled_span)
    }

    #[test]
    fn a_traceparent_that_the_standard_calls_invalid_joins_no_trace() {
        let (id, parent, zeros) = ("a".repeat(32), "b".repeat(16), "0".repeat(32));
        for invalid in [
            format!("ff-{id}-{parent}-01"),
            format!("0-{id}-{parent}-01"),
            format!("00-{zeros}-{parent}-01"),
            format!("00-{id}-{}-01", &zeros[..16]),
            format!("00-{}-{parent}-01", id.to_uppercase()),
            format!("00-{id}-{parent}-+1"),
            format!("00-{id}-{parent}-01-more"),
            format!("00-{id}"),
        ] {
            assert_eq!(trace(invalid.as_bytes()), ([0; 16], None), "{invalid}");
        }
        let later = format!("01-{id}-{parent}-01-more");
        assert_eq!(trace(later.as_bytes()), ([0xaa; 16], Some([0xbb; 8])));
    }

    #[test]
    fn the_trace_id_is_read_and_a_malformed_one_ignored() {
        let parent = b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let id = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128;
        assert_eq!(
            trace(parent),
            (id.to_be_bytes(), Some(0xb7ad_6b71_6920_3331_u64.to_be_bytes()))
        );
        for broken in [&b"00-zz-11-01"[..], b"", b"00", b"\xff-\xff"] {
            assert_eq!(trace(broken), ([0; 16], None), "{broken:?}");
        }
    }
}
