//! Claims a place in a cluster through a member's peer port.
//!
//! A node with a new data directory has no user and no peer secret. It can claim one of two things:
//! the member id that was reserved for its peer address, or the name in its peer certificate. In both
//! cases the leader dials that address, and adds the directory that responds there. The node stores
//! the cluster after the claim is committed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mainstay_peer::{
    connection::dialer::Dialer,
    link::channel::{RpcChannel, RpcFailure},
    message::{
        ClusterAssignment, MemberChange, MemberOperation, MemberRequest, MembershipError,
        PeerRequest, PeerResponse,
    },
    server::Caller,
};
use mainstay_world::{BoxFuture, Instant};

use crate::node::{LocalNode, cluster::Cluster, state::NodeState};

/// How long a member looks for a leader that takes the claim, in addition to the time of a change.
const LEADER_DEADLINE: Duration = Duration::from_secs(3);

/// The format from which every member knows [`MemberOperation::Join`].
const JOIN_FORMAT: u64 = 8;

/// What entitles a node to its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entitlement {
    /// An operator has reserved a member id for its peer address, through etcd's API.
    Reservation,
    /// Its peer certificate has its name.
    Certificate,
}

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
    /// Asks the member at the peer address `through` to add this node, and enters its cluster with the
    /// id that the cluster gives it. Does nothing if the node is already in a cluster.
    ///
    /// # Errors
    /// [`ClaimError`]. The claim may be repeated with the same data directory.
    pub fn claim<'a>(
        &'a self,
        through: &'a str,
        entitlement: Entitlement,
    ) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let core = &self.cluster.core;
            if core.is_in_cluster() {
                return Ok(());
            }
            let MemberChange { id, cluster_id, epoch, .. } =
                request(core, through, entitlement).await?;
            let notice = ClusterAssignment { cluster_id, epoch, founders: BTreeMap::new() };
            core.enter_as(Some(id), &notice)
                .await
                .map_err(|error| ClaimError::Enter(error.to_string()))
        })
    }
}

/// Sends the claim to the member at the peer address `through`. The error is `Refused` if the cluster
/// rejects this node, and `Temporary` if a retry may succeed.
async fn request(
    core: &NodeState,
    through: &str,
    entitlement: Entitlement,
) -> Result<MemberChange, ClaimError> {
    let temporary = |why: &str| ClaimError::Temporary(format!("{through}: {why}"));
    let failed = |failure: RpcFailure| temporary(&failure.to_string());
    let own = core.local_identity();
    let dialer = Dialer::for_bootstrap(&core.world.net, through, &own);
    let channel = RpcChannel::for_first_contact(dialer);
    // The first call only finds out whether that node is in a cluster.
    let query = channel.call(&PeerRequest::BootstrapQuery).await;
    let PeerResponse::Bootstrap(member) = query.map_err(failed)? else {
        return Err(temporary("it gave a response of another kind"));
    };
    if member.cluster_id == 0 {
        return Err(temporary("that node is in no cluster"));
    }
    let peer_address = core.options.peer_address.clone();
    // Until it adopts the reserved id, this node is known by the random id of its data directory.
    let directory = own.node_id;
    let claim = match entitlement {
        Entitlement::Reservation => PeerRequest::Claim { peer_address, directory },
        Entitlement::Certificate => {
            PeerRequest::Join { peer_address, directory, name: own.name.clone() }
        }
    };
    let response = channel.call(&claim).await;
    let PeerResponse::MembersChanged(outcome) = response.map_err(failed)? else {
        return Err(temporary("it gave a response of another kind"));
    };
    outcome.map_err(|error| match error {
        MembershipError::AlreadyClaimed { .. }
        | MembershipError::NameTaken { .. }
        | MembershipError::Removed { .. }
        | MembershipError::Format { .. }
        | MembershipError::Protocol { .. } => ClaimError::Refused(error),
        other => temporary(&other.to_string()),
    })
}

/// Checks that `caller` may join as `name`; the error says why not.
pub(super) fn check_certified(core: &NodeState, caller: &Caller, name: &str) -> Result<(), String> {
    match caller.certified_name.as_deref() {
        None => Err("it does not have the option join_by_peer_cert".to_owned()),
        Some(certified) if certified != name => {
            Err(format!("the peer certificate is that of {certified}, so it cannot join as {name}"))
        }
        Some(_own) if core.store.format().now() < JOIN_FORMAT => {
            Err("it has no data yet, or not all members run 0.2.0".to_owned())
        }
        Some(_own) => Ok(()),
    }
}

/// Serves a new node's claim, by running it as a membership change on the leader.
pub(super) async fn serve(core: &Arc<NodeState>, operation: MemberOperation) -> PeerResponse {
    let cluster = Cluster { core: Arc::clone(core) };
    let request = MemberRequest { operation, force: false, dry_run: false };
    let deadline = Instant::now() + LEADER_DEADLINE + core.commit_time();
    let outcome = cluster.change_members(&request, deadline).await;
    PeerResponse::MembersChanged(Box::new(outcome))
}
