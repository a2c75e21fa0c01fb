//! One operation of a batch: its checks, its request context, and its way to the service.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mainstay_admin::Problem;
use mainstay_api::{
    BatchDelete, BatchDeleted, BatchFound, BatchGet, BatchKeepAlive, BatchOperation, BatchPut,
    BatchResult, BatchWritten, ErrorCode, IDEMPOTENCY_KEY_BYTES_MAX, LeaseGranted, SentKey,
    TookEffect, TxnForm,
};
use mainstay_kv::{Origin, Settings};
use mainstay_service::{
    Consistency, Freshness, LockGuard, Priority, RequestContext, Service,
    request_limits::{JsonLimitScanner, ListLimits},
};
use mainstay_world::{BoxFuture, Instant, planted, whole_ms};

use crate::{
    key_writes::{self, Conditions, WritePrecondition},
    request::{
        RequestInfo,
        context::{TIMEOUT_MAX_MS, numbered},
        json,
        large_json::SentJson,
        lock,
        named_keys::NamedKeys,
        query,
    },
    routes::store::txn,
    state::SharedState,
};

/// Other tasks get a turn after this many bytes of transactions are parsed.
const PARSED_BYTES_MAX: usize = 256 * 1024;

/// An operation that is ready to run, or the reason why it fails alone.
pub(super) struct Prepared(Result<(RequestContext, Action), Problem>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Put,
    Delete,
    Txn,
    KeepAlive,
}

enum Action {
    Get { key: SentKey, revision: u64, consistency: Consistency, value_bytes_max: Option<usize> },
    Put { key: SentKey, value: Bytes, lease: u64, conditions: Option<Conditions> },
    Delete { key: SentKey, conditions: Option<Conditions> },
    Txn { txn: Box<SentTxn>, consistency: Consistency, guard: Option<Box<LockGuard>> },
    KeepAlive { id: u64 },
}

/// A transaction, and the text that it was read from.
type SentTxn = (TxnForm, SentJson);

/// Checks all operations, before any of them runs.
///
/// # Errors
/// The JSON of a transaction is malformed, which rejects the whole batch like other malformed JSON.
pub(super) async fn prepare_all(
    operations: Vec<BatchOperation>,
    state: &SharedState,
    context: &RequestContext,
    arrival: &RequestInfo,
    is_forced: bool,
) -> Result<Vec<Prepared>, Problem> {
    let (settings, lowest_numbers) = (state.service.settings(), lowest_numbers(&operations));
    let (mut prepared, mut parsed_bytes) = (Vec::with_capacity(operations.len()), 0);
    for (index, mut operation) in operations.into_iter().enumerate() {
        let mut txn = None;
        if let Some(text) = operation.txn.take() {
            let body = Bytes::from(String::from(Box::<str>::from(text)));
            parsed_bytes += body.len();
            if parsed_bytes > PARSED_BYTES_MAX {
                parsed_bytes = 0;
                tokio::task::yield_now().await;
            }
            if let Err(excess) = JsonLimitScanner::new(ListLimits::of_txn(&settings)).push(&body) {
                prepared.push(Prepared(Err(txn::too_large(excess))));
                continue;
            }
            let form = json::parse(&body).map_err(|problem| {
                let detail = format!("in the txn of operations[{index}], {}", problem.detail());
                problem.of_all_steps(TookEffect::No, detail)
            })?;
            txn = Some(Box::new((form, SentJson { body, is_forced })));
        }
        prepared.push(Prepared(try_prepare(
            operation,
            txn,
            &settings,
            &lowest_numbers,
            (context, arrival.started),
        )));
        planted!(state.service.buggify(), BatchForgetsOrigin, {
            if let Some(Prepared(Ok((context, _action)))) = prepared.last_mut() {
                context.origin = Origin::Unnumbered;
            }
        });
    }
    Ok(prepared)
}

/// The lowest number of each session that leaves out what it still awaits. The default of a single
/// request, its own number, would make a write discard the results of the others in its batch.
fn lowest_numbers(operations: &[BatchOperation]) -> BTreeMap<u64, u64> {
    let mut lowest = BTreeMap::new();
    if operations.iter().any(|it| it.session.is_some() && it.session_lowest_awaited.is_none()) {
        for (session, number) in
            operations.iter().filter_map(|it| it.session.zip(it.session_number))
        {
            let lowest = lowest.entry(session).or_insert(number);
            *lowest = number.min(*lowest);
        }
    }
    lowest
}

