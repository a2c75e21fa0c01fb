//! Sends the whole state of the store as one file.
//!
//! The node takes a snapshot, as it does for its log, and sends its content while it reads it back.
//! So a slow client occupies disk space and no memory. If reading fails halfway, the response ends
//! early, which readers notice because the file lacks its end.

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::StatusCode;
use mainstay_api::ErrorCode;
use mainstay_consensus::{Cluster, Log};
use mainstay_disaster_recovery::{SnapshotFileHead, SnapshotFileWriter};
use mainstay_replica::values::snapshots::{MemorySnapshot, PortableSnapshot};
use mainstay_service::Authorized;
use mainstay_storage::{Identity, LogPosition};
use tracing::warn;

use crate::{node::Call, problem::Problem};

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

/// The parts of the file, for a caller who may have the whole state.
///
/// # Errors
/// No snapshot can be taken or read.
pub async fn begin(
    call: &Call,
    authorized: &Authorized<'_>,
) -> Result<BoxStream<'static, Bytes>, Problem> {
    let log = authorized.log();
    let (last, source) = match log.snapshot_of_failed_node() {
        Some(pinned) => {
            let (last, memory) = pinned.map_err(|error| failed(error.to_string()))?;
            (last, SnapshotSource::Memory(Box::new(memory)))
        }
        None => {
            call.node.service.snapshot(&call.context).await?;
            SnapshotSource::newest_file(log).await?
        }
    };
    let download = SnapshotDownload::begin(authorized.cluster(), last, source);
    Ok(stream::unfold(Some(download), next_piece).boxed())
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
