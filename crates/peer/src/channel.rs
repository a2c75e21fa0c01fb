//! The client side of a control or forward connection.
//!
//! A channel connects when it is first used and again after the connection was lost; calls wait
//! meanwhile. Many calls share the connection and are identified by number. An error states what it
//! proves: only after [`RpcFailure::NotSent`] may a caller assume that the peer has seen nothing.
//!
//! A late response counts, so a call needs no deadline that fits the network: it fails when the
//! connection does. If calls are open and nothing arrives, the peer is pinged; after the same time
//! again the connection is dropped. The connection to a host that was cut off stays open, and TCP
//! takes minutes to notice.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Buf;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use mainstay_replica::versions::PeerVersionTable;
use mainstay_world::{self as world, BoxFuture, Instant, Net, with_causes};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, warn};

use crate::{
    authentication,
    frame::{Frame, FrameError, FrameReader, FrameWriter, split},
    handshake::{ConnectionKind, HandshakeError, HandshakeRefusal, LocalIdentity, connect},
    link_times::{LinkTimes, OwnTimes},
    message::{PeerRequest, PeerResponse, REQUEST, RESPONSE},
    timeouts::RESPONSE_MAX,
    traffic::PeerTrafficCounters,
};

/// The number of calls that may wait to be written.
const CALLS_WAITING_MAX: usize = 4096;

/// The number of bytes after which waiting calls are written, even if there are more.
const WRITE_BYTES_MAX: usize = 1024 * 1024;

/// The time limit for connecting to a node that is asked only once, so that nothing is measured.
const FIRST_CONTACT_MAX: Duration = Duration::from_secs(5);

/// Of the attempts to connect that miss their deadline, one in this time goes on.
const LATE_DIAL_INTERVAL: Duration = Duration::from_secs(1);

/// The largest response in bytes.
const RESPONSE_BYTES_MAX: usize = super::frame::FRAME_BYTES_MAX;

/// Why a call has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcFailure {
    /// The peer has certainly not received the call.
    #[error("the peer cannot be reached: {0}")]
    NotSent(Arc<str>),
    /// The connection was lost after the call may have been sent.
    #[error("the connection to the peer was lost")]
    Lost,
    /// The deadline passed after the call may have been sent.
    #[error("the peer did not answer in time")]
    Timeout,
    /// The peer cannot serve the call now.
    #[error("the peer refuses: {0}")]
    Refused(String),
    /// The peer says that this node was removed from the cluster.
    #[error("the peer says that this node was removed from the cluster")]
    Removed,
}

/// How to connect to one peer for one purpose.
#[derive(Clone)]
pub struct Dialer {
    /// The network.
    pub net: Arc<dyn Net>,
    /// The peer address, `host:port`.
    pub address: String,
    /// How this node introduces itself.
    pub local_identity: Arc<LocalIdentity>,
    /// The node that must respond; `None` while ids are not known yet.
    pub expected: Option<u64>,
    /// The purpose of the connection.
    pub kind: ConnectionKind,
    /// Set when the peer says that this node was removed from the cluster.
    pub removal: watch::Sender<bool>,
    /// The announced versions of the peers, and why some cannot be connected to.
    pub peer_versions: PeerVersionTable,
    /// The bytes exchanged with each node.
    pub traffic: PeerTrafficCounters,
    /// What was measured of the peer.
    pub times: LinkTimes,
}

/// An open connection.
pub type Connection = (FrameReader, FrameWriter);

impl Dialer {
    /// For a control connection to a node that may be in no cluster, so without a cluster id.
    pub fn for_bootstrap(net: &Arc<dyn Net>, address: &str, own: &LocalIdentity) -> Self {
        Self {
            net: Arc::clone(net),
            address: address.to_owned(),
            local_identity: Arc::new(LocalIdentity { cluster_id: 0, epoch: 0, ..own.clone() }),
            expected: None,
            kind: ConnectionKind::Control,
            removal: watch::Sender::new(false),
            peer_versions: PeerVersionTable::default(),
            traffic: PeerTrafficCounters::default(),
            times: OwnTimes::new(own.floors()).new_link(),
        }
    }

