//! Locks, elections and semaphores. This file reads and lists them, releases one, and guards writes.
//!
//! All three are the same queue: the keys below the lock's name, in the order of their creation.
//! The first key holds the lock; in a semaphore, the first few do. The revision that created a key
//! is its fencing *token*. The store knows nothing about locks, so clients that use etcd's lock
//! recipe share the queue.
//!
//! | module | job |
//! |---|---|
//! | `request` | what callers ask for, and what they get |
//! | `queue` | decides who holds a lock |
//! | `shared` | keeps one queue for all callers at this node, and wakes them |
//! | `acquire` | gets a lock |
//! | `place`, `new_lease`, `attempt` | the caller's key, a lease that the node grants, and retries |
//! | `stats` | counts holders and waiters |

mod acquire;
mod attempt;
mod new_lease;
mod place;
pub(crate) mod queue;
pub(crate) mod request;
pub(crate) mod shared;
pub(crate) mod stats;

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::RequestRejection;
use mainstay_kv::{
    Compare, Delete, KeyRange, Operand, Operation, OperationOutcome, Origin, RangeQuery, Refusal,
    Relation, SiteRole, Store, StoredPair, Txn, lock_key,
};
use mainstay_world::{Instant, sleep, sleep_until};

use self::{
    queue::Queue,
    request::{KEYS_MAX, LockError, LockGuard, LockName, LockRelease, LockState, LockWait},
    shared::{QueueState, SharedQueue, Signal, changes_after},
    stats::LockStats,
};
use crate::{
    accounts::Account,
    auth::rules::Access,
    context::{Priority, RequestContext},
    error::ServiceError,
    leader_contact::LeaderContact,
    operations::{Service, keys::check_range},
    pipeline::Pipeline,
    response::{Consistency, ReadResult, TxnResult},
    store_reader::values::{complete, pairs_bytes},
};

/// The lower bounds of [`Service::step_deadline`] and [`Service::wait_grace`].
const STEP_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const WAIT_GRACE_MIN: Duration = Duration::from_secs(3);

/// The most bytes of keys and values of holders in one response.
const HOLDERS_BYTES_MAX: usize = 16 * 1024 * 1024;