fn try_prepare(
    mut operation: BatchOperation,
    txn: Option<Box<SentTxn>>,
    settings: &Settings,
    lowest_numbers: &BTreeMap<u64, u64>,
    (of_batch, started): (&RequestContext, Instant),
) -> Result<(RequestContext, Action), Problem> {
    let origin = origin(&mut operation, lowest_numbers)?;
    let deadline = match operation.timeout_ms {
        None => of_batch.deadline,
        Some(ms @ 1..=TIMEOUT_MAX_MS) => of_batch.deadline.min(started + Duration::from_millis(ms)),
        Some(_other) => return Err(invalid("\"timeout_ms\" is 1 to 60000 milliseconds")),
    };
    let action = Action::new(operation, txn, settings)?;
    let priority = match action {
        Action::Get { .. } => Priority::Read,
        Action::Put { .. } | Action::Delete { .. } | Action::Txn { .. } => Priority::Write,
        Action::KeepAlive { .. } => Priority::Urgent,
    };
    Ok((RequestContext { origin, deadline, priority, ..of_batch.clone() }, action))
}

fn origin(
    operation: &mut BatchOperation,
    lowest_numbers: &BTreeMap<u64, u64>,
) -> Result<Origin, Problem> {
    let BatchOperation { session, session_number, session_lowest_awaited: lowest, .. } = *operation;
    match (session, session_number, operation.idempotency_key.take()) {
        (None, None, None) if lowest.is_none() => Ok(Origin::Unnumbered),
        (None, None, Some(key)) if lowest.is_none() => match key.len() {
            1..=IDEMPOTENCY_KEY_BYTES_MAX => Ok(Origin::Key(key.into())),
            _ => Err(invalid("\"idempotency_key\" has 1 to 64 bytes")),
        },
        (Some(session), Some(number), None) => {
            let lowest = lowest.or_else(|| lowest_numbers.get(&session).copied());
            numbered(session, number, lowest.unwrap_or(number))
        }
        _ => {
            Err(invalid("give either \"idempotency_key\", or \"session\" with \"session_number\""))
        }
    }
}

impl Action {
    fn new(
        operation: BatchOperation,
        txn: Option<Box<SentTxn>>,
        settings: &Settings,
    ) -> Result<Self, Problem> {
        let BatchOperation { get, put, delete, keep_alive, consistency, if_lock, .. } = operation;
        if consistency.is_some() && get.is_none() && txn.is_none() {
            return Err(invalid("\"consistency\" is for a get or a txn"));
        }
        if if_lock.is_some() && (get.is_some() || keep_alive.is_some()) {
            return Err(invalid("\"if_lock\" is for a put, a delete or a txn"));
        }
        let consistency = query::consistency(consistency.unwrap_or_default());
        let malformed =
            || invalid("\"if_lock\" is \"NAME; token=TOKEN\", with the name as in a path");
        let guard = if_lock
            .map(|text| lock::parse(&text).map(Box::new).ok_or_else(malformed))
            .transpose()?;
        Ok(match (get, put, delete, txn, keep_alive) {
            (Some(get), None, None, None, None) => {
                let BatchGet { key, key_text, revision, value_bytes_max } = *get;
                let (key, revision) = (one_of("key", key, key_text)?, revision.unwrap_or_default());
                Self::Get { key, revision, consistency, value_bytes_max }
            }
            (None, Some(put), None, None, None) => Self::put(*put, guard, settings)?,
            (None, None, Some(delete), None, None) => {
                let BatchDelete { key, key_text, if_mod_revision } = *delete;
                let conditions =
                    Conditions::new(if_mod_revision.map(WritePrecondition::ModRevision), guard);
                Self::Delete { key: one_of("key", key, key_text)?, conditions }
            }
            (None, None, None, Some(txn), None) => Self::Txn { txn, consistency, guard },
            (None, None, None, None, Some(BatchKeepAlive { id })) => Self::KeepAlive { id },
            _ => {
                return Err(invalid(
                    "it needs exactly one of get, put, delete, txn and keep_alive",
                ));
            }
        })
    }

    fn put(
        put: BatchPut,
        guard: Option<Box<LockGuard>>,
        settings: &Settings,
    ) -> Result<Self, Problem> {
        let BatchPut { key, key_text, value, value_text, lease, if_mod_revision, if_absent } = put;
        let (key, value) = (one_of("key", key, key_text)?, one_of("value", value, value_text)?);
        let limit = usize::try_from(settings.value_bytes_max).unwrap_or(usize::MAX);
        if value.len() > limit {
            return Err(Problem::too_large("the value", limit).of_setting("value_bytes_max"));
        }
        let condition = match (if_mod_revision, if_absent) {
            (Some(_), true) => {
                return Err(invalid("\"if_mod_revision\" and \"if_absent\" exclude each other"));
            }
            (None, true) => Some(WritePrecondition::Absent),
            (revision, false) => revision.map(WritePrecondition::ModRevision),
        };
        Ok(Self::Put { key, value, lease, conditions: Conditions::new(condition, guard) })
    }
}

