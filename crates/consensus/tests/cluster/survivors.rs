//! Reading the store from a stopped node's directory, and creating a new cluster from it.

use std::{path::Path, sync::Arc};

use mainstay_consensus::{
    ArchiveFloor, BootstrapMode, ClusterSeed, LocalNode, NewCluster, OfflineState, Options,
};
use mainstay_kv::{EPOCH_JUMP, HighWaterMarks};
use mainstay_peer::probe::{PeerProbe, probe_peer};
use mainstay_replica::{memory_limit::MemoryLimit, versions::Versions, write_gate::WriteGate};
use mainstay_storage::{OfflineReader, StorageOptions};
use mainstay_world::{
    Buggify, Disk, MemoryHistory, Net, RealDisk, RealNet, Scope, World,
    test_support::{WAIT_TIMEOUT, temporary_directory},
};

use crate::node::{Cluster, block_on, deadline, put, stale, wait_for, wan_settings};

fn disk(directory: &Path) -> Arc<dyn Disk> {
    Arc::new(RealDisk::start(directory, "disk").expect("a thread"))
}

async fn survivor_of(directory: &Path) -> (OfflineReader, OfflineState) {
    let reading = OfflineReader::open(disk(directory)).await.expect("reads");
    let survivor = OfflineState::of(&reading).await.expect("can be used");
    (reading, survivor)
}

/// Waits until the node's disk holds its log, and returns the sequence and hash of its store. A
/// majority may commit an entry before the leader itself has it on disk.
fn state_on_own_disk(cluster: &Cluster, at: usize) -> (u64, u128) {
    wait_for("the node's own disk to hold its log", || {
        let node = cluster.node(at);
        let storage = node.log.storage()?;
        let last = storage.last();
        let is_applied = node.log.raft_position().applied == last.map(|last| last.index);
        (is_applied && storage.progress().synced == last)
            .then(|| node.replica.read(|store| (store.sequence(), store.hash())))
    })
}

fn options(name: &str) -> Options {
    Options {
        name: name.to_owned(),
        peer_address: "127.0.0.1:0".to_owned(),
        client_urls: Vec::new(),
        zone: String::new(),
        preferred_zone: String::new(),
        site: String::new(),
        peer_urls: Vec::new(),
        version: "0.0.0".to_owned(),
        bootstrap: BootstrapMode::Resume,
        settings: wan_settings(),
        storage: StorageOptions::default(),
        memory: MemoryLimit::default(),
        founding: mainstay_consensus::FoundingGate::default(),
        archive_floor: ArchiveFloor::default(),
        gate: WriteGate::default(),
        versions: Versions::default(),
    }
}

#[test]
fn a_survivor_holds_what_its_node_held_with_and_without_a_snapshot() {
    let mut cluster = Cluster::three();
    let mut leader = cluster.leader();
    for number in 0..50 {
        cluster.put(leader, &format!("k{number}"), "v").expect("is written");
    }
    for snapshot in [false, true] {
        if snapshot {
            block_on(cluster.node(leader).log.take_snapshot()).expect("a snapshot is taken");
            cluster.put(leader, "after the snapshot", "v").expect("is written");
        }
        let before = state_on_own_disk(&cluster, leader);
        let id = cluster.node(leader).cluster.status().node_id;
        cluster.kill(leader);
        let (reading, survivor) = block_on(survivor_of(cluster.directories[leader].path()));
        assert_eq!((survivor.store.sequence(), survivor.store.hash()), before);
        assert_eq!(reading.directory().node_id, id);
        assert_eq!(survivor.members.len(), 3);
        assert!(survivor.members.keys().all(|id| survivor.is_voter(*id)));
        assert_eq!(reading.snapshot().is_some(), snapshot);
        drop(reading);
        cluster.start(leader);
        leader = cluster.leader();
    }
}

#[test]
fn a_new_cluster_serves_the_store_in_a_higher_epoch_and_term() {
    let mut cluster = Cluster::three();
    let leader = cluster.leader();
    let revision = cluster.put(leader, "k", "v").expect("is written").revision;
    let term = cluster.node(leader).cluster.status().term;
    state_on_own_disk(&cluster, leader);
    for at in 0..3 {
        cluster.kill(at);
    }
    let directory = temporary_directory();
    let (new, hash) = block_on(async {
        let (reading, survivor) = survivor_of(cluster.directories[leader].path()).await;
        let old = reading.directory().clone();
        let OfflineState { store, last, members, .. } = survivor;
        let member = members[&old.node_id].clone();
        let reached = HighWaterMarks::default();
        let (epoch, home, origin) =
            (old.epoch, old.cluster_id, mainstay_kv::ClusterOrigin::default());
        let seed = ClusterSeed { store, last, term, reached, epoch, home, origin, member };
        let disk = disk(directory.path());
        let new = NewCluster::write(
            &disk,
            seed,
            StorageOptions::default(),
            Buggify::none(),
            &|_bytes| {},
        )
        .await;
        let new = new.expect("is written");
        assert_ne!((new.cluster_id, new.node_id), (old.cluster_id, old.node_id));
        assert_eq!(new.epoch, old.epoch + 1);
        assert_eq!(new.name, old.name);
        let (_reading, survivor) = survivor_of(directory.path()).await;
        (new, survivor.store.hash())
    });
    assert_eq!(new.hash, hash, "what was written is what is read back");
    assert!(new.revision >= revision + EPOCH_JUMP);

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let started = runtime.block_on(Scope::production().run(async {
        let world = World {
            log_disk: disk(directory.path()),
            snapshot_disk: disk(directory.path()),
            net: Arc::new(RealNet),
            history: Arc::new(MemoryHistory::default()),
            archive: None,
            buggify: Buggify::none(),
        };
        let listener = RealNet.bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("has one").to_string();
        (LocalNode::start(options(&new.name), world, listener).await, address)
    }));
    let (consensus, address) = (started.0.expect("starts"), started.1);
    let written = block_on(consensus.log.propose(&put("after", "v"), deadline()));
    assert_eq!(written.expect("is written").revision, new.revision + 1);
    assert_eq!(stale(&consensus, "k").as_deref(), Some("v"));
    let status = consensus.cluster.status();
    assert_eq!((status.cluster_id, status.epoch), (new.cluster_id, new.epoch));
    assert_eq!(status.members.keys().collect::<Vec<_>>(), [&new.node_id]);
    assert!(status.term > term + EPOCH_JUMP, "no token of the old cluster is higher");

    // An inquiry at the peer address identifies the node.
    let net: Arc<dyn Net> = Arc::new(RealNet);
    match block_on(probe_peer(&net, &address, WAIT_TIMEOUT)) {
        PeerProbe::Node { node_id, cluster_id, epoch, name } => {
            assert_eq!((node_id, cluster_id, epoch), (new.node_id, new.cluster_id, new.epoch));
            assert_eq!(name, new.name);
        }
        other => panic!("{other:?}"),
    }
    runtime.shutdown_background();
    assert_eq!(block_on(probe_peer(&net, "127.0.0.1:1", WAIT_TIMEOUT)), PeerProbe::Nobody);
}
