//! Restarts from a snapshot.

use crate::node::{Cluster, block_on};

#[test]
fn a_restart_from_a_snapshot_gives_the_same_store() {
    let mut cluster = Cluster::three();
    let leader = cluster.leader();
    for number in 0..100 {
        cluster.put(leader, &format!("k{number}"), "v").expect("is written");
    }
    let index = block_on(cluster.node(leader).log.take_snapshot()).expect("a snapshot is taken");
    cluster.put(leader, "after the snapshot", "v").expect("is written");
    assert_eq!(cluster.node(leader).cluster.status().snapshot_index, index);
    cluster.kill(leader);
    cluster.start(leader);
    cluster.leader();
    for key in ["k0", "k99", "after the snapshot"] {
        assert_eq!(cluster.get(leader, key).as_deref(), Some("v"), "{key}");
    }
    cluster.assert_same_stores();
}