/// The field `name`, which is given either in base64 or as plain text.
fn one_of<T: From<Bytes>>(
    name: &str,
    base64: Option<T>,
    text: Option<String>,
) -> Result<T, Problem> {
    match (base64, text) {
        (Some(bytes), None) => Ok(bytes),
        (None, Some(text)) => Ok(Bytes::from(text).into()),
        _ => Err(invalid(&format!("it needs either \"{name}_text\", or \"{name}\" in base64"))),
    }
}

fn invalid(why: &str) -> Problem {
    Problem::bad_request(
        ErrorCode::BadRequest,
        format!("the operation is invalid, and was not run: {why}"),
    )
}

type Running<'a> = BoxFuture<'a, Result<BatchResult, Problem>>;

impl Prepared {
    /// `None` if it is invalid.
    pub(super) fn kind(&self) -> Option<Kind> {
        Some(match self.0.as_ref().ok()?.1 {
            Action::Get { .. } => Kind::Get,
            Action::Put { .. } => Kind::Put,
            Action::Delete { .. } => Kind::Delete,
            Action::Txn { .. } => Kind::Txn,
            Action::KeepAlive { .. } => Kind::KeepAlive,
        })
    }

    /// Runs it; the result has no index yet.
    pub(super) fn run(self, service: &Service) -> Running<'_> {
        match self.0 {
            Ok((context, action)) => action.run(service, context),
            Err(problem) => Box::pin(std::future::ready(Err(problem))),
        }
    }
}

impl Action {
    /// Each kind has a future of its own, so that a get takes no room for a transaction.
    fn run(self, service: &Service, context: RequestContext) -> Running<'_> {
        match self {
            Self::Get { key, revision, consistency, value_bytes_max } => Box::pin(async move {
                let key = unambiguous(service, &context, key, revision).await?;
                let read = service.get(&context, consistency, key, revision).await?;
                let mut pair = read.value;
                let large = pair
                    .as_mut()
                    .filter(|it| value_bytes_max.is_some_and(|max| it.value.len() > max));
                let value_omitted = large.map(|it| it.value = Bytes::new()).is_some();
                let get = Some(BatchFound { pair, value_omitted });
                Ok(BatchResult { get, ..done(read.revision, read.freshness, false) })
            }),
            Self::Put { key, value, lease, conditions } => Box::pin(async move {
                let key = unambiguous(service, &context, key, 0).await?;
                let (written, repeated) =
                    key_writes::put(service, &context, (key, value), lease, conditions).await?;
                let put = Some(BatchWritten { created: written.created });
                Ok(BatchResult { put, ..done(written.revision, Freshness::Linearizable, repeated) })
            }),
            Self::Delete { key, conditions } => Box::pin(async move {
                let key = unambiguous(service, &context, key, 0).await?;
                let (deleted, repeated) =
                    key_writes::delete(service, &context, key, conditions).await?;
                let delete = Some(BatchDeleted { deleted: deleted.deleted });
                Ok(BatchResult {
                    delete,
                    ..done(deleted.revision, Freshness::Linearizable, repeated)
                })
            }),
            Self::Txn { txn, consistency, guard } => Box::pin(async move {
                let (form, sent) = *txn;
                let txn = txn::check(service, &context, form, sent).await?;
                let (at, ran) = txn::run(service, &context, consistency, guard, txn).await?;
                Ok(BatchResult {
                    txn: Some(ran.outcome),
                    ..done(at.revision, at.freshness, at.repeated)
                })
            }),
            Self::KeepAlive { id } => Box::pin(async move {
                let written = service.lease_keep_alive(context, id).await?;
                let keep_alive = Some(LeaseGranted { id, ttl_ms: written.outcome });
                Ok(BatchResult {
                    keep_alive,
                    ..done(written.revision, Freshness::Linearizable, false)
                })
            }),
        }
    }
}

/// The bytes of `key`, unless it is evidently plain text in the field for base64.
async fn unambiguous(
    service: &Service,
    context: &RequestContext,
    key: SentKey,
    revision: u64,
) -> Result<Bytes, Problem> {
    if let Some(sent) = &key.doubtful_text {
        let is_write = context.priority == Priority::Write;
        Box::pin(NamedKeys::of_key(sent, revision).check_is_base64(service, context, is_write))
            .await?;
    }
    Ok(key.bytes)
}

/// What all successful results have.
fn done(revision: u64, freshness: Freshness, repeated: bool) -> BatchResult {
    let staleness_ms = match freshness {
        Freshness::Linearizable => None,
        Freshness::Stale(behind) => behind.map(whole_ms),
        Freshness::Degraded(behind) => Some(whole_ms(behind)),
    };
    let stale = freshness != Freshness::Linearizable;
    BatchResult {
        revision: Some(revision),
        repeated,
        stale,
        staleness_ms,
        ..BatchResult::default()
    }
}

pub(super) fn failed(problem: Problem) -> BatchResult {
    let details = problem.into_details();
    BatchResult {
        error: Some(Box::new(details.document)),
        repeated: details.repeated,
        ..BatchResult::default()
    }
}
