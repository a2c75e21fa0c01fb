//! The parts of a running node that the tasks of its repair share.

use std::sync::Arc;

use mainstay_consensus::ClusterMember;
use mainstay_peer::link::peers::Peers;
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::{Buggify, Disk};

use crate::{
    mode::RepairMode,
    scrub_state::{ScrubOptions, ScrubState},
    state::RepairState,
};

/// A running node, as its repair sees it; cheap to clone.
#[derive(Clone)]
pub(crate) struct RunningNode {
    pub(crate) member: ClusterMember,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) peers: Peers,
    pub(crate) mode: RepairMode,
    /// The I/O queue that the log does not wait for.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) state: Arc<RepairState>,
    pub(crate) buggify: Buggify,
    pub(crate) scrub_options: ScrubOptions,
    pub(crate) scrub: Arc<ScrubState>,
}
