//! Archives a cluster for as long as its node runs.
//!
//! Every node does it: [`Keeper`] is the task, this is the handle for the rest of the node.

use std::sync::Arc;

use mainstay_consensus::{ArchiveFloor, Consensus};
use mainstay_kv::Site;
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Buggify, ObjectStore};
use tokio::sync::watch;
use tracing::warn;

use crate::{
    Archive,
    base::Base,
    base_writer::{BaseError, BaseWriter},
    keeper::{Keeper, LAST_DEADLINE, State},
    lineage::chain_of,
    retention::RetentionRule,
    status::ArchiveStatus,
};

/// What an archiver works with.
pub struct ArchiverTask {
    /// The node's part in its cluster.
    pub consensus: Consensus,
    /// Where the archive is.
    pub store: Arc<dyn ObjectStore>,
    /// The floor that `consensus` was started with.
    pub floor: ArchiveFloor,
    /// How long what is archived is kept.
    pub retention: RetentionRule,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// Archives for as long as the node runs; cheap to clone.
#[derive(Clone)]
pub struct Archiver {
    store: Arc<dyn ObjectStore>,
    consensus: Consensus,
    floor: ArchiveFloor,
    bases: BaseWriter,
    state: watch::Receiver<State>,
    stopping: Arc<watch::Sender<bool>>,
}

impl Archiver {
    /// Starts archiving. Call inside the node's [`world::Scope`].
    #[must_use]
    pub fn start(task: ArchiverTask) -> Self {
        let (consensus, store) = (task.consensus.clone(), Arc::clone(&task.store));
        let floor = task.floor.clone();
        let bases = BaseWriter::new(consensus.clone());
        let (publish, state) = watch::channel(State::default());
        let (stopping, is_stopping) = watch::channel(false);
        let keeper = Keeper::new(task, bases.clone(), publish);
        world::spawn(keeper.run(is_stopping));
        Self { store, consensus, floor, bases, state, stopping: Arc::new(stopping) }
    }

    /// What this node knows of the archive.
    #[must_use]
    pub fn status(&self) -> ArchiveStatus {
        self.state.borrow().status.clone()
    }

    /// Where the archive is, for people.
    #[must_use]
    pub fn place(&self) -> &str {
        self.store.place()
    }

    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    /// The bytes of log that are not archived yet, as far as this node knows; 0 at a standby.
    #[must_use]
    pub fn unarchived_bytes(&self) -> u64 {
        let archived = self.state.borrow().status.newest.map_or(0, |newest| newest.position.index);
        let storage =
            self.consensus.storage().filter(|_storage| self.consensus.site().is_primary());
        storage.map_or(0, |storage| storage.bytes_since(archived))
    }

    /// The bytes of log that are kept while they cannot be archived.
    #[must_use]
    pub fn log_bytes_max(&self) -> u64 {
        self.floor.bytes_max()
    }

    /// Archives a base of the present state. Any node can do it.
    ///
    /// # Errors
    /// [`BaseError`]; the archive is as it was.
    pub fn write_base(&self) -> BoxFuture<'_, Result<Base, BaseError>> {
        Box::pin(async move {
            let identity =
                writer(&self.consensus, &self.consensus.site()).ok_or(BaseError::Behind)?;
            let archive = Archive::new(Arc::clone(&self.store), identity.cluster_id);
            let State { status, tail } = self.state.borrow().clone();
            let tail = tail.filter(|_tail| status.chain == identity.cluster_id);
            self.bases.write(archive, identity, tail).await
        })
    }

    /// Archives what is still missing, for a few seconds at most, and ends.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stopping.send_replace(true);
            let mut state = self.state.clone();
            let ended = async { while state.changed().await.is_ok() {} };
            if world::timeout(2 * LAST_DEADLINE, ended).await.is_err() {
                warn!(
                    "the archive did not answer, so its last entries follow after the next start"
                );
            }
        })
    }
}

/// What objects say of who wrote them: this node, and the chain of `site` in place of its cluster.
pub(crate) fn writer(consensus: &Consensus, site: &Site) -> Option<Identity> {
    let own = identity(consensus)?;
    let chain = chain_of(site, own);
    Some(Identity { cluster_id: chain.id, epoch: chain.epoch, ..own })
}

/// This node; `None` before the node is in a cluster.
pub(crate) fn identity(consensus: &Consensus) -> Option<Identity> {
    let status = consensus.status();
    let (cluster_id, node_id, epoch) = (status.cluster_id, status.node_id, status.epoch);
    (cluster_id != 0).then_some(Identity { cluster_id, node_id, epoch })
}
