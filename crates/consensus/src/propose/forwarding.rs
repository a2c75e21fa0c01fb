//! Sends a follower's proposals to the leader.
//!
//! Waiting proposals are sent in batches over the forward connection, a few batches at a time;
//! requests that have arrived may add theirs before a batch leaves. A proposal is sent once. It may
//! be retried only after a response or an error which proves that the leader appended nothing.
//!
//! Each lane has its own queue and batches.
//!
//! When a leader is deposed, batches that are in flight to it make room for batches to the next
//! leader at once. A moment later their outcome is reported as unknown.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, future::join};
use mainstay_peer::{
    link::channel::RpcFailure,
    message::{ForwardOptions, PeerRequest, PeerResponse, ProposalFailure},
};
use mainstay_world::{self as world, Instant, planted};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tracing::debug;

use crate::{
    batch_linger::BatchLinger,
    batch_window::BatchWindow,
    network::leader_call::CalledLeader,
    planted_bugs,
    propose::{
        acknowledger::OutcomeSender,
        batcher::QueuedProposal,
        cancellation::CancelToken,
        priority_lanes::{PriorityLanes, ProposeOptions, QueueDelay},
    },
    task_context::NodeContext,
    write_trace::WriteStage,
};

/// Proposals that may wait in a lane.
const WAITING_MAX: usize = 16 * 1024;

/// Proposals of one batch.
const BATCH_PROPOSALS_MAX: usize = 1024;

/// Bytes of one batch, after which no further proposal is added.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Batches of a lane in flight to the present leader on a fast network.
const USUAL_BATCHES_IN_FLIGHT: u32 = 2;

/// A proposal that waits to be sent to the leader.
struct PendingForward {
    body: Bytes,
    reply: OutcomeSender,
    cancel_token: CancelToken,
    handling: ProposeOptions,
    queued: Instant,
}

/// A follower's queue of proposals: the handle of the task that forwards them.
#[derive(Clone)]
pub(crate) struct ProposalForwarder {
    queues: PriorityLanes<mpsc::Sender<PendingForward>>,
    pub(crate) delay: QueueDelay,
}

impl ProposalForwarder {
    /// Spawns the task that forwards the urgent and the ordinary lane, and returns its queue. The
    /// task ends when the last clone of the queue is dropped.
    pub(crate) fn start(node: NodeContext) -> Self {
        let node = Arc::new(node);
        let delay = QueueDelay::new();
        let (urgent, urgent_waiting) = mpsc::channel(WAITING_MAX);
        let (ordinary, waiting) = mpsc::channel(WAITING_MAX);
        let lanes = join(
            forward_lane(Arc::clone(&node), urgent_waiting, None),
            forward_lane(node, waiting, Some(delay.clone())),
        );
        world::spawn_critical("forwarding", lanes.map(drop));
        Self { queues: PriorityLanes { urgent, ordinary }, delay }
    }

    /// Queues an encoded proposal for the leader, in the lane that `handling` selects. Rejects it
    /// if that lane is full.
    pub(crate) fn submit(
        &self,
        body: Bytes,
        handling: ProposeOptions,
    ) -> Result<QueuedProposal, ProposalFailure> {
        let (reply, outcome) = oneshot::channel();
        let cancel_token = CancelToken::new();
        self.queues
            .of(&handling)
            .try_send(PendingForward {
                body,
                reply,
                cancel_token: cancel_token.clone(),
                handling,
                queued: Instant::now(),
            })
            .map_err(|_full| ProposalFailure::OVERLOADED)?;
        Ok(QueuedProposal { outcome, cancel_token })
    }
}

