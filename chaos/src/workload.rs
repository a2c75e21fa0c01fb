//! The clients of a run, which send requests while the scenario injects faults.
//!
//! They use the HTTP API through the Rust client, or the etcd API over gRPC, both over the
//! simulated network. Each records every call before it is sent and when it ends. All clients run
//! on one host, so that their calls are recorded in order of time.

mod admin_client;
mod bulk;
mod etcd;
mod key_value_client;
mod lock_holder;
pub mod open_loop;
mod permission_revoker;
mod pinned_client;
mod recording_client;
mod watcher;

use std::{
    cell::Cell,
    ops::RangeInclusive,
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
    record::SharedRunRecord,
    simulated::{addresses::EPOCH_MS, network::SimulatedNet, trace::Trace},
};

pub use self::{
    admin_client::{AdminOp, AdminOpId, AdminOutcome},
    etcd::members::EtcdMemberCall,
};

/// The number of the clients' host in the trace.
pub(crate) const CLIENTS_IN_TRACE: u32 = 1000;

/// The parameters of the clients.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The number of clients that read and write keys.
    pub workers: u32,
    /// The number of keys that they share.
    pub keys: u64,
    /// The pause of a worker between two calls, in milliseconds.
    pub think_ms: RangeInclusive<u64>,
    /// The percentage of stale reads among the calls of a worker.
    pub stale_percent: u64,
    /// The length of a value in bytes, in addition to its unique part.
    pub value_len: usize,
    /// The number of clients that watch all keys.
    pub watchers: u32,
    /// The number of clients that compete for a lock with a lease.
    pub holders: u32,
    /// The number of clients for each founding node that always use this node, over the HTTP API.
    pub pinned_clients: u32,
    /// The API that all other clients use.
    pub protocol: ClientApi,
    /// The number of clients that compact, over the etcd API.
    pub compactors: u32,
    /// The number of clients that read old revisions, over the etcd API.
    pub past_readers: u32,
    /// The duration of the occasional pauses in reading of an etcd watcher, in milliseconds.
    pub read_pause_ms: RangeInclusive<u64>,
    /// Whether authentication is enabled and a permission is repeatedly granted and revoked.
    pub has_auth: bool,
}

/// The API that clients use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientApi {
    /// The HTTP API.
    Native,
    /// The etcd v3 API.
    Etcd,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            workers: 4,
            keys: 6,
            think_ms: 40..=160,
            stale_percent: 8,
            value_len: 16,
            watchers: 1,
            holders: 2,
            pinned_clients: 1,
            protocol: ClientApi::Native,
            compactors: 0,
            past_readers: 0,
            read_pause_ms: 200..=1_500,
            has_auth: false,
        }
    }
}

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
        let native = |client: u32| {
            let rng = Rng::derive(seed, "client", u64::from(client));
            RecordingClient::new(client, host_count, rng, Arc::clone(&net), record.clone())
        };
        let caller = |client: u32| match workload.protocol {
            ClientApi::Native => native(client),
            ClientApi::Etcd => native(client).over_etcd(host_count, Arc::clone(&net)),
        };
        let client = Cell::new(0);
        let next_number = || {
            control.inner.busy.fetch_add(1, Ordering::Relaxed);
            client.replace(client.get() + 1)
        };
        let next = || caller(next_number());
        for _worker in 0..workload.workers {
            world::spawn(key_value_client::run(next(), workload.clone(), control.clone()));
        }
        for _holder in 0..workload.holders {
            world::spawn(lock_holder::run(next(), control.clone()));
        }
        for _watcher in 0..workload.watchers {
            match workload.protocol {
                ClientApi::Native => world::spawn(watcher::run(next(), control.clone())),
                ClientApi::Etcd => {
                    let read_pause_ms = workload.read_pause_ms.clone();
                    world::spawn(etcd::watcher::run(next(), read_pause_ms, control.clone()))
                }
            };
        }
        for _compactor in 0..workload.compactors {
            world::spawn(etcd::compactor::run(next(), control.clone()));
        }
        for _reader in 0..workload.past_readers {
            world::spawn(etcd::past_reader::run(next(), workload.keys, control.clone()));
        }
        let bootstrap_nodes = record.lock().in_use.clone();
        for node in bootstrap_nodes {
            for _resident in 0..workload.pinned_clients {
                let caller = native(next_number()).of(node, Arc::clone(&net));
                world::spawn(pinned_client::run(caller, control.clone()));
            }
        }
        if workload.has_auth {
            next_number();
            let revoker = PermissionRevoker::new(host_count, &net, record.clone(), control.clone());
            world::spawn(revoker.run());
        }
        let operator = AdminClient::new(host_count, &net, record.clone(), control.clone());
        while !control.inner.check.load(Ordering::Relaxed) {
            while let Some(op) = control.next_admin_op() {
                world::spawn(operator.clone().execute(op));
            }
            world::sleep(Duration::from_millis(10)).await;
        }
        key_value_client::read_all(caller(client.get()), &workload, &control).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        text = panicked(&clock) => Err(text.into()),
        () = scope.run(Box::pin(clients)) => Ok(()),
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
