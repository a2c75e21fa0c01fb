//! The parts of a running node that the tasks of its repair share, and their calls to other members.

use std::sync::Arc;

use mainstay_consensus::ClusterMember;
use mainstay_peer::{
    link::peers::Peers,
    message::{CopyRequest, CopyResponse, LogOutline, PeerRequest, PeerResponse},
};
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

impl RunningNode {
    /// Asks the member `id` for the *outline* of its log: the terms of its entries, and its end.
    /// `None` if the member gives no outline.
    ///
    /// A leader's outline also says whether that leader is current. A leader in `term` or a later
    /// term says so immediately; one in an earlier term first asks a quorum. Pass 0 for `term` to
    /// skip that check.
    pub(super) async fn outline_of(&self, id: u64, term: u64) -> Option<Box<LogOutline>> {
        match self.ask_for_copy(id, CopyRequest::Outline { term }).await? {
            CopyResponse::Outline(outline) => Some(outline),
            _ => None,
        }
    }

    /// Asks the member `id` for a part of its data; `None` if it declines or is silent.
    pub(super) async fn ask_for_copy(&self, id: u64, request: CopyRequest) -> Option<CopyResponse> {
        match self.call(id, &PeerRequest::Copies(request)).await? {
            PeerResponse::Copies(response) => Some(response),
            _ => None,
        }
    }

    /// Sends `request` to the member `id`; `None` if the call fails.
    pub(super) async fn call(&self, id: u64, request: &PeerRequest) -> Option<PeerResponse> {
        self.peers.links.find(id)?.forward.call(request).await.ok()
    }
}
