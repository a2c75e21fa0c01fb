//! `/v1/cluster/import`: imports the keys and leases of another cluster into an empty one.
//!
//! `mainstay import-etcd` is the client. Each request is one step and one log entry;
//! `mainstay_kv::Import` specifies the steps.

use http::StatusCode;
use mainstay_api::{ImportProgress, ImportRequest, ImportState};
use mainstay_kv::ENVELOPE_BYTES_MAX;
use mainstay_service::{
    Access,
    request_limits::{Excess, ListLimits},
};

use crate::{
    answer, context,
    front::SharedFront,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
};

/// The largest step as JSON: the content of a log entry in base64, with room for the numbers.
const BODY_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 3 * 4 + 4 * 1024 * 1024;

/// A revision cannot be split, so a step may have as many pairs as fit into a body.
const LISTS: ListLimits = ListLimits::flat(256 * 1024);

/// `GET /v1/cluster/import`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let read = front.door.import_state(&context).await?;
    let answer = ImportState {
        source: read.answer.source,
        revision: read.revision,
        keys: read.answer.keys,
        leases: read.answer.leases,
    };
    Ok(answer::json(front.stamp.read(read.revision, read.freshness), &answer))
}

/// `POST /v1/cluster/import`.
pub(crate) async fn post(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    front.require(&context, "import", Access::Administer).await?;
    let body = front.read_json(body, (BODY_BYTES_MAX, LISTS), too_large).await?;
    let ImportRequest(step) = json::parse(&body)?;
    // Frees the memory of the JSON while the step waits.
    drop(body);
    let written = front.door.import(&context, step).await?;
    let (keys, leases) = written.outcome;
    let answer = ImportProgress { revision: written.revision, keys, leases };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

fn too_large(excess: Excess) -> Problem {
    let detail = format!("in this step of the import, {excess}; nothing was done: split it");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", "Too large", detail)
}
