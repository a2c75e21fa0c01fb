//! Claims the member id that was reserved for this node's peer address.
//!
//! A node with a new data directory has no user and no peer secret, so its request proves nothing.
//! The leader dials the reserved address, and gives the id to the directory that responds there.
//! The node stores the id together with the cluster, after the claim is committed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mainstay_peer::{
    channel::{RpcChannel, RpcFailure},
    dialer::Dialer,
    message::{
        ClusterAssignment, MemberChange, MemberOperation, MemberRequest, MembershipError,
        PeerRequest, PeerResponse,
    },
};
use mainstay_world::{BoxFuture, Instant};

use crate::node::{LocalNode, cluster::Cluster, state::NodeState};

/// How long a member looks for a leader that takes the claim, in addition to the time of a change.
const LEADER_DEADLINE: Duration = Duration::from_secs(3);

/// Why a claim failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// A later attempt, or one through another member, may succeed.
    #[error("{0}")]
    Temporary(String),
    /// The cluster will never take this node as it is.
    #[error(transparent)]
    Refused(MembershipError),
    /// The claim is committed, and the data directory could not store it.
    #[error("{0}")]
    Enter(String),
}

impl LocalNode {
    /// Makes this node the member that an operator has added in advance through etcd's API. That
    /// reserved a member id for this node's peer address. The node asks the existing member at the
    /// peer address `through` for that id, adopts it, and enters the cluster. Does nothing if the
    /// node is already in a cluster.
    ///
    /// # Errors
    /// [`ClaimError`]. The claim may be repeated with the same data directory.
    pub fn claim_reservation<'a>(
        &'a self,
        through: &'a str,
    ) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let core = &self.cluster.core;
            if core.is_in_cluster() {
                return Ok(());
            }
            let MemberChange { id, cluster_id, epoch, .. } = request(core, through).await?;
            let notice = ClusterAssignment { cluster_id, epoch, founders: BTreeMap::new() };
            core.enter_as(Some(id), &notice)
                .await
                .map_err(|error| ClaimError::Enter(error.to_string()))
        })
    }
}

/// Asks the member at the peer address `through` for the member id that was reserved for this
/// node's peer address. The error is `Refused` if the cluster rejects this node, and `Temporary` if
/// a retry may succeed.
async fn request(core: &NodeState, through: &str) -> Result<MemberChange, ClaimError> {
    let temporary = |why: &str| ClaimError::Temporary(format!("{through}: {why}"));
    let failed = |failure: RpcFailure| temporary(&failure.to_string());
    let own = core.local_identity();
    let dialer = Dialer::for_bootstrap(&core.world().net, through, &own);
    let channel = RpcChannel::for_first_contact(dialer);
    // The first call only finds out whether that node is in a cluster.
    let query = channel.call(&PeerRequest::BootstrapQuery).await;
    let PeerResponse::Bootstrap(member) = query.map_err(failed)? else {
        return Err(temporary("it gave a response of another kind"));
    };
    if member.cluster_id == 0 {
        return Err(temporary("that node is in no cluster"));
    }
    let peer_address = core.options().peer_address.clone();
    // Until it adopts the reserved id, this node is known by the random id of its data directory.
    let claim = PeerRequest::Claim { peer_address, directory: own.node_id };
    let response = channel.call(&claim).await;
    let PeerResponse::MembersChanged(outcome) = response.map_err(failed)? else {
        return Err(temporary("it gave a response of another kind"));
    };
    outcome.map_err(|error| match error {
        MembershipError::AlreadyClaimed { .. }
        | MembershipError::NameTaken { .. }
        | MembershipError::Format { .. }
        | MembershipError::Protocol { .. } => ClaimError::Refused(error),
        other => temporary(&other.to_string()),
    })
}

/// Serves a new node's request for the member id that was reserved for its `peer_address`, by
/// running it as a membership change on the leader. `directory` is the random id of that node's
/// data directory, by which a retry is recognised.
pub(super) async fn serve(
    core: &Arc<NodeState>,
    peer_address: String,
    directory: u64,
) -> PeerResponse {
    let cluster = Cluster { core: Arc::clone(core) };
    let operation = MemberOperation::Claim { peer_address, directory };
    let request = MemberRequest { operation, force: false, dry_run: false };
    let deadline = Instant::now() + LEADER_DEADLINE + core.commit_time();
    let outcome = cluster.change_members(&request, deadline).await;
    PeerResponse::MembersChanged(Box::new(outcome))
}
