//! Batching of keep-alives.
//!
//! A lease is renewed by a command in the log, so that an acknowledged renewal survives a change of
//! leader. To avoid one log entry per client, the keep-alives that wait are combined into one
//! command, up to a limit, and completed individually after it is applied. A few batches are in
//! flight while the next one is collected.
//!
//! Permissions are checked before. A command has one auth revision, so keep-alives are grouped by
//! it, not by user: ten thousand users do not need ten thousand entries. Only if somebody loses a
//! right meanwhile, so that the store refuses the command, does each user get its own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_consensus::RenewalLinger;
use mainstay_kv::{KeepAlive, Origin};
use mainstay_world::{Instant, retry, timeout};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::{
    accounts::{Holding, Resource, activity::Counter},
    auth::{authorizer::Caller, rules::Access},
    context::{RequestContext, pauses_before},
    error::{Denied, ServiceError, limit::Limit},
    pipeline::{
        Pipeline, command,
        write::{ATTEMPTS_MAX, MISMATCHED_OUTCOME},
    },
    response::WriteResult,
};

/// The most requests that wait to be proposed, and the most leases in those that renew several.
const WAITING_MAX: usize = 16_384;

/// A command takes no further request once it has this many leases.
const BATCH_MAX: usize = 4_096;

/// A request for more leases than this does not wait for others.
const LINGERING_LEASES_MAX: usize = 32;

/// The most batches in flight.
const IN_FLIGHT_MAX: usize = 4;

/// The pause before a batch of unknown outcome is proposed again.
const PAUSE: Duration = Duration::from_millis(50);

/// A request that waits for its response.
struct PendingKeepAlive {
    context: RequestContext,
    caller: Caller,
    ids: Vec<u64>,
    _held: (Holding, Option<OwnedSemaphorePermit>),
    respond: oneshot::Sender<BatchResult>,
}

type BatchResult = Result<WriteResult<Vec<KeepAlive>>, ServiceError>;

/// A handle to the batching task, which ends when all handles are dropped.
#[derive(Clone)]
pub(crate) struct KeepAliveBatcher {
    waiting: mpsc::Sender<PendingKeepAlive>,
    /// A permit for each lease in the requests that renew several.
    room: Arc<Semaphore>,
    pipeline: Arc<Pipeline>,
}

impl KeepAliveBatcher {
    /// Starts the batching task.
    pub(crate) fn start(pipeline: Arc<Pipeline>) -> Self {
        let (waiting, queue) = mpsc::channel(WAITING_MAX);

        mainstay_world::spawn_critical("keep-alives", run(Arc::clone(&pipeline), queue));
        Self { waiting, room: Arc::new(Semaphore::new(WAITING_MAX)), pipeline }
    }

    /// Renews the leases `ids`; the permission of `caller` was checked already.
    pub(crate) async fn keep_alive(
        &self,
        context: RequestContext,
        caller: Caller,
        ids: Vec<u64>,
    ) -> BatchResult {
        let (respond, outcome) = oneshot::channel();
        let deadline = context.deadline;
        let account = self.pipeline.accounts.of(&context, &caller);
        ids.iter().for_each(|_id| account.count_request(Counter::Writes, None));
        let mut room = None;
        if ids.len() > 1 {
            // Clients take turns, and a request for one lease never waits here.
            let waiting = async {
                let _turn = account.keep_alive_turn.acquire().await;
                Arc::clone(&self.room).acquire_many_owned(u32::try_from(ids.len()).ok()?).await.ok()
            };
            room = timeout(context.wait_max(Instant::now()), waiting).await.ok().flatten();
        }
        let has_room = (ids.len() == 1 || room.is_some())
            && account.has_room(Resource::KeepAlives, WAITING_MAX as u64);
        let Some(slot) = self.waiting.try_reserve().ok().filter(|_slot| has_room) else {
            let refusal = self.pipeline.in_flight.stats.refuse(Limit::KeepAlives);
            return Err(self.pipeline.record_error("lease_keep_alive", &context, refusal));
        };
        let _held = (account.hold(Resource::KeepAlives, 1), room);
        slot.send(PendingKeepAlive { context, caller, ids, respond, _held });
        match timeout(deadline.since(Instant::now()), outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_dropped)) => {
                Err(ServiceError::OutcomeUnknown { why: "the node stopped while it was running" })
            }
            Err(_elapsed) => Err(ServiceError::OutcomeUnknown { why: "the deadline passed" }),
        }
    }
}

