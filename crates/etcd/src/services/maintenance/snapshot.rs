//! The `Snapshot` call: streams an etcd database file, followed by its hash.
//!
//! A task reads the history of one moment twice, first to plan the file and then to write it, and
//! buffers only a few chunks. The client controls the speed. If it takes nothing for
//! [`SEND_TIMEOUT`], the snapshot is aborted, because the versions of that moment occupy memory.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use mainstay_etcd_migration::{DatabaseLayoutPlanner, DatabaseMetadata, DatabaseWriter};
use mainstay_etcd_protocol::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use mainstay_replica::pinned_history::HistoryError;
use mainstay_service::{HistoryReader, RequestContext, ServiceError};
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tracing::debug;

use crate::{
    error,
    grpc::stream_end::{ResponseStream, until_damaged, until_stopped},
    services::maintenance::SNAPSHOT_VERSION,
    state::ApiState,
};

/// The size of a chunk, as in etcd.
const CHUNK_BYTES: usize = 32 * 1024;

/// The most chunks that are buffered for the client.
const CHUNKS_BUFFERED_MAX: usize = 4;

/// The longest time that a client may take to receive a chunk.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The logical bytes of versions that are read under one lock, which takes a quarter of a
/// millisecond if they are small.
const SLICE_BYTES: u64 = 64 * 1024;

/// Streams a snapshot of the present state.
///
/// # Errors
/// Too many snapshots are being sent, or an import is running.
pub(crate) async fn stream(
    api: &Arc<ApiState>,
    context: RequestContext,
    _request: SnapshotRequest,
) -> Result<ResponseStream<SnapshotResponse>, Status> {
    let history = api.service.history(&context).await.map_err(|error| match error {
        ServiceError::Overloaded { .. } => error::too_many_snapshots(),
        other => error::from_service(other),
    })?;
    let (chunks, waiting) = mpsc::channel(CHUNKS_BUFFERED_MAX);
    let (outcome, ended) = oneshot::channel();
    #[expect(clippy::disallowed_methods, reason = "a task for one request")]
    mainstay_world::spawn(async move {
        // The client may have disconnected.
        let _gone = outcome.send(send(history, chunks).await);
    });
    let chunks = stream::unfold(Some((waiting, ended)), |state| async move {
        let (mut waiting, ended) = state?;
        if let Some(chunk) = waiting.recv().await {
            return Some((Ok(chunk), Some((waiting, ended))));
        }
        match ended.await {
            Ok(Ok(())) => None,
            Ok(Err(status)) => Some((Err(status), None)),
            Err(_task_ended) => Some((Err(error::server_stopped()), None)),
        }
    });
    Ok(until_damaged(until_stopped(chunks, api.stopping()), api))
}

/// Sends all chunks; an error is sent to the client after the last one.
async fn send(
    mut history: HistoryReader,
    chunks: mpsc::Sender<SnapshotResponse>,
) -> Result<(), Status> {
    let metadata =
        DatabaseMetadata::new(history.moment(), history.applied_index(), history.applied_term());
    let mut planner = DatabaseLayoutPlanner::new(metadata);
    while history
        .next(SLICE_BYTES, |version| planner.version(version))
        .await
        .map_err(from_history_error)?
    {
        if chunks.is_closed() {
            return Ok(());
        }
    }
    let (plan, metadata) = planner.finish();
    history.rewind();
    let mut writer = DatabaseWriter::new(plan, metadata);
    let remaining = plan.file_len();
    let mut sender = ChunkSender { chunks, rest: BytesMut::new(), hash: Sha256::new(), remaining };
    while history
        .next(SLICE_BYTES, |version| writer.version(version))
        .await
        .map_err(from_history_error)?
    {
        sender.full_chunks(&writer.take()).await?;
    }
    let revision = history.moment().revision();
    // Releases the memory of compacted versions early.
    drop(history);
    while writer.some_leases() {
        sender.full_chunks(&writer.take()).await?;
    }
    let last = writer.finish().map_err(|_unplanned| {
        Status::internal("etcdserver: the snapshot came out other than planned; ask again")
    })?;
    sender.end(&last).await?;
    debug!(revision, bytes = plan.file_len(), "a snapshot was sent as a database file");
    Ok(())
}

