//! Leaders that die and return, and the behaviour of openraft that this crate relies on.

use std::time::Duration;

use mainstay_consensus::ElectionCause;
use mainstay_world::Instant;

use crate::node::{Cluster, block_on, put, wait_for};

#[test]
fn a_dead_leader_is_replaced_and_every_acknowledged_write_is_there() {
    let mut cluster = Cluster::three();
    let old = cluster.leader();
    for number in 0..50 {
        cluster.put(old, &format!("k{number}"), "v").expect("is written");
    }
    let (term, old_id) = (cluster.node(old).status().term, cluster.node(old).status().node_id);
    cluster.kill(old);
    let new = cluster.leader();
    let election = wait_for("the election to be explained", || {
        // The status names a leader a moment before its election is recorded.
        let newest = cluster.node(new).elections(1).pop()?;
        (newest.term > term && newest.phases.ready_ms.is_some()).then_some(newest)
    });
    assert_eq!(election.previous, Some(old_id));
    let ElectionCause::Silence { phi, threshold } = election.cause else {
        panic!("{}", election.cause)
    };
    assert!(phi >= threshold && election.phases.silence_ms.is_some(), "{election:?}");
    assert!(cluster.node(new).status().term > term);
    for number in 0..50 {
        assert_eq!(cluster.get(new, &format!("k{number}")).as_deref(), Some("v"), "k{number}");
    }
}

#[test]
fn a_leader_that_vanishes_without_closing_its_connections_blocks_no_follower() {
    let cluster = Cluster::three();
    let old = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|at| *at != old).collect();
    for at in &followers {
        cluster.put(*at, "before", "v").expect("is written");
    }
    let old_id = cluster.node(old).status().node_id;
    let frozen = cluster.process(old).freeze();
    // Meanwhile the followers keep forwarding writes to it, up to the limit of batches in flight.
    wait_for("another leader that both followers know", || {
        followers.iter().for_each(|at| cluster.process(*at).begin_put("into the void"));
        let leaders = followers.iter().map(|at| cluster.node(*at).status().leader);
        leaders.into_iter().all(|leader| leader.is_some_and(|id| id != old_id)).then_some(())
    });
    for at in followers {
        // Far shorter than the deadline of a batch that gets no response.
        let soon = Instant::now() + Duration::from_secs(1);
        let written = block_on(cluster.node(at).propose(&put("after", "v"), soon));
        written.expect("a follower takes writes as soon as there is a leader");
        assert_eq!(cluster.get(at, "after").as_deref(), Some("v"));
    }
    drop(frozen);
    cluster.leader();
    assert_eq!(cluster.get(old, "after").as_deref(), Some("v"));
}

#[test]
fn a_returning_leader_follows_and_catches_up() {
    let mut cluster = Cluster::three();
    let old = cluster.leader();
    cluster.kill(old);
    let new = cluster.leader();
    cluster.put(new, "while away", "v").expect("is written");
    cluster.start(old);
    cluster.leader();
    assert_eq!(cluster.get(old, "while away").as_deref(), Some("v"));
}

#[test]
fn a_node_that_was_away_does_not_depose_the_leader_when_it_returns() {
    let mut cluster = Cluster::three();
    let away = cluster.follower();
    let leader = cluster.leader();
    let term = cluster.node(leader).status().term;
    cluster.kill(away);
    cluster.put(leader, "k", "v").expect("is written");
    cluster.start(away);
    wait_for("the node to follow again", || {
        (cluster.node(away).status().leader == Some(cluster.node(leader).status().node_id))
            .then_some(())
    });
    assert_eq!(cluster.node(leader).status().term, term, "the returning node caused an election");
}
