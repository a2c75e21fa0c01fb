//! A lease ends by the clock of a real process. How long it lives, also across elections and
//! outages, is a rule of the simulator.

use mainstay_tests::{Cluster, Watch, base64, until};
use serde_json::json;

use crate::PROGRAM;

#[tokio::test]
async fn a_lease_that_nobody_renews_ends_with_all_its_keys_at_one_revision() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let (lease, written) = until("a lease that lasts until it has keys", async || {
        let lease = client.grant_lease(1_000).await;
        let put = |key| json!({"put": {"key": base64(key), "value": "", "lease": lease}});
        let txn = json!({"success": [put("lease/a"), put("lease/b")]});
        let written = client.post("/v1/txn", &txn).response().await;
        if written.status == 200 { Ok((lease, written.revision())) } else { Err(written.text()) }
    })
    .await;

    let mut watch = Watch::open(client, "prefix=lease/", Some(written)).await.expect("opens");
    let events = watch.change().await.events;
    let events: Vec<_> = events.iter().map(|it| (it.kind.as_str(), it.key.as_str())).collect();
    assert_eq!(events, [("delete", "lease/a"), ("delete", "lease/b")]);
    let missing = client.request("GET", &format!("/v1/leases/{lease}")).response().await;
    missing.expect_problem(404, "lease_not_found");
    let after = client.put("lease/after", "1").response().await.revision();
    assert_eq!(watch.change().await.revision, after, "the keys went twice");
}
