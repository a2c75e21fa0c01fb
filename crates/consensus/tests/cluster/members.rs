//! Members that join, leave and move, and the membership state that survives snapshots and
//! restarts.

use std::fs;

use mainstay_consensus::{EnterError, StartError};
use mainstay_kv::{Proposal, Settings, command::Command};
use mainstay_peer::message::{
    MemberChange, MemberChangeKind, MemberOperation, MemberRequest, MembershipError,
};
use mainstay_replica::versions::Versions;

use crate::node::{Cluster, Node, block_on, deadline, wait_for, wan_settings};

/// Asks node `at` for a change; waits if another one is in progress.
fn change(
    cluster: &Cluster,
    at: usize,
    wish: &MemberOperation,
) -> Result<MemberChange, MembershipError> {
    wait_for("a change that nothing else delays", || {
        let request = MemberRequest { operation: wish.clone(), force: false, dry_run: false };
        match block_on(cluster.node(at).cluster.change_members(&request, deadline())) {
            Err(MembershipError::Busy) => None,
            outcome => Some(outcome),
        }
    })
}

/// Configures the cluster to promote learners as soon as they keep up.
fn promote_at_once(cluster: &Cluster, at: usize) {
    let settings = Settings { learner_stable_ms: 1, ..wan_settings() };
    let configure = Proposal::unattributed(Command::Configure(settings));
    let applied = block_on(cluster.node(at).log.propose(&configure, deadline()));
    applied.expect("is taken").result.expect("is valid");
}

