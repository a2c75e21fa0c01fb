//! The decoders of the peer protocol for the fuzz targets, which cannot name its private types.
//!
//! Messages are decoded and encoded again, but not acted upon.

use bytes::Bytes;
use mainstay_peer::{
    connection::{
        frame::{self, FRAME_BYTES_MAX, Frame},
        handshake::{Hello, HelloResponse},
    },
    message::{
        APPEND, APPEND_RESPONSE, COMMIT_NOTICE, PeerRequest, PeerResponse, REQUEST, RESPONSE,
        SNAPSHOT_BEGIN, SNAPSHOT_RESPONSE,
    },
    snapshot_stream::{SnapshotBegin, SnapshotReply},
};
use mainstay_world::Stream;
use serde::{Serialize, de::DeserializeOwned};

use crate::raft::append_encoding::{put_append, take_append, take_append_outcome};

/// For fuzzing: reads frames up to the first invalid one, and returns how many held a valid
/// message. A frame of any other kind than those listed is decoded as a handshake message.
///
/// On a real connection, requests, responses and handshake messages start with a prefix of fixed
/// size. Here the body must be the encoded message alone.
///
/// # Panics
/// If a message that was decoded cannot be encoded and decoded again.
pub async fn decode_frames(stream: Stream) -> usize {
    let (mut reader, _writer) = frame::split(stream);
    let mut valid = 0;
    while let Ok(Frame { kind, body }) = reader.next().await {
        valid += usize::from(match kind {
            REQUEST => round_trip::<PeerRequest>(&body),
            RESPONSE => round_trip::<PeerResponse>(&body),
            APPEND | COMMIT_NOTICE => round_trip_append(body),
            APPEND_RESPONSE => take_append_outcome(body).is_ok(),
            SNAPSHOT_BEGIN => round_trip::<SnapshotBegin>(&body),
            SNAPSHOT_RESPONSE => round_trip::<SnapshotReply>(&body),
            // `|` does not short-circuit, so that both decoders run.
            _ => round_trip::<Hello>(&body) | round_trip::<HelloResponse>(&body),
        });
    }
    valid
}

/// Whether `body` decodes as a `T`. If so, it must also survive being encoded and decoded again.
fn round_trip<T: Serialize + DeserializeOwned>(body: &[u8]) -> bool {
    let Ok(message) = mainstay_codec::decode::<T>(body, FRAME_BYTES_MAX) else { return false };
    let again = mainstay_codec::encode(&message).expect("a message can be encoded");
    assert!(mainstay_codec::decode::<T>(&again, FRAME_BYTES_MAX).is_ok());
    true
}

/// Whether `body` decodes as an append. If so, it must also survive being encoded and decoded
/// again.
fn round_trip_append(body: Bytes) -> bool {
    let Ok(append) = take_append(body) else { return false };
    let mut again = Vec::new();
    put_append(append, &mut again).expect("an append can be encoded");
    assert!(take_append(again.into()).is_ok());
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_frames_with_a_valid_message_are_counted() {
        let (near, far) = tokio::io::duplex(1024);
        let (reader, mut writer) = frame::split(Box::new(near));
        let ping = mainstay_codec::encode(&PeerRequest::Ping).expect("is encoded");
        for kind in [REQUEST, APPEND, REQUEST] {
            writer.push(kind, |body| body.extend_from_slice(&ping)).expect("fits");
        }
        writer.flush().await.expect("is written");
        drop((reader, writer));
        assert_eq!(decode_frames(Box::new(far)).await, 2);
    }
}
