//! Reads and writes the objects of one chain.
//!
//! Read-only calls are retried after temporary errors. Every read is verified: an object is
//! returned only if it is undamaged, of this cluster, and what its name says. An object counts as
//! written after a success or after it was read back, never because its name is said to be taken.
//!
//! ```text
//! segment, base      the formats of the two kinds of objects
//! object_frame       the header and checksum around both, with `digest` and `compression`
//! object_names       their names in the store
//! point              a position in the history
//! listing            finds objects
//! log_copy           finds an entry for a node whose log is damaged
//! lineage            how one chain leads to the next; `reports` lists their lost writes
//! survey             all histories in a store, and their chains
//! inventory          whether the objects are there that a restore needs
//! retention          which objects have expired; `cleanup` deletes them
//! site_record        which cluster archives here as which site
//! rules_record       the stored rules, for clusters that do not have the state
//! succession_record  which time line a restored cluster continues
//! hedging            repeats a slow call
//! create_only_check  whether the store refuses to overwrite
//! snapshot_file      the whole state in one file, outside any archive
//! write_text         a write of the log as one line of text
//! ```

pub(crate) mod base;
pub(crate) mod cleanup;
pub(crate) mod compression;
pub(crate) mod create_only_check;
pub(crate) mod digest;
pub(crate) mod hedging;
pub(crate) mod inventory;
pub(crate) mod lineage;
pub(crate) mod listing;
pub(crate) mod log_copy;
pub(crate) mod object_frame;
pub(crate) mod object_names;
pub(crate) mod point;
pub(crate) mod reports;
pub(crate) mod retention;
pub(crate) mod rules_record;
pub(crate) mod segment;
pub(crate) mod site_record;
pub(crate) mod snapshot_file;
pub(crate) mod succession_record;
pub(crate) mod survey;
pub(crate) mod write_text;

use std::{collections::VecDeque, iter::repeat_with, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_resilience::Backoff;
use mainstay_world::{
    self as world, BoxFuture, Buggify, Instant, ObjectError, ObjectErrorKind, ObjectStore, planted,
};

use self::{
    base::{BASE_BYTES_MAX, BaseSnapshot, PART_BYTES_MAX},
    digest::Digest,
    hedging::{HEDGE_AFTER, RequestHedger, StoreLatency},
    object_frame::InvalidObject,
    object_names::{BaseSnapshotName, ObjectNames},
    segment::{SEGMENT_BYTES_MAX, Segment},
};
use crate::archive::segment::ChainTail;

/// The time limit for the put of a small object.
pub(crate) const PUT_TIMEOUT: Duration = Duration::from_secs(10);

/// A put may take a second longer for each of this many bytes: half a megabit a second.
const SLOW_BYTES_PER_SECOND: usize = 64 * 1024;

/// How long one call to the store may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a call is retried while the store cannot serve it.
const RETRY_FOR: Duration = Duration::from_secs(60);

/// The pauses before an object that should exist is read again.
const MISSING_PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];

/// Objects may be longer than their content by this many bytes.
const FRAME_BYTES_MAX: usize = 64 * 1024;

/// The objects of one chain; cheap to clone.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    cluster_id: u64,
    names: ObjectNames,
    retry_for: Duration,
    hedging: RequestHedger,
    buggify: Buggify,
}

/// Why something of an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The object store did not serve a call.
    #[error("the archive at {location} cannot be used")]
    Store {
        /// Where the archive is.
        location: String,
        /// The store's error.
        #[source]
        source: ObjectError,
    },
    /// An object is corrupt or is not the expected one.
    #[error("the object {name} of the archive cannot be used")]
    Object {
        /// Its name.
        name: String,
        /// What is wrong with it.
        #[source]
        source: InvalidObject,
    },
    /// A required object is missing.
    #[error("the object {name} of the archive is missing")]
    Missing {
        /// Its name.
        name: String,
    },
}

impl ArchiveError {
    /// Whether the store did not respond. Any other error is the same when the call is repeated: the
    /// object is missing or damaged, or a key or a permission for it is.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.kind != ObjectErrorKind::Refused)
    }
}

/// What a read gave that the store has responded to: the object, or why it cannot be used.
pub(crate) type Readable<T> = Result<T, ArchiveError>;

/// Fails only if the store does not respond.
pub(crate) fn readable<T>(read: Result<T, ArchiveError>) -> Result<Readable<T>, ArchiveError> {
    match read {
        Err(error) if error.is_outage() => Err(error),
        read => Ok(read),
    }
}

