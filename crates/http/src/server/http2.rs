//! Serves a connection of HTTP/2 with h2 and without hyper. The reasons are in
//! `docs/internals/decisions.md#requests-run-in-their-connections-task`.
//!
//! h2 closes a connection, with all of its watches, when one of its limits is exceeded. They are
//! set so that a client that follows the protocol and the announced settings does not reach them.
//!
//! hyper has no setting for two of them, `data_frame_budget` and `max_concurrent_reset_streams`. With
//! their defaults, h2 closes the connection of a client that renews 2,500 leases at the same time.
//!
//! These optimisations were measured, and saved too little CPU time for their risks: huge pages (2 %),
//! peeking at requests to delay their TCP acknowledgement (5 %), and polling the sockets only once a
//! millisecond (8 %, with a delay on every hop).

mod connection_task;
mod paced_stream;
mod response;

use std::{
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::Fuse};
use h2::{Ping, PingPong, RecvStream, server::Builder};
use http::{Request, Response, StatusCode};
use mainstay_world::{self as world, Instant, PollWhenWoken};
use tokio::io::{Join, join};

use self::{
    connection_task::{ConnectionTask, RunningRequests},
    paced_stream::{PacedStream, READ_BUDGET_BYTES, ReadBudget},
};
use super::{
    authority::{self, AuthorityStream},
    connection::OpenConnection,
    responder::{ClientConnection, HEAD_BYTES_MAX},
};
use crate::{
    request_body::RequestBody,
    server::{coalescing_stream::CoalescingStream, metered_stream::MeteredStream},
};

/// The most concurrent requests on one connection.
const STREAMS_MAX: u32 = 1_000;

/// The flow-control window for requests, of the connection and of each stream.
const WINDOW_BYTES: u32 = 1024 * 1024;

/// The most requests that are cancelled before they are accepted. Each poll accepts all that were
/// read, and a request with its cancellation has two frames: at least 22 bytes. h2 may still hold
/// unparsed bytes of the poll before.
const CANCELLED_UNACCEPTED_MAX: usize = 2 * READ_BUDGET_BYTES / 22;

/// The limit on h2's memory for unread DATA frames, of which it counts each as 256 bytes. It
/// suffices for a whole window of the smallest requests of a stream, which have 7 bytes.
const SMALL_FRAMES_BYTES_MAX: usize = WINDOW_BYTES as usize / 7 * 256;

/// The most streams that h2 resets for an error during the life of a connection. It bounds the
/// resets that are queued for a client that reads nothing. A message that arrives long after its
/// call was refused also counts.
const STREAM_ERRORS_MAX: usize = 65_536;

/// The largest head that h2 decodes, which is announced to the client. Above [`HEAD_BYTES_MAX`]
/// only the request is refused; h2 closes the connection a little above this size.
const DECODED_HEAD_BYTES_MAX: u32 = 1024 * 1024;

const _: () = assert!(authority::BLOCK_BYTES_MAX >= HEAD_BYTES_MAX as usize);

/// With this much of a response unsent, its body is not read further.
const UNSENT_BYTES_MAX: usize = 400 * 1024;

/// The idle time after which a client is pinged, and the time in which it has to respond.
const PING_AFTER: Duration = Duration::from_secs(300);
const PING_MAX: Duration = Duration::from_secs(20);

/// A connection is drained at this age at the earliest. gRPC clients reconnect without a pause, and
/// may well reach the same site again.
const DRAIN_AGE_MIN: Duration = Duration::from_secs(1);

/// The time for the running requests of a drained connection. Then it is closed, which makes clients
/// resume their watches on another one.
const DRAIN_MAX: Duration = Duration::from_secs(5);

type ClientStream = CoalescingStream<MeteredStream>;

type Connection<'a> = h2::server::Connection<
    Join<PacedStream<'a, AuthorityStream<ClientStream>>, ClientStream>,
    Bytes,
>;

