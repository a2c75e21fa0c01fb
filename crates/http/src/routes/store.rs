//! The routes of the store: listings, transactions, batches, leases, locks and watches. Single keys
//! take the fast path.

mod batch;
mod cursor;
mod import;
mod leases;
mod listing;
mod locks;
mod prefix_deletion;
mod txn;
pub(super) mod watches;

use mainstay_admin::{key_restore, operations::store};
use mainstay_api::{CompactRequest, Compacted};
use mainstay_service::Priority::{Read, Scan, Write};

use super::handlers::with_body;
use crate::{
    request::{
        Admin, Json, NoQuery, StoreResult,
        conditions::Honours::{Guard, InOperations, Repetition},
    },
    response::{
        ResponseRevision,
        key_text::{OF_KEYS, OF_LOCKS, OF_PAIRS},
    },
    router::{ApiRouter, delete, get, post, put},
};

/// The routes below `/v1`.
pub(super) fn routes() -> ApiRouter {
    let list = get(listing::get, "listKeys", "Lists keys in pages, all at the same revision");
    let delete_keys =
        delete(prefix_deletion::delete, "deleteKeys", "Deletes the keys with a prefix");
    let keys = [
        list.priority(Scan).with_text(OF_PAIRS).or(&[410]),
        delete_keys.priority(Write).honours(Guard).or(&[412]),
    ];
    let txn = post(txn::post, "txn", "Runs a transaction");
    let txn = txn.priority(Write).honours(Guard).with_large_body().with_text(OF_PAIRS);
    let batch = post(batch::post, "batch", "Runs many independent operations");
    let batch = batch.priority(Write).honours(InOperations).with_large_body().with_text(OF_PAIRS);
    let compact = post(compact, "compact", "Removes old versions of keys");
    let restore = post(
        with_body(key_restore::from_history),
        "restoreKeys",
        "Restores keys to a revision that is not compacted yet",
    );
    let watch = get(watches::get, "watch", "Streams changes as server-sent events");
    let session = post(
        leases::open_session,
        "openSession",
        "Opens a session, whose writes carry sequence numbers for safe retries",
    );
    let import = [
        get(import::get, "importState", "Reports the progress of an import from etcd"),
        post(import::post, "import", "Begins, continues or ends an import from etcd")
            .honours(Repetition)
            .with_large_body(),
    ];
    ApiRouter::default()
        .route("/kv", keys)
        .route("/txn", [txn.with_force().or(&[404, 410, 412])])
        .route("/batch", [batch.with_force()])
        .route("/compact", [compact.honours(Repetition).or(&[410])])
        .route(
            "/restore-keys",
            [restore.with_force().priority(Scan).with_text(OF_KEYS).or(&[410, 429])],
        )
        .route("/watch", [watch.priority(Scan).with_text(OF_PAIRS)])
        .nest("/leases", lease_routes())
        .merge(lock_routes())
        .route("/sessions", [session.priority(Write).honours(Repetition)])
        .route("/cluster/import", import)
}

/// Revocations and renewals are urgent: delaying them makes an overload worse.
fn lease_routes() -> ApiRouter {
    let all = [
        get(leases::list, "listLeases", "Lists the ids of leases").priority(Read),
        delete(leases::revoke_of_user, "revokeLeasesOfUser", "Revokes all leases of a user")
            .or(&[404]),
        post(leases::grant, "grantLease", "Grants a lease").priority(Write).honours(Repetition),
    ];
    let one = [
        get(leases::get, "getLease", "Reads the state of a lease")
            .priority(Read)
            .with_text(OF_KEYS),
        delete(leases::revoke, "revokeLease", "Ends a lease and deletes its keys")
            .honours(Repetition),
    ];
    let renew = post(leases::keep_alive, "keepLeaseAlive", "Renews a lease");
    ApiRouter::default()
        .route("/", all)
        .route("/{id}", one)
        .route("/{id}/keep-alive", [renew.honours(Repetition)])
}

/// A release is urgent, because it lets a waiter go on.
fn lock_routes() -> ApiRouter {
    let list = get(locks::list, "listLocks", "Lists the locks that are held or waited for");
    let acquire =
        put(locks::acquire, "acquireLock", "Acquires a lock or a semaphore, or wins an election");
    let read = get(locks::get, "getLock", "Reads who holds a lock, or waits for a change");
    let release = delete(locks::release, "releaseLock", "Releases a lock, given its fencing token");
    let one = [
        read.priority(Read).with_text(OF_LOCKS).with_heartbeat().or(&[409]),
        acquire.priority(Write).honours(Repetition).with_text(OF_LOCKS).with_heartbeat().or(&[413]),
        release.honours(Repetition).or(&[412]),
    ];
    ApiRouter::default()
        .route("/locks", [list.priority(Scan).with_text(OF_LOCKS)])
        .route("/locks/{*name}", one)
}

async fn compact(
    Admin(call): Admin,
    _: NoQuery,
    Json(request): Json<CompactRequest>,
) -> StoreResult<Compacted> {
    let written = store::compact(call, request.revision).await?;
    let content = Compacted { revision: written.revision, compact_revision: written.outcome };
    Ok((ResponseRevision::of_write(&written), Json(content)))
}
