//! The clients of a run, which send requests while the scenario injects faults.
//!
//! They use the HTTP API through the Rust client, or the etcd API over gRPC, both over the
//! simulated network. Each records every call before it is sent and when it ends. All clients run
//! on one host, so that their calls are recorded in order of time.

mod admin_client;
mod bulk;
mod etcd;
mod etcd_compactor;
mod etcd_past_reader;
mod etcd_watcher;
mod key_value_client;
mod lock_holder;
mod lock_remover;
pub mod open_loop;
mod patient_client;
mod permission_revoker;
mod pinned_client;
mod queue_lock_holder;
mod recording_client;
mod site_status_reader;
mod watcher;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use mainstay_client::Credentials;
use mainstay_world::{self as world, Net, NodeClock, Rng, Scope};

use self::{
    admin_client::{AdminClient, AdminQueue},
    permission_revoker::PermissionRevoker,
    recording_client::RecordingClient,
};
use crate::{
    checkers::Topology,
    record::SharedRunRecord,
    simulated::{addresses::EPOCH_MS, network::SimulatedNet, trace::Trace},
};

pub use mainstay_tools::scenario::{Api, RevokedRight, Workload};

pub use self::{
    admin_client::{AdminOp, AdminOpId, AdminOutcome},
    etcd::members::EtcdMemberCall,
};

/// The number of the clients' host in the trace.
pub(crate) const CLIENTS_IN_TRACE: u32 = 1000;

/// The communication between the scenario and the clients.
#[derive(Clone, Default)]
pub struct ClientControl {
    inner: Arc<ClientControlState>,
}

#[derive(Default)]
struct ClientControlState {
    stop: AtomicBool,
    check: AtomicBool,
    busy: AtomicU32,
    checked: AtomicU32,
    check_done: AtomicBool,
    admin_ops: AdminQueue,
}

impl ClientControl {
    /// Tells the clients to finish their current calls and stop.
    pub fn stop(&self) {
        self.inner.stop.store(true, Ordering::Relaxed);
    }

    /// Whether the clients were told to stop.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.inner.stop.load(Ordering::Relaxed)
    }

    /// The number of clients that are still running.
    #[must_use]
    pub fn busy(&self) -> u32 {
        self.inner.busy.load(Ordering::Relaxed)
    }

    /// Starts the final reads: one client reads every key through every running node.
    pub fn check(&self) {
        self.inner.check.store(true, Ordering::Relaxed);
    }

    /// Whether the final reads are complete.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.inner.check_done.load(Ordering::Relaxed)
    }

    /// The number of successful final reads.
    #[must_use]
    pub fn checked(&self) -> u32 {
        self.inner.checked.load(Ordering::Relaxed)
    }
}

/// Runs the host of all clients.
pub(crate) async fn run(
    seed: u64,
    workload: Workload,
    host_count: u32,
    control: ClientControl,
    record: SharedRunRecord,
    trace: Trace,
) -> turmoil::Result {
    let clock = Arc::new(NodeClock::simulated(EPOCH_MS, 1.0));
    let net: Arc<dyn Net> = Arc::new(SimulatedNet::new(CLIENTS_IN_TRACE, trace));
    let seed_of_host = Rng::derive(seed, "clients", 0).next_u64();
    let scope = Scope::simulated(seed_of_host, Arc::clone(&clock));
    if workload.has_auth {
        record.lock().credentials =
            Some(Credentials::new(permission_revoker::ROOT, permission_revoker::ROOT));
    }
    let clients = async move {
        let mut clients = Clients { seed, host_count, net, record, control, count: 0 };
        clients.spawn_all(&workload);
        let Clients { net, record, control, .. } = &clients;
        let operator = AdminClient::new(host_count, net, record.clone(), control.clone());
        while !control.inner.check.load(Ordering::Relaxed) {
            while let Some(op) = control.next_admin_op() {
                world::spawn(operator.clone().execute(op));
            }
            world::sleep(Duration::from_millis(10)).await;
        }
        key_value_client::read_all(clients.caller(workload.api), &workload, control).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        text = panicked(&clock) => Err(text.into()),
        () = scope.run(Box::pin(clients)) => Ok(()),
    }
}

/// Creates the clients of a run, and numbers them.
struct Clients {
    seed: u64,
    host_count: u32,
    net: Arc<dyn Net>,
    record: SharedRunRecord,
    control: ClientControl,
    count: u32,
}

