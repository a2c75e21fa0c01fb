//! Follows the file of faults, and hands out the wrappers that apply them.

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use mainstay_world::{Net, ObjectStore, sleep, spawn};
use tokio::sync::watch;
use tracing::warn;

use crate::fault_injection::{
    faults::{InjectedFaults, Party},
    link::Link,
    net::FaultyNet,
    store::FaultyStore,
};

/// How often a node reads the file.
pub const READ_INTERVAL: Duration = Duration::from_millis(50);

/// The faults of one node.
#[derive(Debug, Clone)]
pub struct FaultInjector {
    name: String,
    faults: watch::Receiver<InjectedFaults>,
}

impl FaultInjector {
    /// Follows the file at `path` for the node `name`, until all clones and wrappers are dropped.
    /// While the file cannot be read, the faults stay as they are.
    #[must_use]
    pub fn follow(path: PathBuf, name: String) -> Self {
        let (sender, faults) = watch::channel(InjectedFaults::default());
        let mut known = Vec::new();
        let mut read = move || {
            if let Some(bytes) = fs::read(&path).ok().filter(|bytes| *bytes != known) {
                match serde_json::from_slice::<InjectedFaults>(&bytes) {
                    Ok(faults) => drop(sender.send_replace(faults)),
                    Err(error) => {
                        warn!(%error, path = %path.display(), "the faults are unreadable")
                    }
                }
                known = bytes;
            }
            !sender.is_closed()
        };
        // A node that starts during a partition must not get through it first.
        read();
        #[expect(clippy::disallowed_methods, reason = "it ends with the injector")]
        spawn(async move {
            while read() {
                sleep(READ_INTERVAL).await;
            }
        });
        Self { name, faults }
    }

    /// What the active faults do, as clauses.
    #[must_use]
    pub fn descriptions(&self) -> Vec<String> {
        self.faults.borrow().faults.iter().map(|fault| fault.description.clone()).collect()
    }

    /// `net` with the faults. Connections that it accepts at `client_address` are those of clients.
    #[must_use]
    pub fn net(&self, net: Arc<dyn Net>, client_address: String) -> Arc<dyn Net> {
        Arc::new(FaultyNet { net, to_clients: self.link_to(Party::Clients), client_address })
    }

    /// `store` with the faults.
    #[must_use]
    pub fn store(&self, store: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(FaultyStore { store, link: self.link_to(Party::Store) })
    }

    fn link_to(&self, to: Party) -> Link {
        Link {
            faults: self.faults.clone(),
            from: Party::Node(self.name.clone()),
            to,
            is_reversed: false,
        }
    }
}
