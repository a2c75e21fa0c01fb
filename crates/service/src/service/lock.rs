//! The operations on locks: reading and listing them, releasing one, and guarded writes. `acquire`
//! gets one, with `place` for the caller's key, `new_lease` for a lease that the node grants, and
//! `attempt` for a request with an idempotency key.

mod acquire;
mod attempt;
mod new_lease;
mod place;

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::{Consensus, RequestRejection};
use mainstay_kv::{
    Compare, Delete, KeyRange, Operand, Operation, OperationOutcome, Origin, RangeQuery, Refusal,
    Relation, SiteRole, Store, StoredPair, Txn, lock_key,
};
use mainstay_world::{Instant, sleep, sleep_until};

use crate::{
    auth::rules::Access,
    context::{Priority, RequestContext},
    error::ServiceError,
    leader_contact::LeaderContact,
    lock::{
        LockError, LockGuard, LockName, LockRelease, LockState, LockWait,
        queue::{KEYS_MAX, Queue},
        shared::{QueueState, SharedQueue, Signal, changes_after},
        stats::LockStats,
    },
    read::{
        validation::check_range,
        values::{complete, pairs_bytes},
    },
    response::{Consistency, ReadResult, TxnResult},
    service::Service,
};

/// [`Service::step_deadline`] and [`Service::wait_grace`] on a fast network.
const STEP_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const WAIT_GRACE_MIN: Duration = Duration::from_secs(3);

/// The most bytes of keys and values of holders in one response.
const HOLDERS_BYTES_MAX: usize = 16 * 1024 * 1024;

impl Service {
    /// Reads who holds the lock `name`, after what `wait` asks for or its timeout.
    ///
    /// # Errors
    /// As [`Service::range`], also if the node loses its leader while the read waits. With a token,
    /// [`LockError::Lost`], [`LockError::Blocked`] and [`LockError::LimitDiffers`].
    pub async fn lock_state(
        &self,
        context: &RequestContext,
        name: &LockName,
        mut wait: LockWait,
    ) -> Result<LockState, LockError> {
        let (shared, until) = (self.queue(name)?, Instant::now() + wait.timeout);
        let mut context = step(context, context.deadline);
        loop {
            let read = self.read_queue(&context, &shared, |store, state| {
                let signal = awaited(store, state, &shared.range, wait)?;
                let signal = signal.filter(|_signal| Instant::now() < until);
                Ok(signal.ok_or_else(|| StoredState::of(store, &state.queue)))
            });
            match read.await?.value {
                Ok(signal) => self.wait_in(&context, &shared, signal, Some(until)).await?,
                Err(found) => return Ok(found.complete(context.deadline).await?),
            }
            (wait.after, wait.limit) = (0, None);
            context = step(&context, self.step_deadline());
        }
    }

