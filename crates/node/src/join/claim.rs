//! Joins a node with an empty data directory through the peer ports of a cluster, which has reserved a
//! member id for it or accepts its peer certificate.
//!
//! The node knows only peer addresses, and asks each in turn. It also retries while there is no
//! reservation, so it may be started before it is added.

use std::time::Duration;

use mainstay_consensus::{ClaimError, Entitlement, LocalNode};
use mainstay_resilience::Backoff;
use mainstay_world::{Instant, sleep};
use tracing::info;

use super::{JoinError, PAUSE, PAUSE_MAX};

/// Returns when the data directory is in a cluster. Temporary errors are retried for `timeout`.
pub(crate) async fn claim(
    node: &LocalNode,
    peers: &[String],
    entitlement: Entitlement,
    timeout: Duration,
) -> Result<(), JoinError> {
    if node.cluster.status().cluster_id != 0 {
        return Ok(());
    }
    let give_up = Instant::now() + timeout;
    let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
    loop {
        let mut reasons = Vec::new();
        for peer in peers {
            match node.claim(peer, entitlement).await {
                Ok(()) => {
                    let status = node.cluster.status();
                    info!(cluster = %format_args!("{:016x}", status.cluster_id),
                        member = %format_args!("{:x}", status.node_id),
                        "this node is a learner of the cluster");
                    return Ok(());
                }
                Err(ClaimError::Temporary(why)) => reasons.push(why),
                Err(ClaimError::Refused(why)) => {
                    return Err(JoinError::Refused { url: peer.clone(), why: why.to_string() });
                }
                Err(ClaimError::Enter(why)) => return Err(JoinError::Enter { why }),
            }
        }
        let why = reasons.join("; ");
        let left = give_up.since(Instant::now());
        if left.is_zero() {
            let when = match entitlement {
                Entitlement::Reservation => {
                    "it is added and one of these peers runs mainstay (it cannot join members that \
                     are etcd)"
                }
                Entitlement::Certificate => "one of these peers runs and accepts its certificate",
            };
            let why = format!("{why}; start this node again when {when}");
            return Err(JoinError::TimedOut { waited: timeout, why });
        }
        node.set_unavailable_reason(&format!("this node could not join yet: {why}"));
        sleep(backoff.advance().min(left)).await;
    }
}
