//! The page of leases, and of the locks and elections that are built on them.

use std::sync::Arc;

use axum::Extension;
use bytes::Bytes;
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse, Query};
use mainstay_kv::{KeyRange, KeyValue, LeaseView, RangeQuery, lock_key};
use mainstay_replica::values::load::load_pairs;
use mainstay_service::{Access, Authorized, Consistency, LockState, Priority};
use maud::{Html, html};
use serde::Deserialize;

use super::needing;
use crate::{
    Console,
    format::{counted, duration, legible, number},
    layout::Page,
    widgets::{badge, card, empty, encoded, heading, key_link, staleness, table},
};

const REFRESH_MS: u32 = 2_000;

/// The leases on a page, and the keys that are named of each.
const LEASES_SHOWN: usize = 50;
const KEYS_SHOWN: usize = 2;

/// The locks that are shown, and of each the holders and the waiters.
const LOCKS_SHOWN: usize = 40;
const KEYS_OF_A_LOCK_SHOWN: usize = 5;

/// The waiters are not listed if there are more than this, because all have to be sorted.
const WAITERS_MAX: u64 = 1_000;

/// A page with more leases or keys than this costs too much to refresh.
const REFRESHED_MAX: usize = 10_000;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct LeasesQuery {
    /// The lowest id on the page.
    from: u64,
}

/// `GET /console/leases`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(LeasesQuery { from }): Query<LeasesQuery>,
) -> Result<Page, ErrorResponse> {
    console.authorize(&context).await?;
    let (service, context) = (&console.node.service, context.with_priority(Priority::Scan));
    // Who may list the leases may read all keys.
    let authorized = service.authorize(&context, "leases", Access::Leases).await;
    let authorized =
        authorized.map_err(|error| needing(error, "the permission to read all keys"))?;
    let read = service.leases(&context, Consistency::Stale).await?;
    let ids = &read.value;
    let mut rest = ids[ids.partition_point(|id| *id < from)..].iter();
    let (mut rows, mut keys) = (Vec::new(), 0);
    while rows.len() < LEASES_SHOWN && keys < 10 * REFRESHED_MAX {
        let Some(id) = rest.next() else { break };
        let Some(lease) = authorized.store(|store| store.lease(*id)) else { continue };
        keys += lease.keys.len();
        rows.push(self::lease(&lease));
    }
    let locks = service.locks(&context, Consistency::Stale, Bytes::new(), LOCKS_SHOWN).await?;
    let (locks, has_more) = locks.value;
    let lock_count = match has_more {
        false => counted(locks.len() as u64, "queue"),
        true => "there may be more".to_owned(),
    };
    let mut rows_of_locks = Vec::new();
    for state in &locks {
        rows_of_locks.push(lock(&authorized, state, &waiters(&authorized, state).await));
    }
    let content = html! {
        (heading("Leases and locks", "A lease deletes its keys unless it is renewed, and so frees a lock."))
        (staleness(&authorized.cluster().status(), read.freshness))
        (card("locks", "Locks and elections", lock_count, match locks.is_empty() {
            true => empty(html! { "None is held. " code { "mainstay lock NAME COMMAND" } " takes one." }),
            false => table(["Name", "Held by", "Fencing token", "Waiting, in order"], rows_of_locks),
        }))
        (card("leases", "Leases", counted(ids.len() as u64, "lease"), html! {
            @if rows.is_empty() { (empty("There are none.")) }
            @else { (table(["Lease", "Time left", "Keys"], rows)) }
            @if let Some(next) = rest.next() { footer { a href={ "leases?from=" (next) } { "Next page" } } }
        }))
    };
    let refresh_ms = (ids.len().max(keys) <= REFRESHED_MAX).then_some(REFRESH_MS);
    Ok(Page::new("leases", "Leases and locks", content).refreshed(refresh_ms))
}

fn lease(lease: &LeaseView) -> [Html; 3] {
    let LeaseView { id, ttl_ms, remaining_ms, user, keys } = lease;
    [
        html! { span.key { (id) } @if let Some(user) = user { " " small { "of " (user) } } },
        html! {
            progress max=(ttl_ms) value=(remaining_ms) aria-hidden="true" {}
            " " (duration(*remaining_ms)) " of " (duration(*ttl_ms))
        },
        html! {
            @if keys.is_empty() { span.quiet { "none" } }
            @for key in keys.iter().take(KEYS_SHOWN) { div { (key_link(key, 0)) } }
            @if keys.len() > KEYS_SHOWN {
                small { "and " (number((keys.len() - KEYS_SHOWN) as u64)) " more" }
            }
        },
    ]
}

/// The first keys that wait for a lock, in the order in which they get it.
async fn waiters(authorized: &Authorized<'_>, lock: &LockState) -> Vec<KeyValue> {
    if !(1..=WAITERS_MAX).contains(&lock.waiting) {
        return Vec::new();
    }
    let range = RangeQuery::new(KeyRange::prefix(lock_key::prefix(&lock.name)));
    let limit = lock.waiting + lock.holders.len() as u64 + WAITERS_MAX;
    let query = RangeQuery { revision: lock.revision, limit, ..range };
    let mut keys =
        authorized.store(|store| store.stored_range(&query)).map(|it| it.pairs).unwrap_or_default();
    let waits =
        |pair: &KeyValue| pair.lease != 0 && lock.holders.iter().all(|it| it.key != pair.key);
    keys.retain(|pair| waits(&pair.without_value));
    keys.sort_by_key(|pair| pair.without_value.create_revision);
    keys.truncate(KEYS_OF_A_LOCK_SHOWN);
    load_pairs(keys).await.unwrap_or_default()
}

/// Who has put a key into a lock's queue: by its value, its user and its lease.
fn owner(authorized: &Authorized<'_>, pair: &KeyValue) -> Html {
    let author = authorized.replica().author(pair.create_revision);
    let user = author
        .map(|it| it.principal)
        .filter(|it| !it.is_empty() && authorized.may(Access::Administer));
    html! {
        (legible(&pair.value, 120)) " "
        small {
            @if let Some(user) = user { "user " (user) ", " }
            "lease " a.key href={ "leases?from=" (pair.lease) } { (pair.lease) }
        }
    }
}

fn lock(authorized: &Authorized<'_>, lock: &LockState, waiters: &[KeyValue]) -> [Html; 4] {
    let address = encoded(&lock_key::prefix(&lock.name)).map(|it| format!("keys?prefix={it}"));
    let holders = || lock.holders.iter().take(KEYS_OF_A_LOCK_SHOWN);
    let unlisted = lock.waiting.saturating_sub(waiters.len() as u64);
    [
        html! {
            a.key href=[address] { (legible(&lock.name, 120)) }
            @if lock.limit > 1 { " " small { (lock.holders.len()) " of " (lock.limit) " hold" } }
        },
        html! {
            @for holder in holders() { div { (owner(authorized, holder)) } }
            @if let Some(key) = &lock.plain_key {
                div { (badge(Severity::Warning, "Blocked by a key without a lease")) " " (key_link(key, 0)) }
            }
        },
        html! { @for holder in holders() { div { (holder.create_revision) } } },
        html! {
            @for (position, waiter) in (1..).zip(waiters) { div { (position) ". " (owner(authorized, waiter)) } }
            @if lock.waiting == 0 { span.quiet { "nobody" } }
            @else if waiters.is_empty() { (number(unlisted)) }
            @else if unlisted > 0 { small { "and " (number(unlisted)) " more" } }
        },
    ]
}