    /// Connects and performs the handshake within `deadline`.
    pub async fn dial(&self, deadline: Duration) -> Result<Connection, Arc<str>> {
        let dialled = world::timeout(deadline, async {
            let stream = self.net.connect(&self.address).await.map_err(FrameError::from)?;
            let (mut reader, mut writer) = split(stream);
            let hello = self.local_identity.hello(self.kind);
            let theirs = connect(&mut reader, &mut writer, &hello).await?;
            if authentication::is_due(theirs.1.protocol, hello.cluster_id, theirs.0.cluster_id) {
                let ours = &self.local_identity;
                authentication::prove(&mut reader, &mut writer, ours, self.kind, &theirs.0).await?;
            }
            Ok::<_, HandshakeError>((reader, writer, theirs))
        });
        match dialled.await {
            Ok(Ok((_, _, (theirs, _)))) if self.expected.is_some_and(|id| id != theirs.node_id) => {
                Err(format!("{} is now node {}", self.address, theirs.node_id).into())
            }
            Ok(Ok((mut reader, mut writer, theirs))) => {
                let traffic = self.traffic.of(theirs.0.node_id);
                reader.count_in(&traffic);
                writer.count_in(&traffic);
                self.peer_versions.clear(&self.address);
                self.peer_versions.note(theirs.0.node_id, theirs.1);
                Ok((reader, writer))
            }
            Ok(Err(error)) if error.is_version_mismatch() => {
                let why: Arc<str> = with_causes(&error).into();
                if self.peer_versions.record_incompatibility(&self.address, &why) {
                    warn!(peer = %self.address, %why, "no connection to a peer can be established");
                }
                Err(why)
            }
            Ok(Err(error)) => {
                if let HandshakeError::Refused { refusal: HandshakeRefusal::Removed, .. } = &error {
                    self.removal.send_replace(true);
                }
                Err(with_causes(&error).into())
            }
            Err(_elapsed) => Err(self.too_late()),
        }
    }

    fn too_late(&self) -> Arc<str> {
        format!("{} did not answer in time", self.address).into()
    }
}

/// A handle to the task that owns the connection.
#[derive(Clone)]
pub struct RpcChannel {
    calls: mpsc::Sender<QueuedRpc>,
    failures: Arc<AtomicU64>,
}

type ResponseSender = oneshot::Sender<Result<PeerResponse, RpcFailure>>;

struct QueuedRpc {
    body: Vec<u8>,
    response: ResponseSender,
}

impl RpcChannel {
    /// Starts the task, for callers that try again. Their calls fail soon if the peer is away, and
    /// so do the first ones if it is further away than was known.
    pub fn start(route: Dialer) -> Self {
        Self::start_with(route, Duration::ZERO)
    }

    /// Starts the task, for a caller that asks once.
    pub fn for_first_contact(route: Dialer) -> Self {
        Self::start_with(route, FIRST_CONTACT_MAX)
    }

    fn start_with(route: Dialer, dial_min: Duration) -> Self {
        let (calls, waiting) = mpsc::channel(CALLS_WAITING_MAX);
        let task = RpcChannelTask {
            route,
            dial_min,
            late_dials: FuturesUnordered::new(),
            next_late_dial: Instant::now(),
            waiting,
            pending: BTreeMap::new(),
            next_number: 0,
            silence: RpcIdleTimer::begin(0),
            dial_took: Duration::ZERO,
        };
        world::spawn_critical_job("peer-channel", task.run());
        Self { calls, failures: Arc::default() }
    }

    /// Sends a call and awaits the response while the peer lives, up to [`RESPONSE_MAX`].
    pub async fn call(&self, call: &PeerRequest) -> Result<PeerResponse, RpcFailure> {
        self.call_within(call, RESPONSE_MAX).await
    }

    /// The same with another `deadline`.
    pub async fn call_within(
        &self,
        call: &PeerRequest,
        deadline: Duration,
    ) -> Result<PeerResponse, RpcFailure> {
        let outcome = self.try_call(call, deadline).await;
        if outcome.is_err() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }

    /// The number of failed calls since the start.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    async fn try_call(
        &self,
        call: &PeerRequest,
        deadline: Duration,
    ) -> Result<PeerResponse, RpcFailure> {
        let body = mainstay_codec::encode(call)
            .map_err(|error| RpcFailure::NotSent(error.to_string().into()))?;
        let (response, outcome) = oneshot::channel();
        if self.calls.try_send(QueuedRpc { body, response }).is_err() {
            return Err(RpcFailure::NotSent("too many calls wait for it".into()));
        }
        match world::timeout(deadline, outcome).await {
            Ok(Ok(Ok(PeerResponse::Refused(why)))) => Err(RpcFailure::Refused(why)),
            Ok(Ok(Ok(PeerResponse::Removed))) => Err(RpcFailure::Removed),
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_task_ended)) => Err(RpcFailure::Lost),
            Err(_elapsed) => Err(RpcFailure::Timeout),
        }
    }
}

/// An attempt to connect, and how long it took.
type Dial = BoxFuture<'static, Result<(Connection, Duration), Arc<str>>>;

/// Owns the connection.
struct RpcChannelTask {
    route: Dialer,
    dial_min: Duration,
    /// Attempts that have missed their deadline. They go on beside later ones, which find a peer
    /// that has come back, to find a peer that is far away. One would not do: it may have begun while
    /// the link was cut.
    late_dials: FuturesUnordered<Dial>,
    next_late_dial: Instant,
    waiting: mpsc::Receiver<QueuedRpc>,
    /// The open calls by number, and when each was written.
    pending: BTreeMap<u64, (ResponseSender, Instant)>,
    next_number: u64,
    silence: RpcIdleTimer,
    /// How long connecting took; it stands for the round trip until the connection has measured one.
    dial_took: Duration,
}

/// Since when nothing arrived although calls are open.
struct RpcIdleTimer {
    since: Instant,
    /// Bytes that had arrived by then.
    received: u64,
    /// Whether the peer was pinged since.
    pinged: bool,
}

impl RpcIdleTimer {
    fn begin(received: u64) -> Self {
        Self { since: Instant::now(), received, pinged: false }
    }

    fn is_over(&self, received: u64) -> bool {
        received != self.received
    }
}

impl RpcChannelTask {
    async fn run(mut self) {
        while let Some(first) = self.waiting.recv().await {
            match self.connect().await {
                Ok(((reader, writer), took)) => {
                    self.late_dials.clear();
                    (self.next_late_dial, self.dial_took) = (Instant::now(), took);
                    let ended = self.serve(first, reader, writer).await;
                    debug!(peer = %self.route.address, reason = %with_causes(&ended), "a peer connection for {:?} ended", self.route.kind);
                    self.fail_pending();
                }
                Err(why) => self.fail_waiting(first, &why),
            }
        }
    }

    async fn connect(&mut self) -> Result<(Connection, Duration), Arc<str>> {
        let route = self.route.clone();
        let began = Instant::now();
        let deadline = began + route.times.timeouts().dial().max(self.dial_min);
        let mut dial: Dial =
            Box::pin(async move { Ok((route.dial(RESPONSE_MAX).await?, began.elapsed())) });
        loop {
            tokio::select! {
                biased;
                dialled = &mut dial => return dialled,
                Some(dialled) = self.late_dials.next() => {
                    if dialled.is_ok() {
                        return dialled;
                    }
                }
                () = world::sleep_until(deadline) => {
                    if began >= self.next_late_dial {
                        self.next_late_dial = began + LATE_DIAL_INTERVAL;
                        self.late_dials.push(dial);
                    }
                    return Err(self.route.too_late());
                }
            }
        }
    }

    /// How long the connection may be silent before a ping, and again after it. Dropping a forward
    /// connection loses the outcomes of writes, so that gets longer.
    fn silence_max(&self) -> Duration {
        let usual = self.route.times.timeouts().silence() + self.dial_took;
        if self.route.kind == ConnectionKind::Forward { 2 * usual } else { usual }
    }

