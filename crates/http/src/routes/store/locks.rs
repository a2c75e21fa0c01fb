//! Locks, elections and semaphores: `/v1/locks...`.

use std::time::Duration;

use axum::{body::Body, extract::State};
use http::Uri;
use mainstay_admin::{Problem, lock_status};
use mainstay_api::{Deleted, ErrorCode, LockGranted, LockList, LockStatus};
use mainstay_kv::{KeyRange, lock_key::LIMIT_MAX};
use mainstay_service::{
    Freshness, LockGrant, LockGuard, LockLease, LockRelease, LockRequest, LockWait,
};
use serde::Deserialize;

use crate::{
    request::{
        Context, Json, Query, StoreResult,
        lock::LockPath,
        query::{self, Base64Bytes, BoundedNumber, Consistency, RawBytes},
    },
    response::ResponseRevision,
    state::SharedState,
};

/// The longest wait of one request: a day.
const WAIT_MS_MAX: u32 = 86_400_000;

/// The wait of a read that names none; common proxies give up after a minute.
const WAIT_MS_DEFAULT: u32 = 50_000;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct AcquireQuery {
    /// The name in base64, if the path cannot contain it.
    name_base64: Base64Bytes,
    /// The lease with which the lock ends. A request with the same lease keeps its place.
    lease: Option<u64>,
    /// In place of a lease: the time to live of a new one, which is renewed until the response.
    ttl_ms: Option<u64>,
    /// How long to wait while others hold the lock.
    wait_ms: BoundedNumber<0, WAIT_MS_MAX, 0>,
    /// The most holders at a time.
    limit: BoundedNumber<1, LIMIT_MAX, 1>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct GetQuery {
    /// The name in base64, if the path cannot contain it.
    name_base64: Base64Bytes,
    /// Waits for a change of holders or waiters after this revision.
    after: Option<u64>,
    /// Waits until this token holds; 404 as soon as it has left the queue.
    token: Option<u64>,
    /// With a token that waits: 409 if the holders have another limit than this.
    limit: Option<u64>,
    /// The longest wait; the response then has the present state.
    wait_ms: BoundedNumber<0, WAIT_MS_MAX, WAIT_MS_DEFAULT>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReleaseQuery {
    /// The name in base64, if the path cannot contain it.
    name_base64: Base64Bytes,
    /// The token of the acquisition.
    #[cfg_attr(test, schemars(extend("required" = true)))]
    token: Option<u64>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListQuery {
    /// Only locks whose names have this prefix, percent-decoded.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
    /// The most locks.
    limit: BoundedNumber<1, 10_000, 1_000>,
    consistency: Consistency,
}

/// `PUT /v1/locks/{name}`; the body is the value.
pub(super) async fn acquire(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<AcquireQuery>,
    path: LockPath,
    body: Body,
) -> StoreResult<LockGranted> {
    let name = path.or(query.name_base64)?;
    let lease = match (query.lease, query.ttl_ms) {
        (Some(id), None) => LockLease::Given(id),
        (None, Some(ttl_ms)) => LockLease::New { ttl_ms },
        _ => {
            let detail = "a lock ends with a lease: give either lease=ID, or ttl_ms for a new one";
            return Err(Problem::bad_request(ErrorCode::BadParameter, detail).into());
        }
    };
    let value = Some(state.read_small_body(body).await?);
    let wait = Some(Duration::from_millis(query.wait_ms.0.into()));
    let request = LockRequest { name, limit: query.limit.0, value, lease, wait };
    let LockGrant { key, token, lease, ttl_ms, revision, is_repeated, .. } =
        state.service.lock(&context, request).await?;
    let mut granted = LockGranted::default();
    (granted.token, granted.key, granted.lease, granted.revision) = (token, key, lease, revision);
    granted.ttl_ms = ttl_ms;
    Ok((written_at(revision, is_repeated), Json(granted)))
}

/// `GET /v1/locks/{name}`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(GetQuery { name_base64, after, token, limit, wait_ms }): Query<GetQuery>,
    uri: Uri,
    path: LockPath,
) -> StoreResult<LockStatus> {
    // Status 200 tells a holder that it still has the lock.
    if query::parameters(&uri).any(|parameter| parameter == ("token", "")) {
        return Err(
            Problem::bad_parameter("token", "has no value; give one, or leave it out").into()
        );
    }
    let wait = LockWait {
        after: after.unwrap_or_default(),
        token,
        limit: limit.map(|limit| u32::try_from(limit).unwrap_or(u32::MAX)),
        timeout: Duration::from_millis(wait_ms.0.into()),
    };
    let lock = state.service.lock_state(&context, &path.or(name_base64)?, wait).await?;
    Ok((ResponseRevision::new(lock.revision, Freshness::Linearizable), Json(lock_status(lock))))
}

/// `DELETE /v1/locks/{name}`.
pub(super) async fn release(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReleaseQuery { name_base64, token }): Query<ReleaseQuery>,
    path: LockPath,
) -> StoreResult<Deleted> {
    let why = "is missing; a lock is released with the token that it was granted with";
    let token = token.ok_or_else(|| Problem::bad_parameter("token", why))?;
    let guard = LockGuard { name: path.or(name_base64)?, token };
    let LockRelease { revision, is_repeated } = state.service.unlock(&context, &guard).await?;
    Ok((written_at(revision, is_repeated), Json(Deleted { deleted: 1, revision })))
}

/// `GET /v1/locks`.
pub(super) async fn list(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<ListQuery>,
) -> StoreResult<LockList> {
    let plus = query.prefix.plus("prefix", KeyRange::prefix);
    let prefix = query.prefix.or(query.prefix_base64, "prefix")?.unwrap_or_default();
    let (consistency, limit) = (query::consistency(query.consistency), query.limit.0 as usize);
    let read = state.service.locks(&context, consistency, prefix, limit).await?;
    let (at, (locks, more)) = (ResponseRevision::of_read(&read), read.value);
    if let Some(plus) = plus.filter(|_plus| locks.is_empty()) {
        plus.check(&state.service, &context, consistency, 0).await?;
    }
    let mut list = LockList::default();
    (list.locks, list.more) = (locks.into_iter().map(lock_status).collect(), more);
    Ok((at, Json(list)))
}

fn written_at(revision: u64, repeated: bool) -> ResponseRevision {
    ResponseRevision { repeated, ..ResponseRevision::new(revision, Freshness::Linearizable) }
}
