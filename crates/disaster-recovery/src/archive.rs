//! Reads and writes the objects of one chain.
//!
//! Read-only calls are retried after temporary errors. Every read is verified: an object is
//! returned only if it is undamaged, of this cluster, and what its name says.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_resilience::Backoff;
use mainstay_world::{
    self as world, BoxFuture, Instant, OBJECT_PAGE_MAX, ObjectEntry, ObjectError, ObjectErrorKind,
    ObjectStore,
};

use crate::{
    base::{BASE_BYTES_MAX, Base, PART_BYTES_MAX},
    digest::Digest,
    names::{BaseName, ChainNames, SEGMENT_NUMBER_MAX, cluster_of},
    sealed_object::ObjectFault,
    segment::{SEGMENT_BYTES_MAX, Segment},
};

/// How long one call to the store may take.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// How long a call is retried while the store cannot serve it.
const PATIENCE: Duration = Duration::from_secs(60);

/// Objects may be longer than their content by this many bytes.
const FRAME_BYTES_MAX: usize = 64 * 1024;

/// The objects of one chain; cheap to clone.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    cluster_id: u64,
    names: ChainNames,
    patience: Duration,
}

/// Why something of an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The object store did not serve a call.
    #[error("the archive at {place} cannot be used")]
    Store {
        /// Where the archive is.
        place: String,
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
        source: ObjectFault,
    },
    /// A required object is missing.
    #[error("the object {name} of the archive is missing")]
    Missing {
        /// Its name.
        name: String,
    },
}

