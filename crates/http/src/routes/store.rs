//! The routes of the store: keys, transactions, leases and watches.

mod compaction;
mod cursor;
mod import;
mod leases;
mod listing;
mod txn;
mod watches;

use std::sync::Arc;

use http::Method;

use crate::{front::Front, router::Router};

/// Adds these routes. Requests for single keys bypass the router.
pub(crate) fn add_routes(router: &mut Router, front: &Arc<Front>) {
    router
        .with(front)
        .on(Method::GET, "/v1/kv", listing::get)
        .on(Method::POST, "/v1/txn", txn::post)
        .on(Method::POST, "/v1/compact", compaction::post)
        .on(Method::GET, "/v1/watch", watches::get)
        .on(Method::GET, "/v1/leases", leases::list)
        .on(Method::POST, "/v1/leases", leases::grant)
        .on(Method::GET, "/v1/leases/{id}", leases::get)
        .on(Method::DELETE, "/v1/leases/{id}", leases::revoke)
        .on(Method::POST, "/v1/leases/{id}/keep-alive", leases::keep_alive)
        .on(Method::POST, "/v1/sessions", leases::open_session)
        .on(Method::GET, "/v1/cluster/import", import::get)
        .on(Method::POST, "/v1/cluster/import", import::post);
}
