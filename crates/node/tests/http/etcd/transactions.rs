//! The revisions in a transaction's responses. The conformance suite has the other rules.

use mainstay_etcd_protocol::etcdserverpb::{
    RequestOp, TxnRequest, request_op::Request, response_op::Response,
};

use super::{Api, delete, get, put};
use crate::harness::with_node;

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

#[test]
fn all_writes_of_a_transaction_share_a_revision_and_reads_see_them() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let before = api.put("a", "1").await;
        let txn = TxnRequest {
            success: vec![
                operation(Request::RequestRange(get("b"))),
                operation(Request::RequestPut(put("b", "2"))),
                operation(Request::RequestRange(get("b"))),
                operation(Request::RequestDeleteRange(delete("a"))),
            ],
            ..TxnRequest::default()
        };
        let response = api.kv.txn(txn).await.expect("is run").into_inner();
        assert_eq!(response.header.expect("has a header").revision, before + 1);
        let found: Vec<(i64, i64)> = response
            .responses
            .iter()
            .map(|response| match response.response.as_ref().expect("has a kind") {
                Response::ResponseRange(range) => {
                    (range.count, range.header.as_ref().expect("has a header").revision)
                }
                Response::ResponsePut(put) => {
                    (-1, put.header.as_ref().expect("has a header").revision)
                }
                Response::ResponseDeleteRange(delete) => {
                    (delete.deleted, delete.header.as_ref().expect("has a header").revision)
                }
                Response::ResponseTxn(_) => panic!("nothing is nested"),
            })
            .collect();
        assert_eq!(found, [(0, before), (-1, before + 1), (1, before + 1), (1, before + 1)]);
        node
    });
}
