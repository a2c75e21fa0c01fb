//! The client side of a control or forward connection.
//!
//! A channel connects when it is first used and again after the connection was lost; calls wait
//! meanwhile. Many calls share the connection and are identified by number. An error states what it
//! proves: only after [`RpcFailure::NotSent`] may a caller assume that the peer has seen nothing.
//!
//! A late response counts, so a call needs no deadline that fits the network: it fails when the
//! connection does. If calls are open and nothing arrives, the peer is pinged; after the same time
//! again the connection is dropped. The connection to a host that was cut off stays open, and TCP
//! takes minutes to notice. A large call has no deadline either: the peer reports that it is arriving.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Buf;
use mainstay_world::{self as world, Instant, with_causes};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use crate::{
    connection::{
        dialer::{Connector, Dialer, Opened},
        frame::{FRAME_BYTES_MAX, Frame, FrameError, FrameReader, FrameWriter},
        handshake::ConnectionKind,
    },
    link::failure_record::FailureRecord,
    message::{PROGRESS, PeerRequest, PeerResponse, REQUEST, RESPONSE},
    timeouts::{RESPONSE_MAX, ROUND_TRIP_MAX},
};

/// The number of calls that may wait to be written.
const CALLS_WAITING_MAX: usize = 4096;

/// While this many bytes are not written yet, further calls stay in the queue.
const WRITE_BYTES_MAX: usize = 1024 * 1024;

/// The time limit for connecting to a node that is asked only once, so that nothing is measured.
const FIRST_CONTACT_MAX: Duration = Duration::from_secs(5);

/// The largest response in bytes.
const RESPONSE_BYTES_MAX: usize = FRAME_BYTES_MAX;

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

impl RpcFailure {
    /// Whether the peer may have acted on the call, so that its outcome is unknown.
    #[must_use]
    pub const fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Lost | Self::Timeout => true,
            Self::NotSent(_) | Self::Refused(_) | Self::Removed => false,
        }
    }
}

/// A handle to the task that owns the connection.
#[derive(Clone)]
pub struct RpcChannel {
    calls: mpsc::Sender<QueuedRpc>,
    failures: Arc<AtomicU64>,
    connection_failures: FailureRecord,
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
        let connection_failures = FailureRecord::default();
        let task = RpcChannelTask {
            connector: Connector::patient(route.clone(), dial_min),
            route,
            failures: connection_failures.clone(),
            waiting,
            pending: BTreeMap::new(),
            next_number: 0,
            silence: RpcIdleTimer::begin(0),
            dial_took: Duration::ZERO,
        };
        world::spawn_critical_job("peer-channel", task.run());
        Self { calls, failures: Arc::default(), connection_failures }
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

    /// Sends a call in the background, and ignores its outcome.
    pub fn notify(&self, call: PeerRequest) {
        let channel = self.clone();
        #[expect(clippy::disallowed_methods, reason = "a task for one call")]
        world::spawn(async move { drop(channel.call(&call).await) });
    }

