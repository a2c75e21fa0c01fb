//! The page of leases, and of the locks and elections that are built on them.
//!
//! The store knows no locks. A key `NAME/LEASE-IN-HEX` that is attached to that lease is taken for a
//! place in the queue `NAME`, as the recipes of Mainstay and of etcd write them.

use std::{collections::BTreeSet, sync::Arc};

use axum::Extension;
use bytes::Bytes;
use mainstay_kv::{KeyRange, KeyValue, LeaseView, RangeQuery, Store, StoredPair, StoredValue};
use mainstay_service::{Access, Consistency, Priority};
use maud::{Markup, html};
use serde::Deserialize;

use super::needing;
use crate::{
    console::{
        Console,
        format::{counted, duration, legible, number},
        layout::Page,
        widgets::{card, empty, encoded, heading, key_link, or_dash, staleness, table},
    },
    extract::{Context, Query},
    problem::Problem,
};

const REFRESH_MS: u32 = 2_000;

/// The leases on a page, and the keys that are named of each.
const LEASES_SHOWN: usize = 50;
const KEYS_SHOWN: usize = 2;

/// The keys that are looked at in search of locks, and the locks that are shown.
const KEYS_SEARCHED: usize = 20_000;
const LOCKS_SHOWN: usize = 40;

/// The most places in a queue that are read.
const QUEUE_MAX: u64 = 1_000;

/// A page with more leases or keys than this costs too much to refresh.
const REFRESHED_MAX: usize = 10_000;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::console) struct LeasesQuery {
    /// The lowest id on the page.
    from: u64,
}

/// `GET /console/leases`.
pub(in crate::console) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(LeasesQuery { from }): Query<LeasesQuery>,
) -> Result<Page, Problem> {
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
    let (names, is_complete) = authorized.store(|store| lock_names(store, ids));
    let locks = names.iter().filter_map(|name| lock(name, &authorized.store(|it| queue(it, name))));
    let locks: Vec<_> = locks.collect();
    let lock_count = match is_complete {
        true => counted(locks.len() as u64, "queue"),
        false => "there may be more".to_owned(),
    };
    let content = html! {
        (heading("Leases and locks", "A lease deletes its keys unless it is renewed, and so frees a lock."))
        (staleness(&authorized.consensus().status(), read.freshness))
        (card("locks", "Locks and elections", lock_count, match locks.is_empty() {
            true => empty(html! { "None is held. " code { "mainstay lock NAME COMMAND" } " takes one." }),
            false => table(["Name", "Held by lease", "Value", "Fencing token", "Waiting"], locks),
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

fn lease(lease: &LeaseView) -> [Markup; 3] {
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

/// The name of the queue in which `key` is the place of `lease`, with its slash.
fn queue_of(key: &[u8], lease: u64) -> Option<&[u8]> {
    let (name, place) = key.split_at(key.iter().rposition(|byte| *byte == b'/')? + 1);
    (lease != 0 && u64::from_str_radix(str::from_utf8(place).ok()?, 16) == Ok(lease))
        .then_some(name)
}

/// The names of the queues, and whether these are all.
fn lock_names(store: &Store, leases: &[u64]) -> (BTreeSet<Bytes>, bool) {
    let searched = &leases[..leases.len().min(KEYS_SEARCHED)];
    let mut keys = searched.iter().flat_map(|id| store.lease_keys(*id).map(|key| (key, *id)));
    let mut names = BTreeSet::new();
    for (key, id) in keys.by_ref().take(KEYS_SEARCHED) {
        names.extend(queue_of(key, id).map(Bytes::copy_from_slice));
        if names.len() > LOCKS_SHOWN {
            names.pop_last();
            return (names, false);
        }
    }
    (names, searched.len() == leases.len() && keys.next().is_none())
}

/// The places of a queue, or `None` if it is too long to tell which is the first.
fn queue(store: &Store, name: &Bytes) -> Option<Vec<KeyValue>> {
    let query = RangeQuery { limit: QUEUE_MAX, ..RangeQuery::new(KeyRange::prefix(name.clone())) };
    let places = store.stored_page(&query).ok().filter(|page| !page.more)?.pairs;
    // A value that is large enough to be cold is no name of a holder.
    let place = |pair: StoredPair| match pair.value {
        StoredValue::InMemory(value) => KeyValue { value, ..pair.without_value },
        StoredValue::Cold(_) => pair.without_value,
    };
    let mut places: Vec<KeyValue> = places.into_iter().map(place).collect();
    places.retain(|pair| queue_of(&pair.key, pair.lease) == Some(name));
    places.sort_by_key(|pair| pair.create_revision);
    Some(places)
}

fn lock(name: &[u8], queue: &Option<Vec<KeyValue>>) -> Option<[Markup; 5]> {
    let (holder, waiting) = match queue {
        Some(places) => (Some(places.first()?), number(places.len() as u64 - 1)),
        None => (None, format!("{} or more", number(QUEUE_MAX))),
    };
    let address = encoded(name).map(|prefix| format!("keys?prefix={prefix}"));
    Some([
        html! { a.key href=[address] { (legible(&name[..name.len() - 1], 120)) } },
        or_dash(holder.map(|pair| html! { span.key { (pair.lease) } })),
        or_dash(holder.filter(|it| !it.value.is_empty()).map(|it| legible(&it.value, 120))),
        or_dash(holder.map(|pair| pair.create_revision)),
        html! { (waiting) },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_that_ends_with_its_own_lease_is_a_place_in_a_queue() {
        assert_eq!(queue_of(b"jobs/backup/1f", 31), Some(&b"jobs/backup/"[..]));
        for (key, lease) in [("jobs/1f", 32), ("1f", 31), ("jobs/0", 0), ("jobs/", 31)] {
            assert_eq!(queue_of(key.as_bytes(), lease), None, "{key}");
        }
    }
}
