//! `GET /v1/snapshot`: the whole state of the store as one file.
//!
//! The node takes a snapshot, as it does for its log, and sends its content while it reads it back.
//! So a slow client occupies disk space and no memory. If reading fails halfway, the response ends
//! early, which readers notice because the file lacks its end.

use axum::{body::Body, extract::State};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderName, Method, StatusCode,
    header::{CONTENT_DISPOSITION, CONTENT_TYPE},
};
use mainstay_api::ErrorCode;
use mainstay_consensus::{Cluster, Log};
use mainstay_disaster_recovery::{SnapshotFileHead, SnapshotFileWriter};
use mainstay_replica::values::snapshots::{MemorySnapshot, PortableSnapshot};
use mainstay_storage::{Identity, LogPosition};
use tracing::warn;

use crate::{
    extract::{Context, Query, query::ReadQuery},
    problem::Problem,
    response::ResponseRevision,
    state::SharedState,
};

/// A file that is being sent.
struct SnapshotDownload {
    source: SnapshotSource,
    writer: SnapshotFileWriter,
    /// The head, until it is sent.
    head: Option<Bytes>,
}

/// Where the chunks come from.
enum SnapshotSource {
    File(Box<PortableSnapshot>),
    /// A node whose storage has failed cannot write a file first.
    Memory(Box<MemorySnapshot>),
}

/// `GET /v1/snapshot`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReadQuery { consistency }): Query<ReadQuery>,
    method: Method,
) -> Result<(ResponseRevision, [(HeaderName, &'static str); 2], Body), Problem> {
    let read = state.service.whole_state(&context, consistency.into()).await?;
    let at = ResponseRevision::new(read.revision, read.freshness);
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"mainstay.snapshot\""),
    ];
    if method == Method::HEAD {
        return Ok((at, headers, Body::empty()));
    }
    let log = read.value.log();
    let (last, source) = match log.snapshot_of_failed_node() {
        Some(pinned) => {
            let (last, memory) = pinned.map_err(|error| failed(error.to_string()))?;
            (last, SnapshotSource::Memory(Box::new(memory)))
        }
        None => {
            state.service.snapshot(&context).await?;
            SnapshotSource::newest_file(log).await?
        }
    };
    let pieces = stream::unfold(
        Some(SnapshotDownload::begin(read.value.cluster(), last, source)),
        next_piece,
    );
    Ok((at, headers, Body::from_stream(pieces.map(Ok::<_, !>))))
}

impl SnapshotSource {
    /// Opens the newest snapshot, and returns it with its last entry.
    async fn newest_file(log: &Log) -> Result<(LogPosition, Self), Problem> {
        let none = || failed("this node has no snapshot yet; ask another one".to_owned());
        let storage = log.storage().ok_or_else(none)?;
        let reader = storage.snapshot_reader().await.map_err(|error| failed(error.to_string()))?;
        let reader = PortableSnapshot::from(reader.ok_or_else(none)?);
        let last = reader.info().last.ok_or_else(none)?;
        Ok((last, Self::File(Box::new(reader))))
    }

    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        match self {
            Self::File(file) => file.next().await.map_err(std::io::Error::other),
            Self::Memory(memory) => memory.next().await,
        }
    }
}

impl SnapshotDownload {
    fn begin(cluster: &Cluster, last: LogPosition, source: SnapshotSource) -> Self {
        let status = cluster.status();
        let written_by = Identity {
            cluster_id: status.cluster_id,
            node_id: status.node_id,
            epoch: cluster.site_epoch(),
        };
        let (writer, head) = SnapshotFileWriter::begin(&SnapshotFileHead { written_by, last });
        Self { source, writer, head: Some(head) }
    }
}

fn failed(why: String) -> Problem {
    let title = "The snapshot cannot be read";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::SnapshotFailed, title, why)
}

/// The next part of the file.
async fn next_piece(
    download: Option<SnapshotDownload>,
) -> Option<(Bytes, Option<SnapshotDownload>)> {
    let mut download = download?;
    if let Some(head) = download.head.take() {
        return Some((head, Some(download)));
    }
    match download.source.next().await {
        Ok(Some(chunk)) => {
            let piece = download.writer.chunk(&chunk);
            Some((piece, Some(download)))
        }
        Ok(None) => Some((download.writer.finish(), None)),
        Err(error) => {
            warn!(%error, "a snapshot could not be sent completely");
            None
        }
    }
}
