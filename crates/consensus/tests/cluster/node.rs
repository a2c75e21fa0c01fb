//! One node in a runtime of its own, and a cluster of them.

use std::{
    net::TcpListener,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
        mpsc,
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_consensus::{
    ArchiveFloor, BootstrapMode, LocalNode, Options, ProposeError, StartError,
};
use mainstay_kv::{
    Proposal, Settings,
    command::{Command, KeyRange, Put},
    outcome::Applied,
    query::RangeQuery,
};
use mainstay_peer::message::BootstrapPeer;
use mainstay_replica::{memory_limit::MemoryLimit, versions::Versions, write_gate::WriteGate};
use mainstay_storage::StorageOptions;
use mainstay_world::{
    Buggify, Instant, MemoryHistory, Net, RealDisk, RealNet, Scope, World,
    test_support::{WAIT_TIMEOUT, temporary_directory},
    timeout,
};
use tokio::runtime::{Builder, Runtime};

use crate::{full_disk::Filling, stalling_disk::Stall};

/// A running node.
pub(crate) struct Node {
    pub(crate) consensus: LocalNode,
    /// Stalls its log's disk.
    pub(crate) stall: Stall,
    /// Fills its disk.
    pub(crate) filling: Filling,
    runtime: Option<Runtime>,
}

impl Node {
    /// Starts a node on `directory`, listening on the address its peers know.
    pub(crate) fn start(
        directory: &Path,
        name: &str,
        list: &[BootstrapPeer],
    ) -> Result<Self, StartError> {
        let own = list.iter().find(|peer| peer.name == name).expect("the list names the node");
        Self::start_as(directory, own, BootstrapMode::Bootstrap(list.to_vec()), Versions::default())
    }

    /// Starts a node on `directory` that finds its cluster by `mode`, as the program of `versions`.
    pub(crate) fn start_as(
        directory: &Path,
        own: &BootstrapPeer,
        mode: BootstrapMode,
        versions: Versions,
    ) -> Result<Self, StartError> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let name = &own.name;
        let options = Options {
            name: name.to_owned(),
            peer_address: own.peer_address.clone(),
            client_urls: vec![format!("http://{name}")],
            zone: String::new(),
            preferred_zone: String::new(),
            site: String::new(),
            peer_urls: Vec::new(),
            version: "0.0.0".to_owned(),
            bootstrap: mode,
            settings: wan_settings(),
            storage: small_logs(),
            memory: MemoryLimit::default(),
            founding: mainstay_consensus::FoundingGate::default(),
            archive_floor: ArchiveFloor::default(),
            gate: WriteGate::default(),
            versions,
        };
        let address = own.peer_address.clone();
        let disk = Arc::new(RealDisk::start(directory, "log").expect("a thread"));
        let (stall, filling) = (Stall::default(), Filling::default());
        let world = World {
            log_disk: Arc::new(stall.of(disk.clone())),
            snapshot_disk: Arc::new(filling.of(disk)),
            net: Arc::new(RealNet),
            history: Arc::new(MemoryHistory::default()),
            archive: None,
            buggify: Buggify::none(),
        };
        let started = runtime.block_on(Scope::production().run(async {
            let listener = RealNet.bind(&address).await.expect("the port is free");
            LocalNode::start(options, world, listener).await
        }));
        match started {
            Ok(consensus) => Ok(Self { consensus, stall, filling, runtime: Some(runtime) }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Freezes the node like a vanished host: its connections stay open, but it neither responds
    /// nor sends anything. It resumes when the returned value is dropped.
    pub(crate) fn freeze(&self) -> Frozen {
        let (thaw, frozen) = mpsc::channel::<()>();
        let runtime = self.runtime.as_ref().expect("the node runs");
        // The runtime has one thread, and this blocks it.
        let (blocks, blocked) = mpsc::channel();
        runtime.spawn(async move { (blocks.send(()), frozen.recv()) });
        blocked.recv_timeout(WAIT_TIMEOUT).expect("the node freezes");
        Frozen { _thaw: thaw }
    }

    /// Runs a call that starts tasks of the node.
    pub(crate) fn run<F: Future>(&self, call: F) -> F::Output {
        self.runtime.as_ref().expect("the node runs").block_on(Scope::production().run(call))
    }

    /// Ends the node as `kill -9` would: nothing is finished.
    pub(crate) fn kill(mut self) {
        self.end();
    }

    fn end(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(WAIT_TIMEOUT);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}

/// Keeps a node frozen until it is dropped.
pub(crate) struct Frozen {
    _thaw: mpsc::Sender<()>,
}

/// Three nodes on directories of their own.
pub(crate) struct Cluster {
    pub(crate) directories: Vec<tempfile::TempDir>,
    pub(crate) list: Vec<BootstrapPeer>,
    pub(crate) nodes: Vec<Option<Node>>,
    /// The protocols and formats that each node supports from its next start on.
    pub(crate) versions: Vec<Versions>,
}

impl Cluster {
    /// Starts three nodes and waits until all follow one leader.
    pub(crate) fn three() -> Self {
        Self::of(3, Versions::default())
    }

    /// Starts `count` nodes of the program of `versions`, and waits until all follow one leader.
    pub(crate) fn of(count: usize, versions: Versions) -> Self {
        Self::founded_by(vec![versions; count])
    }

    /// Starts a node of each of these programs, and waits until all follow one leader.
    pub(crate) fn founded_by(versions: Vec<Versions>) -> Self {
        let count = versions.len();
        let directories = (0..count).map(|_| temporary_directory()).collect();
        let list = free_ports(count)
            .into_iter()
            .enumerate()
            .map(|(at, port)| BootstrapPeer {
                name: format!("n{}", at + 1),
                peer_address: format!("127.0.0.1:{port}"),
            })
            .collect();
        let nodes = (0..count).map(|_| None).collect();
        let mut cluster = Self { directories, list, nodes, versions };
        for at in 0..count {
            cluster.start(at);
        }
        cluster.leader();
        cluster
    }

    /// Starts one more node that waits to be added; returns its index.
    pub(crate) fn start_waiting(&mut self, name: &str) -> usize {
        self.start_waiting_as(name, Versions::default())
    }

    /// As [`Self::start_waiting`], as the program of `versions`.
    pub(crate) fn start_waiting_as(&mut self, name: &str, versions: Versions) -> usize {
        let port = free_ports(1)[0];
        let peer_address = format!("127.0.0.1:{port}");
        let own = BootstrapPeer { name: name.to_owned(), peer_address };
        let directory = temporary_directory();
        let mode = BootstrapMode::Join("http://nowhere:1".to_owned());
        let node = Node::start_as(directory.path(), &own, mode, versions);
        self.directories.push(directory);
        self.list.push(own);
        self.nodes.push(Some(node.expect("the node starts")));
        self.versions.push(versions);
        self.nodes.len() - 1
    }

    /// Moves node `at` to another peer address; it is to be started there.
    pub(crate) fn move_to_another_port(&mut self, at: usize) {
        self.list[at].peer_address = format!("127.0.0.1:{}", free_ports(1)[0]);
    }

    /// Starts node `at` on its directory.
    pub(crate) fn start(&mut self, at: usize) {
        self.nodes[at] = Some(self.try_start(at).expect("the node starts"));
    }

    /// Starts node `at` on its directory, if it can.
    pub(crate) fn try_start(&self, at: usize) -> Result<Node, StartError> {
        let mode = BootstrapMode::Bootstrap(self.list.clone());
        Node::start_as(self.directories[at].path(), &self.list[at], mode, self.versions[at])
    }

    /// Kills node `at`.
    pub(crate) fn kill(&mut self, at: usize) {
        self.nodes[at].take().expect("the node runs").kill();
    }

    /// A running node.
    pub(crate) fn node(&self, at: usize) -> &LocalNode {
        &self.nodes[at].as_ref().expect("the node runs").consensus
    }

    /// A running node with its runtime.
    pub(crate) fn process(&self, at: usize) -> &Node {
        self.nodes[at].as_ref().expect("the node runs")
    }

    /// The running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = &LocalNode> {
        self.nodes.iter().flatten().map(|node| &node.consensus)
    }

    /// Waits until all running nodes follow one running leader; returns its index.
    pub(crate) fn leader(&self) -> usize {
        wait_for("one leader that all running nodes follow", || {
            let leads = |consensus: &LocalNode| {
                let status = consensus.cluster.status();
                status.leader == Some(status.node_id)
            };
            let at = self
                .nodes
                .iter()
                .position(|node| node.as_ref().is_some_and(|node| leads(&node.consensus)))?;
            let leader = self.node(at).cluster.status();
            self.running()
                .all(|node| {
                    let status = node.cluster.status();
                    status.leader == Some(leader.node_id) && status.term == leader.term
                })
                .then_some(at)
        })
    }

    /// Waits until a node other than `old` leads; returns its index.
    pub(crate) fn leader_other_than(&self, old: usize) -> usize {
        wait_for("another leader", || {
            (0..self.nodes.len()).filter(|at| *at != old).find(|at| {
                let status = self.node(*at).cluster.status();
                status.leader == Some(status.node_id)
            })
        })
    }

    /// A running node that does not lead.
    pub(crate) fn follower(&self) -> usize {
        let leader = self.leader();
        (0..self.nodes.len())
            .find(|at| *at != leader && self.nodes[*at].is_some())
            .expect("there is a follower")
    }

    /// Waits until all running nodes have applied the same commands, and compares their stores.
    pub(crate) fn assert_same_stores(&self) {
        let states = wait_for("the same sequence on all nodes", || {
            let state =
                |node: &LocalNode| node.replica.read(|store| (store.sequence(), store.hash()));
            let states: Vec<_> = self.running().map(state).collect();
            states.iter().all(|state| state.0 == states[0].0).then_some(states)
        });
        assert_eq!(states, vec![states[0]; self.nodes.len()]);
    }

    /// Writes through node `at`.
    pub(crate) fn put(&self, at: usize, key: &str, value: &str) -> Result<Applied, ProposeError> {
        block_on(self.node(at).log.propose(&put(key, value), deadline()))
    }

    /// A linearizable read through node `at`.
    pub(crate) fn get(&self, at: usize, key: &str) -> Option<String> {
        let node = self.node(at);
        block_on(node.log.read_index(deadline())).expect("a read index");
        stale(node, key)
    }
}

/// A stale read from the node's own store.
pub(crate) fn stale(node: &LocalNode, key: &str) -> Option<String> {
    let query = RangeQuery::new(KeyRange::key(Bytes::copy_from_slice(key.as_bytes())));
    let response = node.replica.read(|store| store.range(&query)).expect("the present is readable");
    response.pairs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned())
}

/// A put without a principal.
pub(crate) fn put(key: &str, value: &str) -> Proposal {
    Proposal::unattributed(Command::Put(Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        lease: Some(0),
        want_previous: false,
    }))
}

/// Runs one future of a test; every wait inside is bounded.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        timeout(WAIT_TIMEOUT, future).await.expect("the future ends within the patience of a test")
    })
}

