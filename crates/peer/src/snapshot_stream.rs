//! Sends and receives one snapshot on a connection of its own.
//!
//! The chunks are sent in their portable form. The receiver writes them to files of its own and
//! rebuilds the store from them at the same time, so that a snapshot is installed only after its
//! hash was checked. Every chunk is served, with a few in flight; the deadline is for progress, not
//! for the whole. During long work, and while a chunk is still arriving, the receiver reports that it
//! is alive. So silence means that it or the connection is gone, however large the snapshot is and
//! however slow the link.

use std::{future::Future, io, pin::pin, time::Duration};

use bytes::{BufMut, Bytes};
use mainstay_kv::Store;
use mainstay_replica::{
    agreement::UntrustedState,
    values::snapshots::{IncomingSnapshot, PortableSnapshot},
};
use mainstay_storage::{
    SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReadError, SnapshotReader, SnapshotTarget,
};
use mainstay_world::{self as world, Instant};
use serde::{Deserialize, Serialize};

use crate::{
    connection::{
        dialer::Connection,
        frame::{Arrival, Frame, FrameError, FrameReader, FrameWriter},
    },
    message::{
        SNAPSHOT_BEGIN, SNAPSHOT_CHUNK, SNAPSHOT_COMPRESSED_CHUNK, SNAPSHOT_END, SNAPSHOT_RESPONSE,
        Vote,
    },
    snapshot_header::SnapshotHeader,
};

/// Chunks in flight before the sender waits for a response.
const CHUNKS_IN_FLIGHT_MAX: usize = 8;

/// The sender, and thus its receiver, pauses for [`REST`] after being busy for this long: a
/// snapshot is seldom urgent, and should hardly slow down writes.
const WORK: Duration = Duration::from_millis(2);

/// See [`WORK`].
const REST: Duration = Duration::from_millis(4);

/// The interval at which a busy receiver reports that it is working.
const WORKING_EVERY: Duration = Duration::from_secs(1);

/// The maximum silence of the sender, which may have to wait for its disk before it can send the
/// next chunk.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The maximum silence of a receiver, which sends a sign of life every [`WORKING_EVERY`].
const RECEIVER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The largest opening or response in bytes.
const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Opens a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotBegin {
    /// The leader's vote.
    pub vote: Vote,
    /// The snapshot's last entry and members.
    pub header: SnapshotHeader,
}

/// The receiver's responses to the opening, a chunk, or the end.
#[derive(Debug, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// Continue.
    Accepted,
    /// The snapshot is installed, or the vote was too old for it; with the receiver's vote.
    Done(Vote),
    /// The snapshot cannot be received now.
    Failed(String),
    /// The receiver is still processing what it got; a response will follow.
    Working,
}

