//! Nearly full disks: on the leader only, and on all nodes.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::{ProposeError, ReadOnlyReason, RequestRejection};
use mainstay_kv::{
    Proposal,
    command::{Command, Delete, KeyRange},
};
use mainstay_world::{Disk, DiskCall, DiskInterposer, DiskIntervention, Instant, InterposedDisk};
use tokio::sync::watch;

use crate::node::{Cluster, block_on, deadline, put, wait_for};

/// Whether a disk reports no free space; shared by a test and the disk. What is written comes out
/// of the reserve.
#[derive(Clone)]
pub(crate) struct Filling(watch::Sender<bool>);

impl Default for Filling {
    fn default() -> Self {
        Self(watch::Sender::new(false))
    }
}

impl Filling {
    pub(crate) fn set(&self, is_full: bool) {
        self.0.send_replace(is_full);
    }

    /// Wraps `disk` so that it reports no free space while this is set.
    pub(crate) fn of(&self, disk: Arc<dyn Disk>) -> InterposedDisk<Self> {
        InterposedDisk::new(disk, self.clone())
    }
}

impl DiskInterposer for Filling {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        if call == DiskCall::FreeBytes && *self.0.borrow() {
            DiskIntervention::Fail(io::ErrorKind::StorageFull.into())
        } else {
            DiskIntervention::Pass
        }
    }
}

fn is_refused_for_space(outcome: &Result<mainstay_kv::outcome::Applied, ProposeError>) -> bool {
    let reason = ReadOnlyReason::DiskReserve;
    matches!(outcome, Err(ProposeError::RequestRejection(RequestRejection::ReadOnly { reason: reported })) if *reported == reason)
}

#[test]
fn a_node_whose_disk_alone_is_full_reports_it_and_forwards_writes() {
    let cluster = Cluster::three();
    let old = cluster.leader();
    cluster.process(old).filling.set(true);
    let new = cluster.leader_other_than(old);
    cluster.leader();
    for at in 0..3 {
        cluster.put(at, "k", "v").expect("two nodes have room, and the third passes writes on");
    }
    wait_for("a node that is short of room and takes writes", || {
        let status = cluster.node(old).cluster.status();
        (status.disk_nearly_full && status.read_only.is_none()).then_some(())
    });
    assert!(!cluster.node(new).cluster.status().disk_nearly_full);
}

#[test]
fn on_full_disks_deletes_are_accepted_and_puts_are_refused_until_there_is_space() {
    let cluster = Cluster::three();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let revision = cluster.put(leader, "old", "v").expect("is written").revision;
    for at in 0..3 {
        cluster.process(at).filling.set(true);
    }
    let soon = || Instant::now() + Duration::from_secs(1);
    for at in [leader, follower] {
        let node = cluster.node(at);
        wait_for("a put that is refused for want of room", || {
            let outcome = block_on(node.log.propose(&put("k", "v"), soon()));
            is_refused_for_space(&outcome).then_some(())
        });
        wait_for("a node that says so", || {
            (node.cluster.status().read_only == Some(ReadOnlyReason::DiskReserve)).then_some(())
        });
    }
    let remedy = ReadOnlyReason::DiskReserve.remedy();
    assert!(remedy.contains("delete what is not needed, then compact"), "{remedy}");
    let range = KeyRange::key(Bytes::from_static(b"old"));
    for command in [
        Command::Delete(Delete { range, want_previous: false }),
        Command::Compact { revision },
        Command::LeaseKeepAlive { ids: vec![1] },
    ] {
        for at in [leader, follower] {
            let proposal = Proposal::unattributed(command.clone());
            let outcome = block_on(cluster.node(at).log.propose(&proposal, deadline()));
            outcome.expect("what gives room back, or keeps alive, is taken from the reserve");
        }
    }
    assert_eq!(cluster.get(follower, "old"), None);
    for at in 0..3 {
        cluster.process(at).filling.set(false);
    }
    wait_for("puts that are taken again", || {
        block_on(cluster.node(follower).log.propose(&put("k", "v"), soon())).ok()
    });
}
