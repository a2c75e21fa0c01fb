//! Little memory: the store must reach its quota before the process runs out of memory.

use mainstay_tests::Cluster;

use crate::{PROGRAM, small_disks::fill};

/// The memory limit of the process in MiB.
const MEMORY_MIB: usize = 256;

#[tokio::test]
async fn a_store_reaches_its_quota_before_the_process_is_out_of_memory() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude = format!("ulimit -d {}", MEMORY_MIB * 1024);
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client().clone();
    let (written, problem) = fill(&client, "k", MEMORY_MIB).await;
    assert!(written > 16, "next to nothing fits: {problem:?}");
    assert!(problem.detail.contains("quota"), "{problem:?}");
    assert!(cluster[0].process().ended().is_none(), "the node ended");
    client.get("k0").response().await.expect_status(200);
    client.delete("k0").response().await.expect_status(200);
}