/// Sends a file in chunks.
struct ChunkSender {
    chunks: mpsc::Sender<SnapshotResponse>,
    /// Bytes that do not fill a chunk yet.
    rest: BytesMut,
    hash: Sha256,
    /// The bytes of the file that are still to be sent; 0 before the hash follows.
    remaining: u64,
}

impl ChunkSender {
    async fn full_chunks(&mut self, bytes: &[u8]) -> Result<(), Status> {
        self.rest.extend_from_slice(bytes);
        while self.rest.len() >= CHUNK_BYTES {
            let chunk = self.rest.split_to(CHUNK_BYTES).freeze();
            self.chunk(chunk).await?;
        }
        Ok(())
    }

    async fn end(mut self, bytes: &[u8]) -> Result<(), Status> {
        self.full_chunks(bytes).await?;
        if !self.rest.is_empty() {
            let last = self.rest.split().freeze();
            self.chunk(last).await?;
        }
        assert_eq!(self.remaining, 0, "the file has the length that was announced");
        let hash = std::mem::take(&mut self.hash).finalize();
        self.send(Bytes::copy_from_slice(&hash)).await
    }

    async fn chunk(&mut self, chunk: Bytes) -> Result<(), Status> {
        self.hash.update(&chunk);
        self.remaining = self.remaining.saturating_sub(chunk.len() as u64);
        self.send(chunk).await
    }

    async fn send(&self, blob: Bytes) -> Result<(), Status> {
        let chunk = SnapshotResponse {
            header: None,
            remaining_bytes: self.remaining,
            blob,
            version: SNAPSHOT_VERSION.to_owned(),
        };
        match mainstay_world::timeout(SEND_TIMEOUT, self.chunks.send(chunk)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_client_gone)) => Err(Status::cancelled("the client is gone")),
            Err(_elapsed) => Err(Status::deadline_exceeded(format!(
                "etcdserver: the client took nothing of the snapshot for {} s",
                SEND_TIMEOUT.as_secs()
            ))),
        }
    }
}

fn from_history_error(error: HistoryError) -> Status {
    match error {
        HistoryError::Value(ref value) if value.lost_key.is_some() => {
            Status::data_loss(format!("etcdserver: {error}"))
        }
        // The store was replaced by a snapshot from the leader; a new call will succeed.
        HistoryError::Lost(_) | HistoryError::Value(_) => {
            Status::unavailable(format!("etcdserver: {error}"))
        }
        HistoryError::TooSlow { .. } => Status::resource_exhausted(format!("etcdserver: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn sender(waiting_max: usize) -> (ChunkSender, mpsc::Receiver<SnapshotResponse>) {
        let (chunks, waiting) = mpsc::channel(waiting_max);
        let remaining = 2 * CHUNK_BYTES as u64 + 10;
        (ChunkSender { chunks, rest: BytesMut::new(), hash: Sha256::new(), remaining }, waiting)
    }

    #[tokio::test]
    async fn all_pieces_but_the_last_are_full_and_the_hash_covers_them_all() {
        let (mut sender, mut waiting) = sender(10);
        let file: Vec<u8> = (0..=255).cycle().take(2 * CHUNK_BYTES + 10).collect();
        let (first, second) = file.split_at(CHUNK_BYTES + 7);
        sender.full_chunks(first).await.expect("there is room");
        sender.end(second).await.expect("there is room");
        for (len, left) in [(CHUNK_BYTES, CHUNK_BYTES + 10), (CHUNK_BYTES, 10), (10, 0)] {
            let chunk = waiting.recv().await.expect("was sent");
            assert_eq!((chunk.blob.len(), chunk.remaining_bytes), (len, left as u64));
        }
        let hash = waiting.recv().await.expect("was sent");
        assert_eq!(&hash.blob[..], &Sha256::digest(&file)[..]);
        assert_eq!(hash.remaining_bytes, 0);
        assert_eq!(waiting.recv().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_aborted_if_the_client_reads_nothing_for_a_minute() {
        let (mut sender, _waiting) = sender(1);
        let given_up = sender.full_chunks(&vec![0; 2 * CHUNK_BYTES]).await;
        assert_eq!(given_up.expect_err("is given up").code(), Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn a_snapshot_is_aborted_if_the_client_disconnects() {
        let (mut sender, waiting) = sender(1);
        drop(waiting);
        let gone = sender.full_chunks(&vec![0; CHUNK_BYTES]).await;
        assert_eq!(gone.expect_err("nobody takes it").code(), Code::Cancelled);
    }
}
