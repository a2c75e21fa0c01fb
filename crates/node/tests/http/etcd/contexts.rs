//! The request context reaches the store on every path.
//!
//! Refused requests are recorded with their trace id. So every request here uses a lease that does
//! not exist, and is then looked up by its own trace id.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    etcdserverpb::{LeaseRevokeRequest, PutRequest},
    v3electionpb::CampaignRequest,
    v3lockpb::LockRequest,
};
use mainstay_world::History as _;
use tonic::Request;

use super::{Api, put};
use crate::harness::{Node, with_node};

const NO_LEASE: i64 = 77;

/// The `traceparent` of a request, with a trace id that repeats `number`.
fn traceparent(number: u8) -> String {
    format!("00-{}-00f067aa0ba902b7-01", format!("{number:02x}").repeat(16))
}

/// A gRPC request with a `traceparent`.
fn traced<M>(number: u8, message: M) -> Request<M> {
    let mut request = Request::new(message);
    let parent = traceparent(number).parse().expect("is text");
    request.metadata_mut().insert("traceparent", parent);
    request
}

/// Whether a refused request with that trace id was recorded.
fn is_recorded(node: &Node, number: u8) -> bool {
    let records = node.history.newest("refused", 10);
    records.iter().any(|record| record.bytes.windows(16).any(|bytes| bytes == [number; 16]))
}

#[test]
fn the_trace_id_reaches_the_store_on_every_path() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let put = PutRequest { lease: NO_LEASE, ..put("a", "1") };
        let name = Bytes::from_static(b"queue");
        let lock = LockRequest { name: name.clone(), lease: NO_LEASE };
        let campaign = CampaignRequest { name, lease: NO_LEASE, value: Bytes::new() };

        let response =
            node.send("PUT", "/v1/kv/a?lease=77", &[("traceparent", &traceparent(1))], "1").await;
        assert_eq!(response.code(), "lease_not_found");
        let revoke = ("/v1/leases/77", &[("traceparent", &traceparent(2)[..])]);
        assert_eq!(node.send("DELETE", revoke.0, revoke.1, "").await.code(), "lease_not_found");
        api.kv.put(traced(3, put)).await.expect_err("there is no such lease");
        let revoke = LeaseRevokeRequest { id: NO_LEASE };
        api.lease.lease_revoke(traced(4, revoke)).await.expect_err("there is no such lease");
        api.lock.lock(traced(5, lock)).await.expect_err("there is no such lease");
        api.election.campaign(traced(6, campaign)).await.expect_err("there is no such lease");
        let json = r#"{"key":"YQ==","value":"MQ==","lease":"77"}"#;
        let response =
            node.send("POST", "/v3/kv/put", &[("traceparent", &traceparent(7))], json).await;
        assert_eq!(response.status.as_u16(), 404);

        for (number, path) in
            (1..).zip(["key", "route", "hot call", "call", "lock", "election", "JSON"])
        {
            assert!(is_recorded(&node, number), "{path}: the trace id is lost");
        }
        node
    });
}