impl Archive {
    /// The chain of the cluster `cluster_id` in `store`.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: u64) -> Self {
        Self { store, cluster_id, names: ChainNames::new(cluster_id), patience: PATIENCE }
    }

    /// The same chain, whose calls fail at once if the store cannot serve them.
    #[must_use]
    pub fn without_patience(mut self) -> Self {
        self.patience = Duration::ZERO;
        self
    }

    /// Another chain in the same store.
    pub(crate) fn sibling(&self, id: u64) -> Self {
        Self { patience: self.patience, ..Self::new(Arc::clone(&self.store), id) }
    }

    /// The clusters that have a chain in `store`, by id.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn clusters(
        store: Arc<dyn ObjectStore>,
    ) -> BoxFuture<'static, Result<Vec<u64>, ArchiveError>> {
        Box::pin(async move {
            let calls = Self::new(store, 0);
            let mut clusters = Vec::new();
            let mut after = String::new();
            while let Some(entry) = calls.list("", &after).await?.first() {
                clusters.extend(cluster_of(&entry.name));
                // The first name that sorts after everything in this folder.
                let folder = entry.name.split('/').next().unwrap_or_default();
                after = format!("{folder}0");
            }
            Ok(clusters)
        })
    }

    /// The cluster whose chain this is.
    #[must_use]
    pub const fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The location of the archive, for messages.
    #[must_use]
    pub fn place(&self) -> &str {
        self.store.place()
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

    /// The stored bytes of a segment, for [`Self::open_segment`].
    pub(crate) async fn fetch_segment(&self, number: u64) -> Result<Option<Bytes>, ArchiveError> {
        self.get(&self.names.segment(number), SEGMENT_BYTES_MAX + FRAME_BYTES_MAX).await
    }

    /// Decodes a segment, and verifies that it belongs at this place of the chain.
    pub(crate) fn open_segment(
        &self,
        number: u64,
        bytes: &[u8],
    ) -> Result<(Segment, Digest), ArchiveError> {
        let found = Segment::from_bytes(bytes).and_then(|(segment, digest)| {
            if segment.number != number {
                return Err(ObjectFault::Content("is that of another segment"));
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
                Err(source) => Err(self.failed(source)),
            }
        })
    }

    /// The number of the newest segment after `known`; `None` if there is none.
    ///
    /// Because numbers have no gaps, this takes a few listings, however many segments there are.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn newest_segment(&self, known: u64) -> BoxFuture<'_, Result<Option<u64>, ArchiveError>> {
        const PAGE: u64 = OBJECT_PAGE_MAX as u64;
        Box::pin(async move {
            let (mut low, mut step) = (known, PAGE);
            let mut newest = None;
            // An upper bound: no segment has a higher number.
            let mut high = SEGMENT_NUMBER_MAX;
            let mut probe = known;
            loop {
                let page = self.segments_after(probe).await?;
                match page.last() {
                    Some(last) => {
                        newest = Some(*last);
                        low = *last;
                        if (page.len() as u64) < PAGE {
                            return Ok(newest);
                        }
                    }
                    None if probe == low => return Ok(newest),
                    None => high = probe,
                }
                probe = if high - low < PAGE {
                    low
                } else if high == SEGMENT_NUMBER_MAX {
                    step = step.saturating_mul(4);
                    low.saturating_add(step).min(high)
                } else {
                    low + (high - low) / 2
                };
            }
        })
    }

    /// The numbers of the next segments after `number`, at most [`OBJECT_PAGE_MAX`].
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn segments_after(&self, number: u64) -> BoxFuture<'_, Result<Vec<u64>, ArchiveError>> {
        Box::pin(async move {
            let after = self.names.segment(number.min(SEGMENT_NUMBER_MAX));
            let page = self.list(&self.names.segments(), &after).await?;
            Ok(page.iter().filter_map(|entry| self.names.segment_number(&entry.name)).collect())
        })
    }

    /// The names of all complete bases, the oldest first.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn bases(&self) -> BoxFuture<'_, Result<Vec<BaseName>, ArchiveError>> {
        Box::pin(async move {
            let entries = self.list_all(&self.names.bases()).await?;
            Ok(entries.iter().filter_map(|entry| self.names.base_name(&entry.name)).collect())
        })
    }

    /// The bases that have parts, complete or not.
    pub(crate) async fn bases_with_parts(&self) -> Result<Vec<BaseName>, ArchiveError> {
        let all = self.names.all_parts();
        let mut bases = Vec::new();
        let mut after = String::new();
        while let Some(entry) = self.list(&all, &after).await?.first() {
            let folder = entry.name[all.len()..].split('/').next().unwrap_or_default();
            // The first name that sorts after everything in this folder.
            after = format!("{all}{folder}0");
            bases.extend(self.names.base_of_part(&entry.name));
        }
        Ok(bases)
    }

    /// Reads the description of a base: its point and its list of parts.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn base<'a>(&'a self, name: &'a BaseName) -> BoxFuture<'a, Result<Base, ArchiveError>> {
        Box::pin(async move {
            let object = self.names.base(name);
            let Some(bytes) = self.get(&object, BASE_BYTES_MAX + FRAME_BYTES_MAX).await? else {
                return Err(ArchiveError::Missing { name: object });
            };
            let found = Base::from_bytes(&bytes).and_then(|base| {
                self.check_cluster(base.written_by.cluster_id)?;
                if base.name == *name {
                    Ok(base)
                } else {
                    Err(ObjectFault::Content("is that of another base"))
                }
            });
            found.map_err(|source| ArchiveError::Object { name: object, source })
        })
    }

    /// Reads the content of a base.
    #[must_use]
    pub fn read_base(&self, base: &Base) -> BaseReader {
        BaseReader { archive: self.clone(), base: base.clone(), next: 0, chunks: VecDeque::new() }
    }

    fn check_cluster(&self, found: u64) -> Result<(), ObjectFault> {
        if found == self.cluster_id {
            Ok(())
        } else {
            Err(ObjectFault::Content("is that of another cluster"))
        }
    }

    /// The object `name`; `None` if there is none.
    pub(crate) async fn get(
        &self,
        name: &str,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, ArchiveError> {
        match self.repeat(|| self.store.get(name, bytes_max)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(None),
            Err(ObjectError { kind: ObjectErrorKind::Damaged, why }) => {
                let source = ObjectFault::Authentication(why);
                Err(ArchiveError::Object { name: name.to_owned(), source })
            }
            Err(source) => Err(self.failed(source)),
        }
    }

    async fn list(&self, prefix: &str, after: &str) -> Result<Vec<ObjectEntry>, ArchiveError> {
        let listed = self.repeat(|| self.store.list(prefix, after)).await;
        listed.map_err(|source| self.failed(source))
    }

    /// All objects in a folder; only for folders with few objects.
    pub(crate) async fn list_all(&self, folder: &str) -> Result<Vec<ObjectEntry>, ArchiveError> {
        let mut all: Vec<ObjectEntry> = Vec::new();
        loop {
            let after = all.last().map_or(String::new(), |last| last.name.clone());
            let page = self.list(folder, &after).await?;
            let is_last = page.len() < OBJECT_PAGE_MAX;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// One attempt to create an object.
    pub(crate) async fn create(
        &self,
        name: &str,
        bytes: Bytes,
        deadline: Duration,
    ) -> Result<(), ObjectError> {
        let created = world::timeout(deadline, self.store.create(name, bytes)).await;
        created.unwrap_or_else(|_elapsed| {
            Err(ObjectError::new(ObjectErrorKind::OutcomeUnknown, no_answer(deadline)))
        })
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        let deleted = self.repeat(|| self.store.delete(name)).await;
        deleted.map_err(|source| self.failed(source))
    }

    pub(crate) const fn names(&self) -> &ChainNames {
        &self.names
    }

    pub(crate) fn failed(&self, source: ObjectError) -> ArchiveError {
        ArchiveError::Store { place: self.place().to_owned(), source }
    }

    /// Retries an idempotent call for as long as a retry may succeed.
    async fn repeat<'a, T: Send>(
        &self,
        call: impl Fn() -> BoxFuture<'a, Result<T, ObjectError>> + Send + Sync,
    ) -> Result<T, ObjectError> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        loop {
            let answer = world::timeout(CALL_DEADLINE, call()).await;
            let answer = answer.unwrap_or_else(|_elapsed| {
                Err(ObjectError::new(ObjectErrorKind::Temporary, no_answer(CALL_DEADLINE)))
            });
            match answer {
                Err(error) if error.may_pass() && started.elapsed() < self.patience => {
                    world::sleep(backoff.wait(world::random_u64())).await;
                }
                answer => return answer,
            }
        }
    }
}

