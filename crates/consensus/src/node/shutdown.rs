//! Stops a node without failing requests.
//!
//! A node that is told to stop hands leadership over at once, while it finishes its own requests;
//! queued proposals go to the next leader. From then on it neither campaigns nor accepts
//! leadership. Before consensus ends, it waits briefly until every living peer knows the next
//! leader, and so sends nothing here any more, and until the calls of peers are served. Remaining
//! calls get no response, and their callers report an unknown outcome.
//!
//! Safety does not depend on this: a node that ends halfway is like one that crashed.

use std::time::Duration;

use mainstay_peer::message::{ElectionCause, HandOverError};
use mainstay_world::{self as world, Instant};
use tracing::{info, warn};

use crate::{
    node::{raft_node::RaftNode, state::NodeState},
    status::known_leader::KnownLeader,
};

/// How long a leader looks for a successor while other voters are alive but cannot take over yet.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The same while no other voter is healthy: they may be stopping as well.
const NO_CANDIDATE_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// Makes this node decline leadership from now on. If it leads and is not the only voter, it
/// transfers leadership. A failed transfer is retried for a limited time.
pub(crate) async fn step_down(core: &NodeState) {
    core.signals.leaving.send_replace(true);
    let Some(running) = core.running() else { return };
    let started = Instant::now();
    let mut leadership = core.signals.leadership.subscribe();
    loop {
        let seen = *leadership.borrow_and_update();
        if !seen.leads || seen.alone {
            return;
        }
        let error = match running.transfer.run(None, ElectionCause::Shutdown).await {
            Ok(_handed_over) => return,
            Err(error) => error,
        };
        let timeout = match error {
            HandOverError::NoCandidate => NO_CANDIDATE_TIMEOUT,
            _ => HAND_OVER_TIMEOUT,
        };
        if started.elapsed() >= timeout {
            warn!(%error, "this node stops without handing over: the others will elect a leader");
            return;
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = world::sleep(PAUSE) => {}
        }
    }
}

/// Before a shutdown, waits until the peers know the next leader, so that they forward nothing more
/// to this node. Then waits until their running calls are answered. Both waits have a time limit.
pub(crate) async fn drain_peers(core: &NodeState, running: &RaftNode) {
    let leadership = *core.signals.leadership.borrow();
    let timeouts = running.peers.timeouts();
    let informed = async {
        while !all_know_next_leader(running, leadership) {
            world::sleep(PAUSE / 5).await;
        }
    };
    if !leadership.alone && world::timeout(2 * timeouts.silence(), informed).await.is_err() {
        info!("a peer has not heard of the next leader yet");
    }
    // Long enough for a forwarded read (`confirmation`) or write (`catch_up`) to finish.
    let call_limit = timeouts.confirmation().max(timeouts.catch_up());
    if world::timeout(call_limit, core.in_flight.idle()).await.is_err() {
        warn!("forwarded requests are not answered yet; their outcome is unknown to the peers");
    }
}

/// Whether the healthy peers have stopped treating this node as the leader. That is so if this node
/// does not lead, and the last heartbeat response of each shows at least the term of `leadership`.
fn all_know_next_leader(running: &RaftNode, leadership: KnownLeader) -> bool {
    !leadership.leads
        && running.peers.links.all().iter().filter(|link| link.is_healthy()).all(|link| {
            let pong = link.last_heartbeat().pong;
            pong.is_some_and(|pong| pong.term >= leadership.term)
        })
}
