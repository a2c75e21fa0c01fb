//! `/v1/cluster/import`: imports the keys and leases of another cluster into an empty one.
//!
//! `mainstay import-etcd` is the client. Each request is one step and one log entry;
//! `mainstay_kv::Import` specifies the steps.

use axum::extract::State;
use http::StatusCode;
use mainstay_admin::Problem;
use mainstay_api::{ErrorCode, ImportProgress, ImportRequest, ImportState};
use mainstay_kv::ENVELOPE_BYTES_MAX;
use mainstay_service::{
    Access,
    request_limits::{ListLimitError, ListLimits},
};

use crate::{
    request::{Admin, Context, Json, NoQuery, StoreResult, large_json::LargeJson},
    response::ResponseRevision,
    state::SharedState,
};

/// The largest step as JSON: the content of a log entry in base64, with room for the numbers.
const BODY_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 3 * 4 + 4 * 1024 * 1024;

/// A revision cannot be split, so a step may have as many pairs as fit into a body.
const LISTS: ListLimits = ListLimits::flat(256 * 1024);

/// `GET /v1/cluster/import`.
pub(super) async fn get(Admin(call): Admin, _: NoQuery) -> StoreResult<ImportState> {
    let read = call.node.service.import_state(&call.context).await?;
    let mainstay_service::ImportState { source, keys, leases } = read.value;
    let content = ImportState { source, revision: read.revision, keys, leases };
    Ok((ResponseRevision::of_read(&read), Json(content)))
}

/// `POST /v1/cluster/import`.
pub(super) async fn post(
    State(state): State<SharedState>,
    Context(mut context): Context,
    _: NoQuery,
    body: LargeJson<ImportRequest>,
) -> StoreResult<ImportProgress> {
    state.service.authorize(&context, "import", Access::Administer).await?;
    let (ImportRequest(step), _sent) =
        body.read(&state, &mut context, (BODY_BYTES_MAX, LISTS), too_large).await?;
    let written = state.service.import(&context, step).await?;
    let (keys, leases) = written.outcome;
    let content = ImportProgress { revision: written.revision, keys, leases };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

fn too_large(excess: ListLimitError) -> Problem {
    let detail = format!("in this step of the import, {excess}; nothing was done: split it");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, "Too large", detail)
}
