//! `RangeStream`: a range in several messages, so that neither side buffers a large one.
//!
//! All messages are of the revision of the first one. Merged, they equal the response to the same
//! `Range` call: each has pairs, and the last one also has the header, `count` and `more`. If the
//! revision is compacted before the end, the stream fails and the client has to start again.

use std::sync::Arc;

use futures_util::stream;
use mainstay_etcd_protocol::{
    convert::signed,
    etcdserverpb::{RangeRequest, RangeStreamResponse},
};
use mainstay_kv::{RangeQuery, SortOrder, SortTarget};
use mainstay_service::{Consistency, PageBounds, RequestContext};
use tonic::Status;

use crate::{
    convert::{range_query, range_response},
    error,
    grpc::{
        context::with_new_deadline,
        stream_end::{ResponseStream, until_stopped},
    },
    services::kv::consistency,
    state::ApiState,
};

/// The size of one message.
const CHUNK_BYTES: usize = 512 * 1024;

/// The messages of a range.
pub(crate) type RangeChunks = ResponseStream<RangeStreamResponse>;

/// A range that is being read.
struct RangeCursor {
    api: Arc<ApiState>,
    context: RequestContext,
    consistency: Consistency,
    query: RangeQuery,
    /// The sort target of each message.
    target: SortTarget,
    /// The number of keys in the range and the store's revision, from the first read.
    whole: Option<(u64, u64)>,
    ended: bool,
}

/// Streams a range.
///
/// # Errors
/// As `Range`; ranges with an order or a filter are not supported. Without an order, each message
/// is sorted by itself, as in etcd.
pub(crate) async fn stream(
    api: &Arc<ApiState>,
    context: RequestContext,
    request: RangeRequest,
) -> Result<RangeChunks, Status> {
    let api = Arc::clone(api);
    let consistency = consistency(request.serializable);
    let mut query = range_query(request)?;
    let target = query.target;
    if query.order == SortOrder::None {
        query.target = SortTarget::Key;
    }
    if !query.is_plain() {
        let is_sorted = query.target != SortTarget::Key || query.order == SortOrder::Descend;
        let what = if is_sorted { "custom sort orders" } else { "revision filters" };
        return Err(Status::unimplemented(format!("RangeStream does not support {what}")));
    }
    let stopping = api.stopping();
    let cursor =
        RangeCursor { api, context, consistency, query, target, whole: None, ended: false };
    let chunks = stream::try_unfold(cursor, |mut cursor| async move {
        Ok(cursor.next_chunk().await?.map(|chunk| (chunk, cursor)))
    });
    Ok(until_stopped(chunks, stopping))
}

impl RangeCursor {
    async fn next_chunk(&mut self) -> Result<Option<RangeStreamResponse>, Status> {
        if self.ended {
            return Ok(None);
        }
        // Only the first read starts at the beginning of the range.
        let bounds = PageBounds { bytes_max: CHUNK_BYTES, counted: self.whole.is_none() };
        let Self { context, consistency, query, .. } = &*self;
        let read = self.api.service.page(context, *consistency, query, bounds).await;
        let mut read = read.map_err(error::from_service)?;
        let (count, revision) = *self.whole.get_or_insert((read.value.count, read.revision));
        let got = read.value.pairs.len() as u64;
        let limited = self.query.limit > 0;
        let last = read.value.pairs.last().map(|pair| pair.key.clone());
        if self.target != SortTarget::Key {
            let sorted = RangeQuery { target: self.target, ..self.query.clone() };
            sorted.sort(&mut read.value.pairs);
        }
        let mut chunk = range_response(read.value);
        let rest = last.filter(|_last| chunk.more && !(limited && got >= self.query.limit));
        if let Some(last) = rest {
            (chunk.more, chunk.count) = (false, 0);
            if limited {
                self.query.limit -= got;
            }
            if self.query.revision == 0 {
                self.query.revision = revision;
            }
            self.query.range.start_after(&last);
            // This node has applied the revision, so later reads need no read index. They get new
            // deadlines, because the client may read slowly.
            self.consistency = Consistency::Stale;
            self.context =
                RequestContext { is_continuation: true, ..with_new_deadline(&self.context) };
        } else {
            self.ended = true;
            chunk.header = Some(self.api.header_at(revision));
            chunk.count = signed(count);
        }
        Ok(Some(RangeStreamResponse { range_response: Some(chunk) }))
    }
}
