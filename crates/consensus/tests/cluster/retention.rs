//! How much of the log is kept.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use mainstay_kv::{
    Proposal,
    command::{Command, Put},
};
use mainstay_world::Instant;

use crate::{
    node::{Cluster, DEADLINE, block_on, wait_for},
    stalling_disk::Syncs,
};

/// Sends concurrent writes of 16 KiB each, then compacts all but the newest.
fn write_much(cluster: &Cluster, through: usize) {
    let node = cluster.node(through);
    let propose = |command| async {
        let proposal = Proposal::unattributed(command);
        node.propose(&proposal, Instant::now() + DEADLINE).await.expect("is written")
    };
    let puts = (0..16).map(|_| {
        propose(Command::Put(Put {
            key: Bytes::from_static(b"k"),
            value: Some(vec![7; 16 * 1024].into()),
            lease: Some(0),
            want_previous: false,
        }))
    });
    let revision = block_on(join_all(puts)).iter().map(|applied| applied.revision).max();
    block_on(propose(Command::Compact { revision: revision.expect("there were some") }));
}

#[test]
fn a_member_that_falls_ever_further_behind_does_not_prevent_purging() {
    let cluster = Cluster::three();
    let (leader, slow) = (cluster.leader(), cluster.follower());
    cluster.set_syncs(slow, Syncs::Slow(Duration::from_millis(150)));
    wait_for("a log that begins after what the slow member has", || {
        write_much(&cluster, leader);
        let purged = cluster.node(leader).raft_position().purged?;
        (Some(purged) > cluster.node(slow).raft_position().last).then_some(())
    });
    cluster.set_syncs(slow, Syncs::Untouched);
    cluster.put(leader, "after", "v").expect("is written");
    assert_eq!(cluster.get(slow, "after").as_deref(), Some("v"), "it got a snapshot");
}
