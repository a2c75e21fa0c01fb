//! What operators and their tools do to machines: they ask nodes, put disks back, clone them, and
//! build nodes anew.

use std::sync::{Arc, Mutex, PoisonError};

use mainstay_client::{Client, ClientOptions};
use mainstay_consensus::BootstrapMode;
use mainstay_world::{self as world, BoxFuture, Net, NodeClock, Scope};
use tokio::sync::mpsc;

use crate::{
    cluster::{Cluster, at, spec::config},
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

/// The result of a call that may not have returned yet.
pub(crate) struct PendingCall<T>(Arc<Mutex<Option<T>>>);

impl<T> PendingCall<T> {
    pub(crate) fn is_ready(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(crate) fn take(self) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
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
                *result.lock().unwrap_or_else(PoisonError::into_inner) = Some(returned);
            })
        };
        let calls = self.operator_calls.take().unwrap_or_else(|| self.start_operator_host());
        let _ended = self.operator_calls.insert(calls).send((node, Box::new(call)));
        pending
    }

    fn start_operator_host(&mut self) -> mpsc::UnboundedSender<OperatorCall> {
        let (calls, mut waiting) = mpsc::unbounded_channel::<OperatorCall>();
        let (trace, seed) = (self.trace.clone(), self.rng.next_u64());
        self.sim.client(OPERATOR_HOST, async move {
            let net: Arc<dyn Net> = Arc::new(SimulatedNet::new(CLIENTS_IN_TRACE, trace));
            let serve_calls = async {
                while let Some((node, call)) = waiting.recv().await {
                    let endpoint = client_url(node).parse().expect("a simulated host has a URL");
                    let options = ClientOptions::new(vec![endpoint]);
                    let options = ClientOptions { discover: false, sessions: false, ..options };
                    world::spawn(call(Client::new(Arc::clone(&net), options)));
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

    /// Kills the node and replaces the content of its disk.
    pub(crate) fn restore_disk(&mut self, node: u32, image: &DiskImage) {
        self.kill_process(node);
        self.lose_disk(node);
        self.hosts[at(node)].disk.put_back(image);
    }

    /// Kills the node, and gives it an empty disk and the options of a founder.
    pub(crate) fn rebuild(&mut self, node: u32) {
        self.kill_process(node);
        self.lose_disk(node);
        self.hosts[at(node)].set_birth(config(&self.spec, node).birth);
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
        let mut original = config(&self.spec, node);
        self.hosts[at(node)].configure(|config| original = config.clone());
        self.hosts[at(spare)].configure(|config| {
            *config = original;
            (config.client_addr, config.peer_addr) = (client_address(spare), peer_address(spare));
            config.birth = BootstrapMode::Resume;
        });
        self.lose_disk(spare);
        self.hosts[at(spare)].disk.put_back(image);
        self.start(spare);
    }
}
