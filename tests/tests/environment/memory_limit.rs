//! Little memory: the store must reach its quota before the process runs out of memory.

use mainstay_tests::Cluster;

use crate::{PROGRAM, environment::small_disks::fill};

/// The memory limit of the process in MiB.
const MEMORY_MIB: usize = 256;

/// A limit with room for the cache of values: `ulimit -d` also counts reserved memory, about 170 MiB.
const LARGER_MEMORY_MIB: usize = 384;

#[tokio::test]
#[ignore = "second tier"]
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

#[tokio::test]
#[ignore = "second tier"]
async fn a_store_larger_than_the_memory_reaches_its_quota() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude = format!("ulimit -d {}", LARGER_MEMORY_MIB * 1024);
    let quota_bytes = (LARGER_MEMORY_MIB + 16) << 20;
    cluster[0].plan.extra.extend(["--quota-bytes".to_owned(), quota_bytes.to_string()]);
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client().clone();
    let (written, problem) = fill(&client, "k", 2 * LARGER_MEMORY_MIB).await;
    assert!(written > LARGER_MEMORY_MIB, "only {written} values fit: {problem:?}");
    assert!(problem.detail.contains("quota"), "{problem:?}");
    assert!(cluster[0].process().ended().is_none(), "the node ended");
    client.get("k0").response().await.expect_status(200);
    client.delete("k0").response().await.expect_status(200);
}
