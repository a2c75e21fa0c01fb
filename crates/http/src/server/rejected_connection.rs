//! Refuses the requests of one connection, and holds back its HTTP/2 handshake.
//!
//! A gRPC client sends calls to every node whose settings it has received, and etcd's Go client
//! never repeats a write that was refused. So such a client gets no settings, and keeps using the
//! other nodes. Probes and other HTTP clients send their request without waiting for settings;
//! their connection is served as usual.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, Version,
    header::{CONNECTION, DATE},
};
use mainstay_admin::Problem;
use mainstay_etcd::EtcdApi;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Semaphore, watch},
};

use crate::{
    request_body::RequestBody,
    response::{self, body::Body, headers, problem},
    server::{
        ShutdownStage,
        metered_stream::{HTTP2_PREFACE, MeteredStream},
    },
};

/// The length of the header of a frame, and the type of the frame that begins a request.
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;

/// The most bytes that are read before a request; clients send less than 200.
const BEFORE_REQUEST_BYTES_MAX: usize = 4096;

/// Empty settings, then GOAWAY without an error and with 0 as the last processed stream.
const SETTINGS_AND_GOAWAY: &[u8] = b"\0\0\0\x04\0\0\0\0\0\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// The time for a client of HTTP/2 to begin a request while too many others wait for a handshake.
/// One that does not wait for the handshake sends the request right after its preface.
const FIRST_REQUEST_MAX: Duration = Duration::from_millis(100);

/// Refuses the requests of one connection, and closes it after the first.
pub(super) struct RejectedConnection {
    pub(super) problem: Problem,
    pub(super) stage: watch::Sender<ShutdownStage>,
    /// Permits for clients that wait for a handshake.
    pub(super) waiting: Arc<Semaphore>,
    /// Closed when the reason for the refusal has ended.
    pub(super) active: watch::Receiver<()>,
}

impl RejectedConnection {
    /// Holds back the handshake of HTTP/2. Returns whether the client has begun a request without
    /// it; otherwise the connection is to be closed.
    pub(super) async fn delay_handshake(&self, stream: &mut MeteredStream) -> io::Result<bool> {
        let Ok(_waiting) = self.waiting.try_acquire() else {
            let request = first_request(stream);
            let request = mainstay_world::timeout(FIRST_REQUEST_MAX, request).await;
            return request.map_or(Ok(false), |request| request.map(|()| true));
        };
        let mut active = self.active.clone();
        tokio::select! {
            biased;
            request = first_request(stream) => return request.map(|()| true),
            _ended = active.changed() => {}
        }
        ask_to_reconnect(stream).await.map(|()| false)
    }

    pub(super) fn respond(&self, request: &Request<RequestBody>) -> Response<Body> {
        self.stage.send_replace(ShutdownStage::Closing);
        let mut response = if EtcdApi::matches(request) {
            EtcdApi::unavailable(request).map(Body::Etcd)
        } else if matches!(request.uri().path().trim_end_matches('/'), "/livez" | "/health/live") {
            response::bytes(HeaderMap::new(), "text/plain", Bytes::from_static(b"ok\n"))
        } else {
            problem::respond(self.problem.clone(), HeaderMap::new())
        };
        response.headers_mut().insert(DATE, headers::date(mainstay_world::wall_clock_ms()));
        // Makes clients with persistent connections reconnect; over HTTP/2, the shutdown does.
        if request.version() <= Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Waits until the client begins a request. The following reads start at the first byte again.
///
/// # Errors
/// The connection ended, or the client sent too much that is not a request.
async fn first_request(stream: &mut MeteredStream) -> io::Result<()> {
    let (mut read, mut frame) = (Vec::new(), HTTP2_PREFACE.len());
    while frame <= BEFORE_REQUEST_BYTES_MAX {
        let from = read.len();
        read.resize(frame + HEAD_BYTES, 0);
        stream.read_exact(&mut read[from..]).await?;
        if read[frame + 3] == HEADERS {
            stream.unread(read);
            return Ok(());
        }
        let len = read[frame..frame + 3].iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
        frame += HEAD_BYTES + len;
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "no request follows the preface"))
}

/// Tells a waiting client to connect again. It does so at once, whereas it would back off after a
/// connection that was closed without a handshake.
async fn ask_to_reconnect(stream: &mut MeteredStream) -> io::Result<()> {
    stream.write_all(SETTINGS_AND_GOAWAY).await?;
    stream.shutdown().await?;
    // Closing a socket with unread bytes resets the connection, which can lose the frames.
    let mut rest = stream.take(BEFORE_REQUEST_BYTES_MAX as u64);
    rest.read_to_end(&mut Vec::new()).await.map(drop)
}
