//! The page of leases, and of the locks and elections that are built on them.

use std::sync::Arc;

use axum::Extension;
use bytes::Bytes;
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse, Query};
use mainstay_kv::{KeyValue, LeaseView, lock_key};
use mainstay_service::{Access, Consistency, LockState, Priority};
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

/// The locks that are shown, and the holders of each.
const LOCKS_SHOWN: usize = 40;
const HOLDERS_SHOWN: usize = 5;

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
    let content = html! {
        (heading("Leases and locks", "A lease deletes its keys unless it is renewed, and so frees a lock."))
        (staleness(&authorized.cluster().status(), read.freshness))
        (card("locks", "Locks and elections", lock_count, match locks.is_empty() {
            true => empty(html! { "None is held. " code { "mainstay lock NAME COMMAND" } " takes one." }),
            false => table(["Name", "Held by lease", "Value", "Fencing token", "Waiting"], locks.iter().map(lock)),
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
    let LeaseView { id, ttl_ms, remaining_ms, keys } = lease;
    [
        html! { span.key { (id) } },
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

fn lock(lock: &LockState) -> [Html; 5] {
    let address = encoded(&lock_key::prefix(&lock.name)).map(|it| format!("keys?prefix={it}"));
    let each = |cell: &dyn Fn(&KeyValue) -> Html| {
        html! { @for holder in lock.holders.iter().take(HOLDERS_SHOWN) { div { (cell(holder)) } } }
    };
    [
        html! {
            a.key href=[address] { (legible(&lock.name, 120)) }
            @if lock.limit > 1 { " " small { (lock.holders.len()) " of " (lock.limit) " hold" } }
        },
        html! {
            (each(&|holder| html! { span.key { (holder.lease) } }))
            @if let Some(key) = &lock.plain_key {
                div { (badge(Severity::Warning, "Blocked by a key without a lease")) " " (key_link(key, 0)) }
            }
        },
        each(&|holder| html! { @if holder.value.is_empty() { "–" } (legible(&holder.value, 120)) }),
        each(&|holder| html! { (holder.create_revision) }),
        html! { (number(lock.waiting)) },
    ]
}