async fn run(pipeline: Arc<Pipeline>, mut queue: mpsc::Receiver<PendingKeepAlive>) {
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let mut linger = RenewalLinger::default();
    loop {
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let Some(first) = queue.recv().await else { return };
        let unanswered = pipeline.accounts.held(Resource::KeepAlives);
        let unanswered = usize::try_from(unanswered).unwrap_or(usize::MAX);
        let mut batch = vec![first];
        linger
            .gather(&mut batch, &mut queue, unanswered, |it| it.ids.len() <= LINGERING_LEASES_MAX)
            .await;
        let mut leases: usize = batch.iter().map(|it| it.ids.len()).sum();
        while leases < BATCH_MAX
            && let Ok(next) = queue.try_recv()
        {
            leases += next.ids.len();
            batch.push(next);
        }
        let by_revision = grouped(batch, Caller::auth_revision);
        let pipeline = Arc::clone(&pipeline);
        #[expect(clippy::disallowed_methods, reason = "a task for one batch")]
        mainstay_world::spawn(async move {
            for waiting in by_revision.into_values() {
                propose(&pipeline, waiting).await;
            }
            drop(permit);
        });
    }
}

/// Groups keep-alives by a property of their callers.
fn grouped<K: Ord>(
    batch: impl IntoIterator<Item = PendingKeepAlive>,
    property: impl Fn(&Caller) -> K,
) -> BTreeMap<K, Vec<PendingKeepAlive>> {
    let mut groups: BTreeMap<K, Vec<PendingKeepAlive>> = BTreeMap::new();
    for waiting in batch {
        groups.entry(property(&waiting.caller)).or_default().push(waiting);
    }
    groups
}

/// Proposes keep-alives that were checked at one auth revision, and responds to each of them.
async fn propose(pipeline: &Pipeline, waiting: Vec<PendingKeepAlive>) {
    if !has_several_users(&waiting) {
        return propose_for_one_user(pipeline, waiting).await;
    }
    match write(pipeline, &waiting).await {
        Err(error) if error.is_outdated() => {
            let by_user = grouped(waiting, |caller| caller.user().to_owned()).into_values();
            join_all(by_user.map(|own| propose_for_one_user(pipeline, own))).await;
        }
        written => respond(pipeline, waiting, written),
    }
}

async fn propose_for_one_user(pipeline: &Pipeline, mut waiting: Vec<PendingKeepAlive>) {
    for _attempt in 0..ATTEMPTS_MAX {
        match write(pipeline, &waiting).await {
            Err(error) if error.is_outdated() => waiting = reauthorize(pipeline, waiting).await,
            written => return respond(pipeline, waiting, written),
        }
        if waiting.is_empty() {
            return;
        }
    }
    respond(pipeline, waiting, Err(Denied::Outdated.into()));
}

fn has_several_users(waiting: &[PendingKeepAlive]) -> bool {
    waiting.windows(2).any(|pair| pair[0].caller.user() != pair[1].caller.user())
}

/// Writes keep-alives as one command, with the oldest of their permission checks.
async fn write(pipeline: &Pipeline, waiting: &[PendingKeepAlive]) -> BatchResult {
    let oldest = waiting.iter().map(|one| &one.caller).min_by_key(|caller| caller.auth_revision());
    let (caller, context) = oldest.zip(batch_context(waiting)).expect("a batch is not empty");
    // A client without a user must not share the signature of others, which would vouch for it.
    let is_shared = has_several_users(waiting) && !caller.user().is_empty();
    let ids: Vec<u64> = waiting.iter().flat_map(|one| &one.ids).copied().collect();
    let written = retry_if_unknown(context.deadline, || {
        pipeline.write_as(caller, is_shared, &context, command::lease_keep_alive(ids.clone()))
    });
    Some(written.await?)
        .filter(|written| written.outcome.len() == ids.len())
        .ok_or(MISMATCHED_OUTCOME)
}

fn respond(pipeline: &Pipeline, waiting: Vec<PendingKeepAlive>, written: BatchResult) {
    match written {
        Ok(written) => {
            let mut renewals = written.outcome.iter().copied();
            for one in waiting {
                let own = renewals.by_ref().take(one.ids.len()).collect();
                // The client may have stopped waiting.
                let _ = one.respond.send(Ok(written.with(own)));
            }
        }
        Err(error) => {
            for one in waiting {
                let error = pipeline.record_error("lease_keep_alive", &one.context, error.clone());
                let _ = one.respond.send(Err(error));
            }
        }
    }
}

/// Checks the permissions again after they have changed, and refuses the keep-alives that have lost
/// theirs.
async fn reauthorize(pipeline: &Pipeline, waiting: Vec<PendingKeepAlive>) -> Vec<PendingKeepAlive> {
    let mut allowed = Vec::with_capacity(waiting.len());
    for one in waiting {
        // Catch up with the change first; otherwise this node would check the old permissions.
        let checked = match pipeline.authorizer.catch_up(&one.context).await {
            Ok(()) => pipeline
                .authorize_renewals(&one.context, &one.ids)
                .await
                .map_err(ServiceError::from),
            Err(error) => Err(error),
        };
        match checked {
            Ok(caller) => allowed.push(PendingKeepAlive { caller, ..one }),
            Err(error) => drop(one.respond.send(Err(error))),
        }
    }
    allowed
}

