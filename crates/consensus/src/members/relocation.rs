//! Starts a node whose directory has new peer addresses for the members.
//!
//! The addresses serve only for dialling. Log, vote and membership are untouched, so the members
//! elect a leader by Raft's ordinary rules, and then each has its own record updated, as a single
//! node that moves does. An address is forgotten once that update is applied.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    connection::{dialer::Dialer, handshake::LocalIdentity, moved_members::MovedMembers},
    link::{channel::RpcChannel, peers::Peers},
    message::{PeerRequest, PeerResponse},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::{AddressChange, Identity};
use mainstay_world::{self as world, Disk, World};
use tracing::{info, warn};

/// The interval at which the membership is compared with the new addresses.
const INTERVAL: Duration = Duration::from_millis(250);

/// Why a node does not start with the new addresses in its directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RelocationRefusal {
    #[error(
        "the file addresses in the data directory cannot be read; write it again with mainstay \
         recover --new-addresses"
    )]
    Unreadable(#[source] io::Error),
    #[error(
        "this data directory has moved to the peer address {to}, and the node was started at \
         {own}; start it at {to}, or correct the address with mainstay recover --new-addresses"
    )]
    OtherAddress { own: String, to: String },
    #[error(
        "{name} of this cluster still runs at its former address {from}, so this data directory \
         may be a copy, and two clusters would have one id; nothing was changed. Stop every node at \
         a former address for good, or see docs/runbook/new-addresses.md for a copy"
    )]
    OriginalRuns { name: String, from: String },
}

/// Reads the new peer addresses that an operator has written to the data directory when moving the
/// members, and stores them in `own.moved`. Fails if this node was started at an `own_address`
/// other than its new one, or if a member still runs at its former address.
pub(crate) async fn load(
    world: &World,
    own: &LocalIdentity,
    own_address: &str,
) -> Result<(), RelocationRefusal> {
    let changes = AddressChange::load_all(&world.log_disk, &own.owner()).await;
    let changes = changes.map_err(RelocationRefusal::Unreadable)?;
    if let Some(change) = changes.iter().find(|change| change.node_id == own.node_id)
        && change.to != own_address
    {
        let own = own_address.to_owned();
        return Err(RelocationRefusal::OtherAddress { own, to: change.to.clone() });
    }
    let checks = changes.iter().map(|change| check_has_left(world, own, change));
    join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
    own.moved.replace(changes);
    Ok(())
}

/// Checks that the member which `change` moves no longer runs at its former address. If it does,
/// this data directory may be a copy of a cluster that is still running.
async fn check_has_left(
    world: &World,
    own: &LocalIdentity,
    change: &AddressChange,
) -> Result<(), RelocationRefusal> {
    // If this directory is a copy, its original has the same node id and would reject a caller with
    // that id. So the query is made under a random id; 0 is not a valid one.
    let stranger = LocalIdentity { node_id: world::random_u64().max(1), ..own.clone() };
    let dialer = Dialer::for_bootstrap(&world.net, &change.from, &stranger);
    let channel = RpcChannel::for_first_contact(dialer);
    match channel.call(&PeerRequest::BootstrapQuery).await {
        // The old and the new address may lead to the same host. A member that responds there but
        // advertises its new address has moved.
        Ok(PeerResponse::Bootstrap(state))
            if state.cluster_id == own.cluster_id
                && state.node_id == change.node_id
                && state.record.peer_address != change.to =>
        {
            Err(RelocationRefusal::OriginalRuns {
                name: state.record.name,
                from: change.from.clone(),
            })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Forgets the address changes that an operator has written to the data directory, as the cluster
/// stores them. A change is dropped, in memory and on disk, once the applied membership no longer
/// has its former address. The member can then move back there later. Returns when no change is
/// left.
pub(crate) async fn forget_when_stored(
    moved: MovedMembers,
    peers: Peers,
    store: SharedStore,
    disk: Arc<dyn Disk>,
    identity: Identity,
) {
    let mut changes = moved.all();
    while !changes.is_empty() {
        world::sleep(INTERVAL).await;
        let membership = Arc::clone(&peers.membership.borrow());
        // A membership that is not committed can still be replaced by the one before.
        let applied = *store.applied_index().borrow();
        let is_applied = membership.entry.is_some_and(|id| id.index <= applied);
        if !is_applied {
            continue;
        }
        let before = changes.len();
        changes.retain(|change| {
            let record = membership.record(change.node_id);
            record.is_some_and(|record| record.peer_address == change.from)
        });
        if changes.len() == before {
            continue;
        }
        moved.replace(changes.clone());
        match AddressChange::save_all(&changes, &disk, &identity).await {
            Ok(()) => info!(left = changes.len(), "the cluster has stored new peer addresses"),
            Err(error) => warn!(%error, "the file addresses is out of date until the next start"),
        }
    }
}
