//! The queue of programs that implements locks and elections.
//!
//! Each program writes a key under the queue's name, attached to a lease that it keeps alive. The
//! key with the lowest create revision is first. Every other program watches only the key directly
//! before its own, so one departure wakes one program. If a program dies, its key is deleted when
//! its lease ends. The create revision of the key is the *fencing token*: later holders have higher
//! ones, so an external store that remembers the highest token can refuse a program that does not
//! know yet that it has lost its place.
//!
//! A program that waits endangers nobody, so it waits through an outage, such as a failover of
//! sites, for as long as a watch does. It becomes first only while its lease is certainly alive.
//!
//! The keys have the same form as in etcd's recipes (`name/lease-in-hex`), so clients of both can
//! share a queue.

use std::time::Duration;

use bytes::Bytes;
use mainstay_kv::{
    EventKind,
    command::{Compare, KeyRange, Operand, Operation, Put, Relation, Txn},
    query::KeyValue,
};
use mainstay_world::{Instant, sleep, spawn, timeout};

use crate::{
    client::Client,
    error::CallError,
    kv::{
        keys::{Condition, PageRequest, PutRequest},
        txn::TxnRequest,
        watch::{WatchError, WatchMessage, WatchRequest},
    },
    recipes::lease_keep_alive::LeaseKeepAlive,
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
    /// The watch on the previous program's key failed.
    #[error(transparent)]
    Watch(#[from] WatchError),
}

/// A place in the queue; dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct WaitQueueEntry {
    /// `None` once the program has left the queue.
    lease: Option<LeaseKeepAlive>,
    prefix: Bytes,
    key: Bytes,
    token: u64,
}

impl WaitQueueEntry {
    /// Joins the queue `name`, publishing `value`, and waits to be first, for at most `patience`
    /// (`None`: no limit).
    pub(crate) async fn acquire(
        client: &Client,
        name: &Bytes,
        value: Bytes,
        ttl: Duration,
        patience: Option<Duration>,
    ) -> Result<Self, QueueError> {
        let mut entry = Self::join(client, name, value.clone(), ttl).await?;
        let result = match patience {
            Some(patience) => timeout(patience, entry.wait_or_rejoin(name, &value, ttl))
                .await
                .unwrap_or(Err(QueueError::Taken { waited: patience })),
            None => entry.wait_or_rejoin(name, &value, ttl).await,
        };
        match result {
            Ok(()) => Ok(entry),
            Err(error) => {
                // Leave the queue, so that others do not wait for this program.
                entry.leave_in_background();
                Err(error)
            }
        }
    }

    async fn join(
        client: &Client,
        name: &Bytes,
        value: Bytes,
        ttl: Duration,
    ) -> Result<Self, QueueError> {
        let lease = client.keep_lease(ttl).await?;
        let prefix = prefix(name);
        let mut key = prefix.to_vec();
        key.extend_from_slice(format!("{:x}", lease.id()).as_bytes());
        let key = Bytes::from(key);
        let mut entry = Self { lease: Some(lease), prefix, key, token: 0 };
        let request = PutRequest {
            lease: entry.lease().id(),
            condition: Some(Condition::Absent),
            ..PutRequest::new(entry.key.clone(), value)
        };
        entry.token = client.put(request).await?.value.revision;
        Ok(entry)
    }

    /// Waits until this place is first. If its lease expires in an outage, a new place at the end of
    /// the queue replaces it.
    async fn wait_or_rejoin(
        &mut self,
        name: &Bytes,
        value: &Bytes,
        ttl: Duration,
    ) -> Result<(), QueueError> {
        let client = self.lease().client().clone();
        loop {
            match self.wait_until_first().await {
                Err(QueueError::Lost) if self.lease().has_expired() => {}
                result => return result,
            }
            let mut outage = OutageBackoff::new(&client);
            *self = loop {
                match Self::join(&client, name, value.clone(), ttl).await {
                    Err(QueueError::Call(error)) => outage.wait_after(error).await?,
                    joined => break joined?,
                }
            };
        }
    }

