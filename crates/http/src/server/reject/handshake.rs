//! Holds back the HTTP/2 handshake on a connection whose requests would be refused.
//!
//! A gRPC client sends calls to every node whose settings it has received, and etcd's Go client
//! never repeats a write that was refused. So such a client gets no settings, and keeps using the
//! other nodes. Probes and other HTTP clients send their request without waiting for settings;
//! their connection is served as usual.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::server::metered_stream::{HTTP2_PREFACE, MeteredStream};

/// The length of the header of a frame, and the type of the frame that begins a request.
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;

/// The most bytes that are read before a request; clients send less than 200.
const BEFORE_REQUEST_BYTES_MAX: usize = 4096;

/// Empty settings, then GOAWAY without an error and with 0 as the last processed stream.
const SETTINGS_AND_GOAWAY: &[u8] = b"\0\0\0\x04\0\0\0\0\0\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Waits until the client begins a request. The following reads start at the first byte again.
///
/// # Errors
/// The connection ended, or the client sent too much that is not a request.
pub(super) async fn first_request(stream: &mut MeteredStream) -> io::Result<()> {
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
pub(super) async fn ask_to_reconnect(stream: &mut MeteredStream) -> io::Result<()> {
    stream.write_all(SETTINGS_AND_GOAWAY).await?;
    stream.shutdown().await?;
    // Closing a socket with unread bytes resets the connection, which can lose the frames.
    let mut rest = stream.take(BEFORE_REQUEST_BYTES_MAX as u64);
    rest.read_to_end(&mut Vec::new()).await.map(drop)
}
