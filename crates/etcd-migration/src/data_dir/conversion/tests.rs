//! Converts prepared directories over loopback, and starts consensus on the results.

use std::{assert_matches, collections::BTreeMap, fs, io, path::Path, sync::atomic::AtomicUsize};

use futures_util::future::join_all;
use mainstay_consensus::{BootstrapMode, LocalNode, Options};
use mainstay_kv::{RangeQuery, command::KeyRange};
use mainstay_replica::{memory_limit::MemoryLimit, values::load::load_values};
use mainstay_world::{
    Buggify, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk, MemoryHistory, RealDisk,
    RealNet, Scope, World,
    test_support::{WAIT_TIMEOUT, temporary_directory},
};
use tempfile::TempDir;

use super::*;
use crate::data_dir::{
    DataDirKind, complete, files, inspect,
    tests::fixture::{CLUSTER_ID, EtcdMember, put_request},
};

/// Fails every call after some that change or open names, as if the process had ended.
struct Crash(AtomicUsize);

impl DiskInterposer for Crash {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        let cost = usize::from(call == DiskCall::Name);
        let pay = |left: usize| (left > 0).then(|| left - cost);
        match self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, pay) {
            Ok(_left) => DiskIntervention::Pass,
            Err(_none) => DiskIntervention::Fail(io::Error::other("crash")),
        }
    }
}

/// A member with its directory and its peer port.
struct Node {
    etcd: EtcdMember,
    directory: TempDir,
    wal_dir: Option<PathBuf>,
    listener: Option<Box<dyn Listener>>,
}

/// Members with the ids from 1 on, which have applied these indexes.
async fn cluster(applied: &[u64], change: impl Fn(&mut EtcdMember)) -> Vec<Node> {
    let (mut listeners, mut members) = (Vec::new(), BTreeMap::new());
    for id in 1..=applied.len() as u64 {
        let listener = RealNet.bind("127.0.0.1:0").await.expect("binds");
        members.insert(id, listener.local_addr().expect("is bound").to_string());
        listeners.push(listener);
    }
    let node = |((id, &applied), listener)| {
        let members = members.clone();
        let mut etcd = EtcdMember {
            id,
            members,
            applied,
            committed: applied,
            uncommitted: Vec::new(),
            compacted: 0,
            value: "v",
        };
        change(&mut etcd);
        let directory = temporary_directory();
        etcd.write(directory.path());
        Node { etcd, directory, wal_dir: None, listener: Some(listener) }
    };
    (1..).zip(applied).zip(listeners).map(node).collect()
}

impl Node {
    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk::start(self.path(), "disk").expect("a thread"))
    }

    fn record(&self) -> MemberRecord {
        let (name, peer_address) = (format!("e{}", self.etcd.id), "outdated:2380".to_owned());
        MemberRecord { name, peer_address, ..MemberRecord::default() }
    }

    async fn inspect(&self, may_convert: bool) -> Result<DataDirKind, ConversionError> {
        inspect(self.path(), &self.disk(), may_convert).await
    }

    /// Converts the directory if that is due.
    async fn convert(&mut self, disk: Arc<dyn Disk>) -> Result<(), ConversionError> {
        if inspect(self.directory.path(), &disk, true).await? == DataDirKind::Converted {
            return complete(self.directory.path(), &disk).await;
        }
        let options = ConversionOptions {
            data_dir: self.path().to_path_buf(),
            wal_dir: self.wal_dir.clone(),
            disk,
            net: Arc::new(RealNet),
            record: self.record(),
            settings: Settings::default(),
            is_forced_alone: false,
            on_waiting: || (),
        };
        let listener = self.listener.as_mut().expect("is stopped").as_mut();
        let converted = convert(options, listener);
        let converted = Scope::production().run(Box::pin(world::timeout(WAIT_TIMEOUT, converted)));
        converted.await.expect("ends").map(drop)
    }

    /// Converts the directory, and starts consensus from what is on the disk.
    async fn start(&mut self) -> LocalNode {
        self.convert(self.disk()).await.expect("converts");
        let MemberRecord { name, peer_address, client_urls, zone, site, version, .. } =
            self.record();
        let options = Options {
            name,
            peer_address,
            peer_urls: Vec::new(),
            client_urls,
            zone,
            preferred_zone: String::new(),
            site,
            version,
            bootstrap: BootstrapMode::Resume,
            settings: Settings::default(),
            storage: Default::default(),
            memory: MemoryLimit::default(),
            founding: mainstay_consensus::FoundingGate::default(),
            archive_floor: Default::default(),
            gate: Default::default(),
            versions: Default::default(),
        };
        let world = World {
            log_disk: self.disk(),
            snapshot_disk: self.disk(),
            net: Arc::new(RealNet),
            history: Arc::new(MemoryHistory::default()),
            archive: None,
            buggify: Buggify::none(),
        };
        let listener = self.listener.take().expect("is stopped");
        Scope::production().run(LocalNode::start(options, world, listener)).await.expect("starts")
    }
}