impl Service {
    /// Reads who holds the lock `name`. If `wait` names a change or a token to wait for, the read
    /// first waits for that, at most for `wait.timeout`.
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
        let shared = self.queue(name)?;
        let until = Instant::now() + wait.timeout;
        let mut context = step_context(context, context.deadline);
        loop {
            let read = self.read_queue(&context, &shared, |store, state| {
                Ok(match signal_to_await(store, state, &shared.range, wait)? {
                    Some(signal) if Instant::now() < until => Reading::WaitsFor(signal),
                    _ => Reading::Done(StoredState::of(store, &state.queue)),
                })
            });
            match read.await?.value {
                Reading::Done(state) => return Ok(state.load_values(context.deadline).await?),
                Reading::WaitsFor(signal) => {
                    self.wait_for_signal(&context, &shared, signal, Some(until)).await?;
                }
            }
            // Later reads wait only for the token's turn. These values turn off the wait for a
            // change, and the check that the caller's limit on holders matches the queue's.
            wait.after = 0;
            wait.limit = None;
            context = step_context(&context, self.step_deadline());
        }
    }

    /// Lists at most `limit` locks whose names begin with `prefix`. The flag in the result is true
    /// if there may be more. Each lock is read at a revision of its own.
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
        let list = |_replica, account| {
            list(&self.0.pipeline, account, &range, blocked, limit, context.deadline)
        };
        self.0.pipeline.read(context, ("locks", Access::Read(&range)), consistency, list).await
    }

    /// Counts the holders and waiters in this node's store, and reports how long its calls waited.
    #[must_use]
    pub fn lock_stats(&self) -> LockStats {
        self.replica().read(|store| self.0.lock_waits.stats(store))
    }

    /// Releases the lock that `guard` holds, or takes `guard` out of the queue if it still waits.
    /// The guard's token is the revision that created its key, and this deletes that key. A retry
    /// with the same idempotency key gets the result of the first release.
    ///
    /// # Errors
    /// As [`Service::put`]; [`LockError::NotHeld`] if the guard's key is already gone.
    pub async fn unlock(
        &self,
        context: &RequestContext,
        guard: &LockGuard,
    ) -> Result<LockRelease, LockError> {
        let shared = self.queue(&guard.name)?;
        let token = guard.token;
        // The client may have used the same idempotency key to acquire, so this derives another.
        let id = context.request_id(&("release", &guard.name, token));
        // The caller's identity is needed only to look up an earlier release with this id.
        let principal = id.map(|_id| self.principal(context)).unwrap_or_default();
        let mut context = step_context(context, context.deadline);
        let found = self.read_queue(&context, &shared, |store, state| {
            let earlier_release = id.and_then(|id| id.last_change(store, &principal));
            let key = state.queue.entry(token).map(|entry| entry.key.clone());
            Ok((key, earlier_release.map(|write| write.revision)))
        });
        let (key, released_at) = found.await?.value;
        // The key is gone. That is a success only if an earlier try of this request deleted it.
        let Some(key) = key else {
            let revision = released_at.ok_or(LockError::NotHeld { token })?;
            return Ok(LockRelease { revision, is_repeated: true });
        };
        context.origin = id.map_or(Origin::Unnumbered, |id| id.origin(0));
        let deleted =
            self.delete_if(&context, key, Operand::CreateRevision(token.cast_signed())).await?;
        let release = LockRelease { revision: deleted.revision, is_repeated: deleted.repeated };
        deleted.outcome.succeeded.then_some(release).ok_or(LockError::NotHeld { token })
    }

    /// Runs `txn` only if `guard` holds its lock at the moment when the transaction is applied. The
    /// guard's token is the revision that created its key in the lock's queue.
    ///
    /// # Errors
    /// As [`Service::txn`]; [`LockError::NotHeld`] if the guard does not hold the lock.
    pub async fn guarded_txn(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        guard: &LockGuard,
        txn: Txn,
    ) -> Result<TxnResult, LockError> {
        let shared = self.queue(&guard.name)?;
        let token = guard.token;
        let not_held = LockError::NotHeld { token };
        // Only a request with an idempotency key or a session number can be recognised as a retry.
        let may_be_retry = context.origin != Origin::Unnumbered;
        // This read rules out a token that still waits. A token that holds keeps holding while its
        // key exists, and the transaction checks that when it is applied.
        let reading = step_context(context, context.deadline);
        let may_hold = self.read_queue(&reading, &shared, |store, state| {
            let queue = &state.queue;
            // The token is gone if it is not from the future, and no key in the queue has it. That
            // includes plain keys, which are those without a lease.
            let is_gone =
                token <= store.revision() && queue.entry(token).is_none() && !queue.is_plain(token);
            // A retry may proceed even then: the guard may have held the lock at the first try, and
            // the store replays the outcome of that try.
            Ok(queue.holds(token) || (is_gone && may_be_retry))
        });
        // No key has the token 0, which is what a dry run returns.
        if !may_hold.await?.value || token == 0 {
            return Err(not_held);
        }
        // Nests `txn` in a transaction that runs it only if the guard's key exists. The wrapper can
        // push `txn` over the limits on operations or nesting, which gets an error of its own.
        let guarded = txn.guarded(shared.range.clone(), token);
        let mut result =
            self.txn(context, consistency, guarded).await.map_err(|error| match error {
                ServiceError::Refused(
                    refusal @ (Refusal::TooManyOperations { .. } | Refusal::TooDeep { .. }),
                ) => LockError::GuardExceeds(refusal),
                other => other.into(),
            })?;
        // The wrapper has an outcome only if the guard held: that of the caller's transaction.
        match result.outcome.operations.pop() {
            Some(OperationOutcome::Txn(outcome)) => Ok(TxnResult { outcome, ..result }),
            _ => Err(not_held),
        }
    }

    /// The deadline for a single read or write that a lock call starts now. The caller's own
    /// deadline is of no use for that, because it includes the time in the queue.
    fn step_deadline(&self) -> Instant {
        Instant::now() + STEP_TIMEOUT_MIN + self.log().commit_time()
    }

    /// The context for the next read or write of a lock call that has already been admitted. It has
    /// a fresh deadline, and is urgent, so that no rate limit rejects the call when its turn has
    /// come.
    fn next_step(&self, context: &RequestContext) -> RequestContext {
        RequestContext { priority: Priority::Urgent, ..step_context(context, self.step_deadline()) }
    }

    /// How long a call keeps waiting after its lease renewals began to fail, or its site became the
    /// standby. The delay lets the cluster recover, so that the caller's retry finds a working
    /// node. It has to outlast an election, which takes about as long as three commits.
    fn wait_grace(&self) -> Duration {
        WAIT_GRACE_MIN.max(WAIT_GRACE_MIN / 3 + 3 * self.log().commit_time())
    }

    /// Validates `name`, and returns the queue that all calls for that lock at this node share.
    fn queue(&self, name: &LockName) -> Result<Arc<SharedQueue>, ServiceError> {
        check_range(&name.range(), &self.settings())?;
        self.0.locks.get(name)
    }

    /// Brings the `shared` queue up to date in a linearizable read, and runs `read` on it and the
    /// store. With a standby site, it returns only once every unlock that the read has seen would
    /// survive a failover.
    async fn read_queue<T>(
        &self,
        context: &RequestContext,
        shared: &SharedQueue,
        read: impl FnOnce(&Store, &mut QueueState) -> Result<T, LockError>,
    ) -> Result<ReadResult<T>, LockError> {
        let operation = ("lock", Access::Read(&shared.range));
        // The pipeline knows only its own errors, so a `LockError` travels inside the value.
        let read =
            |store: &Store| Ok(shared.update(store).and_then(|mut state| read(store, &mut state)));
        let ReadResult { value, revision, freshness } =
            self.0.pipeline.read_store(context, operation, Consistency::Linearizable, read).await?;
        if matches!(value, Err(LockError::Blocked { .. })) {
            shared.note_blocked();
        }
        Ok(ReadResult { value: value?, revision, freshness })
    }

    /// Waits until `signal` fires or the time `until` has come. Fails if waiting at this node has
    /// become pointless: it has lost its leader, is shutting down, or its site has become the
    /// standby.
    async fn wait_for_signal(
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
        // Called for its side effect: it refreshes the cached state of the contact with the leader,
        // so that an outdated `Lost` does not end the wait.
        self.0.contact.now();
        let ends_wait = |contact| matches!(contact, LeaderContact::Lost | LeaderContact::Stopping);
        let mut site = self.replica().site_changes();
        // The grace period lets the other site take over, so that the caller's retry can succeed.
        let became_standby = async {
            drop(site.wait_for(|site| site.role == SiteRole::Standby).await);
            sleep(self.wait_grace()).await;
        };
        tokio::select! {
            biased;
            _sent_or_dropped = signal.changed() => Ok(()),
            () = timeout => Ok(()),
            contact = self.0.contact.until(ends_wait) => Err(match contact {
                LeaderContact::Stopping => RequestRejection::ShuttingDown.into(),
                _ => RequestRejection::NoLeader.into(),
            }),
            () = became_standby => Err(RequestRejection::SITE_CLOSED.into()),
        }
    }

    /// Deletes `key` in a transaction, if its create or modification revision equals `attribute`.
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

