//! `GET /v1/watch`: changes as server-sent events.
//!
//! Each message has the events of one revision, and its id is that revision. So browsers and other
//! clients resume by themselves after reconnecting. An event is converted to JSON once for all
//! watches, and the messages that are ready together leave in one write.

use std::time::Duration;

use axum::extract::{FromRequestParts, State};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderName, header::CACHE_CONTROL, request::Parts};
use mainstay_api::{Cancelled, EventForm, Progress, StartCompacted};
use mainstay_kv::{Event, KeyRange, RangeEnd};
use mainstay_service::{
    Access, EventEncoding, Freshness, Watch, WatchEventBatch, WatchMessage, WatchRequest,
};
use mainstay_world::PollWhenWoken;
use serde::{Deserialize, Serialize};

use crate::{
    extract::{
        Context, Query, context,
        query::{Base64Bytes, BoundedNumber, RawBytes},
    },
    problem::Problem,
    response::{EventStream, ResponseRevision},
    state::SharedState,
};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The second header keeps nginx from holding events back until its buffer is full.
static UNBUFFERED: Headers =
    [(CACHE_CONTROL, "no-store"), (HeaderName::from_static("x-accel-buffering"), "no")];

type Headers = [(HeaderName, &'static str); 2];

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct WatchQuery {
    /// The key, percent-decoded.
    key: RawBytes,
    /// The key in base64.
    key_base64: Base64Bytes,
    /// Only keys with this prefix, percent-decoded.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
    /// With a key: the exclusive end of a range that starts there.
    range_end_base64: Base64Bytes,
    /// The first revision; by default the one after the present revision.
    from_revision: Option<u64>,
    /// Which events to omit.
    filter: Option<WatchEventFilter>,
    /// Adds the replaced pair to each event.
    previous: bool,
    /// The interval of progress events.
    progress_ms: BoundedNumber<100, 600_000, 5_000>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum WatchEventFilter {
    NoPut,
    NoDelete,
}

/// The last revision that a reconnecting watcher received; browsers send it by themselves.
pub(crate) struct LastEventId(Option<u64>);

impl<S: Sync> FromRequestParts<S> for LastEventId {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, Problem> {
        let id = context::only(&head.headers, &LAST_EVENT_ID)?;
        id.map(|id| context::number("Last-Event-ID", id)).transpose().map(Self)
    }
}

/// `GET /v1/watch`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<WatchQuery>,
    LastEventId(last): LastEventId,
) -> Result<(ResponseRevision, Headers, EventStream), Problem> {
    let wanted = watch_request(query, last)?;
    let (from_now, previous) = (wanted.from_revision == 0, wanted.previous);
    // Authorized here, because a password check may have to be awaited and `watch` is synchronous.
    let authorized =
        state.service.authorize(&context, "watch", Access::Read(&wanted.range)).await?;
    let watch = state.service.watch(&context, wanted)?;
    // The header has the revision after which a watch without a start revision begins.
    let revision = if from_now {
        watch.from_revision() - 1
    } else {
        authorized.store(mainstay_kv::Store::revision)
    };
    // The first events can be as stale as this node.
    let freshness = Freshness::Stale(authorized.consensus().staleness());
    // Clients resume elsewhere after a stream that ends without a last event.
    let damaged = PollWhenWoken::new(state.service.store_damaged());
    let parts = stream::unfold(watch, move |watch| next_part(watch, previous));
    let events = EventStream(parts.take_until(damaged).boxed());
    Ok((ResponseRevision::new(revision, freshness), UNBUFFERED.clone(), events))
}

fn watch_request(query: WatchQuery, last_event: Option<u64>) -> Result<WatchRequest, Problem> {
    let key = query.key.or(query.key_base64, "key")?;
    let prefix = query.prefix.or(query.prefix_base64, "prefix")?;
    let range = match (key, prefix, query.range_end_base64.0) {
        (Some(key), None, None) => KeyRange::key(key),
        (Some(start), None, Some(end)) => KeyRange { start, end: RangeEnd::Before(end) },
        (None, Some(prefix), None) => KeyRange::prefix(prefix),
        _ => {
            let detail = "a watch wants key, key and range_end_base64, or prefix";
            return Err(Problem::bad_request("bad_parameter", detail));
        }
    };
    let resumed = last_event.map(|revision| revision.saturating_add(1));
    Ok(WatchRequest {
        range,
        from_revision: resumed.or(query.from_revision).unwrap_or_default(),
        previous: query.previous,
        no_put: query.filter == Some(WatchEventFilter::NoPut),
        no_delete: query.filter == Some(WatchEventFilter::NoDelete),
        progress_interval: Some(Duration::from_millis(query.progress_ms.0.into())),
        catch_up_when_slow: false,
    })
}

/// The next part of the response: the revisions that are waiting, or another message.
async fn next_part(mut watch: Watch, previous: bool) -> Option<(Bytes, Watch)> {
    let part = match watch.next().await? {
        WatchMessage::Changes(first) => {
            let mut part = Vec::new();
            for changes in std::iter::once(first).chain(watch.ready_changes()) {
                append_change(&mut part, &changes, previous);
            }
            part
        }
        WatchMessage::Progress { revision } => {
            message("progress", Some(revision), &Progress { revision })
        }
        WatchMessage::Compacted { compact_revision } => {
            message("compacted", None, &StartCompacted { compact_revision })
        }
        WatchMessage::Cancelled { reason, resume_revision } => {
            let reason = reason.as_str().to_owned();
            message("cancelled", None, &Cancelled { reason, resume_revision })
        }
    };
    Some((part.into(), watch))
}

/// Appends the message of a revision, whose data is a [`Change`](mainstay_api::Change).
fn append_change(part: &mut Vec<u8>, changes: &WatchEventBatch, previous: bool) {
    let revision = changes.revision().to_string();
    let head = [
        "event: change\nid: ",
        &revision,
        "\ndata: {\"revision\":\"",
        &revision,
        "\",\"events\":[",
    ];
    for text in head {
        part.extend_from_slice(text.as_bytes());
    }
    let encode = |event: &Event| json(&EventForm::new(event, previous));
    for (at, event) in changes.encoded_events(EventEncoding::Json, previous, encode).enumerate() {
        if at > 0 {
            part.push(b',');
        }
        part.extend_from_slice(&event);
    }
    part.extend_from_slice(b"]}\n\n");
}

fn message(name: &str, id: Option<u64>, data: &impl Serialize) -> Vec<u8> {
    let id = id.map_or_else(String::new, |id| format!("id: {id}\n"));
    [format!("event: {name}\n{id}data: ").as_bytes(), &json(data), b"\n\n"].concat()
}

/// Compact JSON, which has no line break.
fn json(data: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(data).expect("events have string keys")
}