    /// The number of failed calls since the start.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Whether calls fail because there is no working connection.
    pub const fn connection_failures(&self) -> &FailureRecord {
        &self.connection_failures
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

/// Owns the connection.
struct RpcChannelTask {
    route: Dialer,
    connector: Connector,
    failures: FailureRecord,
    waiting: mpsc::Receiver<QueuedRpc>,
    /// The open calls by number.
    pending: BTreeMap<u64, PendingRpc>,
    next_number: u64,
    silence: RpcIdleTimer,
    /// How long connecting took; it stands for the round trip until the connection has measured one.
    dial_took: Duration,
}

struct PendingRpc {
    response: ResponseSender,
    written_at: Instant,
}

/// Since when nothing arrived although calls are open.
struct RpcIdleTimer {
    since: Instant,
    /// Bytes that had arrived by then.
    received: u64,
    stage: SilenceStage,
}

#[derive(Clone, Copy)]
enum SilenceStage {
    Waiting,
    /// The peer was pinged when so many bytes had arrived from it on all connections.
    Pinged {
        from_peer: u64,
    },
    /// The response is late for a reason that may be harmless, so it gets more time, once.
    Extended {
        by: Duration,
    },
}

impl RpcIdleTimer {
    fn begin(received: u64) -> Self {
        Self { since: Instant::now(), received, stage: SilenceStage::Waiting }
    }

    fn enter(&mut self, stage: SilenceStage) {
        (self.since, self.stage) = (Instant::now(), stage);
    }

    fn end(&self, silence_max: Duration) -> Instant {
        match self.stage {
            SilenceStage::Waiting | SilenceStage::Pinged { .. } => self.since + silence_max,
            SilenceStage::Extended { by } => self.since + by,
        }
    }
}

impl RpcChannelTask {
    async fn run(mut self) {
        while let Some(first) = self.waiting.recv().await {
            match self.connector.connect().await {
                Ok(Opened { connection: (reader, writer), took }) => {
                    self.dial_took = took;
                    let ended = with_causes(&self.serve(first, reader, writer).await);
                    debug!(peer = %self.route.address, reason = %ended, "a peer connection for {:?} ended", self.route.kind);
                    if !self.pending.is_empty() {
                        self.failures.failed(ended.into());
                    }
                    self.fail_pending();
                }
                Err(why) => {
                    self.fail_waiting(first, &why);
                    self.failures.failed(why);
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
        self.push_waiting(first, &mut writer);
        let mut silence_max = self.silence_max();
        loop {
            let (silence_end, unwritten) = (self.silence.end(silence_max), writer.waiting());
            let step = tokio::select! {
                biased;
                flushed = writer.flush(), if unwritten > 0 => flushed,
                frame = reader.next() => frame.and_then(|frame| self.resolve(frame)),
                waiting = self.waiting.recv(), if unwritten < WRITE_BYTES_MAX => {
                    let Some(waiting) = waiting else { return FrameError::Closed };
                    if self.pending.is_empty() {
                        silence_max = self.silence_max();
                        self.silence = RpcIdleTimer::begin(reader.received());
                    }
                    self.push_waiting(waiting, &mut writer);
                    Ok(())
                }
                () = world::sleep_until(silence_end), if unwritten > 0 || !self.pending.is_empty() => {
                    silence_max = self.silence_max();
                    self.check_silence(&reader, &mut writer, silence_max)
                }
            };
            if let Err(error) = step {
                return error;
            }
        }
    }

    /// Pings a peer from which nothing has arrived, and fails if that has not helped.
    fn check_silence(
        &mut self,
        reader: &FrameReader,
        writer: &mut FrameWriter,
        silence_max: Duration,
    ) -> Result<(), FrameError> {
        if reader.received() != self.silence.received {
            self.silence = RpcIdleTimer::begin(reader.received());
            self.pending.retain(|_number, call| !call.response.is_closed());
            return Ok(());
        }
        let extension = match self.silence.stage {
            SilenceStage::Waiting => {
                self.silence.enter(SilenceStage::Pinged { from_peer: reader.received_from_peer() });
                return self.push_ping(writer);
            }
            // A peer that is still heard on another connection may just have moved further away.
            SilenceStage::Pinged { from_peer } if from_peer != reader.received_from_peer() => {
                ROUND_TRIP_MAX.saturating_sub(silence_max)
            }
            SilenceStage::Pinged { .. } | SilenceStage::Extended { .. } => Duration::ZERO,
        };
        if extension.is_zero() {
            self.failures.fell_silent();
            return Err(FrameError::Connection(std::io::ErrorKind::TimedOut.into()));
        }
        self.silence.enter(SilenceStage::Extended { by: extension });
        Ok(())
    }

    /// Adds a ping; any response counts.
    fn push_ping(&mut self, writer: &mut FrameWriter) -> Result<(), FrameError> {
        let body = mainstay_codec::encode(&PeerRequest::Ping).map_err(std::io::Error::other)?;
        let number = self.next_number;
        self.next_number += 1;
        writer.push_numbered(REQUEST, number, &body)
    }

    /// Adds a call and all others that wait, so that they leave in one write.
    fn push_waiting(&mut self, first: QueuedRpc, writer: &mut FrameWriter) {
        self.push(first, writer);
        while writer.waiting() < WRITE_BYTES_MAX {
            let Ok(next) = self.waiting.try_recv() else { break };
            self.push(next, writer);
        }
    }

    fn push(&mut self, QueuedRpc { body, response }: QueuedRpc, writer: &mut FrameWriter) {
        if response.is_closed() {
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        match writer.push_numbered(REQUEST, number, &body) {
            Ok(()) => {
                let call = PendingRpc { response, written_at: Instant::now() };
                self.pending.insert(number, call);
            }
            Err(error) => {
                let _ = response.send(Err(RpcFailure::NotSent(error.to_string().into())));
            }
        }
    }

    fn resolve(&mut self, frame: Frame) -> Result<(), FrameError> {
        let mut body = frame.body;
        if frame.kind == PROGRESS {
            return Ok(());
        }
        if frame.kind != RESPONSE || body.len() < 8 {
            return Err(FrameError::malformed());
        }
        self.failures.responded();
        let number = body.get_u64_le();
        // The caller may have given up before the response came.
        let Some(call) = self.pending.remove(&number) else { return Ok(()) };
        let decoded: PeerResponse = mainstay_codec::decode(&body, RESPONSE_BYTES_MAX)
            .map_err(|_malformed| FrameError::malformed())?;
        match decoded {
            PeerResponse::Removed => drop(self.route.removal.send_replace(true)),
            PeerResponse::Heartbeat(_) => {
                self.route.times.record_round_trip(call.written_at.elapsed());
            }
            _ => {}
        }
        if self.route.times.round_trip().is_some() {
            self.dial_took = Duration::ZERO;
        }
        let _ = call.response.send(Ok(decoded));
        Ok(())
    }

    fn fail_pending(&mut self) {
        for call in std::mem::take(&mut self.pending).into_values() {
            let _ = call.response.send(Err(RpcFailure::Lost));
        }
    }

    fn fail_waiting(&mut self, first: QueuedRpc, why: &Arc<str>) {
        let _ = first.response.send(Err(RpcFailure::NotSent(Arc::clone(why))));
        while let Ok(next) = self.waiting.try_recv() {
            let _ = next.response.send(Err(RpcFailure::NotSent(Arc::clone(why))));
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::{Listener, Net, NetFuture, Stream};

    use super::*;
    use crate::{
        connection::{
            authentication,
            frame::split,
            handshake::{self, HandshakeError},
        },
        message::tests::local_identity,
    };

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
        assert!(took <= cut + Duration::from_secs(1) + dial, "{took:?}");
    }
}
