//! A disk that is filled by the node's own data: the operator can free space.

use mainstay_tests::{Client, Cluster, Problem, SmallDisk, or_skip, temporary_directory, until};
use mainstay_world::Rng;
use serde_json::json;

use crate::PROGRAM;

/// Space for a new node and some data, in MiB.
const DISK_MIB: u64 = 160;

const VALUE_BYTES: usize = 1024 * 1024;

/// A value that compression does not shrink.
fn random_value() -> Vec<u8> {
    let mut rng = Rng::new(1);
    (0..VALUE_BYTES / 4)
        .flat_map(|_| rng.below(1 << 32).to_le_bytes().into_iter().take(4))
        .collect()
}

/// Writes new keys below `prefix` until the node refuses. Returns the number of written keys and
/// the error.
pub(crate) async fn fill(client: &Client, prefix: &str, values_max: usize) -> (usize, Problem) {
    let value = random_value();
    for number in 0..values_max {
        let put = client.put(&format!("{prefix}{number}"), value.clone());
        let response = put.response().await;
        if response.status != 200 {
            return (number, response.expect_problem(503, "read_only"));
        }
    }
    panic!("it takes {values_max} MiB without a word");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_disk_full_of_own_data_takes_deletes_and_then_writes_again() {
    let Some(disk) = or_skip(SmallDisk::mount(DISK_MIB)) else { return };
    let directory = temporary_directory();
    let mut cluster = Cluster::planned_in(PROGRAM, 1, directory, disk.path()).await;
    // The quota is far above the size of the disk, so that only the disk limits the store.
    cluster[0].plan.extra.extend(["--quota-bytes", "8589934592"].map(str::to_owned));
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client();
    let mib = usize::try_from(DISK_MIB).expect("is small");
    let (written, problem) = fill(client, "old/", mib).await;
    assert!(written > 0, "{problem:?}");

    // The error message names the remedy.
    for word in ["delete", "compact"] {
        assert!(problem.detail.contains(word), "{problem:?}");
    }
    for number in 0..written {
        client.delete(&format!("old/{number}")).response().await.expect_status(200);
    }
    let now = client.get("harness/serves").response().await.number("Mainstay-Revision");
    let compact = json!({ "revision": now.to_string() });
    client.post("/v1/compact", &compact).response().await.expect_status(200);
    until("a write into the room that was given back", async || {
        let response = client.put("new", random_value()).response().await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}
