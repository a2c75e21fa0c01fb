//! Ranges that are streamed in pieces. The conformance suite has the other calls on keys.

use mainstay_etcd_protocol::etcdserverpb::{
    PutRequest, RangeRequest,
    range_request::{SortOrder, SortTarget},
};
use tonic::Code;

use super::{Api, bytes, from, get, refused};
use crate::harness::with_node;

#[test]
fn a_streamed_range_equals_the_unary_range() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let value = bytes::Bytes::from(vec![b'v'; 100_000]);
        for number in 0..20 {
            let key = bytes::Bytes::from(format!("k{number:02}"));
            let request = PutRequest { key, value: value.clone(), ..PutRequest::default() };
            api.kv.put(request).await.expect("is written");
        }
        for request in [
            from("k"),
            RangeRequest { limit: 12, ..from("k") },
            RangeRequest { limit: 20, keys_only: true, ..from("k05") },
            RangeRequest { revision: 9, ..from("k") },
            RangeRequest { count_only: true, ..from("k") },
            get("k03"),
            get("none"),
        ] {
            let whole = api.kv.range(request.clone()).await.expect("is read").into_inner();
            let pieces = api.kv.range_stream(request.clone()).await.expect("is read");
            let mut pieces = pieces.into_inner();
            let (mut kvs, mut last, mut count) = (Vec::new(), None, 0);
            while let Some(piece) = pieces.message().await.expect("goes on") {
                let piece = piece.range_response.expect("has a piece");
                kvs.extend(piece.kvs.clone());
                (last, count) = (Some(piece), count + 1);
            }
            let last = last.expect("there is one");
            assert_eq!(kvs, whole.kvs, "{request:?}");
            assert_eq!((last.more, last.count), (whole.more, whole.count));
            assert_eq!(last.header, whole.header);
            assert!(whole.kvs.len() < 15 || request.keys_only || count > 1, "{count} pieces");
        }
        // Without a sort order, the pairs are sorted by the sort target, as in a unary response.
        api.put("k00", "twice").await;
        let by_version = RangeRequest {
            range_end: bytes("k03"),
            sort_target: SortTarget::Version.into(),
            ..get("k00")
        };
        let whole = api.kv.range(by_version.clone()).await.expect("is read").into_inner();
        assert_eq!(whole.kvs[2].key, "k00");
        let mut pieces = api.kv.range_stream(by_version).await.expect("is read").into_inner();
        let piece = pieces.message().await.expect("goes on").expect("there is one");
        assert_eq!(piece.range_response, Some(whole));
        let sorted = RangeRequest { sort_order: SortOrder::Descend.into(), ..from("k") };
        let (code, _) = refused(api.kv.range_stream(sorted).await);
        assert_eq!(code, Code::Unimplemented);
        node
    });
}
