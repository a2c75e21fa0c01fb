//! The leader's side of a log connection: a pipelined stream of appends.
//!
//! One task takes requests from openraft and writes them as fast as the window allows; responses
//! are read in the order of the requests. The window is limited by bytes and by count, so a slow
//! follower delays only its own stream. When the stream ends cleanly, the connection is kept for
//! the next one; otherwise it is dropped.
//!
//! An append is given up only when the connection is silent: the follower reports that a large one is
//! still arriving. An idle connection is pinged, so that its failure shows before a write needs it.
//! When a link stops losing large messages, a silent connection on it is replaced immediately,
//! because its timeout may have grown to many seconds meanwhile.
//!
//! A request that only says how much of the sent entries is committed needs no response: it
//! acknowledges nothing new, and the next heartbeat says the same if it is lost.
//!
//! openraft purges no entry that a stream may still send, and a stream to a follower that responds
//! never ends by itself. One that falls ever further behind would keep the whole log, so the stream
//! ends when retention gives up the entries that it needs.
//!
//! A purge does not end a probe, the first append to a follower that has acknowledged nothing in this
//! term. The leader does not know where that follower's log ends, and probes at its own oldest entry.
//! Under steady writes that entry is purged every second, so the follower might never get to respond.

use std::{io, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use mainstay_peer::{
    connection::{
        dialer::Connection,
        frame::{FrameReader, FrameWriter},
    },
    link::{PeerLink, PeerLinks},
    message::{APPEND, APPEND_RESPONSE, COMMIT_NOTICE, LOG_PING, PROGRESS},
};
use mainstay_world::{self as world, Instant, with_causes};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::raft::{
    append_encoding::{put_append, take_append_outcome},
    type_config::{AppendOutcome, TypeConfig},
};

/// Unacknowledged bytes of one stream, in KiB.
const WINDOW_KIB: u32 = 8 * 1024;

/// Unacknowledged requests of one stream.
const REQUESTS_MAX: usize = 256;

/// The time without a request after which the connection is pinged.
const PING_AFTER: Duration = Duration::from_secs(2);

/// The time until the first ping after a failure. It is longer than openraft's backoff.
const PING_AFTER_FAILURE: Duration = Duration::from_millis(600);

/// Why a stream ended.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LogStreamError {
    #[error("the peer cannot be reached: {0}")]
    Unreachable(Arc<str>),
    #[error("the log stream broke: {0}")]
    Broken(String),
    #[error("the connection was silent for {} ms after {bytes} bytes were sent", silence.as_millis())]
    Timeout { silence: Duration, bytes: usize },
    #[error("the peer is too far behind the log and needs a snapshot")]
    Behind,
}

/// What is written next.
enum Outgoing {
    Append(AppendEntriesRequest<TypeConfig>),
    Ping,
}

/// A frame that has no response yet.
struct Awaited {
    /// The entry that an append follows; `None` for a ping.
    previous: Option<u64>,
    bytes: usize,
    _window: OwnedSemaphorePermit,
}

/// A running stream. Its writing task returns the frame writer when the requests end.
struct LogStreamState<'a> {
    idle: &'a mut Option<Connection>,
    reader: FrameReader,
    sent: mpsc::Receiver<Awaited>,
    writing: AbortOnDrop<io::Result<FrameWriter>>,
    link: PeerLink,
    /// Entries up to this index are purged even if a peer needs them.
    force_purge: watch::Receiver<u64>,
    /// When the link last stopped losing large messages.
    link_recoveries: watch::Receiver<Option<Instant>>,
    /// The last entry that the peer is known to have, or that it cannot be sent any more.
    matched: u64,
    /// Whether the next response to an append is that to a probe.
    is_probing: bool,
    has_ended: bool,
}

/// Pipelines `requests` to a follower, and returns the stream of their outcomes. It takes the
/// connection in `idle`, or dials one, and puts it back if the stream ends cleanly. A spawned task
/// writes the requests, while the returned stream reads the responses. `purged` is the index up to
/// which the leader's log has been purged. `is_probing` says whether the first request is a probe.
pub(crate) async fn run<'a, S>(
    idle: &'a mut Option<Connection>,
    links: &PeerLinks,
    current_link: impl Fn() -> PeerLink,
    purged: u64,
    is_probing: bool,
    requests: S,
) -> Result<impl Stream<Item = Result<AppendOutcome, LogStreamError>> + Send + 'a, LogStreamError>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let mut outgoing = Box::pin(with_pings(requests, &current_link()));
    // openraft backs off after a failure by delaying the first request. So that request is awaited
    // before dialling; otherwise a refused connection would be retried without a pause.
    let Some(first) = outgoing.next().await else { return Ok(stream::empty().left_stream()) };
    let outgoing = stream::iter([first]).chain(outgoing);
    let link = current_link();
    let (reader, writer) = match idle.take() {
        Some(connection) => connection,
        None => {
            let dialled = link.dial_log().await.map_err(LogStreamError::Unreachable);
            dialled.inspect_err(|error| record_failure(&link, error))?
        }
    };
    let (sent_tx, sent) = mpsc::channel(REQUESTS_MAX);
    #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
    let writing = AbortOnDrop(world::spawn(write(outgoing, writer, sent_tx)));
    let session = LogStreamState {
        idle,
        reader,
        sent,
        writing,
        link_recoveries: link.large_messages.recoveries(),
        link,
        force_purge: links.forced_purges(),
        // The stream fails when entries after `matched` are to be purged. Starting at `purged`
        // keeps a purge from before this stream from failing it.
        matched: purged,
        is_probing,
        has_ended: false,
    };
    Ok(stream::unfold(session, LogStreamState::next).right_stream())
}

