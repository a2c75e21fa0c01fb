//! The remedies for a start that has failed on damaged files. The node's life cycle applies them, in
//! the order that [`remedy`] chooses.
//!
//! ```text
//! remedy         what the damage is, and what to do about it; pure
//! node_record    writes the record of the directory again
//! log_repair     gets entries or a snapshot from peers or the archive; `proof` says which
//! rebuild        gives the directory up, and joins as a new member
//! refusal        the way out when no remedy is left
//! torn_tail      the short question to peers after what looks like a torn write
//! recorded_step  the step that an earlier run has left to this start
//! contacts       the calls to peers; `starting_node` responds to theirs
//! ```

mod contacts;
mod log_repair;
mod node_record;
mod proof;
pub(crate) mod rebuild;
mod recorded_step;
mod refusal;
pub(crate) mod remedy;
mod starting_node;
mod torn_tail;

use std::{fmt, sync::Arc};

use mainstay_consensus::{Options, StartError};
use mainstay_peer::connection::handshake::LocalIdentity;
use mainstay_replica::versions::ActiveFormatVersion;
use mainstay_storage::{AddressChange, LogEntry, LogPosition, NodeRecord};
use mainstay_world::{BoxFuture, SharedListener, World, with_causes};
use tokio::sync::watch;

use self::{
    contacts::Contacts,
    remedy::{Remedy, StartFacts},
};
use crate::{
    events::{RepairStep, record_repair_event},
    mode::RepairMode,
    record::RepairRecord,
};

/// What a start on damaged files needs, besides the options of consensus.
#[derive(Debug, Clone, Default)]
pub struct StartRepairOptions {
    /// What the node does about damage to its own state.
    pub mode: RepairMode,
    /// The archive, if the node has one.
    pub archive: Option<Arc<dyn ArchivedLog>>,
    /// Gets a sentence about what such a start waits for, and `None` when it has ended.
    pub waiting: watch::Sender<Option<String>>,
}

/// Repairs the directory of a node on which Raft does not run.
pub struct StartRepair {
    node: Options,
    pub(crate) options: StartRepairOptions,
    pub(crate) world: World,
    peer_listener: SharedListener,
    /// As [`Self::take_recorded_step`] has left it.
    pub(crate) record: RepairRecord,
    /// Whether a repair has cut what may be a torn write.
    has_cut_torn_tail: bool,
}

impl StartRepair {
    /// Prepares the repair of the node that has the options `node`. Nothing is read yet.
    #[must_use]
    pub fn new(
        node: Options,
        options: StartRepairOptions,
        world: World,
        peer_listener: SharedListener,
    ) -> Self {
        let record = RepairRecord::default();
        Self { node, options, world, peer_listener, record, has_cut_torn_tail: false }
    }

    /// The facts about this node that the choice of a remedy for a failed start depends on.
    #[must_use]
    pub const fn facts(&self) -> StartFacts {
        StartFacts { mode: self.options.mode, keeps_lost_writes: self.record.loss().is_some() }
    }

    /// Records that with `repair = "on"` the node would apply `remedy` against `error`.
    pub fn observe(&self, error: &StartError, remedy: &Remedy) {
        let text = format!(
            "{}; with repair = \"on\" this node would {}",
            with_causes(error),
            remedy.description()
        );
        self.event(RepairStep::Observed, &text);
    }

    /// Loads the identity with which this node introduces itself to its peers: the ids in its node
    /// record, the cluster's secret, and the recorded changes of peer addresses.
    async fn member_identity(&self) -> Result<Arc<LocalIdentity>, StartError> {
        let disk = &self.world.log_disk;
        let record = NodeRecord::load(disk).await?.ok_or(StartError::NoCluster)?;
        let own = self.node.local_identity(&record, ActiveFormatVersion::default());
        own.secret.open(disk, own.owner()).await.map_err(StartError::DirectoryWrite)?;
        own.moved.replace(AddressChange::load_all(disk, &own.owner()).await.unwrap_or_default());
        Ok(Arc::new(own))
    }

    /// The peers that this node, with the identity `own`, can ask for help. Their addresses come
    /// from the configuration, the recorded address changes and the local history.
    fn contacts(&self, own: &Arc<LocalIdentity>) -> Contacts {
        let mut addresses = self.node.configured_peers();
        addresses.extend(own.moved.all().into_iter().map(|change| change.to));
        Contacts::new(&self.world, Arc::clone(own), &self.node.peer_address, &addresses)
    }

    /// Logs a step of the repair, and appends it to the node's local history.
    fn event(&self, step: RepairStep, text: &str) {
        record_repair_event(self.world.history.as_ref(), step, text);
    }
}

/// What is wrong according to `error` or its cause, without the advice that follows the first `;`.
fn summary(error: &StartError) -> String {
    let text =
        std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
    text.split(';').next().unwrap_or_default().to_owned()
}

/// The committed entries in an archive.
pub trait ArchivedLog: fmt::Debug + Send + Sync {
    /// Entries from the log of this cluster that include the one at `index`; `None` if the archive
    /// has no sound copy of it.
    ///
    /// # Errors
    /// Why the archive cannot be asked now.
    fn entries_around(
        &self,
        cluster_id: u64,
        index: u64,
    ) -> BoxFuture<'_, std::io::Result<Option<ArchivedEntries>>>;
}

/// Consecutive committed entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedEntries {
    /// The position before the first.
    pub before: LogPosition,
    /// The entries. Memberships have an empty payload, like the blank entry that begins a term.
    pub entries: Vec<LogEntry>,
}
