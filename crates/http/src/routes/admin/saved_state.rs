//! `GET /v1/snapshot`: the whole state of the store as one file.
//!
//! The node takes a snapshot, as it does for its log, and sends its content while it reads it back.
//! So a slow client occupies disk space and no memory. If reading fails halfway, the answer ends
//! early, which readers notice because the file lacks its end.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use http::{
    HeaderValue, Method, StatusCode,
    header::{CACHE_CONTROL, CONTENT_DISPOSITION},
};
use mainstay_disaster_recovery::{SnapshotFileHead, SnapshotFileWriter};
use mainstay_storage::{Identity, SnapshotReader};
use tracing::warn;

use crate::{
    answer,
    body::Body,
    context,
    fast_path::consistency,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    routes::admin::cluster::snapshot_problem,
    running_node::RunningNode,
};

/// A file that is being sent.
struct Sending {
    reader: SnapshotReader,
    writer: SnapshotFileWriter,
    /// The head, until it is sent.
    head: Option<Bytes>,
}

/// `GET /v1/snapshot`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let query = Query::parse(request.uri().query(), &["consistency"])?;
    let freshness = node.door.whole_state(&context, consistency(&query)?).await?;
    let mut headers = node.front.stamp.read(node.door.store(|store| store.revision()), freshness);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let name = HeaderValue::from_static("attachment; filename=\"mainstay.snapshot\"");
    headers.insert(CONTENT_DISPOSITION, name);
    let mut response = answer::bytes(headers, "application/octet-stream", Bytes::new());
    if request.method() != Method::HEAD {
        node.door.snapshot(&context).await.map_err(snapshot_problem)?;
        let sending = Sending::begin(&node).await?;
        *response.body_mut() = Body::stream(stream::unfold(Some(sending), next_piece));
    }
    Ok(response)
}

impl Sending {
    /// Opens the newest snapshot.
    async fn begin(node: &RunningNode) -> Result<Self, Problem> {
        let failed = |why: String| {
            let title = "The snapshot cannot be read";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "snapshot_failed", title, why)
        };
        let consensus = node.door.consensus();
        let none = || failed("this node has no snapshot yet; ask another one".to_owned());
        let storage = consensus.storage().ok_or_else(none)?;
        let reader = storage.snapshot_reader().await.map_err(|error| failed(error.to_string()))?;
        let reader = reader.ok_or_else(none)?;
        let last = reader.info().last.ok_or_else(none)?;
        let status = consensus.status();
        let written_by = Identity {
            cluster_id: status.cluster_id,
            node_id: status.node_id,
            epoch: consensus.site_epoch(),
        };
        let (writer, head) = SnapshotFileWriter::begin(&SnapshotFileHead { written_by, last });
        Ok(Self { reader, writer, head: Some(head) })
    }
}

/// The next part of the file.
async fn next_piece(sending: Option<Sending>) -> Option<(Bytes, Option<Sending>)> {
    let mut sending = sending?;
    if let Some(head) = sending.head.take() {
        return Some((head, Some(sending)));
    }
    match sending.reader.next().await {
        Ok(Some(chunk)) => {
            let piece = sending.writer.chunk(&chunk);
            Some((piece, Some(sending)))
        }
        Ok(None) => Some((sending.writer.finish(), None)),
        Err(error) => {
            warn!(%error, "a snapshot could not be sent completely");
            None
        }
    }
}