    /// Lists at most `limit` locks whose names begin with `prefix`, and says whether there may be
    /// more. Each is read at a revision of its own.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn locks(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        prefix: Bytes,
        limit: usize,
    ) -> Result<ReadResult<(Vec<LockState>, bool)>, ServiceError> {
        let range = KeyRange::prefix(prefix);
        check_range(&range, &self.settings())?;
        let blocked = self.0.locks.blocked();
        let list = |consensus| list(consensus, &range, blocked, limit, context.deadline);
        self.0.pipeline.read(context, ("locks", Access::Read(&range)), consistency, list).await
    }

    /// Holders and waiters in this node's store, and the durations of its calls.
    #[must_use]
    pub fn lock_stats(&self) -> LockStats {
        self.consensus().read(|store| self.0.lock_waits.stats(store))
    }

    /// Releases the acquisition `guard`, or takes it out of the queue.
    ///
    /// # Errors
    /// As [`Service::put`]; [`LockError::NotHeld`] if it has ended.
    pub async fn unlock(
        &self,
        context: &RequestContext,
        guard: &LockGuard,
    ) -> Result<LockRelease, LockError> {
        let (shared, token) = (self.queue(&guard.name)?, guard.token);
        // The client may have used the same key for the acquisition.
        let id = context.request_id(&("release", &guard.name, token));
        let principal = id.map(|_id| self.principal(context)).unwrap_or_default();
        let mut context = step(context, context.deadline);
        let found = self.read_queue(&context, &shared, |store, state| {
            let released = id.and_then(|id| id.last_change(store, &principal));
            let key = state.queue.entry(token).map(|entry| entry.key.clone());
            Ok((key, released.map(|applied| applied.revision)))
        });
        let key = match found.await?.value {
            (Some(key), _) => key,
            (None, Some(revision)) => return Ok(LockRelease { revision, is_repeated: true }),
            (None, None) => return Err(LockError::NotHeld { token }),
        };
        context.origin = id.map_or(Origin::Unnumbered, |id| id.origin(0));
        let deleted =
            self.delete_if(&context, key, Operand::CreateRevision(token.cast_signed())).await?;
        let release = LockRelease { revision: deleted.revision, is_repeated: deleted.repeated };
        deleted.outcome.succeeded.then_some(release).ok_or(LockError::NotHeld { token })
    }

    /// As [`Service::txn`], if `guard` holds its lock when the transaction is applied.
    ///
    /// # Errors
    /// As [`Service::txn`]; [`LockError::NotHeld`] if it does not.
    pub async fn guarded_txn(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        guard: &LockGuard,
        txn: Txn,
    ) -> Result<TxnResult, LockError> {
        let (shared, token) = (self.queue(&guard.name)?, guard.token);
        let not_held = LockError::NotHeld { token };
        // A token that holds does so while its key exists, which the transaction compares. One that
        // is gone may have held at an earlier attempt, whose outcome the store then repeats.
        let may_repeat = context.origin != Origin::Unnumbered;
        let reading = step(context, context.deadline);
        let may_hold = self.read_queue(&reading, &shared, |store, state| {
            let is_gone = token <= store.revision() && state.queue.entry(token).is_none();
            Ok(state.queue.holds(token) || is_gone && may_repeat && !state.queue.is_plain(token))
        });
        if !may_hold.await?.value || token == 0 {
            return Err(not_held);
        }
        let fits_alone = txn.check(&self.settings()).is_ok();
        let guarded = txn.guarded(shared.range.clone(), token);
        let mut result =
            self.txn(context, consistency, guarded).await.map_err(|error| match error {
                ServiceError::Refused(
                    refusal @ (Refusal::TooManyOperations { .. } | Refusal::TooDeep { .. }),
                ) if fits_alone => LockError::GuardExceeds(refusal),
                other => other.into(),
            })?;
        match result.outcome.operations.pop() {
            Some(OperationOutcome::Txn(outcome)) => Ok(TxnResult { outcome, ..result }),
            _ => Err(not_held),
        }
    }

    /// The deadline for one operation of a call after it has waited.
    fn step_deadline(&self) -> Instant {
        Instant::now() + STEP_TIMEOUT_MIN + self.consensus().commit_time()
    }

    /// As [`step`], after a wait. It is urgent: a call that was admitted is not refused at its turn by
    /// a rate or a queue.
    fn next_step(&self, context: &RequestContext) -> RequestContext {
        RequestContext { priority: Priority::Urgent, ..step(context, self.step_deadline()) }
    }

    /// For how long a wait goes on after its renewals began to fail, or its site became the standby.
    /// As without a leader, this is time for the caller to find a node that works when it retries. It
    /// has to outlast an election, which takes about as long as three commits.
    fn wait_grace(&self) -> Duration {
        WAIT_GRACE_MIN.max(WAIT_GRACE_MIN / 3 + 3 * self.consensus().commit_time())
    }

    fn queue(&self, name: &LockName) -> Result<Arc<SharedQueue>, ServiceError> {
        check_range(&name.range(), &self.settings())?;
        self.0.locks.get(name)
    }

    /// Runs `read` on a queue that has every acknowledged write. At two sites, the result is
    /// returned only when a failover would keep the releases that it shows.
    async fn read_queue<T>(
        &self,
        context: &RequestContext,
        shared: &SharedQueue,
        read: impl FnOnce(&Store, &mut QueueState) -> Result<T, LockError>,
    ) -> Result<ReadResult<T>, LockError> {
        let operation = ("lock", Access::Read(&shared.range));
        let read = |store: &Store| Ok(shared.update(store).and_then(|mut it| read(store, &mut it)));
        let ReadResult { value, revision, freshness } =
            self.0.pipeline.read_store(context, operation, Consistency::Linearizable, read).await?;
        if matches!(value, Err(LockError::Blocked { .. })) {
            shared.note_blocked();
        }
        Ok(ReadResult { value: value?, revision, freshness })
    }

    /// Waits for `signal`, or `until` then. Fails if this node would not learn of a change, or could
    /// not act on it.
    async fn wait_in(
        &self,
        context: &RequestContext,
        shared: &Arc<SharedQueue>,
        mut signal: Signal,
        until: Option<Instant>,
    ) -> Result<(), ServiceError> {
        shared.follow(context.client);
        let timeout = async {
            match until {
                Some(until) => sleep_until(until).await,
                None => pending().await,
            }
        };
        // Takes note of a leader that has just returned.
        self.0.contact.now();
        let has_ended = |it| matches!(it, LeaderContact::Lost | LeaderContact::Stopping);
        let mut site = self.consensus().site_changes();
        let handed_over = async {
            drop(site.wait_for(|site| site.role == SiteRole::Standby).await);
            sleep(self.wait_grace()).await;
        };
        tokio::select! {
            biased;
            _sent_or_dropped = signal.changed() => Ok(()),
            () = timeout => Ok(()),
            contact = self.0.contact.until(has_ended) => Err(match contact {
                LeaderContact::Stopping => RequestRejection::ShuttingDown.into(),
                _ => RequestRejection::NoLeader.into(),
            }),
            () = handed_over => Err(RequestRejection::SITE_CLOSED.into()),
        }
    }

    /// Deletes `key` if it has this `attribute`.
    async fn delete_if(
        &self,
        context: &RequestContext,
        key: Bytes,
        attribute: Operand,
    ) -> Result<TxnResult, ServiceError> {
        let compares = vec![equals(KeyRange::key(key.clone()), attribute)];
        let delete = Delete { range: KeyRange::key(key), want_previous: false };
        let txn = Txn { compares, success: vec![Operation::Delete(delete)], failure: Vec::new() };
        self.txn(context, Consistency::Linearizable, txn).await
    }
}

