//! `DELETE /v1/kv?prefix=`: deletes all keys with a prefix, in one revision.

use axum::extract::State;
use mainstay_admin::Problem;
use mainstay_api::{As, Decimal};
use mainstay_kv::{Delete, KeyRange, Operation, OperationOutcome, Txn, text};
use mainstay_service::Consistency::Linearizable;
use serde::{Deserialize, Serialize};

use crate::{
    request::{
        Context, Json, Query, StoreResult,
        lock::IfLock,
        query::{Base64Bytes, RawBytes},
    },
    routes::store::txn,
    state::SharedState,
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeleteKeysQuery {
    /// The prefix of the keys, percent-decoded.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
    /// Allows an empty prefix, which deletes all keys. It may also be given in the body.
    force: bool,
}

/// The result of deleting the keys with a prefix.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct KeysDeleted {
    /// How many keys were deleted.
    #[serde(with = "As::<Decimal>")]
    deleted: u64,
    /// The store's revision after the deletion.
    #[serde(with = "As::<Decimal>")]
    revision: u64,
    /// What the request was understood to ask for, in words.
    understood: String,
}

/// `DELETE /v1/kv`.
pub(super) async fn delete(
    State(state): State<SharedState>,
    IfLock(guard): IfLock,
    Context(context): Context,
    Query(query): Query<DeleteKeysQuery>,
) -> StoreResult<KeysDeleted> {
    let plus = query.prefix.plus("prefix", KeyRange::prefix);
    let Some(prefix) = query.prefix.or(query.prefix_base64, "prefix")? else {
        let why = "is missing, and nothing was done; one key is deleted with DELETE /v1/kv/KEY";
        return Err(Problem::bad_parameter("prefix", why).into());
    };
    // As when a variable of a script is not set.
    if prefix.is_empty() && !query.force {
        let why = "is empty, and nothing was done; to delete all keys, add force=true";
        return Err(Problem::bad_parameter("prefix", why).into());
    }
    if let Some(plus) = plus {
        plus.check(&state.service, &context, Linearizable, 0).await?;
    }
    let range = KeyRange::prefix(prefix);
    let understood = format!("delete {}", text::keys(&range));
    let success = vec![Operation::Delete(Delete { range, want_previous: false })];
    let deletion = Txn { compares: Vec::new(), success, failure: Vec::new() };
    let (at, done) = txn::run(&state.service, &context, Linearizable, guard, deletion).await?;
    let [OperationOutcome::Deleted(outcome)] = &done.outcome.operations[..] else {
        return Err(
            Problem::outcome_unknown("the leader returned no outcome of the deletion").into()
        );
    };
    Ok((at, Json(KeysDeleted { deleted: outcome.deleted, revision: done.revision, understood })))
}
