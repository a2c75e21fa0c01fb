//! Leases and sessions: `/v1/leases...` and `/v1/sessions`.

use axum::extract::State;
use http::StatusCode;
use mainstay_admin::Problem;
use mainstay_api::{
    AtRevision, Deleted, ErrorCode, GrantRequest, Lease, LeaseGranted, Leases, LeasesRevoked,
    SessionOpened,
};
use mainstay_kv::LeaseView;
use mainstay_service::Access;
use serde::Deserialize;

use crate::{
    request::{
        Context, Json, JsonResult, NoQuery, Path, Query, StoreResult,
        query::{self, ReadQuery},
    },
    response::{ResponseRevision, problem::ErrorResponse},
    state::SharedState,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct LeasePath {
    /// The lease.
    id: u64,
}

/// `POST /v1/leases`.
pub(super) async fn grant(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(request): Json<GrantRequest>,
) -> StoreResult<AtRevision<LeaseGranted>> {
    let written = state.service.lease_grant(&context, request.id, request.ttl_ms).await?;
    let (id, ttl_ms) = written.outcome;
    let content = AtRevision { answer: LeaseGranted { id, ttl_ms }, revision: written.revision };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct LeasesQuery {
    /// Only the leases that this user has granted. Every user may list its own.
    user: Option<String>,
    /// The lowest id.
    from: u64,
    /// The most ids; 0 for all.
    limit: usize,
    consistency: query::Consistency,
}

/// `GET /v1/leases`.
pub(super) async fn list(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(LeasesQuery { user, from, limit, consistency }): Query<LeasesQuery>,
) -> StoreResult<Leases> {
    let limit = if limit == 0 { usize::MAX } else { limit };
    let mut read = state
        .service
        .lease_page(
            &context,
            query::consistency(consistency),
            user.as_deref(),
            (from, limit.saturating_add(1)),
        )
        .await?;
    let next = read.value.get(limit).copied();
    read.value.truncate(limit);
    Ok((
        ResponseRevision::of_read(&read),
        Json(Leases { revision: read.revision, leases: read.value, next }),
    ))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LeaseUserQuery {
    /// The user that has granted the leases. It may have been deleted since.
    user: String,
}

/// `DELETE /v1/leases?user=NAME`.
pub(super) async fn revoke_of_user(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(LeaseUserQuery { user }): Query<LeaseUserQuery>,
) -> StoreResult<LeasesRevoked> {
    let authorized =
        state.service.authorize(&context, "revoke_leases_of", Access::Administer).await?;
    if authorized
        .store(|store| store.auth().user(&user).is_none() && store.holdings_of(&user).leases == 0)
    {
        let detail = format!("there is no user {user:?}, and no lease of one; nothing was done");
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            ErrorCode::UserNotFound,
            "No such user",
            detail,
        )
        .into());
    }
    let written = state.service.revoke_leases_of(&context, &user).await?;
    let (revoked, more) = written.outcome;
    Ok((ResponseRevision::of_write(&written), Json(LeasesRevoked { revoked, more })))
}

/// `GET /v1/leases/{id}`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReadQuery { consistency }): Query<ReadQuery>,
    Path(LeasePath { id }): Path<LeasePath>,
) -> Result<(ResponseRevision, JsonResult<AtRevision<Lease>>), ErrorResponse> {
    let read = state.service.lease(&context, query::consistency(consistency), id, true).await?;
    let at = ResponseRevision::of_read(&read);
    let Some(LeaseView { ttl_ms, remaining_ms, user, keys, .. }) = read.value else {
        let (detail, title) = (format!("there is no lease {id}"), "No such lease");
        return Ok((
            at,
            Err(Problem::new(StatusCode::NOT_FOUND, ErrorCode::LeaseNotFound, title, detail).into()),
        ));
    };
    let lease = Lease { id, ttl_ms, remaining_ms, user, keys };
    Ok((at, Ok(Json(AtRevision { answer: lease, revision: read.revision }))))
}

/// `DELETE /v1/leases/{id}`.
pub(super) async fn revoke(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(LeasePath { id }): Path<LeasePath>,
) -> StoreResult<Deleted> {
    let written = state.service.lease_revoke(&context, id).await?;
    let content = Deleted { deleted: written.outcome, revision: written.revision };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

/// `POST /v1/leases/{id}/keep-alive`.
pub(super) async fn keep_alive(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(LeasePath { id }): Path<LeasePath>,
) -> StoreResult<LeaseGranted> {
    let written = state.service.lease_keep_alive(context, id).await?;
    let content = LeaseGranted { id, ttl_ms: written.outcome };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

/// `POST /v1/sessions`.
pub(super) async fn open_session(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> StoreResult<SessionOpened> {
    let written = state.service.session_open(&context).await?;
    let ttl_ms = state.service.settings().session_ttl_ms;
    let content = SessionOpened { session: written.outcome, ttl_ms };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}