/// Checks that all have the same store, with the history of [`EtcdMember`] between the revisions.
async fn assert_converted(nodes: Vec<LocalNode>, compacted: u64, revision: u64) {
    let (hash, own_id) = (nodes[0].replica.read(Store::hash), nodes[0].cluster.status().cluster_id);
    for (id, node) in (1..).zip(&nodes) {
        assert_eq!((node.cluster.status().cluster_id, node.cluster.status().node_id), (own_id, id));
        let removed = node.replica.removed_ids().expect("it has read its snapshot");
        assert_eq!(cluster_id::for_clients(own_id, &removed), CLUSTER_ID);
        node.replica.read(|store| {
            assert_eq!((store.compact_revision(), store.revision()), (compacted, revision));
            assert_eq!(store.hash(), hash);
            for at in compacted.max(2)..=revision {
                let range = KeyRange::key(format!("k{}", at % 3).into());
                let query = RangeQuery { revision: at, ..RangeQuery::new(range) };
                let pairs = store.range(&query).expect("is readable").pairs;
                let found = pairs.first().map(|pair| (pair.mod_revision, &pair.value[..1]));
                assert_eq!(found, (at % 5 != 0).then_some((at, &b"v"[..])));
            }
        });
    }
    join_all(nodes.iter().map(|node| Scope::production().run(node.shutdown()))).await;
}

#[tokio::test]
async fn outdated_members_get_the_newest_data_also_across_a_compaction() {
    // The first cannot build on its own data, the second has not compacted yet.
    // The values fill several pages of a transfer.
    let value = &*"v".repeat(400_000).leak();
    let compact = |etcd: &mut EtcdMember| {
        (etcd.compacted, etcd.value) = (if etcd.id == 3 { 20 } else { 4 }, value);
    };
    let mut nodes = cluster(&[12, 27, 31], compact).await;
    assert_converted(join_all(nodes.iter_mut().map(Node::start)).await, 20, 31).await;
}

#[tokio::test]
async fn a_member_whose_database_has_diverged_takes_all_data_from_the_newest() {
    let diverge = |etcd: &mut EtcdMember| etcd.value = if etcd.id == 2 { "other" } else { "v" };
    let mut nodes = cluster(&[9, 8], diverge).await;
    assert_converted(join_all(nodes.iter_mut().map(Node::start)).await, 0, 9).await;
}

