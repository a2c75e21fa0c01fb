//! What a node does about another cluster at the addresses of its bootstrap list.
//!
//! A node does not start beside such a cluster, unless that one is only a leftover. And a restored
//! cluster that no node has joined keeps asking while it runs, because restores on several machines
//! give several clusters, which may start without seeing each other. It gives way to any other cluster
//! that takes writes; of two such lone clusters, exactly one gives way.

use std::{cmp::Reverse, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::message::{
    BootstrapState, ClusterActivity, ClusterStanding, LoneCluster, PeerRequest, PeerResponse,
};
use mainstay_storage::Marker;
use mainstay_world::{self as world, planted};
use tracing::warn;

use crate::{
    error::StartError,
    node::{availability::has_quorum, bootstrap, state::NodeState},
};

/// How often a lone cluster asks.
const INTERVAL: Duration = Duration::from_millis(500);

/// A node of the bootstrap list that is in a cluster.
struct Peer {
    state: BootstrapState,
    /// `None` if it is in this node's cluster, or has not answered that question.
    standing: Option<ClusterStanding>,
}

/// Checks that this node's data directory belongs to the same cluster as the nodes of its bootstrap list.
///
/// Members come and go while the list stays the same. So the check fails only if a listed node is in
/// another cluster and none is in this one. Nodes that do not respond prove nothing.
pub(crate) async fn check_at_start(core: &NodeState) -> Result<(), StartError> {
    let own = core.local_identity();
    let peers = ask_peers(core).await;
    if peers.iter().any(|peer| peer.state.cluster_id == own.cluster_id) {
        return Ok(());
    }
    let stands_in_the_way =
        |peer: &Peer| peer.standing.is_none_or(|other| !is_leftover(&other, own.epoch));
    match peers.into_iter().find(stands_in_the_way) {
        Some(Peer { state, .. }) => Err(StartError::OtherCluster {
            directory: own.cluster_id,
            peer: state.record.name,
            found: state.cluster_id,
        }),
        None => Ok(()),
    }
}

/// Whether the cluster `other` is no reason to keep a node of a cluster in `own_epoch` from starting.
const fn is_leftover(other: &ClusterStanding, own_epoch: u64) -> bool {
    match other.activity {
        ClusterActivity::Replaced => true,
        ClusterActivity::Unavailable if other.epoch < own_epoch => true,
        // `gives_way` settles it between two restored clusters.
        _ => other.lone.is_some() && other.epoch <= own_epoch,
    }
}

/// Whether the cluster `own` must stop because of `other`.
fn gives_way(own: &ClusterStanding, other: &ClusterStanding) -> bool {
    let Some(lone) = own.lone else { return false };
    let may_write = matches!(own.activity, ClusterActivity::Starting | ClusterActivity::Writable);
    // The cluster that clients use stays, and then the one that has been running for longer.
    let rank = |lone: LoneCluster, id: u64| (lone.has_writes, Reverse(lone.started_ms), id);
    let is_outranked =
        other.lone.is_none_or(|it| rank(it, other.cluster_id) > rank(lone, own.cluster_id));
    may_write && other.activity == ClusterActivity::Writable && is_outranked
}

/// Whether this node is a lone cluster, and its bootstrap list names other nodes.
pub(crate) async fn is_lone_among_peers(core: &NodeState) -> bool {
    if core.local_identity().epoch <= 1 || core.options.bootstrap.founders().len() < 2 {
        return false;
    }
    // Raft publishes the members a moment after the start.
    let mut membership = core.signals.membership.subscribe();
    let has_members =
        membership.wait_for(|members| members.records().next().is_some()).await.is_ok();
    has_members && standing(core).lone.is_some()
}

/// Fails, and marks the data directory so that it does not start again, if this node is a lone cluster
/// that has to give way.
pub(crate) async fn give_way_if_due(core: &NodeState) -> Result<(), StartError> {
    planted!(core.world.buggify, LoneClustersCoexist, return Ok(()));
    let peers = ask_peers(core).await;
    let own = standing(core);
    let is_winner = |peer: &Peer| peer.standing.is_some_and(|other| gives_way(&own, &other));
    let Some(Peer { state, .. }) = peers.into_iter().find(is_winner) else { return Ok(()) };
    let error = StartError::GaveWay { peer: state.record.name, found: state.cluster_id };
    if let Err(error) = Marker::Superseded.set(&core.world.log_disk, &error.to_string()).await {
        warn!(%error, "the data directory could not be marked as superseded");
    }
    Err(error)
}

/// Repeats [`give_way_if_due`] while the node serves clients. Returns only if it has to stop.
pub(crate) async fn watch(core: &NodeState) -> StartError {
    core.signals.is_serving.store(true, Relaxed);
    while is_lone_among_peers(core).await {
        if let Err(error) = give_way_if_due(core).await {
            return error;
        }
        world::sleep(INTERVAL).await;
    }
    std::future::pending().await
}

/// What this node says of its cluster.
pub(crate) fn standing(core: &NodeState) -> ClusterStanding {
    let own = core.local_identity();
    let facts = core.options.gate.facts(core.store.site().chain.epoch);
    let leadership = *core.signals.leadership.borrow();
    let has_quorum = core.running().is_some_and(|running| has_quorum(leadership, &running));
    let activity = if !core.signals.is_serving.load(Relaxed) {
        ClusterActivity::Starting
    } else if facts.is_fenced || facts.has_ended {
        ClusterActivity::Replaced
    } else if has_quorum && core.store.is_gate_open() {
        ClusterActivity::Writable
    } else {
        ClusterActivity::Unavailable
    };
    let is_alone = core.signals.membership.borrow().records().count() == 1;
    // A cluster that was founded has the epoch 1.
    let lone = (own.epoch > 1 && is_alone).then(|| LoneCluster {
        has_writes: core.store.read(|store| store.origin_if_unwritten().is_none()),
        started_ms: core.started_ms,
    });
    ClusterStanding { cluster_id: own.cluster_id, epoch: own.epoch, activity, lone }
}

/// The other nodes of the bootstrap list that respond and are in a cluster.
async fn ask_peers(core: &NodeState) -> Vec<Peer> {
    let own = core.local_identity().cluster_id;
    let channels = bootstrap::channels(core, core.options.bootstrap.founders());
    let questions = channels.iter().map(async |channel| {
        let state = bootstrap::query(channel).await.filter(|state| state.cluster_id != 0)?;
        if state.cluster_id == own {
            return Some(Peer { state, standing: None });
        }
        let standing = match channel.call(&PeerRequest::Standing).await {
            Ok(PeerResponse::Standing(standing)) => Some(standing),
            Ok(_) | Err(_) => None,
        };
        Some(Peer { state, standing })
    });
    join_all(questions).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use ClusterActivity::{Replaced, Starting, Unavailable, Writable};

    use super::*;

    fn joined(epoch: u64, activity: ClusterActivity) -> ClusterStanding {
        ClusterStanding { cluster_id: 9, epoch, activity, lone: None }
    }

    fn lone(cluster_id: u64, has_writes: bool, started_ms: u64) -> ClusterStanding {
        let lone = Some(LoneCluster { has_writes, started_ms });
        ClusterStanding { cluster_id, epoch: 2, activity: Writable, lone }
    }

    #[test]
    fn exactly_one_of_two_lone_clusters_gives_way() {
        for (stays, goes) in [
            (lone(1, true, 9), lone(2, false, 5)),
            (lone(1, true, 5), lone(2, true, 9)),
            (lone(2, false, 5), lone(1, false, 5)),
        ] {
            assert!(gives_way(&goes, &stays) && !gives_way(&stays, &goes), "{stays:?}");
        }
    }

    #[test]
    fn only_a_cluster_that_takes_writes_stops_another_and_never_one_that_was_joined() {
        assert!(gives_way(&lone(1, true, 5), &joined(1, Writable)));
        for activity in [Starting, Replaced, Unavailable] {
            assert!(!gives_way(&lone(1, false, 5), &joined(3, activity)), "{activity:?}");
        }
        assert!(!gives_way(&joined(1, Writable), &lone(1, true, 5)));
    }

    #[test]
    fn a_leftover_does_not_keep_a_node_from_starting() {
        for (other, own_epoch, is_left_over) in [
            (joined(3, Replaced), 2, true),
            (joined(1, Unavailable), 2, true),
            (joined(1, Unavailable), 1, false),
            (joined(1, Writable), 2, false),
            (lone(1, true, 5), 2, true),
            (lone(1, false, 5), 1, false),
        ] {
            assert_eq!(is_leftover(&other, own_epoch), is_left_over, "{other:?} in {own_epoch}");
        }
    }
}
