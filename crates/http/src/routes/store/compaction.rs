//! `POST /v1/compact`: removes old versions of keys.

use axum::extract::State;
use mainstay_api::{CompactRequest, Compacted};
use mainstay_kv::{QueryError, Refusal};
use mainstay_service::ServiceError;

use crate::{
    extract::{Context, Json, NoQuery, StoreResult},
    problem::Problem,
    response::ResponseRevision,
    state::SharedState,
};

/// `POST /v1/compact`.
pub(super) async fn post(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(request): Json<CompactRequest>,
) -> StoreResult<Compacted> {
    let written = state.service.compact(&context, request.revision).await.map_err(not_compacted)?;
    let content = Compacted { revision: written.revision, compact_revision: written.outcome };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

/// The error for a revision that is already compacted. The one for reads would suggest the lowest
/// readable revision, which makes no sense here.
fn not_compacted(error: ServiceError) -> Problem {
    let (ServiceError::Refused(Refusal::Query(query))
    | ServiceError::RefusedBefore(Refusal::Query(query))) = &error
    else {
        return error.into();
    };
    let QueryError::Compacted { compact_revision, .. } = query else { return error.into() };
    let detail = match compact_revision {
        0 => "there is nothing below revision 0; nothing was done".to_owned(),
        _ => format!(
            "everything below revision {compact_revision} is compacted already; nothing was done"
        ),
    };
    Problem::compacted(*compact_revision, "Compacted already", detail)
}
