//! `GET`, `PUT` and `DELETE` of one key, which are nearly all of the traffic.
//!
//! An unconditional write is a single command. A conditional one is a transaction that compares and
//! writes, or reads the key if the condition fails, to report its state.

pub(crate) mod conditions;

use std::{fmt::Write as _, future::ready};

use bytes::{Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode,
    header::{ALLOW, ETAG},
    request::Parts,
};
use http_body::Body as _;
use mainstay_api::{Deleted, Written};
use mainstay_kv::{
    Compare, Delete, KeyRange, KeyValue, Operand, Operation, OperationOutcome, Put, RangeQuery,
    Relation, Txn,
};
use mainstay_service::{Access, Consistency, RequestContext};
use mainstay_world::BoxFuture;

use crate::{
    answer,
    body::Body,
    fast_path::conditions::{Condition, KnownRevisions},
    front::{Front, SMALL_BODY_BYTES_MAX},
    problem::Problem,
    query::{Query, percent_decode},
    request_body::RequestBody,
    route::{KEY_PREFIX, Route},
    router::Answered,
};

const CREATE_REVISION: HeaderName = HeaderName::from_static("mainstay-create-revision");
const MOD_REVISION: HeaderName = HeaderName::from_static("mainstay-mod-revision");
const VERSION: HeaderName = HeaderName::from_static("mainstay-version");
const LEASE: HeaderName = HeaderName::from_static("mainstay-lease");

/// The usual length of what [`describe`] writes.
const DESCRIPTION_BYTES: usize = 64;

/// The values of `?consistency=`, in the order of [`consistency`].
const CONSISTENCIES: [&str; 2] = ["linearizable", "stale"];

/// Reads the head of a request for one key, and returns the future of its answer.
///
/// Each method has a future of its own, which holds only what is left to do: a future is copied
/// when it is boxed, and stays in memory while the request waits for its batch.
pub(crate) fn answer<'a>(
    front: &'a Front,
    context: RequestContext,
    head: &Parts,
    body: RequestBody,
) -> Result<BoxFuture<'a, Answered>, Problem> {
    let raw_key = head.uri.path().strip_prefix(KEY_PREFIX).unwrap_or_default();
    let raw_query = head.uri.query();
    Ok(match head.method {
        Method::PUT => {
            let query = Query::parse(raw_query, &["key_base64", "lease"])?;
            let (key, lease) = (key(raw_key, &query)?, query.lease()?);
            let condition = Condition::of_write(&head.headers)?;
            Box::pin(put(front, context, key, lease, condition, body))
        }
        Method::GET | Method::HEAD => {
            let query = Query::parse(raw_query, &["key_base64", "revision", "consistency"])?;
            let key = key(raw_key, &query)?;
            let revision = query.number("revision")?.unwrap_or_default();
            let known = KnownRevisions::of_read(&head.headers)?;
            Box::pin(get(front, context, consistency(&query)?, key, revision, known))
        }
        Method::DELETE => {
            let key = key(raw_key, &Query::parse(raw_query, &["key_base64"])?)?;
            Box::pin(delete(front, context, key, Condition::of_write(&head.headers)?))
        }
        Method::OPTIONS => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.headers_mut() = front.stamp.now();
            let methods = Route::KEY.methods().unwrap_or_default();
            response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
            Box::pin(ready(Ok(response)))
        }
        ref other => return Err(Problem::method_not_allowed(other.as_str(), Route::KEY.methods())),
    })
}

/// The key from the path or the parameter.
fn key(raw_key: &str, query: &Query<'_>) -> Result<Bytes, Problem> {
    let of_path = percent_decode(raw_key).map_err(|_malformed| {
        let detail = "the key has a % in the path that is not followed by two hex digits";
        Problem::bad_request("bad_request", detail)
    })?;
    match query.base64("key_base64")? {
        None => Ok(of_path),
        Some(key) if of_path.is_empty() => Ok(key),
        Some(_) => Err(Problem::bad_parameter(
            "key_base64",
            "stands for the key, so the path ends with /v1/kv/",
        )),
    }
}

/// The consistency that a read requests.
pub fn consistency(query: &Query<'_>) -> Result<Consistency, Problem> {
    Ok(match query.choice("consistency", &CONSISTENCIES)? {
        Some(1) => Consistency::Stale,
        _ => Consistency::Linearizable,
    })
}