/// Passes on `requests`, and inserts a ping into each long pause between them. After a failure the
/// first ping comes sooner.
fn with_pings<S>(requests: S, link: &PeerLink) -> impl Stream<Item = Outgoing> + use<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let has_failed = link.replication_failures.failing_since().is_some();
    let first_pause = if has_failed { PING_AFTER_FAILURE } else { PING_AFTER };
    stream::unfold((requests, first_pause), async |(mut requests, pause)| {
        let next = tokio::select! {
            biased;
            // The `?` ends the stream when `requests` ends.
            request = requests.next() => Outgoing::Append(request?),
            () = world::sleep_aligned(pause) => Outgoing::Ping,
        };
        Some((next, (requests, PING_AFTER)))
    })
}

/// Records on `link` why replication has failed, for status reports and health checks.
fn record_failure(link: &PeerLink, error: &LogStreamError) {
    link.replication_failures.failed(error.to_string().into());
    if matches!(error, LogStreamError::Timeout { .. }) {
        link.replication_failures.fell_silent();
    }
}

impl LogStreamState<'_> {
    /// Yields the outcome of the oldest unanswered append, and skips the responses to pings. The
    /// stream ends after the first failure or rejection, or when all requests are answered.
    async fn next(mut self) -> Option<(Result<AppendOutcome, LogStreamError>, Self)> {
        if self.has_ended {
            return None;
        }
        let outcome = loop {
            let Some(awaited) = self.sent.recv().await else { return self.finish().await };
            let response = self.response(&awaited).await;
            match &response {
                Ok(_response) => self.link.replication_failures.responded(),
                Err(error) => record_failure(&self.link, error),
            }
            match response {
                // The response to a ping.
                Ok(None) => {}
                Ok(Some(outcome)) => break Ok(outcome),
                Err(error) => break Err(error),
            }
        };
        self.is_probing = false;
        // After a conflict or a higher vote the other end closes the connection too.
        self.has_ended = !matches!(outcome, Ok(Ok(_)));
        Some((outcome, self))
    }

    /// Reads the response to the frame `awaited`: the outcome of an append, or `None` for a ping.
    /// Each progress report of the follower restarts the timeout. Fails if the connection is silent
    /// or breaks, or if entries that the follower still needs are purged.
    async fn response(
        &mut self,
        awaited: &Awaited,
    ) -> Result<Option<AppendOutcome>, LogStreamError> {
        let is_ping = awaited.previous.is_none();
        let bytes = awaited.bytes;
        // An append follows the entry `previous`, so this stream needs no entry up to that one.
        self.matched = self.matched.max(awaited.previous.unwrap_or(0));
        let matched = self.matched;
        let ends_at_purge = !is_ping && !self.is_probing;
        let times = self.link.times();
        let silence = times.append_timeout();
        loop {
            let silent_since = Some(Instant::now());
            let frame = tokio::select! {
                biased;
                // The leader wants to purge entries that this follower still needs, and openraft
                // purges none while a stream may send them. The wait cannot fail: the channel's
                // sender lives as long as the node.
                _purged = self.force_purge.wait_for(|upto| *upto > matched), if ends_at_purge => {
                    return Err(LogStreamError::Behind);
                }
                frame = world::timeout(silence, self.reader.next()) => frame,
                Ok(_recovered) = self.link_recoveries.wait_for(|at| *at > silent_since) => {
                    let why = "it was silent while the link lost large messages";
                    return Err(LogStreamError::Broken(why.to_owned()));
                }
            };
            // A timeout lengthens the next append timeout, and a frame in time resets it.
            times.record_append(frame.is_ok());
            let frame = frame.map_err(|_elapsed| LogStreamError::Timeout { silence, bytes })?;
            let frame = frame.map_err(|error| LogStreamError::Broken(with_causes(&error)))?;
            match frame.kind {
                // A ping is answered with a progress frame. During an append, that frame means that
                // the append is still arriving.
                PROGRESS if is_ping => return Ok(None),
                PROGRESS => self.link.record_progress(),
                APPEND_RESPONSE if !is_ping => {
                    let outcome = take_append_outcome(frame.body);
                    return outcome
                        .map(Some)
                        .map_err(|error| LogStreamError::Broken(error.to_string()));
                }
                _ => return Err(LogStreamError::Broken("an answer of another kind".to_owned())),
            }
        }
    }

    /// Ends the stream after the writing task has ended and every request is answered. If that task
    /// succeeded, the connection is kept for the next stream; otherwise its error is the last item.
    async fn finish(mut self) -> Option<(Result<AppendOutcome, LogStreamError>, Self)> {
        match (&mut self.writing.0).await {
            Ok(Ok(writer)) => {
                *self.idle = Some((self.reader, writer));
                None
            }
            Ok(Err(error)) => {
                let error = LogStreamError::Broken(with_causes(&error));
                record_failure(&self.link, &error);
                self.has_ended = true;
                Some((Err(error), self))
            }
            Err(_aborted) => None,
        }
    }
}