impl Clients {
    fn spawn_all(&mut self, workload: &Workload) {
        let (api, control) = (workload.api, self.control.clone());
        // In every other run the writers are tasks of one program, whose Rust client sends batches.
        let is_one_program = Rng::derive(self.seed, "one program", 0).percent(50);
        let mut program = None;
        for _worker in 0..workload.writers {
            let mut caller = self.next(api);
            if is_one_program && !caller.is_over_etcd() {
                caller.share_client(&mut program);
            }
            world::spawn(key_value_client::run(caller, workload.clone(), control.clone()));
        }
        for _holder in 0..workload.leases {
            world::spawn(lock_holder::run(self.next(api), control.clone()));
        }
        for _watcher in 0..workload.watchers {
            let (caller, pause_ms) = (self.next(api), workload.watcher_pause_ms.clone());
            if caller.is_over_etcd() {
                world::spawn(etcd_watcher::run(caller, pause_ms, control.clone()));
            } else {
                world::spawn(watcher::run(caller, control.clone()));
            }
        }
        for _compactor in 0..workload.compactors {
            world::spawn(etcd_compactor::run(self.next(Api::Etcd), control.clone()));
        }
        for _reader in 0..workload.history_readers {
            let caller = self.next(Api::Etcd);
            world::spawn(etcd_past_reader::run(caller, workload.clone(), control.clone()));
        }
        let bootstrap_nodes = self.record.lock().in_use.clone();
        for node in bootstrap_nodes {
            if workload.has_local_readers {
                let mut caller = self.next(Api::Native);
                caller.pin_to(node);
                world::spawn(pinned_client::read(caller, workload.clone(), control.clone()));
            }
            for _resident in 0..workload.local_writers {
                let caller = self.next(Api::Native).of(node, Arc::clone(&self.net));
                world::spawn(pinned_client::run(caller, workload.clone(), control.clone()));
            }
        }
        for _holder in 0..workload.locks {
            let (caller, net) = (self.next(api), Arc::clone(&self.net));
            world::spawn(queue_lock_holder::run(caller, net, workload.clone(), control.clone()));
        }
        if workload.removes_locks {
            world::spawn(lock_remover::run(self.next(Api::Native), control.clone()));
        }
        if workload.has_auth {
            self.count_one();
            let record = self.record.clone();
            let right = workload.revoked_right;
            let revoker =
                PermissionRevoker::new(right, self.host_count, &self.net, record, control.clone());
            world::spawn(revoker.run(Duration::from_millis(workload.revoker_pause_ms)));
        }
        let patient = |node| {
            let net = Arc::clone(&self.net);
            recording_client::client(net, &[node], patient_client::PATIENCE, false, &self.record)
        };
        let of_node = (0..self.host_count).map(patient).collect();
        world::spawn(patient_client::run(of_node, self.record.clone(), control.clone()));
        if self.record.lock().roles.topology != Topology::OneCluster {
            world::spawn(site_status_reader::run(self.next(Api::Native), control));
        }
    }

    /// A client that the end of the run waits for.
    fn next(&mut self, api: Api) -> RecordingClient {
        let caller = self.caller(api);
        self.count_one();
        caller
    }

    fn count_one(&mut self) {
        self.control.inner.busy.fetch_add(1, Ordering::Relaxed);
        self.count += 1;
    }

    fn caller(&self, api: Api) -> RecordingClient {
        let (number, net) = (self.count, Arc::clone(&self.net));
        let rng = Rng::derive(self.seed, "client", u64::from(number));
        let native = RecordingClient::new(number, self.host_count, rng, net, self.record.clone());
        if api == Api::Etcd || api == Api::Both && (self.seed ^ u64::from(number)).is_multiple_of(2)
        {
            native.over_etcd(self.host_count, Arc::clone(&self.net))
        } else {
            native
        }
    }
}

/// Waits for a panic of a client and returns its message.
async fn panicked(clock: &NodeClock) -> String {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if let Some(text) = clock.panicked() {
            return text;
        }
    }
}

impl ClientControl {
    fn client_stopped(&self) {
        self.inner.busy.fetch_sub(1, Ordering::Relaxed);
    }

    fn check_ended(&self) {
        self.inner.check_done.store(true, Ordering::Relaxed);
    }

    fn one_checked(&self) {
        self.inner.checked.fetch_add(1, Ordering::Relaxed);
    }
}

/// The simulated time in microseconds.
fn now_us() -> u64 {
    turmoil::sim_elapsed()
        .map_or(0, |elapsed| u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}
