//! What peers bring that concerns repairs. This crate passes it on, and does not look into it.

use mainstay_peer::{
    connection::dialer::Connection,
    message::{PeerRequest, PeerResponse},
};
use tokio::sync::{mpsc, oneshot};

/// The inputs that may wait; as many as the calls of one connection.
const QUEUED_MAX: usize = 256;

/// One input of a node's repair.
pub enum RepairInput {
    /// A call about hashes, grants or copies.
    Call {
        /// The member that calls.
        peer: u64,
        /// Its request.
        request: Box<PeerRequest>,
        /// Takes the response.
        response: oneshot::Sender<PeerResponse>,
    },
    /// A connection on which a member that starts waits for this node's snapshot.
    SnapshotFetch(Connection),
    /// The log of a follower has gone back; the text is for the operator.
    LogReverted(String),
}

/// The sending end; cheap to clone.
#[derive(Clone)]
pub(crate) struct RepairQueue(mpsc::Sender<RepairInput>);

impl RepairQueue {
    pub(crate) fn new() -> (Self, mpsc::Receiver<RepairInput>) {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        (Self(sender), receiver)
    }

    /// Passes `input` to the repair task. It is dropped if the queue is full, or the node runs no
    /// repair.
    pub(crate) fn push(&self, input: RepairInput) {
        drop(self.0.try_send(input));
    }

    /// Passes a request of `peer` to the repair task and waits for its response. The request is
    /// refused if the node runs no repair.
    pub(crate) async fn call(&self, peer: u64, request: PeerRequest) -> PeerResponse {
        let (response, responded) = oneshot::channel();
        let call = RepairInput::Call { peer, request: Box::new(request), response };
        // If sending fails, `call` is dropped with its `response`, which ends the wait below.
        drop(self.0.send(call).await);
        let refusal = |_closed| PeerResponse::Refused("this node runs no repair".to_owned());
        responded.await.unwrap_or_else(refusal)
    }
}
