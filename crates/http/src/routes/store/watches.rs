//! `GET /v1/watch`: changes as server-sent events.
//!
//! Each message has the events of one revision, and its id is that revision. So browsers and other
//! clients resume by themselves after reconnecting. `initial_state` reads the keys with which a
//! watch may begin, and `event_writer` writes the messages.

mod event_writer;
mod initial_state;

use std::time::Duration;

use axum::extract::{FromRequestParts, State};
use futures_util::{StreamExt as _, stream};
use http::{HeaderName, header::CACHE_CONTROL, request::Parts};
use mainstay_kv::{KeyRange, RangeEnd};
use mainstay_service::{Access, Consistency, Freshness, LeaderContact, WatchRequest};
use mainstay_world::{Instant, PollWhenWoken};
use serde::Deserialize;

use self::{event_writer::EventWriter, initial_state::InitialPages};
use crate::{
    extract::{
        Context, Query, context,
        query::{self, Base64Bytes, BoundedNumber, RawBytes},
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
    /// Begins with the present keys, unless the watch resumes.
    initial: bool,
    /// Ends the response with the first changes, progress or present keys, for clients that read it
    /// whole.
    once: bool,
    consistency: query::Consistency,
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
    if query.initial && query.from_revision.is_some() {
        return Err(Problem::bad_parameter("initial", "and \"from_revision\" exclude each other"));
    }
    let (has_initial, consistency) = (query.initial && last.is_none(), query.consistency.into());
    // A watch from a future revision reports no progress.
    let silence = 2 * Duration::from_millis(query.progress_ms.0.into());
    let once = query.once.then(|| Instant::now() + silence);
    let of_key =
        query.key.plus("key", KeyRange::key).filter(|_| query.range_end_base64.0.is_none());
    let plus = of_key.or_else(|| query.prefix.plus("prefix", KeyRange::prefix));
    let mut wanted = watch_request(query, last)?;
    // Authorized here, because a password check may have to be awaited and `watch` is synchronous.
    let service = &state.service;
    let authorized = service.authorize(&context, "watch", Access::Read(&wanted.range)).await?;
    if consistency != Consistency::Stale && service.leader_contact() == LeaderContact::Lost {
        let detail = "this node has no contact to a leader, so a watch here would miss changes; ask \
                      another node, or allow that with consistency=stale";
        return Err(Problem::unavailable("no_leader", detail));
    }
    let (from_now, previous) = (wanted.from_revision == 0, wanted.previous);
    // A watch that resumes may find changes of keys that are gone.
    if let Some(plus) = plus.filter(|_plus| from_now) {
        plus.check(service, &context, consistency, 0).await?;
    }
    let mut initial = None;
    if has_initial {
        let pages =
            InitialPages::read(service, &context, consistency, wanted.range.clone()).await?;
        wanted.from_revision = pages.revision() + 1;
        initial = Some(Box::new(pages));
    }
    let watch = service.watch(&context, wanted)?;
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
    let writer = EventWriter::new(service.clone(), watch, initial, previous, consistency, once);
    let parts = stream::unfold(Box::new(writer), async |mut it| Some((it.next_part().await?, it)));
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
