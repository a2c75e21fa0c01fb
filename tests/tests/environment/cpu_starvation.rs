//! Little CPU time must only slow a cluster down.

use mainstay_tests::{BackgroundWriter, Cluster, CpuThrottle, exclusive_cluster_permit};

use crate::PROGRAM;

/// The CPU share of each node in percent.
const SHARE: u32 = 30;

const SOME: usize = 200;

#[tokio::test]
#[ignore = "second tier: hostile environment"]
async fn nodes_with_a_share_of_a_processor_keep_their_leader_and_take_writes() {
    // Beside other clusters, the nodes would get only a part of their share.
    let _permit = exclusive_cluster_permit().await;
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let term = cluster[leader].client().get("none").response().await.number("Mainstay-Term");
    let writer = BackgroundWriter::start(&cluster.clients(), "load", 6);
    let throttles: Vec<_> =
        (0..3).map(|at| CpuThrottle::to_percent(cluster[at].process().id(), SHARE)).collect();
    writer.acknowledges(SOME).await;
    let now = cluster[leader].client().get("none").response().await.number("Mainstay-Term");
    drop(throttles);
    let history = writer.stop().await;
    for client in cluster.clients() {
        history.assert_kept_by(&client).await;
    }
    assert_eq!(now, term, "slow nodes elected another leader");
}
