//! Sends a follower's proposals to the leader.
//!
//! Waiting proposals are sent in batches over the forward connection, a few batches at a time;
//! requests that have arrived may add theirs before a batch leaves. A proposal is sent once. It may
//! be retried only after an answer or an error which proves that the leader appended nothing.
//!
//! Each lane has its own queue and batches. A leader of an older version treats both alike.
//!
//! When a leader is deposed, batches that are in flight to it make room for batches to the next
//! leader at once. A moment later their outcome is reported as unknown.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::join};
use mainstay_world::{self as world, Buggify, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tracing::debug;

use crate::{
    batch_linger::Linger,
    leader::Leadership,
    peer::{
        channel::CallError,
        leader_call::Called,
        link::Links,
        message::{Answer, Call, Marks, Unapplied},
    },
    propose::{
        batcher::{Reply, Submitted},
        cancellation::Ticket,
        priority_lanes::{Handling, Lanes, QueueDelay},
    },
    sabotage,
    versions::MARKS_SINCE,
    write_trace::Stage,
};

/// Proposals that may wait in a lane.
const WAITING_MAX: usize = 16 * 1024;

/// Proposals of one batch.
const BATCH_PROPOSALS_MAX: usize = 1024;

/// Bytes of one batch, after which no further proposal is added.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Batches of a lane in flight to the present leader.
const BATCHES_MAX: usize = 2;

/// The longest wait for the outcomes of a batch; after it they are unknown.
const BATCH_DEADLINE: Duration = Duration::from_secs(10);

struct Waiting {
    body: Bytes,
    reply: Reply,
    ticket: Ticket,
    handling: Handling,
    queued: Instant,
}

/// A handle to the task.
#[derive(Clone)]
pub(crate) struct Forwarding {
    queues: Lanes<mpsc::Sender<Waiting>>,
    pub(crate) delay: QueueDelay,
}

/// The task's dependencies.
pub(crate) struct ForwardingTask {
    pub(crate) links: Arc<Links>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// How long to wait for a deposed leader to report the outcome of a batch.
    pub(crate) last_word: Duration,
    pub(crate) buggify: Buggify,
}

impl Forwarding {
    /// Starts the task; it ends with the last handle.
    pub(crate) fn start(task: ForwardingTask) -> Self {
        let (task, delay) = (Arc::new(task), QueueDelay::new());
        let (urgent, urgent_waiting) = mpsc::channel(WAITING_MAX);
        let (ordinary, waiting) = mpsc::channel(WAITING_MAX);
        let lanes = join(
            Arc::clone(&task).gather(urgent_waiting, None),
            task.gather(waiting, Some(delay.clone())),
        );
        world::spawn_critical("forwarding", lanes.map(drop));
        Self { queues: Lanes { urgent, ordinary }, delay }
    }

    /// Queues an encoded proposal; its outcome comes through the receiver.
    pub(crate) fn submit(&self, body: Bytes, handling: Handling) -> Result<Submitted, Unapplied> {
        let (reply, outcome) = oneshot::channel();
        let ticket = Ticket::new();
        self.queues
            .of(&handling)
            .try_send(Waiting {
                body,
                reply,
                ticket: ticket.clone(),
                handling,
                queued: Instant::now(),
            })
            .map_err(|_full| Unapplied::OVERLOADED)?;
        Ok(Submitted { outcome, ticket })
    }
}

impl ForwardingTask {
    async fn gather(
        self: Arc<Self>,
        mut waiting: mpsc::Receiver<Waiting>,
        delay: Option<QueueDelay>,
    ) {
        let places = Arc::new(Semaphore::new(BATCHES_MAX));
        let mut linger = Linger::default();
        while let Some(first) = waiting.recv().await {
            let place = Arc::clone(&places).acquire_owned().await;
            let place = place.expect("the semaphore is never closed");
            let may_wait = |one: &Waiting| one.handling.may_linger(&one.body);
            let mut batch = linger.start(first, &mut waiting, may_wait).await;
            let mut bytes: usize = batch.iter().map(|first| first.body.len()).sum();
            while batch.len() < BATCH_PROPOSALS_MAX && bytes < BATCH_BYTES_MAX {
                let Ok(next) = waiting.try_recv() else { break };
                bytes += next.body.len();
                batch.push(next);
            }
            if let Some((delay, newest)) = delay.as_ref().zip(batch.last()) {
                delay.note(newest.queued, waiting.is_empty());
            }
            batch.retain(|waiting| waiting.ticket.claim());
            if batch.is_empty() {
                continue;
            }
            let task = Arc::clone(&self);
            world::spawn_critical_job("forwarding", async move {
                batch.iter().for_each(|waiting| waiting.handling.lap(Stage::Queue));
                let bodies = batch.iter_mut().map(|waiting| std::mem::take(&mut waiting.body));
                let answer = task.pass_on(bodies.collect(), marks(&batch), place).await;
                answer_all(batch, answer);
            });
        }
    }

    /// Sends a batch to the leader, if there is one. `place` is released as soon as that node is
    /// known to lead no more.
    async fn pass_on(
        &self,
        bodies: Vec<Bytes>,
        marks: Marks,
        place: OwnedSemaphorePermit,
    ) -> Result<Answer, CallError> {
        let seen = *self.leadership.borrow();
        let Some(link) = seen.leader.and_then(|leader| self.links.find(leader)) else {
            return Err(CallError::NotSent("there is no leader".into()));
        };
        let is_marked =
            marks != Marks::default() && self.links.announced().speaks(link.node_id, MARKS_SINCE);
        let call =
            if is_marked { Call::ForwardMarked(bodies, marks) } else { Call::Forward(bodies) };
        let answer = link.forward.call(&call, BATCH_DEADLINE);
        let called = Called { node: link.node_id, seen, leadership: self.leadership.clone() };
        let release = || sabotage::release(&self.buggify, place, BATCH_DEADLINE);
        called.answer(answer, self.last_word, release).await
    }
}

fn marks(batch: &[Waiting]) -> Marks {
    let spans = batch.iter().map(|waiting| waiting.handling.stopwatch.as_ref()?.span());
    Marks {
        is_urgent: batch.iter().all(|waiting| waiting.handling.is_urgent),
        traced: (0..).zip(spans).filter_map(|(position, span)| Some((position, span?))).collect(),
    }
}

/// Distributes the outcomes of a batch.
fn answer_all(batch: Vec<Waiting>, answer: Result<Answer, CallError>) {
    let outcomes: Vec<_> = match answer {
        Ok(Answer::Forwarded(outcomes)) if outcomes.len() == batch.len() => outcomes,
        Ok(_other) => vec![Err(Unapplied::Unknown); batch.len()],
        Err(error) => {
            debug!(%error, proposals = batch.len(), "proposals were not passed on");
            let unapplied = match error {
                CallError::NotSent(_) | CallError::Refused(_) | CallError::Removed => {
                    Unapplied::NotLeader
                }
                CallError::Lost | CallError::Timeout => Unapplied::Unknown,
            };
            vec![Err(unapplied); batch.len()]
        }
    };
    for (waiting, outcome) in batch.into_iter().zip(outcomes) {
        waiting.handling.lap(Stage::Forwarding);
        // The caller may have given up.
        let _ = waiting.reply.send(outcome);
    }
}
