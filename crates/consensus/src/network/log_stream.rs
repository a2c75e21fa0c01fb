//! The leader's side of a log connection: a pipelined stream of appends.
//!
//! One task takes requests from openraft and writes them as fast as the window allows; responses
//! are read in the order of the requests. The window is limited by bytes and by count, so a slow
//! follower delays only its own stream. When the stream ends cleanly, the connection is kept for
//! the next one; otherwise it is dropped.
//!
//! A request that only says how much of the sent entries is committed needs no response: it
//! acknowledges nothing new, and the next heartbeat says the same if it is lost.
//!
//! openraft purges no entry that a stream may still send, and a stream to a follower that responds
//! never ends by itself. One that falls ever further behind would keep the whole log, so the stream
//! ends when retention gives up the entries that it needs.

use std::{io, sync::Arc};

use futures_util::{Stream, StreamExt, stream};
use mainstay_peer::{
    frame::{FrameReader, FrameWriter},
    link::{PeerLink, PeerLinks},
    link_times::LinkTimes,
    message::{APPEND, APPEND_RESPONSE, COMMIT_NOTICE},
};
use mainstay_replica::versions::COMMIT_NOTICES_SINCE;
use mainstay_world::{self as world, Instant};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::raft::{
    append_encoding::{AppendOutcome, put_append, take_append_outcome},
    type_config::TypeConfig,
};

/// Unacknowledged bytes of one stream, in KiB.
const WINDOW_KIB: u32 = 8 * 1024;

/// Unacknowledged requests of one stream.
const REQUESTS_MAX: usize = 256;

/// A connection that is not in use by a stream.
pub(crate) struct IdleReplicationConnection {
    reader: FrameReader,
    writer: FrameWriter,
}

/// Why a stream ended.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LogStreamError {
    #[error("the peer cannot be reached: {0}")]
    Unreachable(Arc<str>),
    #[error("the log stream broke: {0}")]
    Broken(String),
    #[error("the peer did not answer an append in time")]
    Timeout,
    #[error("the peer is too far behind the log and needs a snapshot")]
    Behind,
}

/// A running stream. Its writing task returns the frame writer when the requests end.
struct LogStreamState<'a> {
    idle: &'a mut Option<IdleReplicationConnection>,
    reader: FrameReader,
    sent: mpsc::Receiver<OwnedSemaphorePermit>,
    writing: AbortOnDrop<io::Result<FrameWriter>>,
    times: LinkTimes,
    /// Entries up to this index are purged even if a peer needs them.
    force_purge: watch::Receiver<u64>,
    /// The last entry that the peer is known to have, or is asked about.
    matched: u64,
    over: bool,
}

/// Sends `requests` over the connection in `idle`, dialling one if there is none, and streams the
/// responses. The log has been purged up to the index `purged`.
pub(crate) async fn run<'a, S>(
    idle: &'a mut Option<IdleReplicationConnection>,
    link: &PeerLink,
    links: &PeerLinks,
    purged: u64,
    mut requests: S,
) -> Result<impl Stream<Item = Result<AppendOutcome, LogStreamError>> + Send + 'a, LogStreamError>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    // openraft waits out its backoff inside this stream. Connecting before the first request would
    // repeat a refused connection again and again without a pause. A stream that has ended must not
    // be polled again.
    let Some(first) = requests.next().await else { return Ok(stream::empty().left_stream()) };
    // A request that only carries the commit may begin before the log, and holds back no purge.
    let matched = first.prev_log_id.as_ref().map_or(0, |last| last.index).max(purged);
    let requests = stream::iter([first]).chain(requests);
    let IdleReplicationConnection { reader, writer } = match idle.take() {
        Some(connection) => connection,
        None => {
            let (reader, writer) = link.dial_log().await.map_err(LogStreamError::Unreachable)?;
            IdleReplicationConnection { reader, writer }
        }
    };
    let takes_notices = links.peer_versions().speaks(link.node_id, COMMIT_NOTICES_SINCE);
    let (sent_tx, sent) = mpsc::channel(REQUESTS_MAX);
    #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
    let writing = AbortOnDrop(world::spawn(write(requests, writer, sent_tx, takes_notices)));
    let session = LogStreamState {
        idle,
        reader,
        sent,
        writing,
        times: link.times().clone(),
        force_purge: links.forced_purges(),
        matched,
        over: false,
    };
    Ok(stream::unfold(session, LogStreamState::next).right_stream())
}

