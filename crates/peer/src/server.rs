//! The server side of the peer protocol.
//!
//! Every accepted connection is a task: a handshake within a deadline, then the one purpose it was
//! opened for. Invalid input closes its own connection and nothing else. Calls on a connection are
//! processed concurrently in its task, up to a limit, and the responses that are ready together leave
//! in one write. What follows from a call is left to a [`PeerHandler`].

pub mod log_throttle;
mod rejections;

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Buf;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use mainstay_tls::certified_client;
use mainstay_world::{self as world, BoxFuture, Listener, Stream, with_causes};
use tokio::sync::{Notify, Semaphore};
use tracing::{debug, warn};

use crate::{
    connection::{
        authentication,
        dialer::Connection,
        frame::{Arrival, FRAME_BYTES_MAX, Frame, FrameError, FrameReader, FrameWriter, split},
        handshake::{self, ConnectionKind, HandshakeError, HandshakeRefusal, Hello, LocalIdentity},
    },
    link::PeerLinks,
    message::{PROGRESS, PeerRequest, PeerResponse, REQUEST, RESPONSE},
    server::log_throttle::LogThrottle,
    timeouts::RESPONSE_MAX,
};

/// The maximum number of connections; members need four each.
const CONNECTIONS_MAX: usize = 256;

/// The number of calls of one connection that are processed at the same time.
const CALLS_MAX: usize = 256;

/// No further call is read while this many bytes of responses wait to be written.
const UNWRITTEN_BYTES_MAX: usize = 1024 * 1024;

/// A connection without any traffic for this long is closed; heartbeats are far more frequent.
const IDLE_DEADLINE: Duration = Duration::from_secs(300);

/// The pause after an error in accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What a connection has proved about the node at its other end.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Its id; `None` for a node without a cluster, which cannot prove one.
    pub member: Option<u64>,
    /// The name in its certificate, if the listener lets nodes join under that name.
    pub certified_name: Option<Arc<str>>,
}

/// The node behind a peer port: one that runs, or one that repairs its files before it starts.
pub trait PeerHandler: Send + Sync + 'static {
    /// How the node introduces itself.
    fn local_identity(&self) -> Arc<LocalIdentity>;

    /// Responds to a call.
    fn respond(
        self: &Arc<Self>,
        caller: Caller,
        request: PeerRequest,
    ) -> impl Future<Output = PeerResponse> + Send;

    /// Serves a connection for appends or a snapshot. By default it is closed.
    fn serve_stream(
        self: &Arc<Self>,
        _caller: &Hello,
        _connection: Connection,
    ) -> impl Future<Output = Result<(), FrameError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Why the node `caller` is refused, whatever it says of itself.
    fn refusal(&self, _caller: u64) -> Option<HandshakeRefusal> {
        None
    }

    /// The links to the members, once Raft runs.
    fn links(&self) -> Option<Arc<PeerLinks>> {
        None
    }

    /// Whether another member is recorded at this node's address: the earlier node whose directory
    /// was lost, which this one will replace.
    fn replaces_a_member(&self) -> bool {
        false
    }
}

/// Serves the peer port for a handler.
pub struct PeerServer<H> {
    handler: Arc<H>,
    in_flight: Arc<InFlightRequests>,
    log_throttle: LogThrottle,
}

impl<H: PeerHandler> PeerServer<H> {
    /// Each call counts in `in_flight` until its response is written.
    pub fn new(handler: Arc<H>, in_flight: Arc<InFlightRequests>) -> Arc<Self> {
        Arc::new(Self { handler, in_flight, log_throttle: LogThrottle::default() })
    }