async fn get(
    front: &Front,
    context: RequestContext,
    consistency: Consistency,
    key: Bytes,
    revision: u64,
    known: KnownRevisions,
) -> Answered {
    let read = front.door.get(&context, consistency, key, revision).await?;
    let mut headers = front.stamp.read(read.revision, read.freshness);
    let Some(pair) = read.answer else {
        let at = if revision == 0 { read.revision } else { revision };
        let detail = format!("the key does not exist at revision {at}");
        let problem = Problem::new(StatusCode::NOT_FOUND, "not_found", "No such key", detail);
        return Ok(problem.respond(headers));
    };
    describe(&mut headers, &pair);
    if known.contains(pair.mod_revision) {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.headers_mut() = headers;
        return Ok(response);
    }
    Ok(answer::bytes(headers, "application/octet-stream", pair.value))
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
    front: &Front,
    context: RequestContext,
    key: Bytes,
    lease: u64,
    condition: Option<Condition>,
    body: RequestBody,
) -> Answered {
    if body.size_hint().upper().is_none_or(|len| len > SMALL_BODY_BYTES_MAX as u64) {
        // Boxed: rare, and it keeps the futures of small writes small.
        Box::pin(front.require(&context, "put", Access::Status)).await?;
    }
    let limit = front.door.settings().value_bytes_max;
    let value = front.read_body(body, usize::try_from(limit).unwrap_or(usize::MAX));
    let value = value.await.map_err(|problem| problem.of_setting("value_bytes_max"))?;
    let put = Put { key, value: Some(value), lease: Some(lease), want_previous: false };
    let (revision, created, repeated) = match condition {
        None => {
            let written = front.door.put(&context, put).await?;
            (written.revision, written.outcome.created, written.repeated)
        }
        Some(condition) => {
            let key = put.key.clone();
            let txn = conditional(condition, key, Operation::Put(put));
            let written = front.door.txn(&context, Consistency::Linearizable, txn).await?;
            let created = match single(written.outcome.operations) {
                Some(OperationOutcome::Put(outcome)) => outcome.created,
                other => {
                    return Err(condition_failed(condition, other).repeated(written.repeated));
                }
            };
            (written.revision, created, written.repeated)
        }
    };
    let answer = Written { revision, created };
    Ok(answer::repeated(answer::json(front.stamp.at(revision), &answer), repeated))
}

async fn delete(
    front: &Front,
    context: RequestContext,
    key: Bytes,
    condition: Option<Condition>,
) -> Answered {
    let delete = Delete { range: KeyRange::key(key), want_previous: false };
    let (revision, deleted, repeated) = match condition {
        None => {
            let written = front.door.delete(&context, delete).await?;
            (written.revision, written.outcome.deleted, written.repeated)
        }
        Some(condition) => {
            let key = delete.range.start.clone();
            let txn = conditional(condition, key, Operation::Delete(delete));
            let written = front.door.txn(&context, Consistency::Linearizable, txn).await?;
            let deleted = match single(written.outcome.operations) {
                Some(OperationOutcome::Deleted(outcome)) => outcome.deleted,
                other => {
                    return Err(condition_failed(condition, other).repeated(written.repeated));
                }
            };
            (written.revision, deleted, written.repeated)
        }
    };
    let answer = Deleted { deleted, revision };
    Ok(answer::repeated(answer::json(front.stamp.at(revision), &answer), repeated))
}

/// A transaction that runs `operation` if the condition holds, and otherwise reads the key.
fn conditional(condition: Condition, key: Bytes, operation: Operation) -> Txn {
    let (relation, operand) = match condition {
        // Revisions never exceed the range of the operand.
        Condition::ModRevision(revision) => {
            (Relation::Equal, Operand::ModRevision(i64::try_from(revision).unwrap_or(i64::MAX)))
        }
        Condition::Exists => (Relation::Greater, Operand::Version(0)),
        Condition::Absent => (Relation::Equal, Operand::Version(0)),
    };
    Txn {
        compares: vec![Compare { range: KeyRange::key(key.clone()), relation, operand }],
        success: vec![operation],
        failure: vec![Operation::Range(RangeQuery {
            keys_only: true,
            ..RangeQuery::new(KeyRange::key(key))
        })],
    }
}

fn single(mut operations: Vec<OperationOutcome>) -> Option<OperationOutcome> {
    operations.pop()
}

/// The error of a failed condition; `found` is the result of the failure branch.
fn condition_failed(condition: Condition, found: Option<OperationOutcome>) -> Problem {
    let found: Option<KeyValue> = match found {
        Some(OperationOutcome::Range(answer)) => answer.pairs.into_iter().next(),
        _ => None,
    };
    if condition == Condition::Absent {
        let since = found.map_or(0, |pair| pair.create_revision);
        let detail = format!("the key exists since revision {since}; nothing was written");
        return Problem::new(StatusCode::CONFLICT, "exists", "The key already exists", detail);
    }
    let detail = match found {
        Some(pair) => {
            format!("the key is at revision {}; nothing was written", pair.mod_revision)
        }
        None => "the key does not exist; nothing was written".to_owned(),
    };
    let title = "The condition does not hold";
    Problem::new(StatusCode::PRECONDITION_FAILED, "compare_failed", title, detail)
}