/// Writes appends and pings to the connection, with at most [`WINDOW_KIB`] KiB unanswered. Each
/// frame that expects a response is announced to the reader through `sent`. An append that only
/// advances the commit index is sent as a notice, a frame without a response. Returns the writer when
/// `outgoing` ends.
async fn write(
    mut outgoing: impl Stream<Item = Outgoing> + Unpin,
    mut writer: FrameWriter,
    sent: mpsc::Sender<Awaited>,
) -> io::Result<FrameWriter> {
    let window = Arc::new(Semaphore::new(WINDOW_KIB as usize));
    // The first append is never sent as a notice, because openraft needs its response to learn
    // where the follower's log ends.
    let mut is_first = true;
    while let Some(next) = outgoing.next().await {
        // The index of the entry that an append follows; `None` for a ping.
        let previous = match next {
            // No ping is needed while a response is outstanding: that response tests the
            // connection.
            Outgoing::Ping if window.available_permits() < WINDOW_KIB as usize => continue,
            Outgoing::Ping => {
                writer.push(LOG_PING, |_empty| ()).map_err(io::Error::other)?;
                None
            }
            Outgoing::Append(request) => {
                let is_notice = !is_first && only_commits(&request);
                is_first = false;
                if is_notice {
                    push_append(&mut writer, COMMIT_NOTICE, request)?;
                    writer.flush().await.map_err(io::Error::other)?;
                    continue;
                }
                let previous = request.prev_log_id.as_ref().map_or(0, |last| last.index);
                push_append(&mut writer, APPEND, request)?;
                Some(previous)
            }
        };
        // The size of the frame, which is buffered and not yet flushed.
        let bytes = writer.waiting();
        // A frame that is larger than the window takes all of it, or it could never be sent.
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX).min(WINDOW_KIB);
        let permit = Arc::clone(&window).acquire_many_owned(kib).await.map_err(io::Error::other)?;
        // The frame is announced before it is flushed, so that the reader's timeout also runs while
        // the flush is blocked.
        if sent.send(Awaited { previous, bytes, _window: permit }).await.is_err() {
            break;
        }
        writer.flush().await.map_err(io::Error::other)?;
    }
    Ok(writer)
}

/// Encodes `request` into the writer's buffer, as a frame of this `kind`.
fn push_append(
    writer: &mut FrameWriter,
    kind: u8,
    request: AppendEntriesRequest<TypeConfig>,
) -> io::Result<()> {
    let mut encoded = Ok(());
    writer.push(kind, |buffer| encoded = put_append(request, buffer)).map_err(io::Error::other)?;
    encoded
}

/// Whether `request` has no entries, and only commits entries that were sent before it. Being empty
/// is not enough: a request for a follower that is behind is also empty if its entries cannot be
/// read.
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
    use mainstay_peer::connection::frame::split;
    use mainstay_storage::LogPosition;

    use super::*;
    use crate::raft::type_config::{log_id, vote};

    /// The kinds of the frames for requests without entries, each given by the index that it follows
    /// and the one that it commits; and the number of responses that are waited for.
    async fn written(requests: &[(u64, u64)]) -> (Vec<u8>, usize) {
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
        let input = stream::iter(requests.iter().map(request).map(Outgoing::Append));
        write(input, writer, sent).await.expect("is written");
        let mut kinds = Vec::new();
        for _request in requests {
            kinds.push(reader.next().await.expect("a frame").kind);
        }
        (kinds, awaited.len())
    }

    #[tokio::test]
    async fn only_a_later_request_that_commits_sent_entries_gets_no_response() {
        let requests = [(5, 4), (5, 5), (5, 9)];
        assert_eq!(written(&requests).await, (vec![APPEND, COMMIT_NOTICE, APPEND], 2));
    }
}