    /// Serves one connection until it is lost; returns why.
    async fn serve(
        &mut self,
        first: QueuedRpc,
        mut reader: FrameReader,
        mut writer: FrameWriter,
    ) -> FrameError {
        self.silence = RpcIdleTimer::begin(reader.received());
        if let Err(error) = self.write(first, &mut writer).await {
            return error;
        }
        let mut silence_max = self.silence_max();
        loop {
            let silence_end = self.silence.since + silence_max;
            tokio::select! {
                biased;
                frame = reader.next() => {
                    let resolved = frame.and_then(|frame| self.resolve(frame));
                    if let Err(error) = resolved {
                        return error;
                    }
                }
                waiting = self.waiting.recv() => {
                    let Some(waiting) = waiting else { return FrameError::Closed };
                    if self.pending.is_empty() {
                        silence_max = self.silence_max();
                        self.silence = RpcIdleTimer::begin(reader.received());
                    }
                    if let Err(error) = self.write(waiting, &mut writer).await {
                        return error;
                    }
                }
                () = world::sleep_until(silence_end), if !self.pending.is_empty() => {
                    silence_max = self.silence_max();
                    if self.silence.is_over(reader.received()) {
                        self.silence = RpcIdleTimer::begin(reader.received());
                        self.pending.retain(|_number, (response, _at)| !response.is_closed());
                    } else if self.silence.pinged {
                        return FrameError::Connection(std::io::ErrorKind::TimedOut.into());
                    } else if let Err(error) = self.ping(&mut writer).await {
                        return error;
                    }
                }
            }
        }
    }

    /// Sends a ping; any response counts.
    async fn ping(&mut self, writer: &mut FrameWriter) -> Result<(), FrameError> {
        self.silence = RpcIdleTimer { since: Instant::now(), pinged: true, ..self.silence };
        let body = mainstay_codec::encode(&PeerRequest::Ping).map_err(std::io::Error::other)?;
        let number = self.next_number;
        self.next_number += 1;
        writer.push_numbered(REQUEST, number, &body)?;
        self.flush(writer).await
    }

    /// Writes a call and all others that wait.
    async fn write(
        &mut self,
        first: QueuedRpc,
        writer: &mut FrameWriter,
    ) -> Result<(), FrameError> {
        self.push(first, writer);
        while writer.waiting() < WRITE_BYTES_MAX {
            let Ok(next) = self.waiting.try_recv() else { break };
            self.push(next, writer);
        }
        self.flush(writer).await
    }

    fn push(&mut self, waiting: QueuedRpc, writer: &mut FrameWriter) {
        if waiting.response.is_closed() {
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        match writer.push_numbered(REQUEST, number, &waiting.body) {
            Ok(()) => {
                self.pending.insert(number, (waiting.response, Instant::now()));
            }
            Err(error) => {
                let _ = waiting.response.send(Err(RpcFailure::NotSent(error.to_string().into())));
            }
        }
    }

    fn resolve(&mut self, frame: Frame) -> Result<(), FrameError> {
        let mut body = frame.body;
        if frame.kind != RESPONSE || body.len() < 8 {
            return Err(FrameError::malformed());
        }
        let number = body.get_u64_le();
        // The caller may have given up before the response came.
        let Some((response, written_at)) = self.pending.remove(&number) else { return Ok(()) };
        let decoded: PeerResponse = mainstay_codec::decode(&body, RESPONSE_BYTES_MAX)
            .map_err(|_malformed| FrameError::malformed())?;
        match decoded {
            PeerResponse::Removed => drop(self.route.removal.send_replace(true)),
            PeerResponse::Heartbeat(_) => self.route.times.record_round_trip(written_at.elapsed()),
            _ => {}
        }
        if self.route.times.round_trip().is_some() {
            self.dial_took = Duration::ZERO;
        }
        let _ = response.send(Ok(decoded));
        Ok(())
    }

    fn fail_pending(&mut self) {
        for (_number, (response, _at)) in std::mem::take(&mut self.pending) {
            let _ = response.send(Err(RpcFailure::Lost));
        }
    }

    fn fail_waiting(&mut self, first: QueuedRpc, why: &Arc<str>) {
        let _ = first.response.send(Err(RpcFailure::NotSent(Arc::clone(why))));
        while let Ok(next) = self.waiting.try_recv() {
            let _ = next.response.send(Err(RpcFailure::NotSent(Arc::clone(why))));
        }
    }

    /// Writes what was added, unless that takes too long.
    async fn flush(&mut self, writer: &mut FrameWriter) -> Result<(), FrameError> {
        let timed_out = |_elapsed| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into());
        let deadline = self.route.times.timeouts().write();
        world::timeout(deadline, writer.flush()).await.unwrap_or_else(timed_out)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::{Listener, NetFuture, Stream};

    use super::*;
    use crate::{handshake, message::tests::local_identity};

    /// Peers that are connected after `dial`, greet, and then respond to pings or nothing at all.
    #[derive(Default)]
    struct Greeters {
        dial: Duration,
        serves_pings: bool,
        /// Attempts to connect that begin before this time hang.
        cut_until: Option<Instant>,
    }

    impl Net for Greeters {
        fn connect<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Stream> {
            let (near, far) = tokio::io::duplex(64 * 1024);
            world::spawn(serve(Box::new(far), self.serves_pings));
            Box::pin(async {
                if self.cut_until.is_some_and(|until| Instant::now() < until) {
                    std::future::pending::<()>().await;
                }
                world::sleep(self.dial).await;
                Ok(Box::new(near) as Stream)
            })
        }

        fn bind<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
            unreachable!("nobody listens in these tests")
        }
    }

