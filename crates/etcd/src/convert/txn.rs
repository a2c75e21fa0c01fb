//! Conversion of transactions.
//!
//! As in etcd, the header of a nested response has only a revision: for a write that of the
//! transaction, for a read the one that it reads.

use mainstay_etcd_protocol::{
    convert::{key_range, signed},
    etcdserverpb::{
        self as proto, DeleteRangeResponse, PutResponse, RangeResponse, RequestOp, ResponseHeader,
        ResponseOp, TxnRequest, TxnResponse,
        compare::{self, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
};
use mainstay_kv::{Compare, Operand, Operation, OperationOutcome, Relation, Txn, TxnOutcome};
use mainstay_service::has_written;
use tonic::Status;

use crate::{
    convert::{delete_command, pair, pairs, put_command, range_query, range_response},
    error,
};

/// Converts a transaction with at most `operations_max` operations.
///
/// # Errors
/// The errors of etcd's validation.
pub(crate) fn read(request: TxnRequest, operations_max: u64) -> Result<Txn, Status> {
    let lists = [request.compare.len(), request.success.len(), request.failure.len()];
    let longest = lists.into_iter().max().unwrap_or_default() as u64;
    // As in etcd, the limit includes nested transactions.
    let left = operations_max.checked_sub(longest).ok_or_else(error::too_many_operations)?;
    let operations = |operations: Vec<RequestOp>| -> Result<Vec<Operation>, Status> {
        operations.into_iter().map(|operation| read_operation(operation, left)).collect()
    };
    Ok(Txn {
        compares: request.compare.into_iter().map(read_compare).collect::<Result<_, _>>()?,
        success: operations(request.success)?,
        failure: operations(request.failure)?,
    })
}

fn read_operation(operation: RequestOp, operations_max: u64) -> Result<Operation, Status> {
    match operation.request {
        Some(Request::RequestRange(request)) => Ok(Operation::Range(range_query(request)?)),
        Some(Request::RequestPut(request)) => Ok(Operation::Put(put_command(request)?)),
        Some(Request::RequestDeleteRange(request)) => {
            Ok(Operation::Delete(delete_command(request)?))
        }
        Some(Request::RequestTxn(request)) => Ok(Operation::Txn(read(request, operations_max)?)),
        None => Err(error::key_not_found()),
    }
}

fn read_compare(request: proto::Compare) -> Result<Compare, Status> {
    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    let relation = match compare::CompareResult::try_from(request.result) {
        Ok(compare::CompareResult::Equal) => Relation::Equal,
        Ok(compare::CompareResult::Greater) => Relation::Greater,
        Ok(compare::CompareResult::Less) => Relation::Less,
        Ok(compare::CompareResult::NotEqual) => Relation::NotEqual,
        Err(_unknown) => return Err(unknown_compare("result", request.result)),
    };
    let Ok(target) = CompareTarget::try_from(request.target) else {
        return Err(unknown_compare("target", request.target));
    };
    // A missing operand, or one of another kind than the target, counts as zero or empty.
    let operand = match (target, request.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(it))) => Operand::Version(it),
        (CompareTarget::Version, _) => Operand::Version(0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(it))) => {
            Operand::CreateRevision(it)
        }
        (CompareTarget::Create, _) => Operand::CreateRevision(0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(it))) => Operand::ModRevision(it),
        (CompareTarget::Mod, _) => Operand::ModRevision(0),
        (CompareTarget::Value, Some(TargetUnion::Value(it))) => Operand::Value(it),
        (CompareTarget::Value, _) => Operand::Value(bytes::Bytes::new()),
        (CompareTarget::Lease, Some(TargetUnion::Lease(it))) => Operand::Lease(it),
        (CompareTarget::Lease, _) => Operand::Lease(0),
    };
    Ok(Compare { range: key_range(request.key, request.range_end), relation, operand })
}

fn unknown_compare(what: &str, number: i32) -> Status {
    Status::invalid_argument(format!("etcdserver: there is no {what} {number} of a compare"))
}

/// Whether a transaction only reads. As in etcd, a nested transaction counts as a write.
pub(crate) fn only_reads(request: &TxnRequest) -> bool {
    all_read(request, |_range| true)
}

/// Whether a transaction only has serializable reads.
pub(crate) fn is_serializable(request: &TxnRequest) -> bool {
    all_read(request, |range| range.serializable)
}

/// Whether one of the branches has a put.
pub(crate) fn has_put(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|operation| match &operation.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => has_put(nested),
        _ => false,
    })
}

fn all_read(request: &TxnRequest, wanted: impl Fn(&proto::RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => wanted(range),
        _ => false,
    })
}

