//! The KV service: reads, writes, transactions and compaction.
//!
//! Requests are validated in the order of etcd (`v3rpc/key.go`), so that a request with several
//! errors gets the same one as from etcd.

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse, range_request,
};
use mainstay_kv::{Delete, Put, RangeAnswer, RangeQuery, SortOrder, SortTarget};
use mainstay_service::{Consistency, Priority, RequestContext};
use prost::Message;
use tonic::Status;

use crate::{
    alarm::Write,
    api::{REQUEST_BYTES_MAX, Shared, signed},
    error,
    key_range::key_range,
    pair::{pair, pairs},
    txn,
};

pub(crate) async fn range(
    api: &Shared,
    mut context: RequestContext,
    request: RangeRequest,
) -> Result<RangeResponse, Status> {
    if !request.range_end.is_empty() {
        context.priority = Priority::Scan;
    }
    let consistency = consistency(request.serializable);
    let query = range_query(request)?;
    let read = api.door.range(&context, consistency, &query).await.map_err(error::of_door)?;
    let header = Some(api.header_at(read.revision));
    Ok(RangeResponse { header, ..range_response(read.answer) })
}

pub(crate) async fn put(
    api: &Shared,
    context: RequestContext,
    request: PutRequest,
) -> Result<PutResponse, Status> {
    api.may_write(&context, Write::Grows).await?;
    check_size(&request)?;
    let written = api.door.put(context, put_command(request)?).await.map_err(error::of_door)?;
    let header = Some(api.header_at(written.revision));
    let prev_kv = written.outcome.previous.map(|previous| pair(*previous));
    Ok(PutResponse { header, prev_kv })
}

pub(crate) async fn delete_range(
    api: &Shared,
    context: RequestContext,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    api.may_write(&context, Write::Frees).await?;
    let written =
        api.door.delete(context, delete_command(request)?).await.map_err(error::of_door)?;
    let header = Some(api.header_at(written.revision));
    let deleted = signed(written.outcome.deleted);
    let prev_kvs = pairs(written.outcome.previous);
    Ok(DeleteRangeResponse { header, deleted, prev_kvs })
}

pub(crate) async fn txn(
    api: &Shared,
    context: RequestContext,
    request: TxnRequest,
) -> Result<TxnResponse, Status> {
    if !txn::only_reads(&request) {
        let write = if txn::has_put(&request) { Write::Grows } else { Write::Frees };
        api.may_write(&context, write).await?;
        check_size(&request)?;
    }
    let consistency = consistency(txn::is_serializable(&request));
    let operations_max = api.door.settings().txn_operations_max;
    let txn = txn::read(request, operations_max)?;
    let answer = api.door.txn(context, consistency, txn).await.map_err(error::of_door)?;
    let header = Some(api.header_at(answer.revision));
    Ok(TxnResponse { header, ..txn::write(answer.outcome, answer.revision) })
}

pub(crate) async fn compact(
    api: &Shared,
    context: RequestContext,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let CompactionRequest { revision, .. } = request;
    api.may_write(&context, Write::Frees).await?;
    // A negative revision is refused like revision 0.
    let revision = u64::try_from(revision).unwrap_or_default();
    let written = api.door.compact(context, revision).await.map_err(error::of_door)?;
    let header = Some(api.header_at(written.revision));
    Ok(CompactionResponse { header })
}

/// The consistency of a read with etcd's flag `serializable`.
pub(crate) const fn consistency(serializable: bool) -> Consistency {
    if serializable { Consistency::Stale } else { Consistency::Linearizable }
}

/// Refuses a write over etcd's limit, which applies to the encoded request. Reads are only limited
/// by the size of a message.
fn check_size(request: &impl Message) -> Result<(), Status> {
    if request.encoded_len() > REQUEST_BYTES_MAX { Err(error::request_too_large()) } else { Ok(()) }
}

/// Converts a range request.
///
/// # Errors
/// The key is empty, or the sort order is unknown.
pub(crate) fn range_query(request: RangeRequest) -> Result<RangeQuery, Status> {
    use range_request::{SortOrder as Order, SortTarget as Target};

    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    let order = Order::try_from(request.sort_order);
    let target = Target::try_from(request.sort_target);
    let (Ok(order), Ok(target)) = (order, target) else {
        return Err(error::invalid_sort_option());
    };
    let at_least = |number: i64| u64::try_from(number).unwrap_or_default();
    let mut query = RangeQuery {
        range: key_range(request.key, request.range_end),
        revision: at_least(request.revision),
        limit: at_least(request.limit),
        order: match order {
            Order::None => SortOrder::None,
            Order::Ascend => SortOrder::Ascend,
            Order::Descend => SortOrder::Descend,
        },
        target: match target {
            Target::Key => SortTarget::Key,
            Target::Version => SortTarget::Version,
            Target::Create => SortTarget::CreateRevision,
            Target::Mod => SortTarget::ModRevision,
            Target::Value => SortTarget::Value,
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: at_least(request.min_mod_revision),
        max_mod_revision: at_least(request.max_mod_revision),
        min_create_revision: at_least(request.min_create_revision),
        max_create_revision: at_least(request.max_create_revision),
    };
    if request.max_mod_revision < 0 || request.max_create_revision < 0 {
        // No key has a revision below a negative upper bound.
        query.min_create_revision = u64::MAX;
    }
    Ok(query)
}

/// Converts a put.
///
/// # Errors
/// The key is empty, or the value or lease is both kept and set.
pub(crate) fn put_command(request: PutRequest) -> Result<Put, Status> {
    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(error::value_provided());
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(error::lease_provided());
    }
    Ok(Put {
        // Copied, because the message shares the read buffer of the connection and would keep it
        // alive.
        key: Bytes::copy_from_slice(&request.key),
        value: (!request.ignore_value).then(|| Bytes::copy_from_slice(&request.value)),
        lease: (!request.ignore_lease).then_some(request.lease.cast_unsigned()),
        want_previous: request.prev_kv,
    })
}

/// Converts a delete.
///
/// # Errors
/// The key is empty.
pub(crate) fn delete_command(request: DeleteRangeRequest) -> Result<Delete, Status> {
    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    let range = key_range(request.key, request.range_end);
    Ok(Delete { range, want_previous: request.prev_kv })
}

/// Converts an answer; the header is missing.
pub(crate) fn range_response(answer: RangeAnswer) -> RangeResponse {
    RangeResponse {
        header: None,
        kvs: pairs(answer.pairs),
        more: answer.more,
        count: signed(answer.count),
    }
}