/// Collects the proposals of one lane into batches, and spawns a task that sends each batch to
/// the leader. Runs until the lane is closed. If `delay` is given, the queueing delay is
/// recorded there.
async fn forward_lane(
    node: Arc<NodeContext>,
    mut lane: mpsc::Receiver<PendingForward>,
    delay: Option<QueueDelay>,
) {
    let timeouts = node.peers.links.quorum_timeouts.clone();
    let window = BatchWindow::new(USUAL_BATCHES_IN_FLIGHT, timeouts);
    let mut linger = BatchLinger::default();
    let mut previous_bytes = 0;
    while let Some(first) = lane.recv().await {
        // Waits until another batch may be in flight. It counts as such while `permit` lives.
        let permit = window.admit(previous_bytes).await;
        let may_wait = |proposal: &PendingForward| proposal.handling.may_linger(&proposal.body);
        // Under load, waits briefly for more proposals, so that the batch is larger.
        let mut batch = linger.start(first, &mut lane, may_wait).await;
        let mut bytes: usize = batch.iter().map(|proposal| proposal.body.len()).sum();
        while batch.len() < BATCH_PROPOSALS_MAX && bytes < BATCH_BYTES_MAX {
            let Ok(next) = lane.try_recv() else { break };
            bytes += next.body.len();
            batch.push(next);
        }
        previous_bytes = bytes;
        if let Some((delay, newest)) = delay.as_ref().zip(batch.last()) {
            delay.note(newest.queued, lane.is_empty());
        }
        // Proposals whose callers have given up are left out.
        batch.retain(|proposal| proposal.cancel_token.claim());
        if batch.is_empty() {
            continue;
        }
        let node = Arc::clone(&node);
        world::spawn_critical_job("forwarding", async move {
            batch.iter().for_each(|proposal| proposal.handling.lap(WriteStage::Queue));
            let bodies = batch.iter_mut().map(|proposal| std::mem::take(&mut proposal.body));
            let response =
                send_to_leader(&node, bodies.collect(), forward_options(&batch), permit).await;
            respond_all(batch, response);
        });
    }
}

/// Sends a batch of encoded proposals to the leader and returns its response. The batch counts
/// as in flight while `permit` lives. `permit` is dropped early if that leader is deposed, so
/// that a batch for the next leader can leave.
async fn send_to_leader(
    node: &NodeContext,
    bodies: Vec<Bytes>,
    forward_options: ForwardOptions,
    permit: OwnedSemaphorePermit,
) -> Result<PeerResponse, RpcFailure> {
    let NodeContext { peers, leadership, buggify, .. } = node;
    let seen = *leadership.borrow();
    let Some(link) = seen.leader.and_then(|leader| peers.links.find(leader)) else {
        return Err(RpcFailure::NotSent("there is no leader".into()));
    };
    if !forward_options.is_urgent {
        planted!(buggify, ForwardingFails, return Err(RpcFailure::NotSent("it is broken".into())));
    }
    let call = if forward_options == ForwardOptions::default() {
        PeerRequest::Forward(bodies)
    } else {
        PeerRequest::ForwardWithOptions(bodies, forward_options)
    };
    let response = link.forward.call(&call);
    let called = CalledLeader { node: link.node_id, seen, leadership: leadership.clone() };
    let when_deposed = || {
        planted!(
            buggify,
            WaitForDeposedLeader,
            return planted_bugs::keep(permit, mainstay_peer::timeouts::RESPONSE_MAX)
        );
        drop(permit);
    };
    // A deposed leader gets some more time to respond, because one that has transferred
    // leadership still reports the outcome.
    let deposed_grace = link.times().timeouts().lease();
    called.response(response, deposed_grace, when_deposed).await
}

/// What the leader is told about a batch: whether all of it is urgent, and the position and span of
/// each proposal that is traced.
fn forward_options(batch: &[PendingForward]) -> ForwardOptions {
    let mut traced = Vec::new();
    for (position, proposal) in (0..).zip(batch) {
        if let Some(stopwatch) = &proposal.handling.stopwatch
            && let Some(span) = stopwatch.span()
        {
            traced.push((position, span));
        }
    }
    let is_urgent = batch.iter().all(|proposal| proposal.handling.is_urgent);
    ForwardOptions { is_urgent, traced }
}

/// Gives each proposal of a forwarded batch its outcome from the leader's `response`. After a
/// failed call, all get `NotLeader` if the leader certainly appended nothing, and `Unknown`
/// otherwise.
fn respond_all(batch: Vec<PendingForward>, response: Result<PeerResponse, RpcFailure>) {
    let outcomes: Vec<_> = match response {
        Ok(PeerResponse::Forwarded(outcomes)) if outcomes.len() == batch.len() => outcomes,
        Ok(_other) => vec![Err(ProposalFailure::Unknown); batch.len()],
        Err(error) => {
            debug!(%error, proposals = batch.len(), "proposals were not passed on");
            let failure = if error.is_outcome_unknown() {
                ProposalFailure::Unknown
            } else {
                ProposalFailure::NotLeader
            };
            vec![Err(failure); batch.len()]
        }
    };
    for (proposal, outcome) in batch.into_iter().zip(outcomes) {
        proposal.handling.lap(WriteStage::Forwarding);
        // The caller may have given up.
        let _ = proposal.reply.send(outcome);
    }
}
