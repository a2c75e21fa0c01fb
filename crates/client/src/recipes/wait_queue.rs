//! The queue of programs that implements locks and elections.
//!
//! Each program writes a key under the queue's name, attached to a lease that it keeps alive, and
//! asks a node to respond when that key holds. From then on it watches the key. If a program dies,
//! its key is deleted when its lease ends. The create revision of the key is the *fencing token*:
//! later holders have higher ones, so an external store that remembers the highest token can refuse
//! a program that does not know yet that it has lost its place.
//!
//! A program that waits endangers nobody, so it waits through an outage, such as a failover of
//! sites, for as long as a watch does. It becomes first only while its lease is certainly alive.
//!
//! The keys have the same form as in etcd's recipes (`name/lease-in-hex`), so clients of both can
//! share a queue.

mod deletion;

use std::time::Duration;

use bytes::Bytes;
use mainstay_api::{ErrorCode, Problem, TookEffect};
use mainstay_kv_types::{
    OperationOutcome,
    command::{Compare, KeyRange, Operand, Operation, Put, Relation, Txn},
    lock_key,
};
use mainstay_world::{Instant, sleep, spawn, timeout};

use self::deletion::KeyDeletion;
use crate::{
    client::Client,
    error::{CallError, Failure},
    kv::{
        keys::{Condition, PutRequest},
        txn::TxnRequest,
        watch::WatchError,
    },
    recipes::lease_keep_alive::LeaseKeepAlive,
    retry::unsendable,
};

/// The default time to live of a place.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// Why a place in the queue was not acquired, or was lost.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The time limit passed while others were first. The program has left the queue.
    #[error("others were first for {} ms", .waited.as_millis())]
    Taken {
        /// How long it waited.
        waited: Duration,
    },
    /// The lease ended or somebody deleted the key: another program may be first now.
    #[error("the place in the queue is lost: its lease ended or its key was deleted")]
    Lost,
    /// A request failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A watch failed.
    #[error(transparent)]
    Watch(#[from] WatchError),
}

/// What a program asks of a queue.
#[derive(Debug, Clone)]
pub(crate) struct QueueRequest {
    pub(crate) name: Bytes,
    /// The most holders.
    pub(crate) limit: u32,
    pub(crate) value: Bytes,
    pub(crate) ttl: Duration,
    /// How long it waits for others; `None` for no limit.
    pub(crate) patience: Option<Duration>,
}

/// A place in the queue; dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct WaitQueueEntry {
    /// `None` once the program has left the queue.
    lease: Option<LeaseKeepAlive>,
    key: Bytes,
    token: u64,
    /// `None` until the place holds.
    deletion: Option<KeyDeletion>,
}

impl WaitQueueEntry {
    /// Joins the queue and waits until the place holds. After an error it is given back.
    pub(crate) async fn acquire(
        client: &Client,
        request: &QueueRequest,
    ) -> Result<Self, QueueError> {
        if !(1..=lock_key::LIMIT_MAX).contains(&request.limit) {
            return Err(unsendable("the limit of a lock is 1 to 1000").into());
        }
        let mut entry = Self::join(client, request).await?;
        // The time limit is for waiting, so even a limit of zero gets a free lock.
        let first = entry.look(request, Duration::ZERO).await;
        let revision = match (first, request.patience) {
            (Ok(Some(revision)), _) if entry.lease().is_sure() => revision,
            (Err(QueueError::Call(error)), patience)
                if patience == Some(Duration::ZERO) || !is_transient(&error) =>
            {
                return Err(error.into());
            }
            (_, Some(waited)) => timeout(waited, Box::pin(entry.wait_or_rejoin(request)))
                .await
                .unwrap_or(Err(QueueError::Taken { waited }))?,
            (_, None) => Box::pin(entry.wait_or_rejoin(request)).await?,
        };
        entry.deletion = Some(KeyDeletion::watch(client, entry.key.clone(), entry.token, revision));
        Ok(entry)
    }

