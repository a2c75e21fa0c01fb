//! Leases and sessions: `/v1/leases...` and `/v1/sessions`.

use http::StatusCode;
use mainstay_api::{AtRevision, Deleted, GrantRequest, Lease, LeaseGranted, Leases, SessionOpened};

use crate::{
    answer, context,
    fast_path::consistency,
    front::{SMALL_BODY_BYTES_MAX, SharedFront},
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
};

/// `POST /v1/leases`.
pub(crate) async fn grant(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let request: GrantRequest = json::parse(&body)?;
    let written = front.door.lease_grant(&context, request.id, request.ttl_ms).await?;
    let (id, ttl_ms) = written.outcome;
    let answer = AtRevision { answer: LeaseGranted { id, ttl_ms }, revision: written.revision };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// `GET /v1/leases`.
pub(crate) async fn list(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let query = Query::parse(request.uri().query(), &["consistency"])?;
    let read = front.door.leases(&context, consistency(&query)?).await?;
    let answer = Leases { revision: read.revision, leases: read.answer };
    Ok(answer::json(front.stamp.read(read.revision, read.freshness), &answer))
}

/// `GET /v1/leases/{id}`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let query = Query::parse(request.uri().query(), &["consistency"])?;
    let id = lease_id(request.uri().path())?;
    let read = front.door.lease(&context, consistency(&query)?, id, true).await?;
    let headers = front.stamp.read(read.revision, read.freshness);
    let Some(lease) = read.answer else {
        let detail = format!("there is no lease {id}");
        let problem =
            Problem::new(StatusCode::NOT_FOUND, "lease_not_found", "No such lease", detail);
        return Ok(problem.respond(headers));
    };
    let (ttl_ms, remaining_ms) = (lease.ttl_ms, lease.remaining_ms);
    let answer = Lease { id, ttl_ms, remaining_ms, keys: lease.keys };
    let answer = AtRevision { answer, revision: read.revision };
    Ok(answer::json(headers, &answer))
}

/// `DELETE /v1/leases/{id}`.
pub(crate) async fn revoke(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let written = front.door.lease_revoke(&context, lease_id(request.uri().path())?).await?;
    let answer = Deleted { deleted: written.outcome, revision: written.revision };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// `POST /v1/leases/{id}/keep-alive`.
pub(crate) async fn keep_alive(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let id = lease_id(head.uri.path())?;
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    json::parse_nothing(&body)?;
    let written = front.door.lease_keep_alive(context, id).await?;
    let answer = LeaseGranted { id, ttl_ms: written.outcome };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// `POST /v1/sessions`.
pub(crate) async fn open_session(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    json::parse_nothing(&body)?;
    let written = front.door.session_open(&context).await?;
    let ttl_ms = front.door.store(|store| store.settings().session_ttl_ms);
    let answer = SessionOpened { session: written.outcome, ttl_ms };
    let response = answer::json(front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// The id in the path of a lease.
fn lease_id(path: &str) -> Result<u64, Problem> {
    let id = path.split('/').nth(3).unwrap_or_default();
    id.parse().map_err(|_error| {
        Problem::bad_request("bad_request", format!("a lease id is a number, not {id:?}"))
    })
}