impl Archive {
    /// The chain of the cluster `cluster_id` in `store`.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: u64) -> Self {
        let (names, hedging) =
            (ObjectNames::new(cluster_id), RequestHedger::new(StoreLatency::default()));
        Self { store, cluster_id, names, retry_for: RETRY_FOR, hedging, buggify: Buggify::none() }
    }

    /// The same chain, with the planted bugs of a simulation.
    #[must_use]
    pub fn with_buggify(self, buggify: Buggify) -> Self {
        Self { buggify, ..self }
    }

    /// The same chain, whose calls go by `latency` and update it.
    pub(crate) fn with_latency(self, latency: StoreLatency) -> Self {
        Self { hedging: RequestHedger::new(latency), ..self }
    }

    /// The same chain, whose calls fail at once if the store cannot serve them.
    #[must_use]
    pub fn without_retries(self) -> Self {
        self.retrying_for(Duration::ZERO)
    }

    /// The same chain, whose calls are retried for this long.
    pub(crate) fn retrying_for(self, retry_for: Duration) -> Self {
        Self { retry_for, ..self }
    }

    /// Another chain in the same store.
    pub(crate) fn sibling(&self, id: u64) -> Self {
        Self { cluster_id: id, names: ObjectNames::new(id), ..self.clone() }
    }

    /// The place of the base with which this chain begins, if its primary replaced another one.
    pub(crate) fn initial(&self) -> Self {
        Self { names: self.names.initial(), ..self.clone() }
    }

    /// The cluster whose chain this is.
    #[must_use]
    pub const fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The location of the archive, for messages.
    #[must_use]
    pub fn location(&self) -> &str {
        self.store.location()
    }

    /// The segment `number` and its digest; `None` if there is none.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn segment(
        &self,
        number: u64,
    ) -> BoxFuture<'_, Result<Option<(Segment, Digest)>, ArchiveError>> {
        Box::pin(async move {
            let bytes = self.fetch_segment(number).await?;
            bytes.map(|bytes| self.open_segment(number, &bytes)).transpose()
        })
    }

    /// The segment `number`, as the end of a chain; `None` if it is missing or damaged. A store that
    /// fails proves neither, so that is an error.
    pub(crate) async fn readable_segment(
        &self,
        number: u64,
    ) -> Result<Option<ChainTail>, ArchiveError> {
        match self.segment(number).await {
            Ok(found) => Ok(found.map(|(segment, digest)| ChainTail::of(&segment, digest))),
            Err(ArchiveError::Object { .. } | ArchiveError::Missing { .. }) => Ok(None),
            Err(error @ ArchiveError::Store { .. }) => Err(error),
        }
    }

    /// The stored bytes of a segment, for [`Self::open_segment`].
    pub(crate) async fn fetch_segment(&self, number: u64) -> Result<Option<Bytes>, ArchiveError> {
        self.get(&self.names.segment(number), SEGMENT_BYTES_MAX + FRAME_BYTES_MAX).await
    }

    /// Decodes a segment, and verifies that it belongs at this position of the chain.
    pub(crate) fn open_segment(
        &self,
        number: u64,
        bytes: &[u8],
    ) -> Result<(Segment, Digest), ArchiveError> {
        let found = Segment::from_bytes(bytes).and_then(|(segment, digest)| {
            if segment.number != number {
                return Err(InvalidObject::Content("is that of another segment"));
            }
            self.check_cluster(segment.written_by.cluster_id)?;
            Ok((segment, digest))
        });
        found.map_err(|source| ArchiveError::Object { name: self.names.segment(number), source })
    }

    /// Writes a segment, and returns its digest, or `None` if its number is taken: read that
    /// segment then, and continue after it. It may be this very segment, from an earlier attempt.
    ///
    /// # Errors
    /// [`ArchiveError`]. Unless the store has refused it, the segment may exist, or appear at any
    /// later time.
    pub fn create_segment(
        &self,
        segment: Arc<Segment>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Option<Digest>, ArchiveError>> {
        Box::pin(async move {
            let name = self.names.segment(segment.number);
            let (bytes, digest) = world::offload(move || segment.to_bytes()).await;
            match self.create(&name, bytes, deadline).await {
                Ok(()) => Ok(Some(digest)),
                Err(error) if error.kind == ObjectErrorKind::AlreadyExists => Ok(None),
                Err(source) => Err(self.store_error(source)),
            }
        })
    }

    /// As [`Self::create_segment`], with a single call. So an error other than
    /// [`ObjectErrorKind::OutcomeUnknown`] shows that the segment was not created.
    pub(crate) async fn create_segment_unhedged(
        &self,
        segment: &Segment,
        deadline: Duration,
    ) -> Result<(), ObjectError> {
        let name = self.names.segment(segment.number);
        let created = world::timeout(deadline, self.store.create(&name, segment.to_bytes().0));
        let unknown = |_| ObjectError::new(ObjectErrorKind::OutcomeUnknown, no_response(deadline));
        created.await.map_err(unknown)?
    }

    /// The end of the chain, if it has a segment after `known`.
    pub(crate) async fn tail(&self, known: u64) -> Result<Option<ChainTail>, ArchiveError> {
        let Some(newest) = self.newest_segment(known).await? else { return Ok(None) };
        Ok(self.segment(newest).await?.map(|(segment, digest)| ChainTail::of(&segment, digest)))
    }

    /// Reads the description of a base: its point and its list of parts.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn base<'a>(
        &'a self,
        name: &'a BaseSnapshotName,
    ) -> BoxFuture<'a, Result<BaseSnapshot, ArchiveError>> {
        Box::pin(async move {
            let object = self.names.base(name);
            let Some(bytes) = self.get_expected(&object, BASE_BYTES_MAX + FRAME_BYTES_MAX).await?
            else {
                return Err(ArchiveError::Missing { name: object });
            };
            let found = BaseSnapshot::from_bytes(&bytes).and_then(|base| {
                self.check_cluster(base.written_by.cluster_id)?;
                if base.name == *name {
                    Ok(base)
                } else {
                    Err(InvalidObject::Content("is that of another base"))
                }
            });
            found.map_err(|source| ArchiveError::Object { name: object, source })
        })
    }

    /// The description of the newest base; `None` if there is no base, or that one is damaged or
    /// needs another key.
    pub(crate) async fn newest_base(&self) -> Result<Option<BaseSnapshot>, ArchiveError> {
        let Some(name) = self.bases().await?.pop() else { return Ok(None) };
        Ok(readable(self.base(&name).await)?.ok())
    }

    /// Reads the content of a base.
    #[must_use]
    pub fn read_base(&self, base: &BaseSnapshot) -> BaseReader {
        BaseReader { archive: self.clone(), base: base.clone(), next: 0, chunks: VecDeque::new() }
    }

    fn check_cluster(&self, found: u64) -> Result<(), InvalidObject> {
        if found == self.cluster_id {
            Ok(())
        } else {
            Err(InvalidObject::Content("is that of another cluster"))
        }
    }

    /// The object `name`; `None` if there is none.
    pub(crate) async fn get(
        &self,
        name: &str,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, ArchiveError> {
        match self.retry(|| self.store.get(name, bytes_max)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(None),
            Err(ObjectError { kind: ObjectErrorKind::Damaged, why }) => {
                let source = InvalidObject::Authentication(why);
                Err(ArchiveError::Object { name: name.to_owned(), source })
            }
            Err(source) => Err(self.store_error(source)),
        }
    }

    /// As [`Self::get`], for an object that a listing or another object has named. A gateway before the
    /// store may answer 404 by itself, so the object is read again before it counts as missing.
    pub(crate) async fn get_expected(
        &self,
        name: &str,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, ArchiveError> {
        for pause in MISSING_PAUSES {
            if let Some(bytes) = self.get(name, bytes_max).await? {
                return Ok(Some(bytes));
            }
            world::sleep(pause).await;
        }
        self.get(name, bytes_max).await
    }

    /// As [`Self::fetch_segment`], for a segment before the end of the chain.
    pub(crate) async fn fetch_expected_segment(
        &self,
        number: u64,
    ) -> Result<Option<Bytes>, ArchiveError> {
        self.get_expected(&self.names.segment(number), SEGMENT_BYTES_MAX + FRAME_BYTES_MAX).await
    }

    /// The stored bytes of the part of a base; `None` if there is none.
    pub(crate) async fn fetch_part(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.get_expected(name, PART_BYTES_MAX).await
    }

    /// Whether there is the small object `name`, whose content does not matter.
    pub(crate) async fn has_marker(&self, name: &str) -> Result<bool, ArchiveError> {
        Ok(self.get(name, FRAME_BYTES_MAX).await?.is_some())
    }

    /// Some of the next names below `prefix` after `after`, ascending and distinct whatever the
    /// store returns.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<Vec<String>, ArchiveError> {
        let listed = self.retry(|| self.store.list(prefix, after)).await;
        let mut names = listed.map_err(|source| self.store_error(source))?;
        names.retain(|name| name.starts_with(prefix) && name.as_str() > after);
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// One attempt to create an object. `deadline` is for a small one.
    pub(crate) async fn create(
        &self,
        name: &str,
        bytes: Bytes,
        deadline: Duration,
    ) -> Result<(), ObjectError> {
        let upload = Duration::from_secs((bytes.len() / SLOW_BYTES_PER_SECOND) as u64);
        let (delay, deadline) = (HEDGE_AFTER + upload / 16, deadline + upload);
        let attempt = || self.store.create(name, bytes.clone());
        self.hedged(delay, deadline, ObjectErrorKind::OutcomeUnknown, attempt).await
    }

    /// One attempt to create an object whose name determines its content, so that an existing one
    /// is as good.
    pub(crate) async fn create_once(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        let bytes_max = bytes.len() + FRAME_BYTES_MAX;
        match self.create(name, bytes, PUT_TIMEOUT).await {
            Err(error) if error.kind == ObjectErrorKind::AlreadyExists => {
                planted!(self.buggify, TrustConflict, return Ok(()));
                if self.get(name, bytes_max).await?.is_some() {
                    return Ok(());
                }
                let why = format!("it reports a conflict for {name}, which does not exist");
                Err(self.store_error(ObjectError::new(ObjectErrorKind::Temporary, why)))
            }
            created => created.map_err(|source| self.store_error(source)),
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        let deleted = self.retry(|| self.store.delete(name)).await;
        deleted.map_err(|source| self.store_error(source))
    }

    pub(crate) const fn names(&self) -> &ObjectNames {
        &self.names
    }

    pub(crate) const fn buggify(&self) -> &Buggify {
        &self.buggify
    }

    /// One hedged call. Without a response within `deadline`, its error is of the kind `unanswered`.
    async fn hedged<'a, T: Send>(
        &self,
        delay: Duration,
        deadline: Duration,
        unanswered: ObjectErrorKind,
        attempt: impl Fn() -> BoxFuture<'a, Result<T, ObjectError>> + Send + Sync,
    ) -> Result<T, ObjectError> {
        let mut delay = delay;
        planted!(self.buggify, WaitForHangingCall, delay = deadline);
        let response = Box::pin(self.hedging.call(delay, deadline, attempt)).await;
        response.unwrap_or_else(|| Err(ObjectError::new(unanswered, no_response(deadline))))
    }

    /// The error for the segment `number`, which should exist.
    pub(crate) fn missing_segment(&self, number: u64) -> ArchiveError {
        ArchiveError::Missing { name: self.names.segment(number) }
    }

    pub(crate) fn store_error(&self, source: ObjectError) -> ArchiveError {
        ArchiveError::Store { location: self.location().to_owned(), source }
    }

    /// Retries an idempotent call for as long as a retry may succeed.
    async fn retry<'a, T: Send>(
        &self,
        call: impl Fn() -> BoxFuture<'a, Result<T, ObjectError>> + Send + Sync,
    ) -> Result<T, ObjectError> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let pauses = repeat_with(|| backoff.wait(world::random_u64()));
        let may_pass =
            |error: &ObjectError| error.is_retryable() && started.elapsed() < self.retry_for;
        let attempt = || self.hedged(HEDGE_AFTER, CALL_TIMEOUT, ObjectErrorKind::Temporary, &call);
        world::retry(pauses, may_pass, attempt).await
    }
}