    async fn wait_until_first(&self) -> Result<(), QueueError> {
        let lease = self.lease();
        let client = lease.client();
        let mut outage = OutageBackoff::new(client);
        loop {
            if timeout(client.options().watch_patience, lease.wait_until_alive()).await != Ok(true)
            {
                return Err(QueueError::Lost);
            }
            let primary_changed = lease.primary_changed();
            let (waiting, revision) = match read_queue(client, &self.prefix).await {
                Ok(read) => read,
                Err(error) => {
                    outage.wait_after(error).await?;
                    continue;
                }
            };
            outage = OutageBackoff::new(client);
            if !lease.is_sure() {
                continue;
            }
            if !waiting.iter().any(|pair| self.is_own(pair)) {
                return Err(QueueError::Lost);
            }
            let before = waiting.into_iter().filter(|pair| pair.create_revision < self.token);
            let Some(before) = before.max_by_key(|pair| pair.create_revision) else {
                return Ok(());
            };
            tokio::select! {
                gone = wait_for_deletion(client, before.key, revision + 1) => gone?,
                () = lease.lost() => {}
                // The watch may be at a former primary that is cut off and hears of nothing.
                () = primary_changed => {}
            }
        }
    }

    fn is_own(&self, pair: &KeyValue) -> bool {
        pair.key == self.key && pair.create_revision == self.token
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
    pub(crate) async fn put(
        &self,
        key: Bytes,
        value: Bytes,
        lease: u64,
    ) -> Result<u64, QueueError> {
        let put = Put { key, value: Some(value), lease: Some(lease), want_previous: false };
        let txn = Txn {
            compares: vec![self.is_kept()],
            success: vec![Operation::Put(put)],
            failure: Vec::new(),
        };
        let response = self.lease().client().txn(TxnRequest::new(txn)).await?.value;
        if response.outcome.succeeded { Ok(response.revision) } else { Err(QueueError::Lost) }
    }

    /// Leaves the queue.
    pub(crate) async fn leave(mut self) -> Result<(), CallError> {
        match self.lease.take() {
            Some(lease) => lease.revoke().await,
            None => Ok(()),
        }
    }

    fn leave_in_background(&mut self) {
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

impl Drop for WaitQueueEntry {
    fn drop(&mut self) {
        self.leave_in_background();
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
        // A failover compacts the revision at which the first pages were read.
        let is_transient = error.problem().is_none_or(|problem| {
            problem.status >= 500 || problem.status == 429 || problem.compact_revision.is_some()
        });
        let lasted = self.since.get_or_insert_with(Instant::now).elapsed();
        if !is_transient || lasted > options.watch_patience {
            return Err(error);
        }
        sleep(options.backoff_max).await;
        Ok(())
    }
}

/// The prefix of the keys of the queue `name`.
pub(crate) fn prefix(name: &Bytes) -> Bytes {
    let mut prefix = name.to_vec();
    prefix.push(b'/');
    Bytes::from(prefix)
}

/// All keys of the queue without values, and the revision at which they were read.
async fn read_queue(client: &Client, prefix: &Bytes) -> Result<(Vec<KeyValue>, u64), CallError> {
    let request = PageRequest { prefix: prefix.clone(), keys_only: true, ..PageRequest::default() };
    let mut pages = client.pages(request);
    let (mut pairs, mut revision) = (Vec::new(), 0);
    while let Some(page) = pages.next().await? {
        revision = page.revision;
        pairs.extend(page.pairs);
    }
    Ok((pairs, revision))
}

/// Waits until `key` is deleted at `from_revision` or later. It also returns if that revision was
/// compacted; the caller then reads the queue again.
async fn wait_for_deletion(
    client: &Client,
    key: Bytes,
    from_revision: u64,
) -> Result<(), QueueError> {
    let request = WatchRequest { from_revision: Some(from_revision), ..WatchRequest::key(key) };
    let mut watch = client.watch(request).await?;
    loop {
        match watch.next().await {
            Ok(WatchMessage::Change(change)) => {
                if change.events.iter().any(|event| event.kind == EventKind::Delete) {
                    return Ok(());
                }
            }
            Ok(WatchMessage::Progress { .. }) => {}
            Err(WatchError::Compacted { .. } | WatchError::StoreReplaced) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_whose_names_share_a_prefix_have_separate_keys() {
        let jobs = prefix(&Bytes::from_static(b"jobs"));
        assert!(prefix(&Bytes::from_static(b"jobs")).starts_with(&jobs));
        assert!(!prefix(&Bytes::from_static(b"jobs-2")).starts_with(&jobs));
    }
}
