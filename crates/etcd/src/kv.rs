//! The KV service: reads, writes, transactions and compaction.
//!
//! Requests are validated in the order of etcd (`v3rpc/key.go`), so that a request with several
//! errors gets the same one as from etcd.

use mainstay_etcd_protocol::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use mainstay_service::{Consistency, Priority, RequestContext};
use prost::Message;
use tonic::Status;

use crate::{
    alarm::Write,
    error,
    operations::{delete_command, put_command, range_query, range_response},
    pair::{pair, pairs},
    shared::{REQUEST_BYTES_MAX, Shared, signed},
    txn,
};

pub(crate) async fn range(
    api: &Shared,
    context: &RequestContext,
    request: RangeRequest,
) -> Result<RangeResponse, Status> {
    let scan = (!request.range_end.is_empty()).then(|| context.with_priority(Priority::Scan));
    let context = scan.as_deref().unwrap_or(context);
    let consistency = consistency(request.serializable);
    let query = range_query(request)?;
    let read = api.door.range(context, consistency, &query).await.map_err(error::of_door)?;
    let header = Some(api.header_at(read.revision));
    Ok(RangeResponse { header, ..range_response(read.answer) })
}

pub(crate) async fn put(
    api: &Shared,
    context: &RequestContext,
    request: PutRequest,
) -> Result<PutResponse, Status> {
    api.may_write(context, Write::Grows).await?;
    check_size(&request)?;
    let written = api.door.put(context, put_command(request)?).await.map_err(error::of_door)?;
    let header = Some(api.header_at(written.revision));
    let prev_kv = written.outcome.previous.map(|previous| pair(*previous));
    Ok(PutResponse { header, prev_kv })
}

pub(crate) async fn delete_range(
    api: &Shared,
    context: &RequestContext,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    api.may_write(context, Write::Frees).await?;
    let written =
        api.door.delete(context, delete_command(request)?).await.map_err(error::of_door)?;
    let header = Some(api.header_at(written.revision));
    let deleted = signed(written.outcome.deleted);
    let prev_kvs = pairs(written.outcome.previous);
    Ok(DeleteRangeResponse { header, deleted, prev_kvs })
}

pub(crate) async fn txn(
    api: &Shared,
    context: &RequestContext,
    request: TxnRequest,
) -> Result<TxnResponse, Status> {
    if !txn::only_reads(&request) {
        let write = if txn::has_put(&request) { Write::Grows } else { Write::Frees };
        api.may_write(context, write).await?;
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
    context: &RequestContext,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let CompactionRequest { revision, .. } = request;
    api.may_write(context, Write::Frees).await?;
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
