//! `?dry_run=true`, which every request that may change something takes, also in its body.
//!
//! It becomes part of the request context. `mainstay_service` honours it for its operations; a
//! handler that changes something by itself must look at it.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, header::CONTENT_LENGTH};
use http_body::Body;
use http_body_util::BodyExt as _;
use serde_json::{Map, Value};

use crate::response::json_writer;

const DRY_RUN: HeaderName = HeaderName::from_static("mainstay-dry-run");

/// Marks the response to a dry run by a header, and its JSON by a field, so that nobody takes it
/// for that to a change.
pub(crate) async fn mark(response: Response<impl Body<Data = Bytes>>) -> Response<Bytes> {
    let (mut head, body) = response.into_parts();
    head.headers.insert(DRY_RUN, HeaderValue::from_static("true"));
    head.headers.remove(CONTENT_LENGTH);
    // The responses to changes are in memory.
    let mut content = body.collect().await.unwrap_or_default().to_bytes();
    if let Ok(mut object) = serde_json::from_slice::<Map<String, Value>>(&content) {
        object.insert("dry_run".to_owned(), true.into());
        content = json_writer::to_bytes(&object);
    }
    Response::from_parts(head, content)
}