impl Pipeline {
    /// Checks the permission to renew each of `ids`, of which there is at least one. Returns the
    /// earliest check.
    pub(crate) async fn authorize_renewals(
        &self,
        context: &RequestContext,
        ids: &[u64],
    ) -> Result<Caller, Denied> {
        let authorize =
            |id: &u64| self.authorize(context, "lease_keep_alive", Access::KeepAlive(*id));
        let (first, others) = ids.split_first().expect("a request renews a lease");
        let caller = authorize(first).await?;
        if !matches!(caller, Caller::Anybody) {
            for id in others {
                authorize(id).await?;
            }
        }
        Ok(caller)
    }
}

/// The context of a batch: the latest deadline, no trace, since several may be involved, and no
/// idempotency key, since renewing a lease is idempotent.
fn batch_context(waiting: &[PendingKeepAlive]) -> Option<RequestContext> {
    let last = waiting.iter().map(|one| &one.context).max_by_key(|context| context.deadline)?;
    Some(RequestContext { trace_id: [0; 16], origin: Origin::Unnumbered, ..last.clone() })
}

/// Repeats a write of unknown outcome until the deadline. Renewing a lease is idempotent, and this
/// hides a change of leader from its holder.
pub(crate) async fn retry_if_unknown<T, W>(
    deadline: Instant,
    write: impl Fn() -> W,
) -> Result<T, ServiceError>
where
    W: Future<Output = Result<T, ServiceError>>,
{
    let is_unknown = |error: &_| matches!(error, ServiceError::OutcomeUnknown { .. });
    retry(pauses_before(deadline, PAUSE), is_unknown, write).await
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, net::SocketAddr};

    use super::*;
    use crate::context::{Identity, Priority};

    fn waiting(auth_revision: u64, id: u64, wait_max: Duration) -> PendingKeepAlive {
        let caller = Caller::for_tests("ann", auth_revision);
        let (client, deadline) =
            (SocketAddr::from(([127, 0, 0, 1], 2379)), Instant::now() + wait_max);
        let context = RequestContext {
            trace_id: [7; 16],
            origin: Origin::Key(bytes::Bytes::from_static(b"k")),
            ..RequestContext::new(Identity::Anonymous, client, deadline, Priority::Urgent)
        };
        let _held = (crate::accounts::Account::unlisted().hold(Resource::KeepAlives, 1), None);
        PendingKeepAlive { context, caller, ids: vec![id], _held, respond: oneshot::channel().0 }
    }

    #[tokio::test(start_paused = true)]
    async fn keep_alives_are_batched_by_auth_revision_with_the_latest_deadline() {
        let batch = [(7, 1, PAUSE), (8, 2, PAUSE), (7, 3, 2 * PAUSE)];
        let batch = batch.map(|(revision, id, wait_max)| waiting(revision, id, wait_max));
        let batches: Vec<_> = grouped(batch, Caller::auth_revision)
            .into_iter()
            .map(|(revision, waiting)| {
                let context = batch_context(&waiting).expect("somebody waits");
                assert_eq!((context.trace_id, context.origin), ([0; 16], Origin::Unnumbered));
                let ids: Vec<u64> = waiting.iter().map(|one| one.ids[0]).collect();
                (revision, context.deadline.since(Instant::now()), ids)
            })
            .collect();
        assert_eq!(batches, [(7, 2 * PAUSE, vec![1, 3]), (8, PAUSE, vec![2])]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_of_unknown_outcome_is_written_again_while_there_is_time() {
        let unknown = || ServiceError::OutcomeUnknown { why: "the leader changed" };
        let writes = Cell::new(0);
        let write = |known_at: u32| {
            let writes = &writes;
            move || async move {
                writes.set(writes.get() + 1);
                if writes.get() < known_at { Err(unknown()) } else { Ok(()) }
            }
        };
        let deadline = Instant::now() + 10 * PAUSE;
        assert_eq!(retry_if_unknown(deadline, write(3)).await, Ok(()));
        assert_eq!(writes.get(), 3);
        assert_eq!(retry_if_unknown(deadline, write(u32::MAX)).await, Err(unknown()));
        assert!((9..=12).contains(&writes.get()), "{} writes", writes.get());
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_renewal_is_not_written_again() {
        let writes = Cell::new(0);
        let refused = retry_if_unknown(Instant::now() + 10 * PAUSE, || async {
            writes.set(writes.get() + 1);
            Err::<(), _>(ServiceError::ReadTimeout)
        });
        assert_eq!((refused.await, writes.get()), (Err(ServiceError::ReadTimeout), 1));
    }
}