/// Waits for a condition, yielding in between.
#[expect(clippy::disallowed_methods, reason = "a test's patience is real time, in no node's scope")]
pub(crate) fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let give_up = std::time::Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(std::time::Instant::now() < give_up, "waited in vain for {what}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Ports below the ephemeral range, so that no outgoing connection takes one between two starts.
fn free_ports(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 20_000 + u16::try_from(std::process::id() % 100).expect("below 100") * 100;
    let mut ports = Vec::new();
    while ports.len() < count {
        let port = base + NEXT.fetch_add(1, Ordering::Relaxed) % 10_000;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            ports.push(port);
        }
    }
    ports
}

/// The deadline of a request that is to succeed.
pub(crate) fn deadline() -> Instant {
    Instant::now() + WAIT_TIMEOUT
}

/// The timings of the profile `wan`, with which a busy machine causes no election.
pub(crate) fn wan_settings() -> Settings {
    Settings {
        heartbeat_ms: 250,
        election_timeout_ms_min: 750,
        election_timeout_ms_max: 1_500,
        ..Settings::default()
    }
}

/// Small limits for the retained log and for writes, so that a test exceeds them quickly.
fn small_logs() -> StorageOptions {
    StorageOptions {
        log_bytes_min: 256 * 1024,
        batch_bytes_max: 32 * 1024,
        space_check_interval: Duration::from_millis(100),
        ..StorageOptions::default()
    }
}
