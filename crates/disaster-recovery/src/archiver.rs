//! Archives a cluster for as long as its node runs.
//!
//! Every node does it: [`Keeper`] is the task, this is the handle for the rest of the node.

use std::sync::Arc;

use mainstay_consensus::{ArchiveFloor, Consensus};
use mainstay_world::{self as world, BoxFuture, ObjectStore};
use tokio::sync::watch;
use tracing::warn;

use crate::{
    Archive,
    base::Base,
    base_writer::{BaseError, BaseWriter},
    keeper::{ArchiverTask, Keeper, LAST_DEADLINE, State},
    status::ArchiveStatus,
    writer::writer,
};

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

    /// The location of the archive, for messages.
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

    /// Archives the remaining entries, for a few seconds at most, and stops.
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