    /// Accepts peers until the future is dropped; their connections outlast it.
    pub async fn accept(self: Arc<Self>, listener: &mut dyn Listener) -> ! {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(%error, "a peer connection could not be accepted");
                    world::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                warn!(%from, "a peer connection was refused: {CONNECTIONS_MAX} are open");
                continue;
            };
            let server = Arc::clone(&self);
            #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
            world::spawn(async move {
                if let Err(error) = server.serve(stream, from).await {
                    debug!(%from, error = %with_causes(&error), "a peer connection ended");
                }
                drop(permit);
            });
        }
    }

    async fn serve(&self, stream: Stream, from: SocketAddr) -> Result<(), HandshakeError> {
        let certified = certified_client(&stream);
        let (mut reader, mut writer) = split(stream);
        let greeted = world::timeout(RESPONSE_MAX, self.greet(&mut reader, &mut writer, from));
        let timed_out = |_elapsed| FrameError::Connection(io::ErrorKind::TimedOut.into());
        let Some(caller) = greeted.await.map_err(timed_out)?? else { return Ok(()) };
        rejections::log_timing_mismatch(
            &self.log_throttle,
            &self.handler.local_identity(),
            &caller,
        );
        let links = self.handler.links();
        if let Some(links) = &links {
            let traffic = links.traffic().of(caller.node_id);
            reader.count_in(&traffic);
            writer.count_in(&traffic);
        }
        // A node without a cluster has not proved that it is the member whose id it gives.
        let links = links.filter(|_links| caller.cluster_id != 0);
        if let Some(links) = &links {
            links.connection_opened(caller.node_id);
        }
        let mut calls = FuturesUnordered::new();
        let served = match caller.kind {
            ConnectionKind::Control | ConnectionKind::Forward => {
                let name = certified.and_then(|certified| certified.name().cloned());
                self.serve_calls(&caller, name, (reader, writer), &mut calls).await
            }
            ConnectionKind::Log | ConnectionKind::Snapshot | ConnectionKind::SnapshotFetch => {
                self.handler.serve_stream(&caller, (reader, writer)).await
            }
        };
        if let Some(links) = &links {
            links.connection_closed(caller.node_id);
        }
        // A call that has begun is completed, although nobody gets its response.
        while calls.next().await.is_some() {}
        Ok(served?)
    }

    /// Performs the handshake and demands the proof; `None` if the caller is turned away.
    async fn greet(
        &self,
        reader: &mut FrameReader,
        writer: &mut FrameWriter,
        from: SocketAddr,
    ) -> Result<Option<Hello>, HandshakeError> {
        let ours = self.handler.local_identity();
        let theirs = match handshake::listen(reader, ours.versions).await {
            Err(refusal @ HandshakeError::Protocol { .. }) => {
                rejections::log_other_protocol(&self.log_throttle, &from, &refusal);
                handshake::reject_protocol(writer, ours.versions).await?;
                return Err(refusal);
            }
            greeting => greeting?,
        };
        let verdict = match self.handler.refusal(theirs.node_id) {
            Some(refusal) => Err(refusal),
            None => handshake::negotiate(&ours, &theirs),
        };
        match &verdict {
            Ok(_protocol) => {}
            // This node has dialled the member that it is about to replace.
            Err(HandshakeRefusal::Myself) if self.handler.replaces_a_member() => {}
            Err(refusal) => rejections::log_rejection(&self.log_throttle, &from, &theirs, refusal),
        }
        handshake::respond(writer, ours.hello(theirs.kind), verdict.clone()).await?;
        let Ok(protocol) = verdict else { return Ok(None) };
        if authentication::is_due(ours.cluster_id, theirs.cluster_id)
            && !authentication::challenge_caller(reader, writer, &ours, &theirs).await?
        {
            rejections::log_missing_proof(&self.log_throttle, &from, &theirs);
            if let Some(links) = self.handler.links()
                && let Some(link) = links.find(theirs.node_id)
            {
                link.record_failed_proof();
                links.note_peer_change();
            }
            return Ok(None);
        }
        if let Some(links) = self.handler.links()
            && theirs.cluster_id == ours.cluster_id
        {
            links.peer_versions().note(theirs.node_id, theirs.versions(protocol));
        }
        Ok(Some(theirs))
    }

    /// Serves calls until the connection ends; those that are unfinished then stay in `calls`.
    async fn serve_calls<'a>(
        &'a self,
        theirs: &Hello,
        certified_name: Option<Arc<str>>,
        (mut reader, mut writer): Connection,
        calls: &mut FuturesUnordered<RunningCall<'a>>,
    ) -> Result<(), FrameError> {
        // A node without a cluster cannot prove anything, and may only ask to found or join one.
        let member = (theirs.cluster_id != 0).then_some(theirs.node_id);
        let caller = Caller { member, certified_name };
        // A call is over when its response is written.
        let mut unwritten = Vec::new();
        loop {
            let has_room = calls.len() < CALLS_MAX && writer.waiting() < UNWRITTEN_BYTES_MAX;
            // Raft's heartbeat comes with the detector's, and its response takes one more task.
            let awaits_more = theirs.kind == ConnectionKind::Control && !calls.is_empty();
            let has_unwritten = writer.waiting() > 0;
            let flush = async {
                if awaits_more {
                    tokio::task::yield_now().await;
                }
                writer.flush().await
            };
            tokio::select! {
                biased;
                Some((number, response, call)) = calls.next() => {
                    push_response(&mut writer, number, &response)?;
                    unwritten.push(call);
                }
                arrival = next_arrival(&mut reader), if has_room => {
                    let Arrival::Frame(frame) = arrival? else {
                        writer.push(PROGRESS, |_empty| ())?;
                        continue;
                    };
                    let (number, call) = take_call(frame)?;
                    let (in_flight, caller) = (self.in_flight.enter(), caller.clone());
                    calls.push(Box::pin(async move {
                        (number, self.handler.respond(caller, call).await, in_flight)
                    }));
                }
                flushed = flush, if has_unwritten => {
                    flushed?;
                    unwritten.clear();
                }
            }
        }
    }
}

