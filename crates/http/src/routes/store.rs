//! The routes of the store: listings, transactions, leases and watches. Single keys take the fast
//! path.

mod compaction;
mod cursor;
mod import;
mod leases;
mod listing;
mod txn;
pub(super) mod watches;

use mainstay_service::Priority::{Read, Scan, Write};

use crate::api_router::{ApiRouter, delete, get, post};

/// The routes below `/v1`.
pub(super) fn routes() -> ApiRouter {
    let list = get(listing::get, "listKeys", "Lists keys in pages, all at the same revision");
    let txn = post(txn::post, "txn", "Compares, then runs one of two lists of operations");
    let compact = post(compaction::post, "compact", "Removes old versions of keys");
    let watch = get(watches::get, "watch", "Streams changes as server-sent events");
    let session = post(leases::open_session, "openSession", "Opens a session of numbered writes");
    let import = [
        get(import::get, "importState", "Describes the running import and the store's content"),
        post(import::post, "import", "Runs one step of an import into an empty cluster"),
    ];
    ApiRouter::default()
        .route("/kv", [list.with(Scan).or(&[410])])
        .route("/txn", [txn.with(Write).or(&[404, 410])])
        .route("/compact", [compact.or(&[410])])
        .route("/watch", [watch.with(Scan)])
        .nest("/leases", lease_routes())
        .route("/sessions", [session.with(Write)])
        .route("/cluster/import", import)
}

/// Revocations and renewals are urgent: delaying them makes an overload worse.
fn lease_routes() -> ApiRouter {
    let all = [
        get(leases::list, "listLeases", "Lists the ids of all leases").with(Read),
        post(leases::grant, "grantLease", "Grants a lease").with(Write),
    ];
    let one = [
        get(leases::get, "getLease", "Reads the state of a lease").with(Read),
        delete(leases::revoke, "revokeLease", "Ends a lease and deletes its keys"),
    ];
    let renew = post(leases::keep_alive, "keepLeaseAlive", "Renews a lease to its time to live");
    ApiRouter::default().route("/", all).route("/{id}", one).route("/{id}/keep-alive", [renew])
}