    async fn serve(stream: Stream, serves_pings: bool) -> Result<(), HandshakeError> {
        let (mut reader, mut writer) = split(stream);
        let ours = local_identity(1, 2);
        let theirs = handshake::listen(&mut reader, ours.versions).await?;
        let verdict = handshake::negotiate(&ours, &theirs);
        handshake::respond(&mut writer, ours.hello(theirs.kind), verdict).await?;
        authentication::challenge_caller(&mut reader, &mut writer, &ours, &theirs).await?;
        loop {
            let mut body = reader.next().await?.body;
            let number = body.get_u64_le();
            let call: PeerRequest = mainstay_codec::decode(&body, body.len()).expect("a call");
            if serves_pings && matches!(call, PeerRequest::Ping) {
                let response = PeerResponse::Refused("busy".to_owned());
                let response = mainstay_codec::encode(&response).expect("encodes");
                writer.push_numbered(RESPONSE, number, &response)?;
                writer.flush().await?;
            }
        }
    }

    fn channel_to(peers: Greeters) -> RpcChannel {
        let (net, own): (Arc<dyn Net>, _) = (Arc::new(peers), local_identity(1, 1));
        RpcChannel::start(Dialer {
            local_identity: Arc::new(own.clone()),
            kind: ConnectionKind::Forward,
            ..Dialer::for_bootstrap(&net, "peer:1", &own)
        })
    }

    /// The error of a call that gets no response, and the time until it fails.
    async fn call_without_response(serves_pings: bool) -> (RpcFailure, Duration) {
        let channel = channel_to(Greeters { serves_pings, ..Greeters::default() });
        let began = Instant::now();
        let response = channel.call(&PeerRequest::ReadIndex).await;
        (response.expect_err("nobody answers"), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_to_a_host_that_does_not_respond_is_closed_soon() {
        assert_eq!(call_without_response(false).await, (RpcFailure::Lost, Duration::from_secs(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_does_not_close_the_connection_to_a_living_peer() {
        assert_eq!(call_without_response(true).await, (RpcFailure::Timeout, RESPONSE_MAX));
    }

    /// The number of calls that fail before one is sent, and the time until then.
    async fn call_until_connected(peers: Greeters) -> (u32, Duration) {
        let (channel, began, mut failed) = (channel_to(peers), Instant::now(), 0);
        while matches!(channel.call(&PeerRequest::Ping).await, Err(RpcFailure::NotSent(_))) {
            failed += 1;
            assert!(began.elapsed() < 2 * RESPONSE_MAX);
        }
        (failed, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn calls_to_a_distant_peer_fail_soon_until_the_first_attempt_has_connected() {
        let dial = Duration::from_millis(1_900);
        let peers = Greeters { dial, serves_pings: true, cut_until: None };
        assert_eq!(call_until_connected(peers).await, (7, dial));
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_that_hang_do_not_keep_a_later_one_from_reaching_a_distant_peer() {
        let (cut, dial) = (Duration::from_millis(2_100), Duration::from_millis(1_900));
        let peers = Greeters { dial, serves_pings: true, cut_until: Some(Instant::now() + cut) };
        let (_failed, took) = call_until_connected(peers).await;
        assert!(took <= cut + LATE_DIAL_INTERVAL + dial, "{took:?}");
    }
}