/// Converts the outcome of a transaction with the store at `revision`; the header is missing.
pub(crate) fn write(outcome: TxnOutcome, revision: u64) -> TxnResponse {
    let mut revisions =
        NestedTxnRevisions { after: revision, written: false, writes: has_written(&outcome) };
    revisions.response(outcome)
}

/// The revisions in the headers of nested responses.
struct NestedTxnRevisions {
    /// The store's revision after the transaction.
    after: u64,
    /// Whether the transaction changed the store.
    writes: bool,
    /// Whether an operation up to this one changed it.
    written: bool,
}

impl NestedTxnRevisions {
    fn header(&self) -> Option<ResponseHeader> {
        let before = self.writes && !self.written;
        let revision = signed(self.after - u64::from(before));
        Some(ResponseHeader { revision, ..ResponseHeader::default() })
    }

    fn response(&mut self, outcome: TxnOutcome) -> TxnResponse {
        let succeeded = outcome.succeeded;
        let responses =
            outcome.operations.into_iter().map(|operation| self.operation(operation)).collect();
        TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses }
    }

    fn operation(&mut self, outcome: OperationOutcome) -> ResponseOp {
        let response = match outcome {
            OperationOutcome::Range(result) => {
                let header = self.header();
                Response::ResponseRange(RangeResponse { header, ..range_response(result) })
            }
            OperationOutcome::Put(outcome) => {
                self.written = true;
                let header = self.header();
                let prev_kv = outcome.previous.map(|previous| pair(*previous));
                Response::ResponsePut(PutResponse { header, prev_kv })
            }
            OperationOutcome::Deleted(outcome) => {
                self.written |= outcome.deleted > 0;
                Response::ResponseDeleteRange(DeleteRangeResponse {
                    header: self.header(),
                    deleted: signed(outcome.deleted),
                    prev_kvs: pairs(outcome.previous),
                })
            }
            OperationOutcome::Txn(nested) => Response::ResponseTxn(self.response(nested)),
        };
        ResponseOp { response: Some(response) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_kv::{DeleteOutcome, PutOutcome, RangeOutcome};

    fn put_outcome() -> OperationOutcome {
        OperationOutcome::Put(PutOutcome { created: true, previous: None })
    }

    fn deleted(deleted: u64) -> OperationOutcome {
        OperationOutcome::Deleted(DeleteOutcome { deleted, previous: Vec::new() })
    }

    fn revisions(response: &TxnResponse) -> Vec<i64> {
        let mut all = Vec::new();
        for operation in &response.responses {
            let header = match operation.response.as_ref().expect("has a kind") {
                Response::ResponseRange(range) => &range.header,
                Response::ResponsePut(put) => &put.header,
                Response::ResponseDeleteRange(delete) => &delete.header,
                Response::ResponseTxn(nested) => {
                    all.extend(revisions(nested));
                    &nested.header
                }
            };
            let header = header.as_ref().expect("has a header");
            assert_eq!((header.cluster_id, header.member_id, header.raft_term), (0, 0, 0));
            all.push(header.revision);
        }
        all
    }

    #[test]
    fn a_read_before_the_first_write_of_a_transaction_carries_the_revision_before_it() {
        let range = || OperationOutcome::Range(RangeOutcome::default());
        let nested = TxnOutcome { succeeded: true, operations: vec![range()] };
        let operations = vec![
            range(),
            deleted(0),
            put_outcome(),
            range(),
            deleted(0),
            OperationOutcome::Txn(nested),
        ];
        let response = write(TxnOutcome { succeeded: true, operations }, 10);
        assert_eq!(revisions(&response), [9, 9, 10, 10, 10, 10, 0]);
        let reads = TxnOutcome { succeeded: false, operations: vec![range(), deleted(0)] };
        assert_eq!(revisions(&write(reads, 10)), [10, 10]);
    }

    #[test]
    fn a_nested_transaction_gets_the_operations_that_its_parent_leaves() {
        let put = |key: &'static [u8]| RequestOp {
            request: Some(Request::RequestPut(proto::PutRequest {
                key: bytes::Bytes::from_static(key),
                ..proto::PutRequest::default()
            })),
        };
        let nested = TxnRequest { success: vec![put(b"a"), put(b"b")], ..TxnRequest::default() };
        let nest = || RequestOp { request: Some(Request::RequestTxn(nested.clone())) };
        let request = TxnRequest { success: vec![nest()], ..TxnRequest::default() };
        assert!(read(request.clone(), 3).is_ok());
        let refused = read(request, 2).expect_err("has one operation too many");
        assert_eq!(refused.message(), error::too_many_operations().message());
        let empty =
            TxnRequest { failure: vec![RequestOp { request: None }], ..TxnRequest::default() };
        let refused = read(empty, 2).expect_err("an operation has a kind");
        assert_eq!(refused.message(), "etcdserver: key not found");
    }
}
