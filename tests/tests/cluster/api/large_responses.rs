//! Responses of the etcd API that are too large to be built in memory or to be part of the outcome
//! of a command.

use bytes::Bytes;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use mainstay_etcd_protocol::{
    etcdserverpb::{
        DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, kv_client::KvClient,
        request_op::Request, response_op::Response,
    },
    mvccpb::KeyValue,
};
use mainstay_tests::{Cluster, base64};
use serde_json::json;

use crate::PROGRAM;

const VALUE_BYTES: usize = 1 << 20;

/// Together more than a response keeps in memory.
const KEYS: u8 = 70;

/// Together more than the outcome of a command holds.
const GROUP: u8 = 17;

fn key(number: u8) -> Bytes {
    Bytes::from(vec![b'k', number])
}

fn assert_pairs(pairs: &[KeyValue], numbers: impl Iterator<Item = u8>) {
    let keys: Vec<_> = pairs.iter().map(|pair| pair.key.clone()).collect();
    assert_eq!(keys, numbers.map(key).collect::<Vec<_>>());
    assert!(pairs.iter().all(|pair| pair.value == vec![pair.key[1]; VALUE_BYTES]));
}

#[tokio::test]
#[ignore = "second tier"]
async fn large_ranges_transactions_and_deletes_return_all_their_pairs() {
    let cluster = Cluster::one(PROGRAM).await;
    let channel = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let origin = cluster[0].client().url().parse().expect("is a URI");
    let mut kv = KvClient::with_origin(channel, origin).max_decoding_message_size(usize::MAX);
    for number in 0..KEYS {
        let value = vec![number; VALUE_BYTES].into();
        kv.put(PutRequest { key: key(number), value, ..Default::default() }).await.expect("put");
    }
    let range = |end| RangeRequest { key: key(0), range_end: key(end), ..Default::default() };
    let delete = |end| DeleteRangeRequest { key: key(0), range_end: key(end), prev_kv: true };
    let txn = |requests: Vec<Request>| {
        let success = requests.into_iter().map(|request| RequestOp { request: Some(request) });
        TxnRequest { success: success.collect(), ..Default::default() }
    };

    let page = RangeRequest { limit: (KEYS - 1).into(), ..range(KEYS) };
    let page = kv.range(page).await.expect("is served").into_inner();
    assert_pairs(&page.kvs, 0..KEYS - 1);
    assert_eq!((page.more, page.count), (true, KEYS.into()));

    let descending = RangeRequest { sort_order: 2, ..range(GROUP) };
    let read = kv.txn(txn(vec![Request::RequestRange(descending)])).await.expect("is served");
    let read = read.into_inner().responses.remove(0).response;
    let Some(Response::ResponseRange(read)) = read else { panic!("a range was requested") };
    assert_pairs(&read.kvs, (0..GROUP).rev());

    let two = json!({"key": base64("k\x00"), "range_end": base64("k\x02")});
    let json = cluster[0].client().post("/v3/kv/range", &two).response().await;
    let json = json.expect_status(200).json();
    assert!(json["kvs"][1]["value"] == base64("\x01".repeat(VALUE_BYTES)));
    assert_eq!(json["count"], "2");

    let deleted = kv.delete_range(delete(GROUP)).await.expect("is served").into_inner();
    assert_eq!(deleted.deleted, i64::from(GROUP));
    assert_pairs(&deleted.prev_kvs, 0..GROUP);

    let nested = Request::RequestTxn(txn(vec![Request::RequestRange(range(3 * GROUP))]));
    let both = txn(vec![Request::RequestDeleteRange(delete(2 * GROUP)), nested]);
    let mut both = kv.txn(both).await.expect("is served").into_inner().responses.into_iter();
    let mut next = || both.next().and_then(|operation| operation.response);
    let (Some(Response::ResponseDeleteRange(deleted)), Some(Response::ResponseTxn(mut nested))) =
        (next(), next())
    else {
        panic!("a delete and a transaction were requested")
    };
    assert_pairs(&deleted.prev_kvs, GROUP..2 * GROUP);
    let Some(Response::ResponseRange(left)) = nested.responses.remove(0).response else {
        panic!("a range was requested")
    };
    assert_pairs(&left.kvs, 2 * GROUP..3 * GROUP);
}
