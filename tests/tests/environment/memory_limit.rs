//! Little memory: a store of large values grows beyond it, up to its quota.

use mainstay_tests::Cluster;

use crate::{PROGRAM, small_disks::fill};

/// The memory limit of the process in MiB. `ulimit -d` also counts memory that is reserved and not
/// used, which is about 170 MiB.
const MEMORY_MIB: usize = 384;

#[tokio::test]
async fn a_store_larger_than_the_memory_reaches_its_quota() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude = format!("ulimit -d {}", MEMORY_MIB * 1024);
    let quota_bytes = (MEMORY_MIB + 16) << 20;
    cluster[0].plan.extra.extend(["--quota-bytes".to_owned(), quota_bytes.to_string()]);
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client().clone();
    let (written, problem) = fill(&client, "k", 2 * MEMORY_MIB).await;
    assert!(written > MEMORY_MIB, "only {written} values fit: {problem:?}");
    assert!(problem.detail.contains("quota"), "{problem:?}");
    assert!(cluster[0].process().ended().is_none(), "the node ended");
    client.get("k0").response().await.expect_status(200);
    client.delete("k0").response().await.expect_status(200);
}