/// Converts two members, of which one crashes after `calls` and starts again. Returns whether its
/// conversion had that many.
async fn crashes_after(calls: usize) -> bool {
    // In turn, the member with the newest data crashes, and the other one.
    let applied = if calls.is_multiple_of(2) { [14, 9] } else { [9, 14] };
    let mut nodes = cluster(&applied, |_| ()).await;
    let [crashing, other] = &mut nodes[..] else { unreachable!("there are two") };
    let crash_and_start = async {
        let disk = InterposedDisk::new(crashing.disk(), Crash(AtomicUsize::new(calls)));
        let has_crashed = crashing.convert(Arc::new(disk)).await.is_err();
        (crashing.start().await, has_crashed)
    };
    let ((first, has_crashed), second) =
        tokio::join!(Box::pin(crash_and_start), Box::pin(other.start()));
    assert_converted(vec![first, second], 0, 14).await;
    let marker = Marker::load(crashing.path(), &crashing.disk()).await.expect("is sound");
    assert!(marker.is_some_and(|marker| marker.stage == Stage::Finished));
    has_crashed
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_crash_at_any_step_is_resumed() {
    /// A run mostly waits for the disk and for the nodes to stop.
    const AT_ONCE: usize = 6;
    for first in (0..).step_by(AT_ONCE) {
        if join_all((first..first + AT_ONCE).map(crashes_after)).await.contains(&false) {
            return assert!(first + AT_ONCE > 20, "a conversion has about {first} steps");
        }
    }
}

#[tokio::test]
async fn the_log_that_raft_would_elect_is_applied_and_not_the_longest() {
    let tails = |etcd: &mut EtcdMember| {
        etcd.committed = 9;
        etcd.uncommitted = match etcd.id {
            1 => (10..=12).map(|revision| (4, etcd.request(revision))).collect(),
            2 => vec![(4, etcd.request(10))],
            _ => vec![(3, put_request(1)); 7],
        };
    };
    let mut nodes = cluster(&[4, 9, 8], tails).await;
    assert_converted(join_all(nodes.iter_mut().map(Node::start)).await, 0, 12).await;
}

#[tokio::test]
async fn an_entry_that_cannot_be_applied_is_refused_unless_another_member_is_beyond_it() {
    let unknown = |etcd: &mut EtcdMember| {
        if etcd.id == 1 {
            // An empty message in the field 77.
            etcd.uncommitted = vec![(3, [0xea, 4, 0][..].into())];
        }
    };
    let mut nodes = cluster(&[8, 9], unknown).await;
    assert_converted(join_all(nodes.iter_mut().map(Node::start)).await, 0, 9).await;

    let node = &mut cluster(&[8], unknown).await[0];
    let refused = node.convert(node.disk()).await;
    assert_matches!(refused, Err(ConversionError::LogAhead { index: 9, .. }));
    assert_eq!(fs::read_dir(node.path()).expect("lists").count(), 1, "only `member` is there");
}

#[tokio::test]
async fn a_log_that_ends_before_its_database_is_refused_and_that_in_wal_dir_is_read() {
    let mut node = cluster(&[9], |etcd| etcd.committed = 6).await.remove(0);
    let refused = node.convert(node.disk()).await;
    assert_matches!(refused, Err(ConversionError::LogMismatch { .. }));

    let other_disk = temporary_directory();
    node.wal_dir = Some(other_disk.path().join("member/wal"));
    let refused = node.convert(node.disk()).await;
    assert_matches!(refused, Err(ConversionError::NoLog { .. }));
    EtcdMember { committed: 11, ..node.etcd.clone() }.write(other_disk.path());
    assert_converted(vec![node.start().await], 0, 11).await;
}

#[tokio::test]
async fn values_beyond_the_cache_go_to_value_files_also_those_of_another_member() {
    let value = &*"v".repeat(1_500_000).leak();
    let mut nodes = cluster(&[9, 34], |etcd| etcd.value = value).await;
    let running = join_all(nodes.iter_mut().map(Node::start)).await;
    for node in &running {
        assert!(node.replica.read(Store::cold_value_bytes) > 0);
        assert_eq!(node.replica.read(Store::hash), running[1].replica.read(Store::hash));
        let oldest = node.replica.read(|store| store.value_at((2, 0))).expect("is there");
        let oldest = oldest.as_cold().expect("is cold");
        assert_eq!(oldest.reference().compressed_len, None, "compression lengthens the pause");
        let loaded = load_values(&[oldest].into_iter().collect()).await.expect("is read");
        assert!(loaded.get(oldest.reference()).is_some_and(|loaded| loaded == value));
    }
    join_all(running.iter().map(|node| Scope::production().run(node.shutdown()))).await;
}

#[tokio::test]
async fn a_member_that_lost_its_files_does_not_convert_again_beside_running_ones() {
    let mut nodes = cluster(&[9, 9], |_| ()).await;
    let running = join_all(nodes.iter_mut().map(Node::start)).await;
    Scope::production().run(running[0].shutdown()).await;
    let node = &mut nodes[0];
    node.listener = Some(RealNet.bind("127.0.0.1:0").await.expect("binds"));
    // The stopped node may still be preparing a spare segment, so the test leaves its directory.
    let abandoned = std::mem::replace(&mut node.directory, temporary_directory());
    for kept in ["member", files::MARKER] {
        fs::rename(abandoned.path().join(kept), node.path().join(kept)).expect("is moved");
    }
    assert_matches!(node.inspect(true).await, Err(ConversionError::Lost { .. }));
    fs::remove_file(node.path().join(files::MARKER)).expect("is removed");
    let refused = node.convert(node.disk()).await;
    assert_matches!(refused, Err(ConversionError::AlreadyRunning { .. }));
}

#[tokio::test]
async fn etcds_files_are_never_ignored() {
    let node = &mut cluster(&[9], |_| ()).await[0];
    assert_matches!(node.inspect(false).await, Err(ConversionError::NotAllowed { .. }));
    node.convert(node.disk()).await.expect("converts");
    assert_eq!(node.inspect(false).await.expect("may start"), DataDirKind::Converted);

    EtcdMember { applied: 11, committed: 11, ..node.etcd.clone() }.write(node.path());
    for may_convert in [false, true] {
        let refused = node.inspect(may_convert).await;
        assert_matches!(refused, Err(ConversionError::EtcdRanAgain { .. }));
    }
    fs::write(node.path().join(files::MARKER), "{").expect("is written");
    assert_matches!(node.inspect(true).await, Err(ConversionError::Marker { .. }));
    fs::remove_file(node.path().join(files::MARKER)).expect("is removed");
    assert_matches!(node.inspect(true).await, Err(ConversionError::Unrelated { .. }));
    fs::remove_dir_all(node.path().join("member/snap")).expect("is removed");
    assert_eq!(node.inspect(true).await.expect("may start"), DataDirKind::Native);
}

#[tokio::test]
async fn a_directory_without_log_or_database_or_of_a_removed_member_is_refused() {
    let node = &mut cluster(&[9], |etcd| etcd.id = 2).await[0];
    let refused = node.convert(node.disk()).await;
    assert_matches!(refused, Err(ConversionError::NotAMember { member_id: 2, .. }));

    fs::remove_file(node.path().join("member/snap/db")).expect("is removed");
    assert_matches!(node.convert(node.disk()).await, Err(ConversionError::Damaged { .. }));
    node.etcd.write(node.path());
    fs::remove_dir_all(node.path().join("member/wal")).expect("is removed");
    assert_matches!(node.convert(node.disk()).await, Err(ConversionError::NoLog { .. }));
}
