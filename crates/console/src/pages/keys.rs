//! The page for keys: a tree or the results of a search, beside one key or the latest changes.
//!
//! It reads this node's copy with the rights of its user, so it works without a quorum and on a
//! standby, and says when the copy may be old.

mod text;
mod tree;
mod value;

use std::{collections::VecDeque, sync::Arc};

use axum::{Extension, response::Response};
use bytes::Bytes;
use http::{
    StatusCode,
    header::{CONTENT_DISPOSITION, X_CONTENT_TYPE_OPTIONS},
};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_client::diagnosis::Severity;
use mainstay_codec::checksum;
use mainstay_http::{Context, ErrorResponse, Query};
use mainstay_kv::{EventKind, KeyRange, PartlyReadRevision, RangeQuery, Store};
use mainstay_service::{Access, Authorized, Consistency, PageBounds, Priority};
use maud::{Html, html};
use serde::Deserialize;

use super::users;
use crate::{
    Console,
    format::{counted, legible, number},
    frame,
    layout::Page,
    widgets::{badge, card, empty, heading, key_link, staleness, table},
};

const REFRESH_MS: u32 = 1_500;

/// The changes that are shown, the revisions in which they are looked for, and the limits of that.
const CHANGES: usize = 15;
const REVISIONS: u64 = 1_000;
const READS_MAX: usize = 16;
const READ_BYTES_MAX: usize = 1024 * 1024;

/// The most keys with the same beginning among which a long one is looked for.
const LONG_KEYS_MAX: u64 = 1_000;

/// The most permissions that are offered to a user who may not read the open prefix.
const PERMISSIONS_MAX: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct KeysQuery {
    /// The key that is shown.
    key: Option<Bytes>,
    /// If this is given, `key` is only the beginning of a key with this checksum.
    checksum: Option<u64>,
    /// The revision at which it is shown; 0 for the present one.
    revision: u64,
    /// The branch that is open; by default that of the key.
    prefix: Option<Bytes>,
    /// Where the list of that branch, or the search, begins.
    from: Option<Bytes>,
    /// A text that keys with the prefix must contain.
    search: Option<Bytes>,
}

impl KeysQuery {
    /// The key that it names, if any.
    fn whole_key(&self, authorized: &Authorized<'_>) -> Result<Option<Bytes>, Problem> {
        let Some((beginning, wanted)) = self.key.clone().zip(self.checksum) else {
            return Ok(self.key.clone());
        };
        let range = RangeQuery::new(KeyRange::prefix(beginning));
        let query =
            RangeQuery { revision: self.revision, limit: LONG_KEYS_MAX, keys_only: true, ..range };
        let found = authorized.store(|store| store.stored_range(&query));
        let keys =
            found.into_iter().flat_map(|found| found.pairs).map(|pair| pair.without_value.key);
        let mut readable =
            keys.filter(|key| authorized.may(Access::Read(&KeyRange::key(key.clone()))));
        readable.find(|key| u64::from(checksum(0, key)) == wanted).map(Some).ok_or_else(no_such_key)
    }
}

fn no_such_key() -> Problem {
    Problem::new(
        StatusCode::NOT_FOUND,
        ErrorCode::NotFound,
        "No such key",
        "the key does not exist",
    )
}

/// `GET /console/keys`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(mut query): Query<KeysQuery>,
) -> Result<Page, ErrorResponse> {
    let authorized = console.authorize(&context).await?;
    query.key = query.whole_key(&authorized)?;
    let (service, context) = (&console.node.service, context.with_priority(Priority::Scan));
    let branch_of_key = || query.key.as_ref().map(tree::branch_of).unwrap_or_default();
    let open = query.prefix.clone().unwrap_or_else(branch_of_key);
    let may_read = |prefix: &Bytes| authorized.may(Access::Read(&KeyRange::prefix(prefix.clone())));
    let root = tree::ancestors(&open).find(may_read);
    // One read through the service submits the page to admission control.
    if let Some(root) = &root {
        let first = RangeQuery { limit: 1, ..RangeQuery::new(KeyRange::prefix(root.clone())) };
        let bounds = PageBounds { bytes_max: READ_BYTES_MAX, counted: false };
        service.page(&context, Consistency::Stale, &first, bounds).await?;
    }
    let list = match (&root, &query.search) {
        (None, _) => permitted(&authorized),
        (Some(root), Some(text)) => {
            tree::search(&authorized, root, text, query.from.as_ref()).await
        }
        (Some(root), None) => {
            tree::tree(&authorized, root, &open, query.key.as_ref(), query.from.as_ref())
        }
    };
    let detail = match &query.key {
        Some(key) => {
            let read =
                service.get(&context, Consistency::Stale, key.clone(), query.revision).await?;
            value::value(&authorized, key, read.value, query.revision).await
        }
        None if root.is_some() => authorized.store(|store| changes(store, &open)),
        None => Html::default(),
    };
    let (keys, revision) = authorized.store(|store| (store.key_count(), store.revision()));
    let content = html! {
        (heading("Keys", format!("{} at revision {revision}.", counted(keys, "key"))))
        div { (staleness(&authorized.cluster().status(), authorized.freshness()?)) }
        div.browser.chosen[query.key.is_some()] {
            section.card id="list" aria-label="Keys" {
                @if let Some(root) = &root { (search_form(root, query.search.as_ref())) }
                (list)
            }
            div id="detail" { (detail) }
        }
    };
    let refresh_ms = query.search.is_none().then_some(REFRESH_MS);
    Ok(Page::new("keys", "Keys", content).refreshed(refresh_ms).with_script("keys.js"))
}

