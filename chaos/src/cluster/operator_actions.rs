//! What operators and their tools do to machines: they ask nodes, put disks back, clone them, and
//! build nodes anew.

use std::sync::Arc;

use mainstay_client::{Client, ClientOptions};
use mainstay_consensus::BootstrapMode;
use mainstay_node::Config;
use mainstay_world::{self as world, BoxFuture, Net, NodeClock, Scope};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::{
    checkers::{RaftChecker, RaftNodeEvent},
    cluster::{Cluster, SitesSpec, at, spec::config},
    simulated::{
        addresses::{EPOCH_MS, client_address, client_url, peer_address},
        disk::DiskImage,
        network::SimulatedNet,
    },
    workload::CLIENTS_IN_TRACE,
};

/// The name of the host from which the operator calls.
const OPERATOR_HOST: &str = "console";

/// A call of the operator, and the node that it goes to.
pub(super) type OperatorCall = (u32, Box<dyn FnOnce(Client) -> BoxFuture<'static, ()> + Send>);

/// The disks of a cluster at one time, and what its checker knew then.
pub(crate) struct ClusterImage {
    cluster: u32,
    disks: Vec<(u32, DiskImage)>,
    checker: RaftChecker,
}

/// The result of a call that may not have returned yet.
pub(crate) struct PendingCall<T>(Arc<Mutex<Option<T>>>);

impl<T> PendingCall<T> {
    pub(crate) fn is_ready(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(crate) fn take(self) -> Option<T> {
        self.0.lock().take()
    }
}

impl Cluster {
    /// Calls the HTTP API of one node, while the simulation goes on.
    pub(crate) fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        node: u32,
        call: impl FnOnce(Client) -> F + Send + 'static,
    ) -> PendingCall<T> {
        let result = Arc::new(Mutex::new(None));
        let pending = PendingCall(Arc::clone(&result));
        let call = move |client| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                let returned = call(client).await;
                *result.lock() = Some(returned);
            })
        };
        let calls = self.operator_calls.take().unwrap_or_else(|| self.start_operator_host());
        let _ended = self.operator_calls.insert(calls).send((node, Box::new(call)));
        pending
    }

    fn start_operator_host(&mut self) -> mpsc::UnboundedSender<OperatorCall> {
        let (calls, mut waiting) = mpsc::unbounded_channel::<OperatorCall>();
        let (trace, seed) = (self.trace.clone(), self.rng.next_u64());
        let record = self.record.clone();
        self.sim.client(OPERATOR_HOST, async move {
            let net: Arc<dyn Net> = Arc::new(SimulatedNet::new(CLIENTS_IN_TRACE, trace));
            let serve_calls = async {
                while let Some((node, call)) = waiting.recv().await {
                    let endpoint = client_url(node).parse().expect("a simulated host has a URL");
                    let options = ClientOptions::new(vec![endpoint]);
                    let options = ClientOptions { discover: false, sessions: false, ..options };
                    let credentials = record.lock().credentials.clone();
                    let client = Client::new(Arc::clone(&net), options);
                    world::spawn(call(client.with_credentials(credentials)));
                }
                Ok(())
            };
            Scope::simulated(seed, Arc::new(NodeClock::simulated(EPOCH_MS, 1.0)))
                .run(serve_calls)
                .await
        });
        calls
    }

    /// A snapshot of the node's disk, as a hypervisor takes it of a running machine.
    pub(crate) fn snapshot_disk(&self, node: u32) -> DiskImage {
        self.hosts[at(node)].disk.image()
    }

    /// A snapshot of all disks of a cluster.
    pub(crate) fn snapshot_cluster(&self, cluster: u32) -> ClusterImage {
        ClusterImage {
            cluster,
            disks: self.nodes_in(cluster).map(|node| (node, self.snapshot_disk(node))).collect(),
            checker: self.record.lock().raft_checkers[at(cluster)].clone(),
        }
    }

    /// Kills the nodes of a cluster and puts its disks back. Its Raft goes on from there.
    pub(crate) fn put_back_cluster(&mut self, image: &ClusterImage) {
        image.disks.iter().for_each(|(node, _disk)| self.kill_process(*node));
        let (now_us, mut record) = (self.now_us(), self.record.lock());
        record.replace_raft_checker(now_us, image.cluster, image.checker.clone());
        for (node, disk) in &image.disks {
            self.hosts[at(*node)].disk.put_back(disk);
            record.node_event(now_us, *node, RaftNodeEvent::Stopped);
        }
    }

    /// Kills one node of a larger cluster and puts its disk back, so that it forgets its promises.
    pub(crate) fn put_back_disk(&mut self, node: u32, image: &DiskImage) {
        self.kill_process(node);
        self.hosts[at(node)].disk.put_back(image);
        self.record.lock().node_event(self.now_us(), node, RaftNodeEvent::BitFlipped);
    }

    /// Kills the nodes of a cluster, and gives them empty disks and the options of founders.
    pub(crate) fn rebuild(&mut self, cluster: u32) {
        for node in self.sites().cluster(cluster) {
            self.set_in_use(node, true);
            self.kill_process(node);
            self.lose_disk(node);
            self.hosts[at(node)].set_bootstrap(config(&self.spec, node).birth);
        }
        self.record.lock().replace_raft_checker(self.now_us(), cluster, RaftChecker::of_site());
    }

    /// The same, but `node` gets the disk that a restore has written.
    pub(crate) fn rebuild_from(&mut self, node: u32, restored: &DiskImage) {
        let cluster = self.spec.topology().cluster_of(node);
        self.rebuild(cluster);
        self.hosts[at(node)].disk.put_back(restored);
        let checker = RaftChecker::of_restored_site();
        self.record.lock().replace_raft_checker(self.now_us(), cluster, checker);
    }

    /// The parameters of the pair of sites, as they are now.
    pub(crate) const fn sites(&self) -> SitesSpec {
        self.spec.sites.expect("the scenario has two sites")
    }

    /// Changes the parameters of the pair. No node knows of that yet.
    pub(crate) const fn set_sites(&mut self, sites: SitesSpec) {
        self.spec.sites = Some(sites);
    }

    /// Gives the node the witness and the keys of [`Self::sites`], from its next start on.
    pub(crate) fn update_options(&self, node: u32) {
        let Config { sites, archive, .. } = config(&self.spec, node);
        self.hosts[at(node)].configure(|config| {
            (config.sites.witness, config.archive) = (sites.witness, archive);
        });
    }

    /// Gives the node other options from its next start on, until [`Self::restore_options`].
    pub(crate) fn alter_options(&mut self, node: u32, change: impl FnOnce(&mut Config)) {
        let mut config = self.hosts[at(node)].config();
        self.usual_options.entry(node).or_insert_with(|| config.clone());
        change(&mut config);
    }

    /// Kills the nodes whose options were altered, and gives them the usual ones.
    pub(crate) fn restore_options(&mut self) {
        for (node, usual) in std::mem::take(&mut self.usual_options) {
            self.kill_process(node);
            *self.hosts[at(node)].config() = usual;
        }
    }

    /// Sets whether the node has `standby_of` in place of `archive`, from its next start on.
    pub(crate) fn set_standby_of(&self, node: u32, chain: Option<u64>) {
        self.hosts[at(node)].configure(|config| {
            (config.sites.begins_as_standby, config.sites.standby_cluster) =
                (chain.is_some(), chain);
        });
    }

    /// Starts a copy of `node` with the disk `image` on the spare host `spare`; [`Self::kill`] ends
    /// it.
    pub(crate) fn start_clone(&mut self, node: u32, image: &DiskImage, spare: u32) {
        let original = self.hosts[at(node)].config().clone();
        self.hosts[at(spare)].configure(|config| {
            *config = original;
            (config.client_addr, config.peer_addr) = (client_address(spare), peer_address(spare));
            config.birth = BootstrapMode::Resume;
        });
        self.hosts[at(spare)].disk.put_back(image);
        self.start(spare);
    }
}
