//! Accepts connections, passes their requests to the dispatcher, and shuts down gracefully.
//!
//! The first bytes of a connection tell HTTP/1.1 and HTTP/2 apart. A connection and its requests
//! share a task, whose panic closes only that connection.

mod authority;
mod coalescing_stream;
pub(crate) mod connection;
mod http1;
mod http2;
pub(crate) mod listener_kind;
mod metered_stream;
pub(crate) mod probe_listener;
mod reject;
mod rejected_connection;
mod responder;
pub(crate) mod starting;

use std::{error::Error, sync::Arc, time::Duration};

use mainstay_consensus::Replica;
use mainstay_tls::certified_client;
use mainstay_world::{Instant, Listener, PollWhenWoken, Stream};
use tokio::sync::{Notify, watch};
use tracing::{debug, warn};

use self::{
    connection::{Connections, OpenConnection},
    metered_stream::{HttpVersion, MeteredStream},
    reject::ConnectionRejector,
    responder::{ClientConnection, Responder},
};
use crate::{dispatch::Dispatcher, state::AppState};

/// The pause after an error in accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The interval between log messages about such errors.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The limits for clients that are refused because there are too many: their number, and the time
/// to send a request and receive the response.
const REJECTED_MAX: usize = 32;
const REJECTED_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which idle persistent connections stay open when the node stops. A request that is
/// already on its way gets an error then, instead of a closed connection.
const IDLE_GRACE: Duration = Duration::from_millis(300);

/// A running server.
pub struct Server {
    state: Arc<AppState>,
    connections: Arc<Connections>,
    stage: watch::Sender<ShutdownStage>,
}

/// The stages of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ShutdownStage {
    /// Requests are accepted.
    Serving,
    /// New requests are refused, running ones complete, and clients are told to disconnect.
    Draining,
    /// No connections are accepted, and idle ones are closed.
    Closing,
}

impl Server {
    /// Passes the requests of clients to `dispatcher` until it is stopped.
    pub fn start(
        listener: Box<dyn Listener>,
        dispatcher: Arc<Dispatcher>,
        connections: Arc<Connections>,
        replica: Replica,
    ) -> Self {
        let state = Arc::clone(&dispatcher.state);
        let (stage, stages) = watch::channel(ShutdownStage::Serving);
        let accepting = run(dispatcher, Arc::clone(&connections), listener, stages, replica);
        mainstay_world::spawn_critical("client-listener", accepting);
        Self { state, connections, stage }
    }

    /// Refuses new requests, completes running ones and closes all connections, in at most
    /// `within`. Returns the number of requests that did not complete.
    pub async fn stop(&self, within: Duration) -> usize {
        let Self { state, connections, .. } = self;
        state.refuse_work();
        self.stage.send_replace(ShutdownStage::Draining);
        let stopped = async {
            let _all_closed = mainstay_world::timeout(IDLE_GRACE, connections.closed()).await;
            state.finished().await;
            self.stage.send_replace(ShutdownStage::Closing);
            connections.closed().await;
        };
        let _in_time = mainstay_world::timeout(within, stopped).await;
        self.stage.send_replace(ShutdownStage::Closing);
        state.running()
    }
}

async fn run(
    dispatcher: Arc<Dispatcher>,
    connections: Arc<Connections>,
    listener: Box<dyn Listener>,
    stages: watch::Receiver<ShutdownStage>,
    replica: Replica,
) {
    tokio::select! {
        biased;
        () = reached(stages.clone(), ShutdownStage::Closing) => {}
        () = connections.close_idle() => {}
        () = dispatcher.state.site_drain.follow(&replica) => {}
        () = accept(&dispatcher, &connections, listener, stages) => {}
    }
}

async fn accept(
    dispatcher: &Arc<Dispatcher>,
    connections: &Arc<Connections>,
    mut listener: Box<dyn Listener>,
    stages: watch::Receiver<ShutdownStage>,
) {
    let rejector =
        ConnectionRejector::new(connections.limit_problem(), REJECTED_MAX, REJECTED_TIMEOUT);
    let mut logged_at: Option<Instant> = None;
    loop {
        match listener.accept().await {
            Ok((stream, client)) => match connections
                .open_or_make_room(|max| dispatcher.state.service.open_connection(client, max))
                .await
            {
                Some(open) => {
                    let responder = Responder::Dispatcher(Arc::clone(dispatcher));
                    let serving = serve(responder, stream, open, stages.clone());
                    #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
                    mainstay_world::spawn(serving);
                }
                None => rejector.reject(stream, client).await,
            },
            Err(error) => {
                // Accept errors come in bursts, so their log messages are rate-limited.
                if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL) {
                    warn!(%error, "a connection could not be accepted; more may follow");
                    logged_at = Some(Instant::now());
                }
                mainstay_world::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one connection until it ends or is closed as unused.
async fn serve(
    responder: Responder,
    stream: Stream,
    open: OpenConnection,
    stages: watch::Receiver<ShutdownStage>,
) {
    let traffic = match &responder {
        Responder::Dispatcher(dispatcher) => Arc::clone(&dispatcher.state.requests.traffic),
        Responder::Rejection(_) => Arc::default(),
    };
    let (stream, listener) = listener_kind::unmark(stream);
    let certified = certified_client(&stream);
    let client = ClientConnection { responder, certified, listener, open, refused: Notify::new() };
    let stream = MeteredStream::new(stream, Arc::clone(&client.open.state), traffic);
    tokio::select! {
        biased;
        served = serve_protocol(stream, &client, stages) => {
            if let Err(error) = served {
                debug!(error, "a connection broke off");
            }
        }
        () = PollWhenWoken::new(client.open.state.ended()) => {}
    }
}

/// Serves a connection in the version of HTTP that its client begins with.
async fn serve_protocol(
    mut stream: MeteredStream,
    client: &ClientConnection,
    stages: watch::Receiver<ShutdownStage>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let protocol = tokio::select! {
        biased;
        protocol = stream.detect_protocol() => protocol?,
        () = reached(stages.clone(), ShutdownStage::Closing) => return Ok(()),
    };
    if let (HttpVersion::Http2, Responder::Rejection(rejection)) = (protocol, &client.responder)
        && !rejection.delay_handshake(&mut stream).await?
    {
        return Ok(());
    }
    // HTTP/2 can announce the shutdown at any time. With HTTP/1.1 the next response does, and
    // connections without one are closed in the next stage.
    match protocol {
        HttpVersion::Http1 => {
            http1::serve(stream, client, reached(stages, ShutdownStage::Closing)).await?
        }
        HttpVersion::Http2 => {
            http2::serve(stream, client, reached(stages, ShutdownStage::Draining)).await?
        }
    }
    Ok(())
}

/// Returns at `stage` of a shutdown, or when the server is dropped.
async fn reached(mut stages: watch::Receiver<ShutdownStage>, stage: ShutdownStage) {
    let _either = stages.wait_for(|current| *current >= stage).await;
}
