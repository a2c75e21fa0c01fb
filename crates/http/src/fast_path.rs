//! `GET`, `PUT` and `DELETE` of one key, which are nearly all of the traffic.

mod conditional_requests;

use std::{fmt::Write as _, future::ready, sync::LazyLock};

use bytes::{Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header::ETAG,
    request::Parts,
};
use http_body::Body as _;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_kv::KeyValue;
use mainstay_service::{Access, Consistency, LockGuard, Priority, RequestContext};
use mainstay_world::BoxFuture;
use serde::Deserialize;

use self::conditional_requests::IfNoneMatchRevisions;
use crate::{
    key_writes::{self, Conditions, WritePrecondition},
    request::{
        RequestInfo,
        conditions::Honours,
        lock::IfLock,
        misplaced_input,
        named_keys::NamedKeys,
        query::{self, Base64Bytes},
    },
    request_body::{RequestBody, reader::SMALL_BODY_BYTES_MAX},
    response::{self, body::Body, dry_run, problem},
    route_table::{self, Route},
    state::AppState,
};

/// The route, and how its paths begin.
pub(crate) const PATH: &str = "/v1/kv/{key}";
const PREFIX: &str = "/v1/kv/";

/// The route whose parameters include those of a deletion.
static PUT_KEY: LazyLock<&Route> = LazyLock::new(|| route_table::find("putKey"));

const ALLOW: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, DELETE, OPTIONS");

const CREATE_REVISION: HeaderName = HeaderName::from_static("mainstay-create-revision");
const MOD_REVISION: HeaderName = HeaderName::from_static("mainstay-mod-revision");
const VERSION: HeaderName = HeaderName::from_static("mainstay-version");
const LEASE: HeaderName = HeaderName::from_static("mainstay-lease");

/// The usual length of what [`describe`] writes.
const DESCRIPTION_BYTES: usize = 64;

type HandlerResult = Result<Response<Body>, Problem>;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GetQuery {
    /// The key in base64, if the path cannot contain it.
    key_base64: Base64Bytes,
    /// The revision to read; 0 for the present one.
    revision: Option<u64>,
    consistency: query::Consistency,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PutQuery {
    /// The key in base64, if the path cannot contain it.
    key_base64: Base64Bytes,
    /// The lease to attach; 0 for none.
    // Not an `Option`: with an empty value, the key would never expire.
    lease: u64,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeleteQuery {
    /// The key in base64, if the path cannot contain it.
    key_base64: Base64Bytes,
}

/// Whether a request is for one key. `/v1/kv/` is the empty key, unless it has a parameter that only
/// a listing takes.
pub(crate) fn matches(uri: &Uri) -> bool {
    let of_listing = |part: &str| {
        ["prefix", "limit", "cursor", "keys_only", "count_only"]
            .iter()
            .any(|it| part.starts_with(it))
    };
    let is_listing = || uri.query().is_some_and(|query| query.split('&').any(of_listing));
    uri.path().strip_prefix(PREFIX).is_some_and(|key| !key.is_empty() || !is_listing())
}

/// Reads the head of a request for one key, and returns the future of its response.
///
/// Each method has a future of its own, which holds only what is left to do: a future is copied
/// when it is boxed, and stays in memory while the request waits for its batch.
pub(crate) fn respond<'a>(
    state: &'a AppState,
    arrival: &RequestInfo,
    request: Request<RequestBody>,
) -> Result<BoxFuture<'a, HandlerResult>, Problem> {
    if arrival.is_stopping {
        return Err(Problem::shutting_down());
    }
    let (mut head, body) = request.into_parts();
    if head.method != Method::PUT && !body.is_end_stream() {
        return Ok(respond_despite_body(state, arrival.clone(), head, body));
    }
    Honours::EntityTags.check(&head.method, &head.headers)?;
    let (priority, IfLock(guard)) = if head.method.is_safe() {
        (Priority::Read, IfLock(None))
    } else {
        misplaced_input::check_change(*PUT_KEY, &head.uri, &head.headers)?;
        (Priority::Write, IfLock::take(&mut head.headers)?)
    };
    let context = arrival.context(priority, &head)?;
    let raw_key = head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let ambiguous = raw_key.is_empty().then(|| NamedKeys::in_query(&head.uri));
    let ambiguous = ambiguous.filter(NamedKeys::is_ambiguous).map(|keys| (keys, context.clone()));
    let responding: BoxFuture<'a, HandlerResult> = match head.method {
        Method::PUT => {
            let PutQuery { key_base64, lease } = query::parse(&head)?;
            let key = key(raw_key, key_base64)?;
            Box::pin(put(state, context, key, lease, conditions(&head.headers, guard)?, body))
        }
        Method::GET | Method::HEAD => {
            let GetQuery { key_base64, revision, consistency } = query::parse(&head)?;
            let (key, revision) = (key(raw_key, key_base64)?, revision.unwrap_or_default());
            let known = IfNoneMatchRevisions::of_read(&head.headers)?;
            Box::pin(get(state, context, query::consistency(consistency), key, revision, known))
        }
        Method::DELETE => {
            let DeleteQuery { key_base64 } = query::parse(&head)?;
            let key = key(raw_key, key_base64)?;
            Box::pin(delete(state, context, key, conditions(&head.headers, guard)?))
        }
        Method::OPTIONS => Box::pin(ready(Ok(response::options(state.headers.now(), ALLOW)))),
        ref other => return Err(Problem::method_not_allowed(other, ALLOW)),
    };
    let Some((keys, context)) = ambiguous else { return Ok(responding) };
    Ok(Box::pin(async move {
        keys.check_is_base64(&state.service, &context, priority == Priority::Write).await?;
        responding.await
    }))
}

