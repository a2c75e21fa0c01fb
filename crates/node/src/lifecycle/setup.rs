//! What outlives one run of a node: its configuration, its caller's hooks and its sockets.

use std::{future::Future, pin::Pin};

use mainstay_storage::StorageOptions;
use mainstay_world::SharedListener;
use parking_lot::Mutex;

use super::start::StartedNode;
use crate::{config::Config, fault_injection::FaultInjector, tls::NodeTls};

/// The node stops when this future completes.
pub(super) type ShutdownSignal<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Is called with the node after each start, and with `None` before a restart.
type StartObserver<'a> = Box<dyn FnMut(Option<&StartedNode>) + Send + 'a>;

/// What all runs of a node have in common.
pub(super) struct NodeSetup<'a> {
    pub(super) config: Config,
    pub(super) tls: NodeTls,
    /// Only in a development cluster.
    pub(super) faults: Option<FaultInjector>,
    pub(super) storage: StorageOptions,
    pub(super) observe: StartObserver<'a>,
    pub(super) shutdown: ShutdownSignal<'a>,
}

/// The sockets of a node; each stays bound while any clone has it.
#[derive(Clone)]
pub(super) struct Sockets {
    pub(super) client: SharedListener,
    pub(super) peer: SharedListener,
    pub(super) probes: Option<SharedListener>,
}

/// Keeps the sockets for the next run, until it is known that there is none.
pub(super) struct KeptSockets(Mutex<Option<Sockets>>);

impl KeptSockets {
    pub(super) const fn new(sockets: Sockets) -> Self {
        Self(Mutex::new(Some(sockets)))
    }

    /// Lets each socket close when the running node is done with it.
    pub(super) fn release(&self) -> Option<Sockets> {
        self.0.lock().take()
    }
}