/// The signal for what `wait` asks for; `None` if that is so already.
fn awaited(
    store: &Store,
    state: &mut QueueState,
    range: &KeyRange,
    LockWait { after, token, limit, .. }: LockWait,
) -> Result<Option<Signal>, LockError> {
    if let Some(token) = token.filter(|token| !state.queue.holds(*token)) {
        state.queue.entry(token).ok_or(LockError::Lost { token })?;
        state.queue.check_waiter(token, limit)?;
        return Ok(Some(state.turn_of(token)));
    }
    let is_unchanged = || changes_after(store, range, after).is_some_and(|it| it.is_empty());
    Ok((after != 0 && is_unchanged()).then(|| state.next_change()))
}

/// The locks in `range`, whether there may be more, and the store's revision at the start. Those of
/// the names `blocked` are among them if they still are.
async fn list(
    consensus: &Consensus,
    range: &KeyRange,
    blocked: Vec<Bytes>,
    limit: usize,
    deadline: Instant,
) -> Result<((Vec<LockState>, bool), u64), ServiceError> {
    let (mut names, mut has_more, revision) = consensus.read(|store| {
        let (mut names, mut keys) = (BTreeSet::new(), store.lock_keys(range).zip(0..));
        let has_more = keys.any(|(key, count)| {
            let (name, _limit) = lock_key::parse(key);
            let is_new = range.contains(name) && !names.contains(name);
            let is_full = count == KEYS_MAX || is_new && names.len() == limit;
            if is_new && !is_full {
                names.insert(Bytes::copy_from_slice(name));
            }
            is_full
        });
        (names, has_more, store.revision())
    });
    let room = limit.saturating_sub(names.len());
    names.extend(blocked.into_iter().filter(|name| range.contains(name)).take(room));
    let (mut locks, mut bytes) = (Vec::new(), 0);
    for name in names {
        tokio::task::yield_now().await;
        let read =
            |store: &Store| Queue::load(store, name.into()).map(|it| StoredState::of(store, &it));
        let Ok(found) = consensus.read(read) else {
            has_more = true;
            continue;
        };
        bytes += pairs_bytes(&found.holders);
        if bytes > HOLDERS_BYTES_MAX || Instant::now() >= deadline {
            has_more = true;
            break;
        }
        if !found.holders.is_empty() || found.state.waiting > 0 || found.state.plain_key.is_some() {
            locks.push(found.complete(deadline).await?);
        }
    }
    Ok(((locks, has_more), revision))
}

/// A [`LockState`] whose holders may have cold values.
struct StoredState {
    state: LockState,
    holders: Vec<StoredPair>,
}

impl StoredState {
    fn of(store: &Store, queue: &Queue) -> Self {
        let read = |key: &Bytes| store.stored_page(&RangeQuery::new(KeyRange::key(key.clone())));
        let holders = queue.holders().filter_map(|holder| read(&holder.key).ok()?.pairs.pop());
        let state = LockState {
            name: queue.name().bytes().clone(),
            revision: store.revision(),
            limit: queue.limit().unwrap_or(1),
            holders: Vec::new(),
            waiting: queue.waiting() as u64,
            plain_key: queue.plain_key().cloned(),
        };
        Self { state, holders: holders.collect() }
    }

    /// The error for a caller that does not get the lock in this state.
    async fn refusal(self, deadline: Instant) -> LockError {
        self.complete(deadline).await.map_or_else(Into::into, |it| LockError::Held(Box::new(it)))
    }

    async fn complete(self, deadline: Instant) -> Result<LockState, ServiceError> {
        if pairs_bytes(&self.holders) > HOLDERS_BYTES_MAX {
            return Err(ServiceError::ResponseTooLarge { limit: HOLDERS_BYTES_MAX });
        }
        Ok(LockState { holders: complete(self.holders, deadline).await?, ..self.state })
    }
}

/// The context for one of the several operations of a call. No stale read decides about a lock,
/// and an idempotency key can name only one write.
fn step(context: &RequestContext, deadline: Instant) -> RequestContext {
    RequestContext { deadline, origin: Origin::Unnumbered, stale_if_error: None, ..context.clone() }
}

const fn equals(range: KeyRange, operand: Operand) -> Compare {
    Compare { range, relation: Relation::Equal, operand }
}
