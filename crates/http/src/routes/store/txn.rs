//! `POST /v1/txn`: transactions as JSON.

use mainstay_api::{TxnAnswer, TxnForm};
use mainstay_kv::{ENVELOPE_BYTES_MAX, Txn};
use mainstay_service::{
    Access,
    request_limits::{Excess, ListLimits},
};

use crate::{
    answer, context,
    fast_path::consistency,
    front::SharedFront,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
};

/// The largest transaction as JSON: the content of a log entry in base64, with room for the rest.
const BODY_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 3 * 4 + 1024 * 1024;

/// `POST /v1/txn`.
pub(crate) async fn post(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    let consistency = consistency(&Query::parse(head.uri.query(), &["consistency"])?)?;
    // Every user has this access; the permissions for the keys are checked when they are known.
    front.require(&context, "txn", Access::Status).await?;
    let limits = (BODY_BYTES_MAX, ListLimits::of_txn(&front.door.settings()));
    let body = front.read_json(body, limits, too_large).await?;
    let txn = Txn::try_from(json::parse::<TxnForm>(&body)?)
        .map_err(|malformed| Problem::bad_request("bad_request", malformed.to_string()))?;
    if let Some(key) = txn.changed_twice() {
        return Err(changed_twice(key));
    }
    // Frees the memory of the JSON while the transaction waits.
    drop(body);
    let done = front.door.txn(&context, consistency, txn).await?;
    let headers = front.stamp.read(done.revision, done.freshness);
    let answer = TxnAnswer { revision: done.revision, outcome: done.outcome };
    Ok(answer::repeated(answer::json(headers, &answer), done.repeated))
}

fn too_large(excess: Excess) -> Problem {
    let too_many = |what: String| {
        let detail = format!("the transaction has {what}; nothing was done: split it");
        Problem::bad_request("too_many_operations", detail)
    };
    match excess {
        Excess::Items(limit) => {
            too_many(format!("more than the {limit} operations of the setting txn_operations_max"))
        }
        Excess::Total(limit) => too_many(format!(
            "more than {limit} compares and operations on all levels together, the most that the \
             setting txn_operations_max allows"
        )),
        Excess::Depth => Problem::bad_request("too_deep", format!("{excess}; nothing was done")),
        Excess::Text(limit) => Problem::too_large("a key or value in base64", limit),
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
    Problem::bad_request("duplicate_key", detail)
}
