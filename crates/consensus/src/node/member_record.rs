//! Keeps this node's member record up to date.
//!
//! If a node was started with another address, zone or version than its record contains, it asks
//! the leader to update the record until that has happened. Peers identify the node by its id,
//! which stays the same.

use std::{sync::Arc, time::Duration};

use mainstay_peer::{
    member_record::MemberRecord,
    message::{MemberOperation, MemberRequest, MembershipError},
};
use mainstay_resilience::Backoff;
use mainstay_world::{self as world, Instant};
use tracing::{info, warn};

use crate::node::cluster::Cluster;

/// The time limit of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed attempt, which grows from the first value to the second.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Asks the leader to update this node's member record whenever it differs from the node's options.
/// An address that an operator has recorded takes precedence over the former one in the options;
/// that only causes a warning. Returns when the node stops.
pub(crate) async fn keep_current(cluster: Cluster) {
    let peer_urls = &cluster.core.options.peer_urls;
    let mut membership = cluster.core.signals.membership.subscribe();
    let mut stopping = cluster.core.signals.stopping.subscribe();
    let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
    let mut has_warned = false;
    loop {
        let members = Arc::clone(&membership.borrow_and_update());
        // Read in every round, because the node's id changes when it adopts a member id that was
        // reserved for it.
        let record = MemberRecord { peer_urls: peer_urls.clone(), ..cluster.own_record() };
        // `directory_id` is this node's id.
        let recorded = members.record(record.directory_id);
        // An operator has recorded a new address, and this node still advertises the former one.
        let overriding = recorded.filter(|recorded| recorded.former_address == record.peer_address);
        if let Some(recorded) = overriding
            && !has_warned
        {
            warn!(
                "the options of this node advertise the peer address {}, but the cluster has \
                 recorded {} for it; if the node is to move, restart it with that address, and \
                 otherwise correct the record with etcdctl member update",
                record.peer_address, recorded.peer_address
            );
        }
        has_warned = overriding.is_some();
        // A node that is not in the membership has no record to update.
        let is_current = recorded.is_none_or(|recorded| *recorded == recorded.updated_by(&record));
        if is_current {
            backoff = Backoff::new(PAUSE, PAUSE_MAX);
        } else {
            let operation = MemberOperation::Describe(record.clone());
            let request = MemberRequest { operation, force: false, dry_run: false };
            match cluster.change_members(&request, Instant::now() + ATTEMPT_TIMEOUT).await {
                Ok(_changed) => {
                    info!(
                        peer_address = record.peer_address,
                        "the cluster has updated the member record of this node"
                    )
                }
                Err(MembershipError::Unreachable { address, why }) => warn!(
                    "the leader cannot reach this node at its advertised peer address {address} \
                     ({why}), so the cluster keeps the old address; check advertise_peer_addr and \
                     the firewall"
                ),
                Err(error) => {
                    warn!(%error, "the member record of this node could not be updated yet")
                }
            }
        }
        tokio::select! {
            stopping = stopping.wait_for(|stopping| *stopping) => {
                // A node that is stopping needs no update.
                let _either = stopping;
                return;
            }
            changed = membership.changed() => if changed.is_err() { return },
            () = world::sleep(backoff.pause()), if !is_current => {
                backoff.advance();
            }
        }
    }
}
