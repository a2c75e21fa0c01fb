//! `POST /v1/compact`: removes old versions of keys.

use mainstay_api::{CompactRequest, Compacted};
use mainstay_kv::{QueryError, Refusal};
use mainstay_service::DoorError;

use crate::{
    answer, context,
    front::{SMALL_BODY_BYTES_MAX, SharedFront},
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
};

/// `POST /v1/compact`.
pub(crate) async fn post(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let request: CompactRequest = json::parse(&body)?;
    let written = front.door.compact(&context, request.revision).await.map_err(not_compacted)?;
    let answer = Compacted { revision: written.revision, compact_revision: written.outcome };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// The error for a revision that is already compacted. The one for reads would suggest the lowest
/// readable revision, which makes no sense here.
fn not_compacted(error: DoorError) -> Problem {
    use Refusal::Query;
    let (DoorError::Refused(Query(query)) | DoorError::RefusedBefore(Query(query))) = &error else {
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