/// The result of one read of a lock's state.
enum Reading {
    Done(StoredState),
    /// The reader has to wait for this signal, and then read again.
    WaitsFor(Signal),
}

/// The signal that a reader has to wait for until its `token` holds the lock, or else until the
/// queue in `range` changes after the revision `after`. `None` if there is nothing left to wait
/// for. Fails if the token can never hold.
fn signal_to_await(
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
    let is_unchanged =
        || changes_after(store, range, after).is_some_and(|changes| changes.is_empty());
    Ok((after != 0 && is_unchanged()).then(|| state.next_change()))
}

/// The names of the first locks in a range, at one revision of the store.
struct LockNames {
    names: BTreeSet<Bytes>,
    has_more: bool,
    revision: u64,
}

impl LockNames {
    /// Finds up to `limit` locks in `range` by their keys, and looks at no more than [`KEYS_MAX`]
    /// keys.
    fn find(store: &Store, range: &KeyRange, limit: usize) -> Self {
        let mut names = BTreeSet::new();
        for (key, keys_seen) in store.lock_keys(range).zip(0..) {
            let (name, _limit) = lock_key::parse(key);
            let is_new = range.contains(name) && !names.contains(name);
            if keys_seen == KEYS_MAX || (is_new && names.len() == limit) {
                return Self { names, has_more: true, revision: store.revision() };
            }
            if is_new {
                names.insert(Bytes::copy_from_slice(name));
            }
        }
        Self { names, has_more: false, revision: store.revision() }
    }
}