fn no_answer(deadline: Duration) -> String {
    format!("there was no answer within {} s", deadline.as_secs())
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Archive")
            .field("place", &self.place())
            .field("cluster_id", &self.cluster_id)
            .finish_non_exhaustive()
    }
}

/// Reads the content of a base, part by part.
#[derive(Debug)]
pub struct BaseReader {
    archive: Archive,
    base: Base,
    next: usize,
    chunks: VecDeque<Bytes>,
}

impl BaseReader {
    /// The next chunk, for [`StoreRestore::push`](mainstay_kv::StoreRestore::push); `None` after
    /// the last one.
    ///
    /// # Errors
    /// [`ArchiveError`]; the chunks read so far must then be discarded.
    pub fn next_chunk(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, ArchiveError>> {
        Box::pin(async move {
            while self.chunks.is_empty() {
                let Some(part) = self.base.parts.get(self.next) else { return Ok(None) };
                let name = self.archive.names.part(&self.base.name, self.next);
                let Some(bytes) = self.archive.get(&name, PART_BYTES_MAX).await? else {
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

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryObjects;

    use super::*;

    /// An archive that has objects with these numbers, and nothing in them.
    fn numbered(numbers: impl Iterator<Item = u64>) -> Archive {
        let store = Arc::new(MemoryObjects::default());
        let archive = Archive::new(Arc::clone(&store) as _, 1);
        for number in numbers {
            store.overwrite(&archive.names.segment(number), Bytes::new());
        }
        archive
    }

    #[tokio::test]
    async fn the_newest_segment_is_found_however_many_there_are() {
        for newest in [1, 999, 1_000, 1_001, 2_000, 4_999, 12_345, 30_000] {
            // Retention has deleted the first ones, and a late put has brought one back.
            for first in [1, newest / 2 + 1, newest] {
                let archive = numbered((first..=newest).chain([first.min(3)]));
                for known in [0, first - 1, newest - 1] {
                    let found = archive.newest_segment(known).await.expect("it lists");
                    assert_eq!(found, Some(newest), "{first}..={newest} after {known}");
                }
                assert_eq!(archive.newest_segment(newest).await.expect("it lists"), None);
            }
        }
        assert_eq!(numbered(std::iter::empty()).newest_segment(0).await.expect("it lists"), None);
    }

    #[tokio::test]
    async fn every_cluster_in_a_store_is_found() {
        let store = Arc::new(MemoryObjects::default());
        for cluster in [7, 0xc0_ffee, u64::MAX] {
            for number in [1, 2] {
                store.overwrite(&ChainNames::new(cluster).segment(number), Bytes::new());
            }
        }
        store.overwrite("readme", Bytes::new());
        let found = Archive::clusters(store).await.expect("it lists");
        assert_eq!(found, [7, 0xc0_ffee, u64::MAX]);
    }
}
