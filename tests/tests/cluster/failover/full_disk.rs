//! A full disk: writes are refused, reads continue, and the cluster recovers by itself when there
//! is free space.

use mainstay_tests::{BackgroundWriter, Cluster, SmallDisk, or_skip, temporary_directory, until};
use serde_json::Value;

use crate::PROGRAM;

/// Space for three new nodes and their reserves, in MiB.
const DISK_MIB: u64 = 320;

#[tokio::test]
#[ignore = "second tier"]
async fn a_full_disk_refuses_writes_serves_reads_and_recovers_by_itself() {
    let Some(disk) = or_skip(SmallDisk::mount(DISK_MIB)) else { return };
    let mut cluster = Cluster::planned_in(PROGRAM, 3, temporary_directory(), disk.path()).await;
    cluster.start_all();
    cluster.serves().await;
    let clients = cluster.clients();
    clients[0].put("k", "before").response().await.expect_status(200);
    let writer = BackgroundWriter::start(&clients, "load", 8);
    writer.acknowledges(100).await;

    disk.fill();
    for client in &clients {
        let refused = until("a refused write", async || {
            let response = client.put("k", "full").response().await;
            let problem = response.problem().filter(|problem| problem.code == "read_only");
            problem.map(|_problem| response.clone()).ok_or_else(|| response.text())
        })
        .await;
        let problem = refused.expect_problem(503, "read_only");
        assert_eq!(problem.took_effect, "no");
        let document: Value = refused.json();
        assert!(document["reason"].is_string(), "{document}");
        assert_ne!(refused.header("Retry-After"), "");
    }
    for client in &clients {
        client.get("k").until_available().await.expect_status(200);
        client.get_stale("k").response().await.expect_status(200);
        until("a health that says that writes cannot succeed", async || {
            let health = client.request("GET", "/health").response().await;
            let health = health.expect_status(200).json();
            let reported = (health["status"].as_str(), health["health"].as_str());
            if reported == (Some("degraded"), Some("false")) { Ok(()) } else { Err(health) }
        })
        .await;
    }

    disk.empty();
    for client in &clients {
        until("a write after there is room again", async || {
            let response = client.put("k", "after").response().await;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
    writer.acknowledges(100).await;
    let history = writer.stop().await;
    for at in 0..cluster.len() {
        assert!(cluster[at].process().ended().is_none(), "a full disk ended a node");
        history.assert_kept_by(&clients[at]).await;
    }
}
