//! Restarts from a snapshot, and snapshots that were received but not installed.

use mainstay_replica::values::snapshots::{IncomingSnapshot, PortableSnapshot};

use mainstay_replica::versions::Versions;

use crate::node::{Cluster, block_on, stale, wait_for};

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

#[test]
fn a_snapshot_that_was_received_but_not_installed_is_installed_when_it_is_sent_again() {
    let mut cluster = Cluster::of(3, Versions::default());
    let (leader, behind) = (cluster.leader(), cluster.follower());
    cluster.kill(behind);
    for number in 0..50 {
        cluster.put(leader, &format!("k{number}"), "v").expect("is written");
    }
    let index = block_on(cluster.node(leader).log.take_snapshot()).expect("a snapshot is taken");
    let member = block_on(cluster.node(leader).member());
    block_on(member.purge_log(index));
    wait_for("the purge", || {
        cluster.node(leader).log.raft_position().purged.filter(|purged| *purged == index)
    });
    drop(member);
    let (info, chunks) = cluster.process(leader).run(async {
        let storage = cluster.node(leader).log.storage().expect("it runs");
        let reader = storage.snapshot_reader().await.expect("it opens").expect("it exists");
        let (mut file, mut chunks) = (PortableSnapshot::from(reader), Vec::new());
        while let Some(chunk) = file.next().await.expect("is read") {
            chunks.push(chunk);
        }
        (file.info().clone(), chunks)
    });
    (0..3).filter(|at| *at != behind).for_each(|at| cluster.kill(at));
    cluster.start(behind);

    // This is what remains of a transfer from a leader that was deposed before its end.
    let node = cluster.node(behind);
    cluster.process(behind).run(async {
        let target = node.log.storage().expect("it runs").snapshot_target();
        let mut incoming =
            IncomingSnapshot::begin(target, info.last, info.meta).await.expect("it begins");
        for chunk in chunks {
            incoming.push(chunk).await.expect("is written");
        }
        incoming.finish().await.expect("is saved");
    });
    block_on(node.log.take_snapshot()).expect("a snapshot is taken");

    cluster.start(leader);
    wait_for("the last key of the snapshot", || stale(cluster.node(behind), "k49"));
}
