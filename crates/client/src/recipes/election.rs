//! Elections among programs: one candidate is elected, the others wait in order.
//!
//! They are independent of the cluster's own leader. The elected program publishes a value, such as
//! its address, which others can read and follow. As with locks, a leadership ends with its lease,
//! and a fencing token distinguishes a former winner from the present one.

use std::time::Duration;

use bytes::Bytes;
use mainstay_kv_types::{command::Compare, lock_key};

use crate::{
    client::Client,
    error::CallError,
    kv::{
        keys::PutRequest,
        watch::{Watch, WatchError, WatchMessage, WatchRequest},
    },
    recipes::wait_queue::{DEFAULT_TTL, OutageBackoff, QueueError, QueueRequest, WaitQueueEntry},
};

/// The parameters of a candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CampaignRequest {
    /// The name of the election; its keys have the prefix `name/`.
    pub election: Bytes,
    /// The value that is published once this program is elected.
    pub value: Bytes,
    /// How long the leadership remains taken after the program has died.
    pub ttl: Duration,
    /// How long to wait to be elected; `None` for no limit.
    pub patience: Option<Duration>,
}

/// A leadership that this program holds. Dropping it resigns in the background.
#[derive(Debug)]
pub struct Leadership {
    entry: WaitQueueEntry,
}

/// The elected program.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElectedLeader {
    /// The value that it published.
    pub value: Bytes,
    /// The key of its leadership.
    pub key: Bytes,
    /// The fencing token; it increases with every winner.
    pub fencing_token: u64,
}

/// Follows the results of an election.
#[derive(Debug)]
pub struct ElectionWatch {
    client: Client,
    election: Bytes,
    told: Option<Vec<ElectedLeader>>,
    watch: Option<Watch>,
}

impl CampaignRequest {
    /// A candidacy without a time limit, whose leadership expires 10 seconds after the program has
    /// died.
    #[must_use]
    pub fn new(election: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { election: election.into(), value: value.into(), ttl: DEFAULT_TTL, patience: None }
    }
}

impl Client {
    /// Waits until this program is elected; candidates are elected in the order of their requests.
    ///
    /// # Errors
    /// As [`Client::lock`].
    pub async fn campaign(&self, request: CampaignRequest) -> Result<Leadership, QueueError> {
        self.campaign_for_one_of(request, 1).await
    }

    /// As [`Client::campaign`], in an election of up to `limit` programs at a time.
    /// [`Client::lock_status`] lists them all.
    ///
    /// # Errors
    /// As [`Client::semaphore`].
    pub async fn campaign_for_one_of(
        &self,
        request: CampaignRequest,
        limit: u32,
    ) -> Result<Leadership, QueueError> {
        let CampaignRequest { election, value, ttl, patience } = request;
        let request = QueueRequest { name: election, limit, value, ttl, patience };
        Ok(Leadership { entry: WaitQueueEntry::acquire(self, &request).await? })
    }

    /// The elected program at present, if there is one.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn elected(
        &self,
        election: impl Into<Bytes>,
    ) -> Result<Option<ElectedLeader>, CallError> {
        Ok(self.elected_at(&election.into()).await?.0.into_iter().next())
    }

    /// Follows an election: returns the present winner and then every change.
    #[must_use]
    pub fn follow_election(&self, election: impl Into<Bytes>) -> ElectionWatch {
        let election = election.into();
        ElectionWatch { client: self.clone(), election, told: None, watch: None }
    }

    /// The elected programs, the first one first, and the revision of that result.
    async fn elected_at(&self, election: &Bytes) -> Result<(Vec<ElectedLeader>, u64), CallError> {
        let status = self.lock_status(election).await?.value;
        let leaders = status.holders.into_iter().map(|holder| ElectedLeader {
            value: holder.value,
            key: holder.key,
            fencing_token: holder.token,
        });
        Ok((leaders.collect(), status.revision))
    }
}

impl Leadership {
    /// The fencing token, which increases with every winner: the revision that created the
    /// leadership's key.
    #[must_use]
    pub const fn fencing_token(&self) -> u64 {
        self.entry.token()
    }

    /// The key of this leadership.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        self.entry.key()
    }

    /// Whether this program is certainly still elected.
    #[must_use]
    pub fn is_sure(&self) -> bool {
        self.entry.is_sure()
    }

    /// Returns when another program may be elected; stop working then.
    pub async fn lost(&self) {
        self.entry.lost().await;
    }

    /// A compare for transactions that holds only while this program is elected.
    #[must_use]
    pub fn is_kept(&self) -> Compare {
        self.entry.is_kept()
    }

    /// Writes a key if this program is still elected; returns the revision of the write.
    ///
    /// # Errors
    /// [`QueueError::Lost`] if this program is no longer elected; nothing was written then.
    /// Otherwise as [`Client::put`].
    pub async fn put(&self, request: PutRequest) -> Result<u64, QueueError> {
        self.entry.put(request).await
    }

    /// Publishes a new value.
    ///
    /// # Errors
    /// As [`Leadership::put`].
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), QueueError> {
        let (key, lease) = (self.entry.key().clone(), self.entry.lease().id());
        self.entry
            .put(PutRequest { lease, ..PutRequest::new(key, value) })
            .await
            .map(|_revision| ())
    }

    /// Resigns, so that the next candidate is elected.
    ///
    /// # Errors
    /// [`CallError`]; the leadership then ends with its lease.
    pub async fn resign(self) -> Result<(), CallError> {
        self.entry.leave().await
    }
}

impl ElectionWatch {
    /// The elected program, or `None` while there is none: first the present one, then every
    /// change. Intermediate winners may be skipped.
    ///
    /// # Errors
    /// [`QueueError::Call`] and [`QueueError::Watch`]; calling again continues.
    pub async fn next(&mut self) -> Result<Option<ElectedLeader>, QueueError> {
        Ok(self.next_of(1).await?.pop())
    }

    /// As [`Self::next`], for an election with up to `limit` winners; the oldest comes first.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_of(&mut self, limit: u32) -> Result<Vec<ElectedLeader>, QueueError> {
        loop {
            if let Some(watch) = &mut self.watch {
                match watch.next().await {
                    Ok(WatchMessage::Change(_)) => {}
                    Ok(WatchMessage::Progress { .. }) => continue,
                    Err(WatchError::Compacted { .. } | WatchError::StoreReplaced) => {
                        self.watch = None;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            let read = self.read().await;
            // Without the watch, the next call reads again and does not wait for another change.
            let (mut now, revision) = read.inspect_err(|_error| self.watch = None)?;
            now.truncate(limit as usize);
            if self.watch.is_none() {
                let request = WatchRequest::prefix(lock_key::prefix(&self.election));
                let from_revision = Some(revision + 1);
                let request = WatchRequest { from_revision, ..request };
                self.watch = Some(self.client.watch(request).await?);
            }
            if self.told.as_ref() != Some(&now) {
                self.told = Some(now.clone());
                return Ok(now);
            }
        }
    }

    /// Reads the winner; after the first time, it waits through an outage as the watch does.
    async fn read(&mut self) -> Result<(Vec<ElectedLeader>, u64), CallError> {
        let mut outage = OutageBackoff::new(&self.client);
        loop {
            match self.client.elected_at(&self.election).await {
                Err(error) if self.told.is_some() => outage.wait_after(error).await?,
                read => return read,
            }
        }
    }
}
