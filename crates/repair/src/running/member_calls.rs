//! Calls to another member. Each returns `None` if that member does not respond.

use mainstay_peer::message::{CopyRequest, CopyResponse, LogOutline, PeerRequest, PeerResponse};

use crate::running::node::RunningNode;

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
