//! The request context of a call, created from its connection and headers before it is
//! dispatched.

use std::time::Duration;

use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, header::AUTHORIZATION};
use mainstay_kv::Origin;
use mainstay_service::{ClientApi, Identity, Priority, Remote, RequestContext};
use mainstay_world::Instant;

use crate::{grpc::deadline::timeout, state::ApiState};

/// The longest time that a request may run, as in etcd with its own election timeout.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(7);

/// Services for administration.
const ADMINISTRATION: [&str; 4] = [
    "/etcdserverpb.Cluster",
    "/etcdserverpb.Maintenance",
    "/etcdserverpb.Auth",
    "/grpc.health.v1.Health",
];

/// The W3C header that names the trace of a call.
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The headers by which the native API recognises a retry; etcd has none.
pub(crate) const RETRY_HEADERS: [HeaderName; 3] = [IDEMPOTENCY_KEY, SESSION, SESSION_NUMBER];
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const SESSION: HeaderName = HeaderName::from_static("mainstay-session");
const SESSION_NUMBER: HeaderName = HeaderName::from_static("mainstay-session-number");
const TOKEN: HeaderName = HeaderName::from_static("token");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Creates the context of a call to the method at `path`.
pub(crate) fn context_of(
    client: Remote,
    path: &str,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> RequestContext {
    let timeout = timeout(headers).unwrap_or(REQUEST_TIMEOUT_MAX).min(REQUEST_TIMEOUT_MAX);
    let (identity, deadline) =
        (Identity::of(token(headers), extensions.get()), Instant::now() + timeout);
    let mut context = RequestContext::new(identity, client, deadline, priority(path));
    context.listener = ClientApi::Etcd;
    context.origin = origin(headers);
    if let Some(traceparent) = headers.get(TRACEPARENT) {
        context.join_trace(traceparent.as_bytes());
    }
    context
}

/// The idempotency key of a call. A session and its number count as a key, and no value is rejected:
/// the service only derives other keys from it.
fn origin(headers: &HeaderMap) -> Origin {
    if let Some(key) = headers.get(IDEMPOTENCY_KEY).filter(|key| !key.is_empty()) {
        return Origin::Key(Bytes::copy_from_slice(key.as_bytes()));
    }
    let numbered = headers.get(SESSION_NUMBER).and_then(|number| {
        Some([headers.get(SESSION)?.as_bytes(), b"\0", number.as_bytes()].concat())
    });
    numbered.map_or(Origin::Unnumbered, |key| Origin::Key(key.into()))
}

/// Whether the call has to wait for a leader first, see [`ApiState::require_leader`].
pub(crate) fn lacks_leader(api: &ApiState, headers: &HeaderMap) -> bool {
    requires_leader(headers) && !api.has_leader()
}

/// The token of an earlier login. Some clients mark it as a bearer token, as in HTTP.
fn token(headers: &HeaderMap) -> Option<Bytes> {
    let value = headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION))?.as_bytes();
    let token = value.strip_prefix(b"Bearer ").unwrap_or(value);
    (!token.is_empty()).then(|| Bytes::copy_from_slice(token))
}

/// The context for the next operation of a long call, such as a stream or a lock that is waited
/// for: the same client with a new deadline. The module `deadline` ends the whole call.
pub(crate) fn with_new_deadline(context: &RequestContext) -> RequestContext {
    RequestContext { deadline: Instant::now() + REQUEST_TIMEOUT_MAX, ..context.clone() }
}

/// Whether the client only wants a response from a node that knows a leader.
pub(crate) fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(HAS_LEADER).is_some_and(|value| value.as_bytes() == b"true")
}

/// The priority of calls to the method at `path`.
fn priority(path: &str) -> Priority {
    let (service, method) = path.rsplit_once('/').unwrap_or_default();
    match method {
        "LeaseKeepAlive" | "LeaseRevoke" | "Unlock" | "Resign" | "Compact" => Priority::Urgent,
        "Range" | "LeaseTimeToLive" | "LeaseLeases" | "Leader" => Priority::Read,
        "RangeStream" | "Watch" | "Observe" | "Snapshot" | "Hash" | "HashKV" => Priority::Scan,
        _ if ADMINISTRATION.contains(&service) => Priority::Urgent,
        _ => Priority::Write,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_etcd_protocol::schema::METHODS;

    #[test]
    fn every_method_has_the_priority_of_its_operation() {
        let services_of_clients = ["KV", "Watch", "Lease", "Lock", "Election"];
        let methods = |urgency: Priority| {
            let mut methods: Vec<_> = METHODS
                .iter()
                .filter(|method| {
                    services_of_clients.iter().any(|of| method.service().ends_with(of))
                })
                .filter(|method| priority(method.path) == urgency)
                .map(|method| method.name())
                .collect();
            methods.sort();
            methods.join(" ")
        };
        assert_eq!(methods(Priority::Urgent), "Compact LeaseKeepAlive LeaseRevoke Resign Unlock");
        assert_eq!(
            methods(Priority::Write),
            "Campaign DeleteRange LeaseGrant Lock Proclaim Put Txn"
        );
        assert_eq!(methods(Priority::Read), "Leader LeaseLeases LeaseTimeToLive Range");
        assert_eq!(methods(Priority::Scan), "Observe RangeStream Watch");
        for path in ["/etcdserverpb.Cluster/MemberRemove", "/etcdserverpb.Maintenance/Defragment"] {
            assert_eq!(priority(path), Priority::Urgent, "{path}");
        }
    }
}