#[test]
fn a_node_that_was_removed_stays_out_over_snapshots_and_restarts() {
    let mut cluster = Cluster::three();
    let leader = cluster.leader();
    promote_at_once(&cluster, leader);
    cluster.put(leader, "before", "v").expect("is written");
    let fourth = cluster.start_waiting("n4");
    let id = cluster.node(fourth).cluster.own_record().directory_id;
    let peer_address = cluster.list[fourth].peer_address.clone();
    let through = (leader + 1) % 3;
    let other = MemberOperation::Add { peer_address: peer_address.clone(), id: Some(id ^ 1) };
    let error = change(&cluster, through, &other).expect_err("another node answers there");
    assert_eq!(error.code(), "other_node");
    let wish = MemberOperation::Add { peer_address, id: Some(id) };
    let added = change(&cluster, through, &wish).expect("it is added");
    assert_eq!((added.kind, added.id), (MemberChangeKind::Added, id));
    let again = change(&cluster, through, &wish).expect("it is so already");
    assert_ne!(again.kind, MemberChangeKind::Added);
    wait_for("the fourth node to get a vote", || {
        cluster.node(leader).cluster.status().members.get(&id)?.voter.then_some(())
    });
    assert_eq!(cluster.get(fourth, "before").as_deref(), Some("v"));

    let removed =
        change(&cluster, through, &MemberOperation::Remove { id }).expect("it is a spare one");
    assert_eq!(removed.kind, MemberChangeKind::Removed);
    wait_for("the fourth node to hear of it", || {
        (*cluster.node(fourth).removal().borrow()).then_some(())
    });
    cluster.kill(fourth);
    let started = Node::start(cluster.directories[fourth].path(), "n4", &cluster.list);
    assert!(matches!(started, Err(StartError::Removed)), "its directory is of no use any more");

    // The removed nodes are recorded in the snapshots, and in the log after them.
    for at in 0..3 {
        block_on(cluster.node(at).log.take_snapshot()).expect("a snapshot is taken");
    }
    for at in 0..3 {
        cluster.kill(at);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    let leader = cluster.leader();
    let refused = change(&cluster, leader, &MemberOperation::Promote { id });
    assert_eq!(refused, Err(MembershipError::Removed { id }));
}

#[test]
fn a_new_member_that_cannot_create_its_files_starts_by_itself_once_it_can() {
    let mut cluster = Cluster::of(1, Versions::default());
    let at = cluster.start_waiting("n4");
    let (node, obstacle) = (cluster.node(at), cluster.directories[at].path().join("secret"));
    fs::create_dir(&obstacle).expect("takes the name of the first file");
    let entered = cluster.process(at).run(node.enter_cluster(7, 1));
    assert!(matches!(entered, Err(EnterError::Start(_))), "{entered:?}");
    assert_eq!(node.cluster.status().cluster_id, 7);
    wait_for("a node that says that it tries again", || {
        node.cluster.status().unavailable_reason?.contains("tries again").then_some(())
    });
    assert!(node.log.storage().is_none());
    fs::remove_dir(&obstacle).expect("makes way");
    wait_for("the start of the member", || node.log.storage());
}

#[test]
fn adding_a_member_again_changes_nothing() {
    let cluster = Cluster::three();
    for at in 0..3 {
        let peer_address = cluster.list[at].peer_address.clone();
        let wish = MemberOperation::Add { peer_address, id: None };
        let unchanged = change(&cluster, cluster.leader(), &wish).expect("it is one");
        assert_eq!(unchanged.kind, MemberChangeKind::Unchanged);
        assert_eq!(unchanged.id, cluster.node(at).cluster.status().node_id);
    }
}

#[test]
fn a_member_with_a_new_address_is_reached_there() {
    move_a_follower(&mut Cluster::three());
}

#[test]
fn a_leader_is_reached_at_its_old_address_until_it_responds_at_its_recorded_one() {
    let mut cluster = Cluster::of(3, Versions::default());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (id, old) =
        (cluster.node(leader).cluster.status().node_id, cluster.list[leader].peer_address.clone());
    cluster.move_to_another_port(leader);
    let peer_address = cluster.list[leader].peer_address.clone();
    let peer_urls = vec![format!("http://{peer_address}")];
    let update = MemberOperation::SetPeerUrls { id, peer_address, peer_urls };
    wait_for("the new address to be recorded", || change(&cluster, follower, &update).ok());
    let is_served_through = |cluster: &Cluster, former: &[(u64, String)], key| {
        wait_for("the follower to use the right address", || {
            (cluster.node(follower).cluster.link_problems().former_addresses_in_use == former)
                .then_some(())
        });
        wait_for("a write through the follower", || cluster.put(follower, key, "v").ok());
        assert_eq!(cluster.get(follower, key).as_deref(), Some("v"));
    };
    let former = [(id, old)];
    is_served_through(&cluster, &former, "after the update");
    cluster.kill(follower);
    cluster.start(follower);
    is_served_through(&cluster, &former, "after a restart of the follower");
    cluster.kill(leader);
    cluster.start(leader);
    wait_for("the follower to reach the moved node", || {
        cluster.node(follower).cluster.status().members.get(&id)?.healthy.then_some(())
    });
    is_served_through(&cluster, &[], "after the move");
}

#[test]
fn an_advertised_address_is_recorded_only_if_the_member_responds_there() {
    let mut cluster = Cluster::three();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.put(follower, "the members are known", "v").expect("all three run");
    for node in [follower, leader] {
        let mut record = cluster.node(node).cluster.own_record();
        let right = record.peer_address.clone();
        cluster.move_to_another_port(node);
        record.peer_address.clone_from(&cluster.list[node].peer_address);
        let id = record.directory_id;
        let rejected = change(&cluster, leader, &MemberOperation::Describe(record));
        assert!(matches!(rejected, Err(MembershipError::Unreachable { .. })), "{rejected:?}");
        assert_eq!(cluster.node(leader).cluster.status().members[&id].record.peer_address, right);
    }
}

#[test]
fn a_leader_records_another_name_for_its_own_address() {
    let cluster = Cluster::three();
    let leader = cluster.leader();
    cluster.put(leader, "the members are known", "v").expect("all three run");
    let mut record = cluster.node(leader).cluster.own_record();
    record.peer_address = record.peer_address.replace("127.0.0.1", "localhost");
    let update = MemberOperation::Describe(record);
    let changed = wait_for("the name to be recorded", || change(&cluster, leader, &update).ok());
    assert_ne!(changed.kind, MemberChangeKind::Unchanged);
}

/// Restarts a follower at another address, and requires that it is a working voter there.
fn move_a_follower(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let moved = cluster.follower();
    let id = cluster.node(moved).cluster.status().node_id;
    // A node that was killed before its first entry arrived knows no members to notify.
    cluster.put(leader, "before it moves", "v").expect("all three run");
    assert_eq!(cluster.get(moved, "before it moves").as_deref(), Some("v"));
    cluster.kill(moved);
    cluster.put(leader, "while it moves", "v").expect("the other two go on");
    cluster.move_to_another_port(moved);
    cluster.start(moved);
    let address = cluster.list[moved].peer_address.clone();
    wait_for("its new address to be recorded", || {
        let members = cluster.node(leader).cluster.status().members;
        (members.get(&id)?.record.peer_address == address).then_some(())
    });
    assert_eq!(cluster.get(moved, "while it moves").as_deref(), Some("v"));
    wait_for("one failure to be tolerated", || {
        (cluster.node(leader).cluster.status().failures_tolerated == 1).then_some(())
    });
}

mod long_run {
    use super::*;

    #[test]
    #[ignore = "long run"]
    fn a_member_with_a_new_address_causes_no_election() {
        let mut cluster = Cluster::three();
        let leader = cluster.leader();
        move_a_follower(&mut cluster);
        assert_eq!(cluster.leader(), leader);
    }
}