/// Reads the states of up to `limit` locks in `range`. Returns them with a flag that is true if
/// there may be more, and the store's revision at the start.
///
/// Locks are found by the keys of their holders and waiters. A lock that is blocked by a key
/// without a lease may have neither, so the names in `blocked` are read too.
async fn list(
    pipeline: &Pipeline,
    account: Arc<Account>,
    range: &KeyRange,
    blocked: Vec<Bytes>,
    limit: usize,
    deadline: Instant,
) -> Result<((Vec<LockState>, bool), u64), ServiceError> {
    let replica = &pipeline.replica;
    let LockNames { mut names, mut has_more, revision } =
        replica.read(|store| LockNames::find(store, range, limit));
    names.extend(blocked.into_iter().filter(|name| range.contains(name)));
    let mut locks = Vec::new();
    let mut bytes = 0;
    for name in names {
        pipeline.in_flight.take_turn(&account, 0).await;
        let read = |store: &Store| {
            Queue::load(store, name.into()).map(|queue| StoredState::of(store, &queue))
        };
        // A lock with too many keys to load is skipped, and the list is marked as incomplete.
        let Ok(found) = replica.read(read) else {
            has_more = true;
            continue;
        };
        bytes += pairs_bytes(&found.holders);
        if bytes > HOLDERS_BYTES_MAX || Instant::now() >= deadline {
            has_more = true;
            break;
        }
        let is_blocked = found.state.plain_key.is_some();
        if !found.holders.is_empty() || found.state.waiting > 0 || is_blocked {
            if locks.len() == limit {
                has_more = true;
                break;
            }
            locks.push(found.load_values(deadline).await?);
        }
    }
    Ok(((locks, has_more), revision))
}

/// A [`LockState`] as read under the store's lock. The values of its holders may still be on disk.
struct StoredState {
    state: LockState,
    holders: Vec<StoredPair>,
}

impl StoredState {
    /// Describes `queue`, and reads its holders' keys from `store` without loading values from
    /// disk.
    fn of(store: &Store, queue: &Queue) -> Self {
        let read = |key: &Bytes| store.stored_page(&RangeQuery::new(KeyRange::key(key.clone())));
        let holders: Vec<_> =
            queue.holders().filter_map(|holder| read(&holder.key).ok()?.pairs.pop()).collect();
        let user_of = |lease| Some((lease, store.lease_without_keys(lease)?.user?));
        let state = LockState {
            users: holders.iter().filter_map(|it| user_of(it.without_value.lease)).collect(),
            name: queue.name().bytes().clone(),
            revision: store.revision(),
            limit: queue.limit().unwrap_or(1),
            holders: Vec::new(),
            waiting: queue.waiting() as u64,
            plain_key: queue.plain_key().cloned(),
        };
        Self { state, holders }
    }

    /// The error that tells a caller that the lock is taken, and who holds it.
    async fn into_held_error(self, deadline: Instant) -> LockError {
        match self.load_values(deadline).await {
            Ok(state) => LockError::Held(Box::new(state)),
            Err(error) => error.into(),
        }
    }

    /// Loads the holders' values that are on disk. Fails if they are too large for a response.
    async fn load_values(self, deadline: Instant) -> Result<LockState, ServiceError> {
        if pairs_bytes(&self.holders) > HOLDERS_BYTES_MAX {
            return Err(ServiceError::ResponseTooLarge { limit: HOLDERS_BYTES_MAX });
        }
        Ok(LockState { holders: complete(self.holders, deadline).await?, ..self.state })
    }
}

/// The context for one of the several reads and writes that make up a lock call. It drops the
/// caller's idempotency key, which can name only one write, and never allows a stale read.
fn step_context(context: &RequestContext, deadline: Instant) -> RequestContext {
    RequestContext { deadline, origin: Origin::Unnumbered, stale_if_error: None, ..context.clone() }
}

/// The comparison that the keys in `range` have exactly this `operand`.
const fn equals(range: KeyRange, operand: Operand) -> Compare {
    Compare { range, relation: Relation::Equal, operand }
}
