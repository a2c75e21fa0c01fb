//! `GET /v1/watch`: changes as server-sent events.
//!
//! Each message has the events of one revision, and its id is that revision. So browsers and other
//! clients resume by themselves after reconnecting. `initial_state` reads the keys with which a
//! watch may begin, `position` where it resumes, and `event_writer` writes the messages.

mod event_writer;
mod initial_state;
pub(crate) mod position;

use std::time::Duration;

use axum::{extract::State, response::AppendHeaders};
use futures_util::{StreamExt as _, stream};
use http::{HeaderName, Uri};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_kv::{KeyRange, RangeEnd, Store};
use mainstay_service::{Access, Consistency, Freshness, LeaderContact, WatchRequest};
use mainstay_world::{Instant, PollWhenWoken};
use serde::Deserialize;

use self::{
    event_writer::{EventOptions, EventWriter},
    initial_state::InitialPages,
    position::{HISTORY_ID, HistorySource, Resumption},
};
use crate::{
    request::{
        Context, Query,
        query::{self, Base64Bytes, BoundedNumber, RawBytes},
    },
    response::{EventStream, ResponseRevision, UNBUFFERED, problem::ErrorResponse},
    state::SharedState,
};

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

/// `GET /v1/watch`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<WatchQuery>,
    uri: Uri,
    resumption: Resumption,
) -> Result<(ResponseRevision, AppendHeaders<Vec<(HeaderName, String)>>, EventStream), ErrorResponse>
{
    let (last, is_event_source) = (resumption.last_revision, resumption.is_event_source);
    let keeps_view = is_event_source && query.initial;
    if query.initial && query.from_revision.is_some() {
        return Err(
            Problem::bad_parameter("initial", "and \"from_revision\" exclude each other").into()
        );
    }
    let (has_initial, consistency) =
        (query.initial && last.is_none(), query::consistency(query.consistency));
    // A watch from a future revision reports no progress.
    let silence = 2 * Duration::from_millis(query.progress_ms.0.into());
    let once = query.once.then(|| Instant::now() + silence);
    let mut wanted = watch_request(query, last)?;
    // Authorized here, because a password check may have to be awaited and `watch` is synchronous.
    let service = &state.service;
    let authorized = service.authorize(&context, "watch", Access::Read(&wanted.range)).await?;
    if consistency != Consistency::Stale && service.leader_contact() == LeaderContact::Lost {
        let detail = "this node has no contact to a leader, so a watch here would miss changes; ask \
                      another node, or allow that with consistency=stale";
        return Err(Problem::unavailable(ErrorCode::NoLeader, detail).into());
    }
    let (from_now, previous) = (wanted.from_revision == 0, wanted.previous);
    let history = HistorySource::of(&authorized);
    // After a restore the old revisions are compacted, which the watch reports by itself.
    let is_replaced = !has_initial
        && !from_now
        && resumption.is_of_other_history(&history)?
        && wanted.from_revision >= authorized.store(Store::compact_revision);
    let mut initial = None;
    if has_initial {
        let pages =
            InitialPages::read(service, &context, consistency, wanted.range.clone()).await?;
        wanted.from_revision = pages.revision() + 1;
        initial = Some(Box::new(pages));
    }
    let watch = service.watch(&context, wanted)?;
    // The header has the revision after which a watch without a start revision begins.
    let revision =
        if from_now { watch.from_revision() - 1 } else { authorized.store(Store::revision) };
    // The first events can be as stale as this node.
    let freshness = Freshness::Stale(authorized.log().staleness());
    // Clients resume elsewhere after a stream that ends without a last event.
    let damaged = PollWhenWoken::new(state.service.store_damaged());
    let form = EventOptions {
        previous,
        consistency,
        once,
        as_text: query::switch(&uri, "text")?,
        view_of: keeps_view.then(|| history.clone()),
    };
    let mut writer = EventWriter::new(service.clone(), watch, initial, form);
    if is_replaced {
        writer.end_as_replaced();
    } else if is_event_source && (keeps_view || from_now) && !has_initial {
        writer.begin_with_position();
    }
    let history = history.settled_id().map(|id| (HISTORY_ID, id.to_string()));
    let headers = UNBUFFERED.iter().map(|(name, value)| (name.clone(), (*value).to_owned()));
    let headers = AppendHeaders(headers.chain(history).collect());
    let parts = stream::unfold(Box::new(writer), async |mut it| Some((it.next_part().await?, it)));
    let events = EventStream(parts.take_until(damaged).boxed());
    Ok((ResponseRevision::new(revision, freshness), headers, events))
}

fn watch_request(query: WatchQuery, last_event: Option<u64>) -> Result<WatchRequest, Problem> {
    // The keys may not exist yet, so nothing tells which of the two readings is meant.
    if query.key.has_plus() || query.prefix.has_plus() {
        let why = "has a +, which many libraries send for a blank; write %20 for a blank, or %2B for \
                   a plus";
        return Err(Problem::bad_parameter(
            if query.key.has_plus() { "key" } else { "prefix" },
            why,
        ));
    }
    let key = query.key.or(query.key_base64, "key")?;
    let prefix = query.prefix.or(query.prefix_base64, "prefix")?;
    let range = match (key, prefix, query.range_end_base64.0) {
        (Some(key), None, None) => KeyRange::key(key),
        (Some(start), None, Some(end)) => KeyRange { start, end: RangeEnd::Before(end) },
        (None, Some(prefix), None) => KeyRange::prefix(prefix),
        _ => {
            let detail = "a watch wants key, key and range_end_base64, or prefix";
            return Err(Problem::bad_request(ErrorCode::BadParameter, detail));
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
