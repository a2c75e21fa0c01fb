//! Leases: granted, renewed, shown, ended.

use futures_util::{StreamExt as _, stream};
use mainstay_etcd_protocol::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest,
};
use mainstay_world::Instant;
use tonic::Code;

use super::{Api, from, put, refused, says};
use crate::harness::with_node;

#[test]
fn a_lease_is_granted_renewed_shown_and_ends_with_its_keys() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let began = Instant::now();
        let grant = LeaseGrantRequest { ttl: 600, id: 7 };
        let granted = api.lease.lease_grant(grant).await.expect("is granted").into_inner();
        assert_eq!((granted.id, granted.ttl), (7, 600));
        let chosen = LeaseGrantRequest { ttl: 600, id: 0 };
        let chosen = api.lease.lease_grant(chosen).await.expect("is granted").into_inner();
        assert!(chosen.id > 0, "{chosen:?}");
        for key in ["a", "b"] {
            let request = PutRequest { lease: 7, ..put(key, "v") };
            api.kv.put(request).await.expect("is written");
        }
        let show = LeaseTimeToLiveRequest { id: 7, keys: true };
        let shown = api.lease.lease_time_to_live(show).await.expect("is shown").into_inner();
        assert_eq!((shown.id, shown.granted_ttl, shown.keys.len()), (7, 600, 2));
        let passed = began.elapsed().as_secs().cast_signed();
        assert!(shown.ttl >= 598 - passed, "{shown:?} after {passed} s");
        node.until("the lease counts down", async |_node| {
            api.lease.lease_time_to_live(show).await.expect("is shown").into_inner().ttl < 600
        })
        .await;
        let all = api.lease.lease_leases(LeaseLeasesRequest {}).await.expect("are listed");
        assert_eq!(all.into_inner().leases.len(), 2);

        let revoke = LeaseRevokeRequest { id: 7 };
        let before = api.put("c", "v").await;
        let revoked = api.lease.lease_revoke(revoke).await.expect("is ended").into_inner();
        // All keys are deleted at one revision.
        assert_eq!(revoked.header.expect("has a header").revision, before + 1);
        let left = api.kv.range(from("\0")).await.expect("is read").into_inner();
        assert_eq!(left.kvs.len(), 1);
        let missing = says(Code::NotFound, "requested lease not found");
        assert_eq!(refused(api.lease.lease_revoke(revoke).await), missing);
        // Querying a revoked lease is not an error.
        let shown = api.lease.lease_time_to_live(show).await.expect("is shown").into_inner();
        assert_eq!((shown.id, shown.ttl, shown.granted_ttl), (7, -1, 0));
        let raised = LeaseGrantRequest { ttl: -5, id: 0 };
        let raised = api.lease.lease_grant(raised).await.expect("is granted").into_inner();
        assert!(raised.ttl >= 1, "{raised:?}");
        node
    });
}

#[test]
fn renewals_are_served_in_order_and_missing_leases_get_a_ttl_of_zero() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for id in [1, 2] {
            let grant = LeaseGrantRequest { ttl: 300 * id, id };
            api.lease.lease_grant(grant).await.expect("is granted");
        }
        let revision = api.put("a", "v").await;
        let ids = [1, 99, 2, 1, 2, 98];
        let asked = stream::iter(ids.map(|id| LeaseKeepAliveRequest { id }));
        let responses = api.lease.lease_keep_alive(asked).await.expect("is a stream").into_inner();
        let responses: Vec<(i64, i64)> = responses
            .map(|response| {
                let response = response.expect("gets a response");
                assert_eq!(response.header.expect("has a header").revision, revision);
                (response.id, response.ttl)
            })
            .collect()
            .await;
        assert_eq!(responses, [(1, 300), (99, 0), (2, 600), (1, 300), (2, 600), (98, 0)]);
        node
    });
}