impl LogStreamState<'_> {
    async fn next(mut self) -> Option<(Result<AppendOutcome, LogStreamError>, Self)> {
        if self.over {
            return None;
        }
        let Some(permit) = self.sent.recv().await else {
            return self.finish().await;
        };
        let (matched, began) = (self.matched, Instant::now());
        let response = tokio::select! {
            biased;
            // The sender lives as long as the node.
            _purged = self.force_purge.wait_for(|upto| *upto > matched) => None,
            response = world::timeout(self.times.append_timeout(), self.reader.next()) => Some(response),
        };
        drop(permit);
        let Some(response) = response else {
            self.over = true;
            return Some((Err(LogStreamError::Behind), self));
        };
        self.times.record_append(response.is_ok().then(|| began.elapsed()));
        let outcome = match response {
            Ok(Ok(frame)) if frame.kind == APPEND_RESPONSE => take_append_outcome(frame.body)
                .map_err(|error| LogStreamError::Broken(error.to_string())),
            Ok(Ok(_other)) => Err(LogStreamError::Broken("an answer of another kind".to_owned())),
            Ok(Err(error)) => Err(LogStreamError::Broken(error.to_string())),
            Err(_elapsed) => Err(LogStreamError::Timeout),
        };
        // After a conflict or a higher vote the other end closes the connection too.
        self.over = !matches!(outcome, Ok(Ok(_)));
        if let Ok(Ok(Some(last))) = &outcome {
            self.matched = self.matched.max(last.index);
        }
        Some((outcome, self))
    }

    /// The requests ended and all are served.
    async fn finish(mut self) -> Option<(Result<AppendOutcome, LogStreamError>, Self)> {
        match (&mut self.writing.0).await {
            Ok(Ok(writer)) => {
                *self.idle = Some(IdleReplicationConnection { reader: self.reader, writer });
                None
            }
            Ok(Err(error)) => {
                self.over = true;
                Some((Err(LogStreamError::Broken(error.to_string())), self))
            }
            Err(_aborted) => None,
        }
    }
}

async fn write<S>(
    mut requests: S,
    mut writer: FrameWriter,
    sent: mpsc::Sender<OwnedSemaphorePermit>,
    takes_notices: bool,
) -> io::Result<FrameWriter>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let window = Arc::new(Semaphore::new(WINDOW_KIB as usize));
    // The response to the first request tells openraft where the follower's log ends.
    let mut is_first = true;
    while let Some(request) = requests.next().await {
        let is_notice = !std::mem::take(&mut is_first) && takes_notices && only_commits(&request);
        let (kind, mut failed) = (if is_notice { COMMIT_NOTICE } else { APPEND }, None);
        writer
            .push(kind, |buffer| failed = put_append(request, buffer).err())
            .map_err(io::Error::other)?;
        if let Some(error) = failed {
            return Err(error);
        }
        if !is_notice {
            let kib =
                u32::try_from(writer.waiting() / 1024 + 1).unwrap_or(u32::MAX).min(WINDOW_KIB);
            let permit =
                Arc::clone(&window).acquire_many_owned(kib).await.map_err(io::Error::other)?;
            // Recorded before the write, so that the deadline for the response also covers the write.
            if sent.send(permit).await.is_err() {
                break;
            }
        }
        writer.flush().await.map_err(io::Error::other)?;
    }
    Ok(writer)
}

/// Whether `request` only commits entries that were sent before it. One for a follower that is
/// behind has no entries either if they cannot be read.
fn only_commits(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    request.entries.is_empty() && request.leader_commit <= request.prev_log_id
}

/// A task that ends with its owner.
struct AbortOnDrop<T>(world::JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use mainstay_peer::frame::split;
    use mainstay_storage::LogPosition;

    use super::*;
    use crate::raft::type_config::{log_id, vote};

    /// The kinds of the frames for requests without entries, each given by the index that it follows
    /// and the one that it commits; and the number of responses that are waited for.
    async fn written(requests: &[(u64, u64)], takes_notices: bool) -> (Vec<u8>, usize) {
        let at = |index| Some(log_id(LogPosition { index, term: 1 }));
        let request = |&(previous, committed): &(u64, u64)| AppendEntriesRequest {
            vote: vote(mainstay_storage::Vote { term: 1, node_id: 1, committed: true }),
            prev_log_id: at(previous),
            leader_commit: at(committed),
            entries: Vec::new(),
        };
        let (near, far) = tokio::io::duplex(64 * 1024);
        let ((_, writer), (mut reader, _)) = (split(Box::new(near)), split(Box::new(far)));
        let (sent, awaited) = mpsc::channel(REQUESTS_MAX);
        let input = stream::iter(requests.iter().map(request).collect::<Vec<_>>());
        write(input, writer, sent, takes_notices).await.expect("is written");
        let mut kinds = Vec::new();
        for _request in requests {
            kinds.push(reader.next().await.expect("a frame").kind);
        }
        (kinds, awaited.len())
    }

    #[tokio::test]
    async fn only_a_later_request_that_commits_sent_entries_gets_no_response() {
        let requests = [(5, 4), (5, 5), (5, 9)];
        assert_eq!(written(&requests, true).await, (vec![APPEND, COMMIT_NOTICE, APPEND], 2));
        assert_eq!(written(&requests, false).await, (vec![APPEND; 3], 3));
    }
}