fn no_response(deadline: Duration) -> String {
    format!("there was no response within {} s", deadline.as_secs())
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Archive")
            .field("location", &self.location())
            .field("cluster_id", &self.cluster_id)
            .finish_non_exhaustive()
    }
}

/// Reads the content of a base, part by part.
#[derive(Debug)]
pub struct BaseReader {
    archive: Archive,
    base: BaseSnapshot,
    next: usize,
    chunks: VecDeque<Bytes>,
}

impl BaseReader {
    /// The next chunk, for [`StoreRestorer::push`](mainstay_kv::StoreRestorer::push); `None` after
    /// the last one.
    ///
    /// # Errors
    /// [`ArchiveError`]; the chunks read so far must then be discarded.
    pub fn next_chunk(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, ArchiveError>> {
        Box::pin(async move {
            while self.chunks.is_empty() {
                let Some(part) = self.base.parts.get(self.next) else { return Ok(None) };
                let name = self.archive.names.part(&self.base.name, self.next);
                let Some(bytes) = self.archive.fetch_part(&name).await? else {
                    return Err(ArchiveError::Missing { name });
                };
                let chunks = part.chunks(&bytes);
                self.chunks =
                    chunks.map_err(|source| ArchiveError::Object { name, source })?.into();
                self.next += 1;
            }
            Ok(self.chunks.pop_front())
        })
    }
}
