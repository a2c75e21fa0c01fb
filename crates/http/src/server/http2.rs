//! Serves a connection of HTTP/2 with h2, see ADR 17.

use std::{
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::Fuse};
use h2::{Ping, PingPong, server::Builder};
use mainstay_world::{self as world, Instant, WhenWoken};

use super::{
    authority::AuthorityStream,
    connection::OpenConnection,
    connection_task::{ConnectionTask, RunningRequests},
    gathered_stream::GatheredStream,
    http2_answer,
    responder::{HEAD_BYTES_MAX, ServedClient},
    watched_stream::WatchedStream,
};
use crate::request_body::RequestBody;

/// The most concurrent requests on one connection.
const STREAMS_MAX: u32 = 1_000;

/// The flow-control window for requests, of the connection and of each stream.
const WINDOW_BYTES: u32 = 1024 * 1024;

/// With this much of an answer unsent, its body is not read further.
const UNSENT_BYTES_MAX: usize = 400 * 1024;

/// The idle time after which a client is pinged, and the time in which it has to answer.
const PING_AFTER: Duration = Duration::from_secs(300);
const PING_MAX: Duration = Duration::from_secs(20);

/// A connection is drained at this age at the earliest. gRPC clients reconnect without a pause, and
/// may well reach the same site again.
const DRAIN_AGE_MIN: Duration = Duration::from_secs(1);

/// The time for the running requests of a drained connection. Then it is closed, which makes clients
/// resume their watches on another one.
const DRAIN_MAX: Duration = Duration::from_secs(5);

type Connection = h2::server::Connection<GatheredStream<AuthorityStream<WatchedStream>>, Bytes>;

/// Answers the requests of `client` until the connection ends or the client has vanished. After
/// `leaving`, or when it belongs at another site, the client is told to send no new ones.
pub(super) async fn serve(
    stream: WatchedStream,
    client: &ServedClient,
    leaving: impl Future<Output = ()> + Send,
) -> Result<(), h2::Error> {
    let stream = GatheredStream::new(AuthorityStream::new(stream));
    // This never waits: the preface has arrived, and the settings go into the stream's buffer.
    let mut connection: Connection = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_connection_window_size(WINDOW_BYTES)
        .initial_window_size(WINDOW_BYTES)
        .max_send_buffer_size(UNSENT_BYTES_MAX)
        .handshake(stream.clone())
        .await?;
    let pings = connection.ping_pong().expect("they are taken only here");
    let mut vanished = WhenWoken::new(vanished(pings, &client.open));
    let mut leaving = WhenWoken::new(leaving).fuse();
    let (opened, belongs_elsewhere) = (Instant::now(), client.belongs_elsewhere());
    let draining = WhenWoken::new(async move {
        belongs_elsewhere.await;
        world::sleep_until(opened + DRAIN_AGE_MIN).await;
    });
    let mut draining = draining.fuse();
    let mut drained = Fuse::terminated();
    let mut task = ConnectionTask::new(stream);
    loop {
        let serving =
            task.run(|requests, context| accept(&mut connection, client, requests, context));
        tokio::select! {
            biased;
            served = serving => return served,
            () = &mut vanished => return Ok(()),
            () = &mut drained => return Ok(()),
            () = &mut leaving => {}
            () = &mut draining => drained = Box::pin(world::sleep(DRAIN_MAX)).fuse(),
        }
        connection.graceful_shutdown();
    }
}

/// Reads and writes frames, and starts the requests that have arrived.
fn accept<'a>(
    connection: &mut Connection,
    client: &'a ServedClient,
    requests: &mut RunningRequests<'a>,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while let Some((request, stream)) = ready!(connection.poll_accept(context)).transpose()? {
        let answering = client.answer(RequestBody::of_http2(request));
        // An error here concerns one stream, and its client has caused it or is told by h2.
        requests.start(Box::pin(http2_answer::send(answering, stream).map(drop)));
    }
    Poll::Ready(Ok(()))
}

/// Returns when an idle client does not answer a ping.
async fn vanished(mut pings: PingPong, open: &OpenConnection) {
    loop {
        world::sleep(PING_AFTER.saturating_sub(open.state.idle_for())).await;
        if open.state.idle_for() >= PING_AFTER
            && !matches!(world::timeout(PING_MAX, pings.ping(Ping::opaque())).await, Ok(Ok(_pong)))
        {
            return;
        }
    }
}
