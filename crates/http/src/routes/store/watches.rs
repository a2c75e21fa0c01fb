//! `GET /v1/watch`: changes as server-sent events.
//!
//! Each message has the events of one revision, and its id is that revision. So browsers and other
//! clients resume by themselves after reconnecting. Queued messages are written together, up to a
//! limit.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header::CACHE_CONTROL};
use mainstay_api::{Cancelled, Change, EventForm, Progress, StartCompacted};
use mainstay_kv::{KeyRange, RangeEnd};
use mainstay_service::{Access, Freshness, Watch, WatchMessage, WatchRequest};
use serde::Serialize;

use crate::{
    answer,
    body::Body,
    context,
    fast_path::conditions::only,
    front::SharedFront,
    json_writer,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
};

/// The last revision that a reconnecting watcher received; browsers send it by themselves.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

const PROGRESS_MS_DEFAULT: u64 = 5_000;

/// Queued messages are written together up to this size.
const PIECE_BYTES: usize = 64 * 1024;

const KNOWN: [&str; 9] = [
    "key",
    "key_base64",
    "prefix",
    "prefix_base64",
    "range_end_base64",
    "from_revision",
    "filter",
    "previous",
    "progress_ms",
];

/// `GET /v1/watch`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let query = Query::parse(request.uri().query(), &KNOWN)?;
    let wanted = watch_request(&query, request.headers())?;
    let from_now = wanted.from_revision == 0;
    // Authorized here, because a password check may have to be awaited and `watch` is synchronous.
    front.door.require(&context, "watch", Access::Read(&wanted.range)).await?;
    let watch = front.door.watch(&context, wanted)?;
    // The header has the revision after which a watch without a start revision begins.
    let revision = if from_now {
        watch.from_revision() - 1
    } else {
        front.door.store(mainstay_kv::Store::revision)
    };
    // The first events can be as stale as this node.
    let freshness = Freshness::Stale(front.door.consensus().staleness());
    let mut headers = front.stamp.read(revision, freshness);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx holds events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    let mut response = answer::bytes(headers, "text/event-stream", Bytes::new());
    if request.method() != Method::HEAD {
        *response.body_mut() = Body::stream(stream::unfold(watch, next_piece));
    }
    Ok(response)
}

fn watch_request(query: &Query<'_>, headers: &HeaderMap) -> Result<WatchRequest, Problem> {
    let key = query.bytes("key", "key_base64")?;
    let prefix = query.bytes("prefix", "prefix_base64")?;
    let range_end = query.base64("range_end_base64")?;
    let range = match (key, prefix, range_end) {
        (Some(key), None, None) => KeyRange::key(key),
        (Some(start), None, Some(end)) => KeyRange { start, end: RangeEnd::Before(end) },
        (None, Some(prefix), None) => KeyRange::prefix(prefix),
        _ => {
            let detail = "a watch wants key, key and range_end_base64, or prefix";
            return Err(Problem::bad_request("bad_parameter", detail));
        }
    };
    // The client has received everything up to that id.
    let from_revision = match only(headers, &LAST_EVENT_ID)? {
        Some(id) => context::number(LAST_EVENT_ID.as_str(), id)?.saturating_add(1),
        None => query.number("from_revision")?.unwrap_or_default(),
    };
    let filter = query.choice("filter", &["no_put", "no_delete"])?;
    let progress_ms = query.number("progress_ms")?.unwrap_or(PROGRESS_MS_DEFAULT);
    if !(100..=600_000).contains(&progress_ms) {
        return Err(Problem::bad_parameter("progress_ms", "is 100 to 600000"));
    }
    Ok(WatchRequest {
        range,
        from_revision,
        previous: query.flag("previous")?,
        no_put: filter == Some(0),
        no_delete: filter == Some(1),
        progress_interval: Some(Duration::from_millis(progress_ms)),
        catch_up_when_slow: false,
    })
}

/// The next part of the stream: all queued messages, up to a limit.
async fn next_piece(mut watch: Watch) -> Option<(Bytes, Watch)> {
    let previous = watch.wants_previous();
    let mut message = watch.next().await?;
    let mut piece = Vec::with_capacity(512);
    loop {
        write_message(&mut piece, &message, previous);
        if piece.len() >= PIECE_BYTES {
            break;
        }
        match watch.ready() {
            Some(next) => message = next,
            None => break,
        }
    }
    Some((Bytes::from(piece), watch))
}

fn write_message(piece: &mut Vec<u8>, message: &WatchMessage, previous: bool) {
    match message {
        WatchMessage::Changes(changes) => {
            let revision = changes.revision();
            let events = changes.events().map(|event| EventForm::new(event, previous)).collect();
            write_event(piece, "change", Some(revision), &Change { revision, events });
        }
        WatchMessage::Progress { revision } => {
            let revision = *revision;
            write_event(piece, "progress", Some(revision), &Progress { revision });
        }
        WatchMessage::Compacted { compact_revision } => {
            let compact_revision = *compact_revision;
            write_event(piece, "compacted", None, &StartCompacted { compact_revision });
        }
        WatchMessage::Cancelled { reason, resume_revision } => {
            let (reason, resume_revision) = (reason.as_str().to_owned(), *resume_revision);
            write_event(piece, "cancelled", None, &Cancelled { reason, resume_revision });
        }
    }
}

/// Writes a server-sent event.
fn write_event(piece: &mut Vec<u8>, name: &str, id: Option<u64>, data: &impl Serialize) {
    piece.extend_from_slice(format!("event: {name}\n").as_bytes());
    if let Some(id) = id {
        piece.extend_from_slice(format!("id: {id}\n").as_bytes());
    }
    piece.extend_from_slice(b"data: ");
    json_writer::append(piece, data);
    piece.extend_from_slice(b"\n\n");
}