    async fn join(client: &Client, request: &QueueRequest) -> Result<Self, QueueError> {
        let lease = client.keep_lease(request.ttl).await?;
        let key = lock_key::of(&request.name, request.limit, lease.id());
        let mut entry = Self { lease: Some(lease), key, token: 0, deletion: None };
        let request = PutRequest {
            lease: entry.lease().id(),
            condition: Some(Condition::Absent),
            ..PutRequest::new(entry.key.clone(), request.value.clone())
        };
        entry.token = client.put(request).await?.value.revision;
        Ok(entry)
    }

    /// Waits until this place holds; returns a revision at which it did. If its lease expires in an
    /// outage, a new place at the end of the queue replaces it.
    async fn wait_or_rejoin(&mut self, request: &QueueRequest) -> Result<u64, QueueError> {
        let client = self.lease().client().clone();
        loop {
            match self.wait_until_holding(request).await {
                Err(QueueError::Lost) if self.lease().has_expired() => {}
                result => return result,
            }
            let mut outage = OutageBackoff::new(&client);
            *self = loop {
                match Self::join(&client, request).await {
                    Err(QueueError::Call(error)) => outage.wait_after(error).await?,
                    joined => break joined?,
                }
            };
        }
    }

    async fn wait_until_holding(&self, request: &QueueRequest) -> Result<u64, QueueError> {
        let lease = self.lease();
        let options = lease.client().options();
        let mut outage = OutageBackoff::new(lease.client());
        loop {
            if timeout(options.watch_patience, lease.wait_until_alive()).await != Ok(true) {
                return Err(QueueError::Lost);
            }
            let looked = tokio::select! {
                biased;
                // A node that hangs is noticed as soon as by a watch.
                looked = self.look(request, options.watch_silence_max / 3 * 2) => looked,
                () = lease.lost() => continue,
                // The node may belong to a former primary that is cut off and hears of nothing.
                () = lease.primary_changed() => continue,
            };
            match looked {
                Err(QueueError::Call(error)) => outage.wait_after(error).await?,
                // Whether it expired or was revoked is known after the next renewal.
                Ok(Some(_)) | Err(QueueError::Lost) if !lease.is_sure() => {}
                Ok(Some(revision)) => return Ok(revision),
                Ok(None) => outage = OutageBackoff::new(lease.client()),
                Err(error) => return Err(error),
            }
        }
    }

