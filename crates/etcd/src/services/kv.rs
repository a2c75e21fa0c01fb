//! The KV service: reads, writes, transactions and compaction.
//!
//! Requests are validated in the order of etcd (`v3rpc/key.go`), so that a request with several
//! errors gets the same one as from etcd.

pub(crate) mod range_stream;

use mainstay_etcd_protocol::{
    convert::signed,
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
        PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
    },
};
use mainstay_kv::{Delete, Operation, OperationOutcome, RangeEnd, RangeQuery, Refusal, Txn};
use mainstay_service::{
    ChunkedTxnResult, Consistency, Priority, RequestContext, ServiceError, may_need_parts,
};
use prost::Message;
use tonic::Status;

use crate::{
    alarms::StoreSizeEffect,
    convert::{delete_command, pair, pairs, put_command, range_query, range_response, txn},
    error,
    grpc::{
        frames::framed,
        large_response::{LazilyEncodedResponse, UnaryResponse, pair_size},
        limits::request_bytes_max,
    },
    state::ApiState,
};

pub(crate) async fn range(
    api: &ApiState,
    context: &RequestContext,
    request: RangeRequest,
) -> Result<UnaryResponse, Status> {
    let scan = (!request.range_end.is_empty()).then(|| context.with_priority(Priority::Scan));
    let context = scan.as_deref().unwrap_or(context);
    let consistency = consistency(request.serializable);
    let query = range_query(request)?;
    if query.range.end != RangeEnd::Single {
        // Boxed to keep the future for a single key small.
        return Box::pin(range_in_parts(api, context, consistency, &query)).await;
    }
    let read =
        api.service.range(context, consistency, &query).await.map_err(error::from_service)?;
    let header = Some(api.header_at(read.revision));
    whole(&RangeResponse { header, ..range_response(read.value) })
}

async fn range_in_parts(
    api: &ApiState,
    context: &RequestContext,
    consistency: Consistency,
    query: &RangeQuery,
) -> Result<UnaryResponse, Status> {
    let read = api.service.range_in_parts(context, consistency, query, pair_size).await;
    let read = read.map_err(error::from_service)?;
    LazilyEncodedResponse::range(Some(api.header_at(read.revision)), read.value).framed().await
}

pub(crate) async fn put(
    api: &ApiState,
    context: &RequestContext,
    request: PutRequest,
) -> Result<PutResponse, Status> {
    api.may_write(context, StoreSizeEffect::Grows).await?;
    check_size(api, &request)?;
    let written =
        api.service.put(context, put_command(request)?).await.map_err(error::from_service)?;
    let header = Some(api.header_at(written.revision));
    let prev_kv = written.outcome.previous.map(|previous| pair(*previous));
    Ok(PutResponse { header, prev_kv })
}

pub(crate) async fn delete_range(
    api: &ApiState,
    context: &RequestContext,
    request: DeleteRangeRequest,
) -> Result<UnaryResponse, Status> {
    api.may_write(context, StoreSizeEffect::Frees).await?;
    let delete = delete_command(request)?;
    let with_previous = delete.want_previous.then(|| delete.clone());
    let written = match (api.service.delete(context, delete).await, with_previous) {
        (Err(ServiceError::Refused(Refusal::AnswerTooLarge { .. })), Some(delete)) => {
            return Box::pin(delete_in_parts(api, context, delete)).await;
        }
        (written, _delete) => written.map_err(error::from_service)?,
    };
    let header = Some(api.header_at(written.revision));
    let deleted = signed(written.outcome.deleted);
    let prev_kvs = pairs(written.outcome.previous);
    whole(&DeleteRangeResponse { header, deleted, prev_kvs })
}

async fn delete_in_parts(
    api: &ApiState,
    context: &RequestContext,
    delete: Delete,
) -> Result<UnaryResponse, Status> {
    let success = vec![Operation::Delete(delete)];
    let txn = Txn { compares: Vec::new(), success, failure: Vec::new() };
    let done = api.service.txn_in_parts(context, Consistency::Linearizable, txn, pair_size).await;
    let ChunkedTxnResult { mut result, mut parts } = done.map_err(error::from_service)?;
    let Some(OperationOutcome::Deleted(outcome)) = result.outcome.operations.pop() else {
        return Err(Status::internal(
            "etcdserver: the delete was applied, but its outcome is missing",
        ));
    };
    let response = DeleteRangeResponse {
        header: Some(api.header_at(result.revision)),
        deleted: signed(outcome.deleted),
        prev_kvs: pairs(outcome.previous),
    };
    LazilyEncodedResponse::delete(&response, parts.pop().flatten()).framed().await
}

pub(crate) async fn txn(
    api: &ApiState,
    context: &RequestContext,
    request: TxnRequest,
) -> Result<UnaryResponse, Status> {
    if !txn::only_reads(&request) {
        let write =
            if txn::has_put(&request) { StoreSizeEffect::Grows } else { StoreSizeEffect::Frees };
        api.may_write(context, write).await?;
        check_size(api, &request)?;
    }
    let consistency = consistency(txn::is_serializable(&request));
    let operations_max = api.service.settings().txn_operations_max;
    let txn = txn::read(request, operations_max)?;
    if may_need_parts(&txn) {
        return Box::pin(txn_in_parts(api, context, consistency, txn)).await;
    }
    let result = api.service.txn(context, consistency, txn).await.map_err(error::from_service)?;
    let header = Some(api.header_at(result.revision));
    whole(&TxnResponse { header, ..txn::write(result.outcome, result.revision) })
}

async fn txn_in_parts(
    api: &ApiState,
    context: &RequestContext,
    consistency: Consistency,
    txn: Txn,
) -> Result<UnaryResponse, Status> {
    let done = api.service.txn_in_parts(context, consistency, txn, pair_size).await;
    let ChunkedTxnResult { result, parts } = done.map_err(error::from_service)?;
    let header = Some(api.header_at(result.revision));
    let response = TxnResponse { header, ..txn::write(result.outcome, result.revision) };
    if parts.is_empty() {
        return whole(&response);
    }
    LazilyEncodedResponse::txn(response, &mut parts.into_iter()).framed().await
}

fn whole(response: &impl Message) -> Result<UnaryResponse, Status> {
    framed(response).map(UnaryResponse::Whole)
}

pub(crate) async fn compact(
    api: &ApiState,
    context: &RequestContext,
    CompactionRequest { revision, .. }: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    api.may_write(context, StoreSizeEffect::Frees).await?;
    // A negative revision is refused like revision 0.
    let revision = u64::try_from(revision).unwrap_or_default();
    let written = api.service.compact(context, revision).await.map_err(error::from_service)?;
    let header = Some(api.header_at(written.revision));
    Ok(CompactionResponse { header })
}

/// The consistency of a read with etcd's flag `serializable`.
pub(crate) const fn consistency(serializable: bool) -> Consistency {
    if serializable { Consistency::Stale } else { Consistency::Linearizable }
}

/// Refuses a write over etcd's limit, which applies to the encoded request. Reads are only limited
/// by the size of a message.
fn check_size(api: &ApiState, request: &impl Message) -> Result<(), Status> {
    let limit = request_bytes_max(&api.service.settings()).min(api.request_bytes_max);
    if request.encoded_len() > limit { Err(error::request_too_large()) } else { Ok(()) }
}