/// Serves the requests of `client` until the connection ends or the client has vanished. After
/// `shutdown`, or when it belongs at another site, the client is told to send no new ones.
pub(super) async fn serve(
    stream: MeteredStream,
    client: &ClientConnection,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), h2::Error> {
    let stream = CoalescingStream::new(stream);
    let budget = ReadBudget::default();
    // This never waits: the preface has arrived, and the settings go into the stream's buffer.
    let mut connection: Connection<'_> = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(CANCELLED_UNACCEPTED_MAX)
        // Messages that were in transit when their call was refused are then ignored.
        .max_concurrent_reset_streams(STREAMS_MAX as usize)
        .max_local_error_reset_streams(Some(STREAM_ERRORS_MAX))
        .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
        .max_header_list_size(DECODED_HEAD_BYTES_MAX)
        .initial_connection_window_size(WINDOW_BYTES)
        .initial_window_size(WINDOW_BYTES)
        .max_send_buffer_size(UNSENT_BYTES_MAX)
        .handshake(join(
            PacedStream::new(AuthorityStream::new(stream.clone()), &budget),
            stream.clone(),
        ))
        .await?;
    let pings = connection.ping_pong().expect("they are taken only here");
    let mut ping_timeout = PollWhenWoken::new(ping_timeout(pings, &client.open));
    let mut shutdown = PollWhenWoken::new(shutdown).fuse();
    let (opened, drain_requested) = (Instant::now(), client.drain_requested());
    let draining = PollWhenWoken::new(async move {
        drain_requested.await;
        world::sleep_until(opened + DRAIN_AGE_MIN).await;
    });
    let mut draining = draining.fuse();
    let mut drained = Fuse::terminated();
    let mut task = ConnectionTask::new(stream);
    loop {
        let serving = task.run(|requests, context| {
            budget.reset();
            accept(&mut connection, client, requests, context)
        });
        tokio::select! {
            biased;
            served = serving => return served,
            () = &mut ping_timeout => return Ok(()),
            () = &mut drained => return Ok(()),
            () = &mut shutdown => {}
            () = &mut draining => drained = Box::pin(world::sleep(DRAIN_MAX)).fuse(),
        }
        connection.graceful_shutdown();
    }
}

/// Reads and writes frames, and starts the requests that have arrived.
fn accept<'a>(
    connection: &mut Connection<'_>,
    client: &'a ClientConnection,
    requests: &mut RunningRequests<'a>,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while let Some((request, mut stream)) = ready!(connection.poll_accept(context)).transpose()? {
        // A request that is already cancelled causes no work.
        if stream.poll_reset(context).is_ready() {
            continue;
        }
        if head_bytes(&request) > HEAD_BYTES_MAX as usize {
            let mut response = Response::new(());
            *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            let _unless_reset = stream.send_response(response, true);
            continue;
        }
        let responding = client.respond(RequestBody::of_http2(request));
        // An error here concerns one stream, and its client has caused it or is told by h2.
        requests.start(Box::pin(
            response::send(responding, stream, &client.open.state.remote).map(drop),
        ));
    }
    Poll::Ready(Ok(()))
}

/// The size of the target and the fields of a request, each with the overhead of RFC 9113, 6.5.2.
fn head_bytes(request: &Request<RecvStream>) -> usize {
    const FIELD_BYTES: usize = 32;
    let uri = request.uri();
    let target = [
        request.method().as_str(),
        uri.authority().map_or("", |authority| authority.as_str()),
        uri.path_and_query().map_or("", |path| path.as_str()),
    ];
    let fields = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    target.map(str::len).into_iter().chain(fields).map(|len| len + FIELD_BYTES).sum()
}

/// Returns when an idle client does not respond to a ping.
async fn ping_timeout(mut pings: PingPong, open: &OpenConnection) {
    loop {
        world::sleep(PING_AFTER.saturating_sub(open.state.idle_for())).await;
        if open.state.idle_for() >= PING_AFTER
            && !matches!(world::timeout(PING_MAX, pings.ping(Ping::opaque())).await, Ok(Ok(_pong)))
        {
            return;
        }
    }
}