/// Why a snapshot was not transferred.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SnapshotSendError {
    #[error("the peer cannot be reached: {0}")]
    Unreachable(std::sync::Arc<str>),
    #[error("the snapshot's connection broke")]
    Frame(#[from] FrameError),
    #[error("the peer made no progress with the snapshot")]
    Timeout,
    #[error("the snapshot cannot be read")]
    Read(#[source] SnapshotReadError),
    #[error("what the snapshot says of itself cannot be read")]
    Header(#[from] io::Error),
    #[error("the peer cannot take the snapshot: {0}")]
    Refused(String),
    #[error(transparent)]
    Untrusted(#[from] UntrustedState),
}

/// Sends a snapshot; returns the peer's vote after it has installed it. `on_progress` is called
/// whenever the peer shows that it gets the chunks.
pub async fn send(
    (mut reader, mut writer): Connection,
    vote: Vote,
    file: SnapshotReader,
    on_progress: impl Fn(),
) -> Result<Vote, SnapshotSendError> {
    // Only a format that every member follows allows such a file.
    let compresses = file.is_compressed();
    let mut file = PortableSnapshot::from(file);
    let header = SnapshotHeader::from_bytes(&file.info().meta)?;
    push(&mut writer, SNAPSHOT_BEGIN, &SnapshotBegin { vote, header })?;
    // The frames that have no response yet.
    let mut in_flight = 1;
    if let Some(done) = exchange(&mut reader, &mut writer, &mut in_flight, 0, &|| ()).await? {
        return Ok(done);
    }
    let mut begun = Instant::now();
    while let Some(chunk) = file.next().await.map_err(SnapshotSendError::Read)? {
        let (kind, body) =
            if compresses { compressed(chunk).await } else { (SNAPSHOT_CHUNK, chunk) };
        writer.push(kind, |buffer| buffer.put_slice(&body))?;
        in_flight += 1;
        let left_max = CHUNKS_IN_FLIGHT_MAX - 1;
        let done = exchange(&mut reader, &mut writer, &mut in_flight, left_max, &on_progress);
        if let Some(done) = done.await? {
            return Ok(done);
        }
        if begun.elapsed() >= WORK {
            world::sleep(REST).await;
            begun = Instant::now();
        }
    }
    writer.push(SNAPSHOT_END, |_empty| ())?;
    in_flight += 1;
    let done = exchange(&mut reader, &mut writer, &mut in_flight, 0, &on_progress).await?;
    done.ok_or_else(|| SnapshotSendError::Refused("it has accepted the end as a chunk".to_owned()))
}

/// Writes the queued frames, and reads responses until at most `left_max` frames lack one. Returns
/// the receiver's vote if it is done.
async fn exchange(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    in_flight: &mut usize,
    left_max: usize,
    on_progress: &impl Fn(),
) -> Result<Option<Vote>, SnapshotSendError> {
    loop {
        let has_unwritten = writer.waiting() > 0;
        if !has_unwritten && *in_flight <= left_max {
            return Ok(None);
        }
        tokio::select! {
            biased;
            flushed = writer.flush(), if has_unwritten => flushed?,
            reply = read_reply(reader, on_progress) => match reply? {
                Some(done) => return Ok(Some(done)),
                None => *in_flight = in_flight.saturating_sub(1),
            },
        }
    }
}

/// The kind and the body of the shorter frame for `chunk`.
async fn compressed(chunk: Bytes) -> (u8, Bytes) {
    world::offload(move || match mainstay_codec::compress(&chunk) {
        Some(compressed) => (SNAPSHOT_COMPRESSED_CHUNK, compressed.into()),
        None => (SNAPSHOT_CHUNK, chunk),
    })
    .await
}

/// The receiver's next final response: `None` to continue, its vote at the end.
async fn read_reply(
    reader: &mut FrameReader,
    on_progress: &impl Fn(),
) -> Result<Option<Vote>, SnapshotSendError> {
    loop {
        let frame = world::timeout(RECEIVER_SILENCE_MAX, reader.next())
            .await
            .map_err(|_| SnapshotSendError::Timeout)??;
        if frame.kind != SNAPSHOT_RESPONSE {
            return Err(SnapshotSendError::Refused("an answer of another kind".to_owned()));
        }
        on_progress();
        match mainstay_codec::decode(&frame.body, MESSAGE_BYTES_MAX) {
            Ok(SnapshotReply::Working) => {}
            Ok(SnapshotReply::Accepted) => return Ok(None),
            Ok(SnapshotReply::Done(vote)) => return Ok(Some(vote)),
            Ok(SnapshotReply::Failed(why)) => return Err(SnapshotSendError::Refused(why)),
            Err(error) => return Err(SnapshotSendError::Refused(error.to_string())),
        }
    }
}

/// Reads the opening of a snapshot; `None` if the sender closes the connection without one, because
/// it expected the node that had this address before.
pub async fn receive_begin(reader: &mut FrameReader) -> io::Result<Option<SnapshotBegin>> {
    let frame = match world::timeout(SILENCE_MAX, reader.next()).await {
        Ok(Err(FrameError::Closed)) => return Ok(None),
        Ok(frame) => frame.map_err(io::Error::other)?,
        Err(_elapsed) => return Err(io::ErrorKind::TimedOut.into()),
    };
    if frame.kind != SNAPSHOT_BEGIN {
        return Err(io::Error::other("a snapshot connection opened with another frame"));
    }
    mainstay_codec::decode(&frame.body, MESSAGE_BYTES_MAX).map(Some).map_err(io::Error::other)
}

/// Receives the chunks that follow the opening, responding to each. Returns the verified store, whose
/// file is in place.
pub async fn receive(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    target: SnapshotTarget,
    header: &SnapshotHeader,
) -> io::Result<Box<Store>> {
    let last = header.last_position();
    let mut incoming = IncomingSnapshot::begin(target, last, header.to_bytes()?).await?;
    reply(writer, &SnapshotReply::Accepted).await?;
    loop {
        let frame = next_frame(reader, writer).await?;
        let chunk = match frame.kind {
            SNAPSHOT_CHUNK => frame.body,
            SNAPSHOT_COMPRESSED_CHUNK => {
                let chunk = mainstay_codec::decompress(&frame.body, SNAPSHOT_CHUNK_BYTES_MAX);
                chunk.map_err(io::Error::other)?.into()
            }
            SNAPSHOT_END => break,
            _ => return Err(io::Error::other("a frame that is no part of a snapshot")),
        };
        with_keep_alive(writer, Box::pin(incoming.push(chunk))).await??;
        reply(writer, &SnapshotReply::Accepted).await?;
    }
    let store = with_keep_alive(writer, Box::pin(incoming.finish())).await??;
    Ok(Box::new(store))
}

/// The sender's next frame, which is reported as arriving while that takes long.
async fn next_frame(reader: &mut FrameReader, writer: &mut FrameWriter) -> io::Result<Frame> {
    loop {
        let arrival = world::timeout(SILENCE_MAX, reader.next_arrival()).await;
        match arrival.map_err(io::Error::other)?.map_err(io::Error::other)? {
            Arrival::Frame(frame) => return Ok(frame),
            Arrival::Part => reply(writer, &SnapshotReply::Working).await?,
        }
    }
}

/// Runs `work` and reports to the sender every second that it continues.
///
/// # Errors
/// The connection to the sender is lost; the work is then cancelled.
pub async fn with_keep_alive<T>(
    writer: &mut FrameWriter,
    work: impl Future<Output = T>,
) -> io::Result<T> {
    let mut work = pin!(work);
    loop {
        match world::timeout(WORKING_EVERY, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_elapsed) => reply(writer, &SnapshotReply::Working).await?,
        }
    }
}

/// Sends one response on a snapshot connection.
pub async fn reply(writer: &mut FrameWriter, response: &SnapshotReply) -> io::Result<()> {
    push(writer, SNAPSHOT_RESPONSE, response).map_err(io::Error::other)?;
    world::timeout(SILENCE_MAX, writer.flush())
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)
}

fn push<T: Serialize>(writer: &mut FrameWriter, kind: u8, message: &T) -> Result<(), FrameError> {
    let body = mainstay_codec::encode(message).map_err(io::Error::other)?;
    writer.push(kind, |buffer| buffer.put_slice(&body))
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, collections::BTreeSet};

    use mainstay_world::Stream;

    use super::*;
    use crate::{
        connection::frame::split, membership::StoredMembership, message::tests::assert_golden,
    };

    /// Both ends of a connection that holds so many bytes.
    fn pair(bytes: usize) -> ((FrameReader, FrameWriter), (FrameReader, FrameWriter)) {
        let (near, far) = tokio::io::duplex(bytes);
        (split(Box::new(near) as Stream), split(Box::new(far)))
    }

    fn done() -> SnapshotReply {
        SnapshotReply::Done(Vote { term: 1, node_id: 2, committed: false })
    }

    #[test]
    fn the_opening_and_the_responses_have_golden_bytes() {
        let header = SnapshotHeader::new(None, StoredMembership::default(), BTreeSet::from([5]));
        let begin = SnapshotBegin { vote: Vote { term: 3, node_id: 7, committed: true }, header };
        assert_golden(&begin, &[3, 1, 7, 1, 1, 0, 0, 0, 0, 1, 5]);
        assert_golden(&SnapshotReply::Accepted, &[0]);
        assert_golden(&done(), &[1, 1, 1, 2, 0]);
        assert_golden(&SnapshotReply::Failed("no".to_owned()), &[2, 2, b'n', b'o']);
        assert_golden(&SnapshotReply::Working, &[3]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_installation_may_take_minutes_while_the_receiver_sends_signs_of_life() {
        let ((mut reader, _writer), (_far_reader, mut far_writer)) = pair(1024);
        let receiving = async {
            with_keep_alive(&mut far_writer, world::sleep(Duration::from_secs(300))).await?;
            reply(&mut far_writer, &done()).await
        };
        let (responded, sent) = tokio::join!(read_reply(&mut reader, &|| ()), receiving);
        sent.expect("the sender listens");
        assert!(responded.expect("an answer").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_chunk_may_take_a_minute_while_its_bytes_move() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let ((near, link_near), (link_far, far)) = (tokio::io::duplex(64), tokio::io::duplex(64));
        let (mut reader, mut writer) = split(Box::new(near));
        let (mut far_reader, mut far_writer) = split(Box::new(far));
        let (mut from_near, mut to_near) = tokio::io::split(link_near);
        let (mut from_far, mut to_far) = tokio::io::split(link_far);
        world::spawn(async move { tokio::io::copy(&mut from_far, &mut to_near).await });
        world::spawn(async move {
            while let Ok(byte) = from_near.read_u8().await {
                world::sleep(Duration::from_millis(60)).await;
                to_far.write_u8(byte).await.expect("is written");
            }
        });
        writer.push(SNAPSHOT_CHUNK, |body| body.extend([7; 1_000])).expect("fits");
        let receiving = async {
            next_frame(&mut far_reader, &mut far_writer).await?;
            reply(&mut far_writer, &SnapshotReply::Accepted).await
        };
        let mut in_flight = 1;
        let sending = exchange(&mut reader, &mut writer, &mut in_flight, 0, &|| ());
        let (sent, received) = tokio::join!(sending, receiving);
        assert_matches!((&sent, &received), (Ok(None), Ok(())), "{sent:?}, {received:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_without_responses_gives_up_within_seconds() {
        let ((mut reader, _writer), _silent) = pair(1024);
        let begun = Instant::now();
        let responded = read_reply(&mut reader, &|| ()).await;
        assert_matches!(responded, Err(SnapshotSendError::Timeout));
        assert!(begun.elapsed() <= RECEIVER_SILENCE_MAX + Duration::from_millis(10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_whose_sender_stops_reading_gives_up_within_seconds() {
        let (_deaf, (_far_reader, mut far_writer)) = pair(16);
        let begun = Instant::now();
        let gave_up = with_keep_alive(&mut far_writer, std::future::pending::<()>()).await;
        assert!(gave_up.is_err(), "{gave_up:?}");
        assert!(begun.elapsed() <= 3 * WORKING_EVERY + SILENCE_MAX, "{:?}", begun.elapsed());
    }
}