/// A call that is being served; it ends with its number and its response.
type RunningCall<'a> = BoxFuture<'a, (u64, PeerResponse, InFlightGuard)>;

/// The number and the request of a call.
fn take_call(mut frame: Frame) -> Result<(u64, PeerRequest), FrameError> {
    if frame.kind != REQUEST || frame.body.len() < 8 {
        return Err(FrameError::malformed());
    }
    let number = frame.body.get_u64_le();
    let call = mainstay_codec::decode(&frame.body, FRAME_BYTES_MAX);
    Ok((number, call.map_err(|_malformed| FrameError::malformed())?))
}

/// Closes every connection, so that peers learn at once that no node runs here.
pub async fn close_connections(listener: &mut dyn Listener) -> ! {
    loop {
        if listener.accept().await.is_err() {
            world::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// What arrives next on a connection that a peer has opened; one that stays idle counts as closed.
pub async fn next_arrival(reader: &mut FrameReader) -> Result<Arrival, FrameError> {
    world::timeout(IDLE_DEADLINE, reader.next_arrival()).await.unwrap_or(Err(FrameError::Closed))
}

fn push_response(
    writer: &mut FrameWriter,
    number: u64,
    response: &PeerResponse,
) -> Result<(), FrameError> {
    let body = mainstay_codec::encode(response).map_err(io::Error::other)?;
    match writer.push_numbered(RESPONSE, number, &body) {
        Err(FrameError::TooLong { .. }) => {
            let refusal = PeerResponse::Refused("the answer is too large for a frame".to_owned());
            let body = mainstay_codec::encode(&refusal).map_err(io::Error::other)?;
            writer.push_numbered(RESPONSE, number, &body)
        }
        other => other,
    }
}

/// Calls of peers in progress, until their responses are written. A stopping node waits for them.
#[derive(Debug, Default)]
pub struct InFlightRequests {
    running: AtomicUsize,
    none: Notify,
}

/// A call in progress, until this is dropped.
#[derive(Debug)]
pub struct InFlightGuard(Arc<InFlightRequests>);

impl InFlightRequests {
    /// Counts a call.
    pub fn enter(self: &Arc<Self>) -> InFlightGuard {
        self.running.fetch_add(1, Ordering::AcqRel);
        InFlightGuard(Arc::clone(self))
    }

    /// Returns when no call is in progress.
    pub async fn idle(&self) {
        loop {
            let none = self.none.notified();
            if self.running.load(Ordering::Acquire) == 0 {
                return;
            }
            none.await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.none.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world as world;

    use super::*;

    #[tokio::test]
    async fn a_node_waits_for_the_last_response_to_a_peer() {
        let calls = Arc::new(InFlightRequests::default());
        calls.idle().await;
        let (first, second) = (calls.enter(), calls.enter());
        let waiter = {
            let calls = Arc::clone(&calls);
            world::spawn(async move { calls.idle().await })
        };
        drop(first);
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(second);
        waiter.await.expect("returns");
    }
}
