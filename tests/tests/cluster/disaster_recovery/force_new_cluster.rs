//! Tests the option `force_new_cluster`: the recovery from a lost majority at the start of a node.

use mainstay_tests::{Cluster, CommandLine, Node, until};

use crate::PROGRAM;

const FORCE: &str = "--force-new-cluster";

/// Waits until `node` reads `value`, and returns the id of its cluster.
async fn reads(node: &Node, value: &str) -> String {
    until("the value", async || match node.client().get("k").send().await {
        Ok(response) if response.text() == value => {
            Ok(response.header("Mainstay-Cluster-Id").to_owned())
        }
        other => Err(format!("{:?}: {}", other.map(|it| it.text()), node.log())),
    })
    .await
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_survivor_becomes_the_only_member_once_however_long_the_option_stays() {
    let mut cluster = Cluster::three(PROGRAM).await;
    cluster[0].client().put("k", "old").response().await.expect_status(200);
    let old = reads(&cluster[0], "old").await;
    cluster[0].kill().await;
    cluster[0].plan.extra.push(FORCE.to_owned());
    cluster.start(0);
    assert_eq!(cluster[0].ended().await, 1);
    assert!(cluster[0].log().contains("n2 answers at"), "{}", cluster[0].log());

    cluster.kill_all().await;
    cluster.start(0);
    let new = reads(&cluster[0], "old").await;
    assert_ne!(new, old);
    assert!(cluster[0].plan.data_dir.join("before-forced-1/folder").exists());

    // With the option in a file that all nodes share, the second survivor must not follow suit.
    cluster[1].plan.extra.push(FORCE.to_owned());
    cluster.start(1);
    assert_eq!(cluster[1].ended().await, 1);
    assert!(cluster[1].log().contains("n1 answers at"), "{}", cluster[1].log());
    assert!(!cluster[1].plan.data_dir.join("before-forced-1").exists());

    let joined = cluster.plan_joining("n4", 0);
    cluster.start(joined);
    cluster[0].client().put("k", "new").response().await.expect_status(200);
    assert_eq!(reads(&cluster[joined], "new").await, new);
    cluster.kill_all().await;
    cluster.start(0);
    cluster[0].wait_until_started().await;
    cluster.start(joined);
    assert_eq!(reads(&cluster[0], "new").await, new);
    let members = cluster[0].client().request("GET", "/v1/cluster").response().await.text();
    assert!(members.contains("\"n4\"") && !members.contains("\"n2\""), "{members}");

    // After a start without it, the option has an effect again.
    cluster.kill_all().await;
    cluster[0].plan.extra.retain(|flag| flag != FORCE);
    cluster.start(0);
    cluster[0].wait_until_started().await;
    cluster[0].kill().await;
    cluster[0].plan.extra.push(FORCE.to_owned());
    cluster.start(0);
    assert_ne!(reads(&cluster[0], "new").await, new);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_member_with_which_no_tls_handshake_succeeds_counts_as_running() {
    let mut cluster = Cluster::three(PROGRAM).await;
    cluster[0].client().put("k", "old").response().await.expect_status(200);
    reads(&cluster[0], "old").await;
    cluster[0].kill().await;
    let tls = cluster.directory().join("tls").display().to_string();
    let init = ["tls", "init", "--dir", &tls, "n1=127.0.0.1"];
    CommandLine::new(PROGRAM).run(&init).await.expect_exit(0);
    cluster[0].plan.extra.extend([
        FORCE.to_owned(),
        format!("--peer-cert-file={tls}/n1.crt"),
        format!("--peer-key-file={tls}/n1.key"),
        format!("--peer-trusted-ca-file={tls}/ca.crt"),
    ]);
    cluster.start(0);
    assert_eq!(cluster[0].ended().await, 1);
    assert!(cluster[0].log().contains("n2 answers at"), "{}", cluster[0].log());
}
