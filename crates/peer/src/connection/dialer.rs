//! Opens every connection between peers.
//!
//! A caller learns soon that a peer is away, and yet a late attempt still counts: it goes on in the
//! background, and the next call gets its connection. So a peer is reached even if connecting takes
//! far longer than its round trips let expect, as it does behind a slow name server or a proxy.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt as _;
use mainstay_replica::versions::PeerVersionTable;
use mainstay_world::{self as world, Instant, Net, with_causes};
use tokio::sync::{oneshot, watch};
use tracing::warn;

use crate::{
    connection::{
        authentication,
        frame::{FrameError, FrameReader, FrameWriter, split},
        handshake::{ConnectionKind, HandshakeError, HandshakeRefusal, LocalIdentity, connect},
        traffic::PeerTrafficCounters,
    },
    timeouts::{
        RESPONSE_MAX,
        link_times::{LinkTimes, OwnTimes},
    },
};

/// Of the attempts that miss their deadline, one in this time goes on.
const LATE_ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);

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
    /// Whether the peer's port has refused the last attempt to connect.
    pub is_refused: Arc<AtomicBool>,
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
            is_refused: Arc::default(),
        }
    }

    /// One attempt to connect and perform the handshake.
    async fn dial(&self) -> Result<Connection, Arc<str>> {
        let dialled = world::timeout(RESPONSE_MAX, async {
            let stream = self.net.connect(&self.address).await;
            let error_kind = stream.as_ref().err().map(io::Error::kind);
            let is_refused = error_kind == Some(io::ErrorKind::ConnectionRefused);
            self.is_refused.store(is_refused, Ordering::Relaxed);
            let (mut reader, mut writer) = split(stream.map_err(FrameError::from)?);
            let hello = self.local_identity.hello(self.kind);
            let theirs = connect(&mut reader, &mut writer, &hello).await?;
            if authentication::is_due(hello.cluster_id, theirs.0.cluster_id) {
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

/// A connection, and how long it took to open.
pub struct Opened {
    /// The connection.
    pub connection: Connection,
    /// The time from the start of the attempt to the end of the handshake.
    pub took: Duration,
}

/// An attempt in a task of its own, which ends when this is dropped.
struct Attempt {
    began: Instant,
    outcome: oneshot::Receiver<Result<Opened, Arc<str>>>,
}

impl Attempt {
    fn start(dialer: Dialer) -> Self {
        let (began, (mut sender, outcome)) = (Instant::now(), oneshot::channel());
        #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
        world::spawn(async move {
            let dialled = tokio::select! {
                biased;
                () = sender.closed() => return,
                dialled = dialer.dial() => dialled,
            };
            let opened = dialled.map(|connection| Opened { connection, took: began.elapsed() });
            let _unwanted = sender.send(opened);
        });
        Self { began, outcome }
    }
}

/// Opens the connections of one [`Dialer`], one at a time.
pub struct Connector {
    dialer: Dialer,
    deadline_min: Duration,
    /// Attempts that nobody waits for any more, oldest first. They go on beside later ones, which
    /// find a peer that has come back. One would not do: it may have begun while the link was cut.
    late: VecDeque<Attempt>,
}

impl Connector {
    /// For a caller that tries again.
    pub const fn new(dialer: Dialer) -> Self {
        Self::patient(dialer, Duration::ZERO)
    }

    /// For a caller that tries only once, and so waits at least for `deadline_min`.
    pub const fn patient(dialer: Dialer, deadline_min: Duration) -> Self {
        Self { dialer, deadline_min, late: VecDeque::new() }
    }

    /// Starts an attempt for a connection that will be needed soon, unless there is one.
    pub fn start_early(&mut self) {
        self.forget_old_attempts();
        if self.late.is_empty() {
            self.late.push_back(Attempt::start(self.dialer.clone()));
        }
    }

    /// The connection of a new attempt or of an earlier one, whichever is open first.
    ///
    /// # Errors
    /// Why the new attempt has failed, or that it has missed its deadline.
    pub async fn connect(&mut self) -> Result<Opened, Arc<str>> {
        self.forget_old_attempts();
        let opened = match poll_fn(|context| self.poll_late(context)).now_or_never() {
            Some(opened) => opened,
            None => self.attempt().await?,
        };
        self.late.clear();
        Ok(opened)
    }

    async fn attempt(&mut self) -> Result<Opened, Arc<str>> {
        let mut attempt = Attempt::start(self.dialer.clone());
        let deadline = attempt.began + self.dialer.times.timeouts().dial().max(self.deadline_min);
        tokio::select! {
            biased;
            Ok(outcome) = &mut attempt.outcome => outcome,
            opened = poll_fn(|context| self.poll_late(context)) => Ok(opened),
            () = world::sleep_until(deadline) => {
                let next_at = self.late.back().map(|newest| newest.began + LATE_ATTEMPT_INTERVAL);
                if next_at.is_none_or(|next_at| attempt.began >= next_at) {
                    self.late.push_back(attempt);
                }
                Err(self.dialer.too_late())
            }
        }
    }

    /// Ready when a late attempt has succeeded. Those that have failed are dropped.
    fn poll_late(&mut self, context: &mut Context<'_>) -> Poll<Opened> {
        let mut newest = Poll::Pending;
        self.late.retain_mut(|attempt| {
            let Poll::Ready(outcome) = attempt.outcome.poll_unpin(context) else { return true };
            if let Ok(Ok(opened)) = outcome {
                newest = Poll::Ready(opened);
            }
            false
        });
        newest
    }

    /// A connection that has waited for long may have been closed by the peer.
    fn forget_old_attempts(&mut self) {
        self.late.retain(|attempt| attempt.began.elapsed() < RESPONSE_MAX);
    }
}