/// `GET /console/value`: the value of a key as a file, which a browser never interprets.
pub(crate) async fn download(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(query): Query<KeysQuery>,
) -> Result<Response, ErrorResponse> {
    let key = query.whole_key(&console.authorize(&context).await?)?.unwrap_or_default();
    let (service, context) = (&console.node.service, context.with_priority(Priority::Read));
    let read = service.get(&context, Consistency::Stale, key, query.revision).await?;
    let headers = [(CONTENT_DISPOSITION, "attachment"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok(frame::respond(
        "application/octet-stream",
        (headers, read.value.ok_or_else(no_such_key)?.value),
    ))
}

fn search_form(root: &[u8], text: Option<&Bytes>) -> Html {
    html! {
        form.search role="search" action="keys" {
            @if !root.is_empty() {
                input type="hidden" name="prefix" value=(String::from_utf8_lossy(root));
            }
            input id="search" type="search" name="search" aria-label="Search the names of keys"
                placeholder="Search keys" value=[text.map(|text| String::from_utf8_lossy(text))]
                autocomplete="off" autocapitalize="off" spellcheck="false";
            button { "Search" }
        }
    }
}

/// What the user may read, in place of a tree that it may not.
fn permitted(authorized: &Authorized<'_>) -> Html {
    let auth = authorized.store(|store| Arc::clone(store.auth()));
    let user = authorized.user().and_then(|name| auth.user(name));
    let roles = user.into_iter().flat_map(|user| user.roles()).filter_map(|role| auth.role(role));
    let readable = roles.flatten().filter(|permission| permission.access.reads());
    let readable: Vec<_> = readable.take(PERMISSIONS_MAX).collect();
    html! {
        @if readable.is_empty() { (empty("Your roles allow you to read no key.")) }
        @else { div.body {
            p.quiet { "Your roles allow you to read" }
            @for permission in readable { p { (users::range(&permission.range)) } }
        } }
    }
}

/// The latest changes of the keys with `prefix`.
fn changes(store: &Store, prefix: &Bytes) -> Html {
    let (range, mut partly) = (KeyRange::prefix(prefix.clone()), PartlyReadRevision::default());
    let first = store.revision().saturating_sub(REVISIONS).max(store.compact_revision()) + 1;
    let (mut next, mut latest) = (first, VecDeque::new());
    for _read in 0..READS_MAX {
        let Ok(read) = store.stored_changes(&range, next, READ_BYTES_MAX, &mut partly) else {
            break;
        };
        for changes in read.revisions {
            for event in changes.keys().take(CHANGES) {
                latest.push_front((changes.revision(), event));
            }
            latest.truncate(CHANGES);
        }
        next = read.next_revision;
        if next > store.revision() {
            break;
        }
    }
    let rows = latest.iter().map(|(revision, (kind, pair))| {
        let (change, at) = match (kind, pair.version) {
            (EventKind::Delete, _) => (badge(Severity::Warning, "Deleted"), revision - 1),
            (EventKind::Put, 1) => (badge(None, "Created"), 0),
            (EventKind::Put, _) => (badge(None, "Changed"), 0),
        };
        [key_link(&pair.key, at), change, html! { (revision) }]
    });
    let title = html! {
        "Latest changes" @if !prefix.is_empty() { " in " span.key { (legible(prefix, 120)) } }
    };
    let remark = match next > store.revision() {
        true => format!("of the last {} revisions", number(REVISIONS)),
        false => format!("of revisions {first} to {}", next - 1),
    };
    card(
        "changes",
        title,
        remark,
        match latest.is_empty() {
            true => empty("None. Choose a key to see its value and its history."),
            false => table(["Key", "Change", "Revision"], rows),
        },
    )
}