    /// A revision at which this place holds; `None` if it does not within `wait`. Without a wait,
    /// the limit is checked too: later, a holder with another one only makes it wait longer.
    async fn look(
        &self,
        request: &QueueRequest,
        wait: Duration,
    ) -> Result<Option<u64>, QueueError> {
        let (client, limit) = (self.lease().client(), wait.is_zero().then_some(request.limit));
        match client.lock_status_for(&request.name, self.token, limit, wait).await {
            Ok(status) => {
                let holds = status.holders.iter().any(|holder| holder.token == self.token);
                Ok(holds.then_some(status.revision))
            }
            Err(error) if error.has_code(ErrorCode::LockLost) => Err(QueueError::Lost),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the place certainly still holds, as far as this program can know.
    pub(crate) fn is_sure(&self) -> bool {
        self.lease().is_sure() && self.deletion.as_ref().is_some_and(|it| !it.has_happened())
    }

    /// Returns when the key was deleted, or its lease may have ended.
    pub(crate) async fn lost(&self) {
        let Some(deletion) = &self.deletion else { return };
        tokio::select! {
            biased;
            () = self.lease().lost() => {}
            () = deletion.happened() => {}
        }
    }

    pub(crate) fn lease(&self) -> &LeaseKeepAlive {
        self.lease.as_ref().expect("a place has its lease until it is given back")
    }

    pub(crate) const fn key(&self) -> &Bytes {
        &self.key
    }

    /// The create revision of the key.
    pub(crate) const fn token(&self) -> u64 {
        self.token
    }

    /// A compare that holds while the key still exists with the same create revision.
    pub(crate) fn is_kept(&self) -> Compare {
        Compare {
            range: KeyRange::key(self.key.clone()),
            relation: Relation::Equal,
            operand: Operand::CreateRevision(i64::try_from(self.token).unwrap_or(i64::MAX)),
        }
    }

    /// Writes a key unless the place is lost; returns the store's revision.
    pub(crate) async fn put(&self, request: PutRequest) -> Result<u64, QueueError> {
        let PutRequest { key, value, lease, condition, origin } = request;
        let compare = condition.map(|condition| Compare {
            range: KeyRange::key(key.clone()),
            relation: Relation::Equal,
            operand: match condition {
                Condition::ModRevision(revision) => Operand::ModRevision(revision.cast_signed()),
                Condition::Absent => Operand::Version(0),
            },
        });
        let put = Put { key, value: Some(value), lease: Some(lease), want_previous: false };
        let only_if =
            |compares, operation| Txn { compares, success: vec![operation], failure: Vec::new() };
        let conditional = only_if(compare.into_iter().collect(), Operation::Put(put));
        let txn = only_if(vec![self.is_kept()], Operation::Txn(conditional));
        let request = TxnRequest { origin, ..TxnRequest::new(txn) };
        let response = self.lease().client().txn(request).await?.value;
        match response.outcome.operations.first() {
            Some(OperationOutcome::Txn(written)) if written.succeeded => Ok(response.revision),
            Some(_) => Err(condition_failed(condition).into()),
            None => Err(QueueError::Lost),
        }
    }

    /// Leaves the queue.
    pub(crate) async fn leave(mut self) -> Result<(), CallError> {
        match self.lease.take() {
            Some(lease) => lease.revoke().await,
            None => Ok(()),
        }
    }
}

impl Drop for WaitQueueEntry {
    fn drop(&mut self) {
        let Some(lease) = self.lease.take() else { return };
        // Without a runtime, the lease cannot be revoked and expires with its time to live.
        if tokio::runtime::Handle::try_current().is_ok() {
            spawn(async move {
                if let Err(error) = lease.revoke().await {
                    tracing::debug!(%error, "a place was not given back and ends with its lease");
                }
            });
        }
    }
}

/// The error that [`Client::put`] gives for a condition that does not hold.
fn condition_failed(condition: Option<Condition>) -> CallError {
    let (status, code) = if condition == Some(Condition::Absent) {
        (409, ErrorCode::Exists)
    } else {
        (412, ErrorCode::CompareFailed)
    };
    let problem = Problem {
        title: "The condition does not hold".to_owned(),
        status,
        detail: String::new(),
        code: code.to_string(),
        took_effect: TookEffect::No,
        retry_after_ms: None,
        reason: None,
        compact_revision: None,
    };
    CallError {
        took_effect: TookEffect::No,
        attempts: 1,
        failure: Failure::Refused(Box::new(problem)),
    }
}

/// Consecutive failures of a call that is repeated while the cluster is unavailable.
pub(crate) struct OutageBackoff<'a> {
    client: &'a Client,
    since: Option<Instant>,
}

impl<'a> OutageBackoff<'a> {
    pub(crate) const fn new(client: &'a Client) -> Self {
        Self { client, since: None }
    }

    /// Pauses before the next attempt.
    ///
    /// # Errors
    /// `error`, if it will not pass or the outage has lasted longer than a watch waits.
    pub(crate) async fn wait_after(&mut self, error: CallError) -> Result<(), CallError> {
        let options = self.client.options();
        let lasted = self.since.get_or_insert_with(Instant::now).elapsed();
        if !is_transient(&error) || lasted > options.watch_patience {
            return Err(error);
        }
        sleep(options.backoff_max).await;
        Ok(())
    }
}

fn is_transient(error: &CallError) -> bool {
    // A failover compacts the revision at which the first pages were read.
    error.problem().is_none_or(|problem| {
        problem.status >= 500 || problem.status == 429 || problem.compact_revision.is_some()
    })
}
