//! `POST /v1/txn`: transactions as JSON.

use axum::extract::State;
use bytes::Bytes;
use mainstay_admin::Problem;
use mainstay_api::{ErrorCode, TxnForm, TxnResponse, Understood, may_be_plain_text};
use mainstay_kv::{ENVELOPE_BYTES_MAX, KeyRange, Operation, RangeEnd, Txn, text};
use mainstay_service::{
    Access, Consistency, LockGuard, RequestContext, Service, TxnResult,
    request_limits::{ListLimitError, ListLimits},
};
use mainstay_world::decode_text;

use crate::{
    request::{
        Context, Json, Query, StoreResult,
        large_json::{LargeJson, SentJson},
        lock::IfLock,
        named_keys::NamedKeys,
        query::{self, ReadQuery},
    },
    response::ResponseRevision,
    state::SharedState,
};

/// The largest transaction as JSON: the content of a log entry in base64, with room for the rest.
const BODY_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 3 * 4 + 1024 * 1024;

/// `POST /v1/txn`.
pub(super) async fn post(
    State(state): State<SharedState>,
    IfLock(guard): IfLock,
    Context(mut context): Context,
    Query(ReadQuery { consistency }): Query<ReadQuery>,
    body: LargeJson<TxnForm>,
) -> StoreResult<Understood<TxnResponse>> {
    // Every user has this access; the permissions for the keys are checked when they are known.
    state.service.authorize(&context, "txn", Access::Status).await?;
    let limits = (BODY_BYTES_MAX, ListLimits::of_txn(&state.service.settings()));
    let (form, sent) = body.read(&state, &mut context, limits, too_large).await?;
    let txn = check(&state.service, &context, form, sent).await?;
    let (mut deleted, mut written) = (Vec::new(), Vec::new());
    add_changed_keys(&txn, &mut deleted, &mut written);
    let (at, done) =
        run(&state.service, &context, query::consistency(consistency), guard, txn).await?;
    let response = TxnResponse { revision: done.revision, outcome: done.outcome };
    let keys = deleted.iter().map(|range| &range.start).chain(&written).map(|key| &key[..]);
    Ok((at, Json(Understood::new(response, describe_deletions(&deleted), keys))))
}

/// The transaction that `form` describes, unless it has a mistake.
pub(super) async fn check(
    service: &Service,
    context: &RequestContext,
    form: TxnForm,
    sent: SentJson,
) -> Result<Txn, Problem> {
    let txn = Txn::try_from(form)
        .map_err(|malformed| Problem::bad_request(ErrorCode::BadRequest, malformed.to_string()))?;
    // Only these few transactions are parsed a second time; the others free their text here.
    if let Some(sent) = (txn.success.is_empty() || has_doubtful_key(&txn)).then_some(sent) {
        Box::pin(check_as_sent(service, context, sent, !txn.is_read_only())).await?;
    }
    if let Some(key) = txn.changed_twice() {
        return Err(changed_twice(key));
    }
    Ok(txn)
}

/// Whether `txn` names a key that is empty, or that may have been decoded from plain text.
fn has_doubtful_key(txn: &Txn) -> bool {
    let is_doubtful = |KeyRange { start, end }: &KeyRange| {
        start.is_empty()
            || may_be_plain_text(start)
            || matches!(end, RangeEnd::Before(end) if may_be_plain_text(end))
    };
    txn.compares.iter().any(|compare| is_doubtful(&compare.range))
        || txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            Operation::Put(put) => may_be_plain_text(&put.key),
            Operation::Delete(delete) => is_doubtful(&delete.range),
            Operation::Range(query) => is_doubtful(&query.range),
            Operation::Txn(nested) => has_doubtful_key(nested),
        })
}

/// Rejects the mistakes that show only in the text of a transaction.
async fn check_as_sent(
    service: &Service,
    context: &RequestContext,
    sent: SentJson,
    is_write: bool,
) -> Result<(), Problem> {
    let text = decode_text(&sent.body).unwrap_or_default();
    if text.is_empty() {
        let detail = r#"the body is empty, and nothing was done; send the transaction as JSON, as in -d '{"success": [OPERATION]}'"#;
        return Err(Problem::bad_request(ErrorCode::MalformedJson, detail));
    }
    let mut keys = NamedKeys::default();
    keys.add_body(text.as_bytes());
    if is_write && !sent.is_forced {
        keys.check_not_empty()?;
    }
    keys.check_is_base64(service, context, is_write).await
}

/// Runs a transaction, if there is no `guard` or that holds its lock.
pub(super) async fn run(
    service: &Service,
    context: &RequestContext,
    consistency: Consistency,
    guard: Option<Box<LockGuard>>,
    txn: Txn,
) -> Result<(ResponseRevision, TxnResult), Problem> {
    let done = match guard {
        None => service.txn(context, consistency, txn).await?,
        Some(guard) => service.guarded_txn(context, consistency, &guard, txn).await?,
    };
    let at = ResponseRevision {
        repeated: done.repeated,
        ..ResponseRevision::new(done.revision, done.freshness)
    };
    Ok((at, done))
}

/// Adds the ranges that either branch of `txn` deletes, and the keys that it writes.
fn add_changed_keys(txn: &Txn, deleted: &mut Vec<KeyRange>, written: &mut Vec<Bytes>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Delete(delete) => deleted.push(delete.range.clone()),
            Operation::Put(put) => written.push(put.key.clone()),
            Operation::Txn(nested) => add_changed_keys(nested, deleted, written),
            Operation::Range(_) => {}
        }
    }
}

fn describe_deletions(ranges: &[KeyRange]) -> Option<String> {
    let named = text::list(ranges.iter().map(text::keys));
    (!ranges.is_empty()).then(|| format!("delete {named}"))
}

pub(super) fn too_large(excess: ListLimitError) -> Problem {
    let too_many = |what: String| {
        let detail = format!("the transaction has {what}; nothing was done: split it");
        Problem::bad_request(ErrorCode::TooManyOperations, detail)
    };
    match excess {
        ListLimitError::Items(limit) => {
            too_many(format!("more than the {limit} operations of the setting txn_operations_max"))
        }
        ListLimitError::Total(limit) => too_many(format!(
            "more than {limit} compares and operations on all levels together, the most that the \
             setting txn_operations_max allows"
        )),
        ListLimitError::Depth => {
            Problem::bad_request(ErrorCode::TooDeep, format!("{excess}; nothing was done"))
        }
        ListLimitError::Text(limit) => Problem::too_large("a key or value in base64", limit),
    }
}

/// Checked here although `apply` also does it, because its refusal does not name the key.
fn changed_twice(key: &[u8]) -> Problem {
    const SHOWN_BYTES: usize = 100;
    let (shown, rest) = key.split_at(key.len().min(SHOWN_BYTES));
    let more = if rest.is_empty() { "" } else { " and so on" };
    let detail = format!(
        "the transaction changes the key {:?}{more} twice; nothing was done",
        String::from_utf8_lossy(shown)
    );
    Problem::bad_request(ErrorCode::DuplicateKey, detail)
}
