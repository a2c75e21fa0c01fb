//! Writes bases: takes a snapshot of this node's store and uploads it in parts.
//!
//! Any node can do it. Memory is bounded by a few parts, whatever the size of the store.

use std::{io, iter::repeat_with, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{RestoreError, SnapshotPosition, StoreRestorer};
use mainstay_replica::values::snapshots::PortableSnapshot;
use mainstay_resilience::Backoff;
use mainstay_storage::{Identity, LogPosition, SnapshotReadError};
use mainstay_world::{self as world, BoxFuture, Instant};
use tracing::{info, warn};

use crate::{
    Archive, ArchiveError,
    archive::{
        base::{BaseSnapshot, BaseSnapshotPart, SnapshotPartBuffer},
        object_names::BaseSnapshotName,
        point::{RestorePoint, StoreFingerprint},
        segment::ChainTail,
    },
    archiver::{chain_writer, shared_state::ArchiverShared},
};

/// How long a part is tried again while the store cannot take it.
const RETRY_FOR: Duration = Duration::from_secs(10 * 60);

/// How long this node may take to apply what is archived already.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Why no base was written.
#[derive(Debug, thiserror::Error)]
pub enum BaseWriteError {
    /// The archive cannot be written.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// There is no snapshot to upload.
    #[error("no snapshot could be taken")]
    Snapshot(#[source] io::Error),
    /// The snapshot cannot be read.
    #[error("the snapshot cannot be read")]
    Read(#[from] SnapshotReadError),
    /// The snapshot does not contain a valid store.
    #[error("the snapshot cannot be used")]
    Content(#[from] RestoreError),
    /// This node is behind the archive.
    #[error("this node has not applied what is archived already; ask the leader")]
    Behind,
    /// It is not known where the chain ends.
    #[error("the archive has no segment yet; see mainstay backup status")]
    NoSegment,
    /// The site does not write this chain.
    #[error("this site is not the primary; ask the one that is")]
    NotPrimary,
}

impl ArchiverShared {
    /// Writes a base that the segments after `tail` continue.
    pub(crate) fn write_base_after(
        self: &Arc<Self>,
        written_by: Identity,
        tail: &ChainTail,
    ) -> BoxFuture<'static, Result<BaseSnapshot, BaseWriteError>> {
        let archive = self.archive(written_by.cluster_id);
        self.write_base(archive, written_by, tail.number + 1, Some(tail.to.position))
    }

    /// Writes a base of the present state. `next_segment` is a number that was free when the chain
    /// ended with the entry `archived`.
    pub(crate) fn write_base(
        self: &Arc<Self>,
        archive: Archive,
        written_by: Identity,
        next_segment: u64,
        archived: Option<LogPosition>,
    ) -> BoxFuture<'static, Result<BaseSnapshot, BaseWriteError>> {
        let own = Arc::clone(self);
        Box::pin(async move {
            let mut last_name = own.last_base_name.lock().await;
            if let Some(archived) = archived {
                own.catch_up(archived).await?;
            }
            let started = Instant::now();
            own.check_chain(written_by)?;
            let reader = own.snapshot().await?;
            own.check_chain(written_by)?;
            let wall_ms = own.options.replica.read(mainstay_kv::Store::wall_ms);
            let upload = BaseSnapshotUpload { archive, reader, wall_ms };
            let base = upload.run(written_by, next_segment, &mut last_name).await?;
            info!(
                base = %base.name,
                bytes = base.bytes(),
                seconds = started.elapsed().as_secs(),
                "a base was archived"
            );
            Ok(base)
        })
    }

    /// Takes a snapshot of a closed site that is about to replace the primary. The result uploads it
    /// as the initial base of the chain of `archive`, for the points before its first ordinary base.
    pub(crate) async fn prepare_initial_base(
        &self,
        archive: &Archive,
        written_by: Identity,
    ) -> BoxFuture<'static, ()> {
        let (archive, reader) = (archive.initial(), self.snapshot().await);
        let wall_ms = self.options.replica.read(mainstay_kv::Store::wall_ms);
        let upload = async move {
            BaseSnapshotUpload { archive, reader: reader?, wall_ms }
                .run(written_by, 1, &mut None)
                .await
        };
        Box::pin(async move {
            if let Err(error) = upload.await {
                let why = world::with_causes(&error);
                warn!(%why, "the points between the replacement and its first base cannot be restored");
            }
        })
    }

    /// Waits until this node has applied `position`. Segments after the tail then begin at or
    /// before the state that the base will have.
    async fn catch_up(&self, position: LogPosition) -> Result<(), BaseWriteError> {
        let started = Instant::now();
        while self.options.log.raft_position().applied < Some(position.index) {
            if started.elapsed() > CATCH_UP_TIMEOUT {
                return Err(BaseWriteError::Behind);
            }
            world::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Checks that this node's state belongs to the chain that the base will be written to.
    fn check_chain(&self, written_by: Identity) -> Result<(), BaseWriteError> {
        let site = self.options.replica.site();
        let facts = self.options.replica.gate().facts(site.chain.epoch);
        let is_own = self.options.replica.gate().rules().is_primary(&site)
            && !facts.is_fenced
            && !facts.is_forked
            && chain_writer(&self.options.cluster, &site) == Some(written_by);
        if is_own { Ok(()) } else { Err(BaseWriteError::NotPrimary) }
    }

    async fn snapshot(&self) -> Result<PortableSnapshot, BaseWriteError> {
        self.options.log.take_snapshot().await.map_err(BaseWriteError::Snapshot)?;
        let storage = self.options.log.storage().ok_or(BaseWriteError::Behind)?;
        storage.snapshot_reader().await?.map(PortableSnapshot::from).ok_or(BaseWriteError::Behind)
    }
}

/// The upload of one base.
struct BaseSnapshotUpload {
    archive: Archive,
    reader: PortableSnapshot,
    /// The time of the newest entry after the snapshot, which states only the highest time.
    wall_ms: u64,
}

impl BaseSnapshotUpload {
    /// Uploads the base under a name that follows `last_name` and replaces it.
    async fn run(
        mut self,
        written_by: Identity,
        next_segment: u64,
        last_name: &mut Option<BaseSnapshotName>,
    ) -> Result<BaseSnapshot, BaseWriteError> {
        let position = self.reader.info().last.ok_or(BaseWriteError::Behind)?;
        let first = self.reader.next().await?.unwrap_or_default();
        let stated = stated(&first)?;
        let at = RestorePoint {
            position,
            sequence: stated.sequence,
            wall_ms: stated.wall_ms.min(self.wall_ms),
            state: Some(StoreFingerprint { revision: stated.revision, hash: stated.hash }),
        };
        let random = world::random_u64();
        let name = BaseSnapshotName::after(*last_name, at.position.index, at.wall_ms, random);
        *last_name = Some(name);
        let mut parts = Vec::new();
        let mut buffer = SnapshotPartBuffer::default();
        let mut chunk = Some(first);
        while let Some(present) = chunk {
            if let Some(content) = buffer.push(&present) {
                parts.push(self.write_part(&name, parts.len(), content).await?);
            }
            chunk = self.reader.next().await?;
        }
        if let Some(content) = buffer.finish() {
            parts.push(self.write_part(&name, parts.len(), content).await?);
        }
        let base = BaseSnapshot { written_by, name, at, next_segment, parts };
        self.write(&self.archive.names().base(&name), &base.to_bytes()).await?;
        Ok(base)
    }

    async fn write_part(
        &self,
        name: &BaseSnapshotName,
        number: usize,
        content: Bytes,
    ) -> Result<BaseSnapshotPart, BaseWriteError> {
        let (part, bytes) = world::offload(move || BaseSnapshotPart::pack(&content)).await;
        self.write(&self.archive.names().part(name, number), &bytes).await?;
        Ok(part)
    }

    /// Writes an object under a name that only this upload uses.
    async fn write(&self, name: &str, bytes: &Bytes) -> Result<(), ArchiveError> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
        let pauses = repeat_with(|| backoff.wait(world::random_u64()));
        let may_pass = |error: &ArchiveError| {
            matches!(error, ArchiveError::Store { source, .. } if source.is_retryable())
                && started.elapsed() < RETRY_FOR
        };
        world::retry(pauses, may_pass, || self.archive.create_once(name, bytes.clone())).await
    }
}

/// The position of the state, as the first chunk of a snapshot declares it.
fn stated(first: &[u8]) -> Result<SnapshotPosition, BaseWriteError> {
    let mut restore = StoreRestorer::new();
    restore.push(first)?;
    restore.stated().ok_or(BaseWriteError::Behind)
}