/// Responds to a request whose body is no value, and so may hold parameters.
fn respond_despite_body(
    state: &AppState,
    mut arrival: RequestInfo,
    mut head: Parts,
    body: RequestBody,
) -> BoxFuture<'_, HandlerResult> {
    Box::pin(async move {
        let route = route_table::find(if head.method.is_safe() { "getKey" } else { "deleteKey" });
        let body = state.read_small_body(body).await?;
        misplaced_input::take_from_body(route, &mut head.uri, &head.headers, body)?;
        arrival.dry_run = query::dry_run(&head.method, &head.uri)?;
        let request = Request::from_parts(head, RequestBody::empty());
        let result = async { respond(state, &arrival, request)?.await }.await;
        if !arrival.dry_run {
            return result;
        }
        let response =
            result.unwrap_or_else(|problem| problem::respond(problem, state.headers.now()));
        Ok(dry_run::mark(response).await.map(Body::full))
    })
}

fn key(raw_key: &str, key_base64: Base64Bytes) -> Result<Bytes, Problem> {
    key_base64.or_path("key", PREFIX, raw_key)
}

async fn get(
    state: &AppState,
    context: RequestContext,
    consistency: Consistency,
    key: Bytes,
    revision: u64,
    known: IfNoneMatchRevisions,
) -> HandlerResult {
    let read = state.service.get(&context, consistency, key, revision).await?;
    let mut headers = state.headers.read(read.revision, read.freshness);
    let Some(pair) = read.value else {
        let at = if revision == 0 { read.revision } else { revision };
        let detail = format!("the key does not exist at revision {at}");
        let problem =
            Problem::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, "No such key", detail);
        return Ok(problem::respond(problem, headers));
    };
    describe(&mut headers, &pair);
    if known.contains(pair.mod_revision) {
        return Ok(response::empty(StatusCode::NOT_MODIFIED, headers));
    }
    Ok(response::bytes(headers, "application/octet-stream", pair.value))
}

/// Adds the metadata of a key as headers. All values share one allocation.
fn describe(headers: &mut HeaderMap, pair: &KeyValue) {
    let KeyValue { create_revision, mod_revision, version, lease, .. } = *pair;
    let described = [
        (ETAG, format_args!("\"{mod_revision}\"")),
        (CREATE_REVISION, format_args!("{create_revision}")),
        (MOD_REVISION, format_args!("{mod_revision}")),
        (VERSION, format_args!("{version}")),
        (LEASE, format_args!("{lease}")),
    ];
    let mut text = BytesMut::with_capacity(DESCRIPTION_BYTES);
    let ends = described.each_ref().map(|(_name, value)| {
        text.write_fmt(*value).expect("memory takes what is written");
        text.len()
    });
    let text = text.freeze();
    let mut start = 0;
    for ((name, _value), end) in described.into_iter().zip(ends) {
        let value = HeaderValue::from_maybe_shared(text.slice(start..end));
        headers.insert(name, value.expect("digits and quotes are allowed in a header"));
        start = end;
    }
}

async fn put(
    state: &AppState,
    context: RequestContext,
    key: Bytes,
    lease: u64,
    conditions: Option<Conditions>,
    body: RequestBody,
) -> HandlerResult {
    if body.size_hint().upper().is_none_or(|len| len > SMALL_BODY_BYTES_MAX as u64) {
        // Boxed: rare, and it keeps the futures of small writes small.
        Box::pin(state.service.authorize(&context, "put", Access::Status)).await?;
    }
    let limit = state.service.settings().value_bytes_max;
    let value = state.read_body(
        body,
        usize::try_from(limit).unwrap_or(usize::MAX),
        context.connection.as_ref(),
    );
    let value = value.await.map_err(|problem| problem.of_setting("value_bytes_max"))?;
    let (content, repeated) =
        key_writes::put(&state.service, &context, (key, value), lease, conditions).await?;
    Ok(response::repeated(response::json(state.headers.at(content.revision), &content), repeated))
}

async fn delete(
    state: &AppState,
    context: RequestContext,
    key: Bytes,
    conditions: Option<Conditions>,
) -> HandlerResult {
    let (content, repeated) = key_writes::delete(&state.service, &context, key, conditions).await?;
    Ok(response::repeated(response::json(state.headers.at(content.revision), &content), repeated))
}

fn conditions(
    headers: &HeaderMap,
    guard: Option<Box<LockGuard>>,
) -> Result<Option<Conditions>, Problem> {
    Ok(Conditions::new(WritePrecondition::of_write(headers)?, guard))
}
