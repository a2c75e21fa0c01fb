//! Bursts of ordinary clients of HTTP/2, none of which may cost them their connection.
//!
//! The frames are written by hand, because a client library decides by itself how many it sends at
//! once. The node runs on the thread of the test, so it finds a burst as it would after a pause.

use std::collections::BTreeMap;

use mainstay_world::{Net as _, RealNet, Stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf},
    sync::mpsc,
};

use crate::harness::{Node, with_node};

/// Types of frames, and their flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A request for the key `a`, to read or to write it, and one to watch it.
const KEY: &[u8] = b"\x0a\x01a";
const WATCH_KEY: &[u8] = b"\x0a\x03\x0a\x01a";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("is small").to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn message(stream: u32, flags: u8, message: &[u8]) -> Vec<u8> {
    let len = u8::try_from(message.len()).expect("is small");
    frame(DATA, flags, stream, &[&[0, 0, 0, 0, len], message].concat())
}

/// The head of a call, with this many further fields of 100 bytes.
fn head(stream: u32, authority: &str, method: &str, more_fields: usize) -> Vec<u8> {
    let (path, filler) = (format!("/etcdserverpb.{method}"), "x".repeat(100));
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", authority),
        (":path", &path),
        ("content-type", "application/grpc"),
    ];
    let mut block = Vec::new();
    for (name, value) in fields.into_iter().chain(vec![("x", &filler[..]); more_fields]) {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).expect("is short"));
            block.extend(text.as_bytes());
        }
    }
    let parts = block.chunks(16 * 1024);
    let last = parts.len() - 1;
    let frames = parts.enumerate().flat_map(|(nth, part)| {
        let kind = if nth == 0 { HEADERS } else { CONTINUATION };
        frame(kind, if nth == last { END_HEADERS } else { 0 }, stream, part)
    });
    frames.collect()
}

/// A connection that counts the responses on each stream.
struct Client {
    sending: mpsc::UnboundedSender<Vec<u8>>,
    receiving: BufReader<ReadHalf<Stream>>,
    /// For each stream, the bytes of an incomplete response and the number of complete ones.
    responses: BTreeMap<u32, (Vec<u8>, usize)>,
    expects_goaway: bool,
}

impl Client {
    async fn connect(node: &Node) -> Self {
        let stream = RealNet.connect(&node.address).await.expect("connects");
        let (receiving, mut writing) = tokio::io::split(stream);
        let (sending, mut queued) = mpsc::unbounded_channel::<Vec<u8>>();
        mainstay_world::spawn(async move {
            while let Some(bytes) = queued.recv().await
                && writing.write_all(&bytes).await.is_ok()
            {}
        });
        let receiving = BufReader::new(receiving);
        let client = Self { sending, receiving, responses: BTreeMap::new(), expects_goaway: false };
        // Windows that no test fills.
        let window = (1_u32 << 28).to_be_bytes();
        client.send([
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(SETTINGS, 0, 0, &[&[0, 4], &window[..]].concat()),
            frame(WINDOW_UPDATE, 0, 0, &window),
        ]);
        client
    }

    fn send(&self, frames: impl IntoIterator<Item = Vec<u8>>) {
        self.sending.send(frames.into_iter().flatten().collect()).expect("is connected");
    }

    /// Reads until `stream` has had `count` responses, and returns whether it has; it may end before.
    async fn receives(&mut self, stream: u32, count: usize) -> bool {
        while self.responses.entry(stream).or_default().1 < count {
            let [a, b, c, kind, flags] = {
                let mut head = [0; 5];
                self.receiving.read_exact(&mut head).await.expect("the connection stays open");
                head
            };
            let of_stream = self.receiving.read_u32().await.expect("the frame is whole");
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.receiving.read_exact(&mut payload).await.expect("the frame is whole");
            match kind {
                GOAWAY => assert!(self.expects_goaway, "GOAWAY: {}", payload.escape_ascii()),
                SETTINGS if flags == 0 => self.send([frame(SETTINGS, 1, 0, &[])]),
                HEADERS if of_stream == stream && flags & END_STREAM != 0 => return false,
                RST_STREAM if of_stream == stream => return false,
                DATA => self.count(of_stream, &payload),
                _ => {}
            }
        }
        true
    }

    fn count(&mut self, stream: u32, data: &[u8]) {
        let (unread, count) = self.responses.entry(stream).or_default();
        unread.extend(data);
        while let Some(&[_, a, b, c, d]) = unread.first_chunk()
            && let len = 5 + u32::from_be_bytes([a, b, c, d]) as usize
            && len <= unread.len()
        {
            unread.drain(..len);
            *count += 1;
        }
    }

    /// Watches a key on stream 1.
    async fn watch(&mut self, authority: &str) {
        self.send([head(1, authority, "Watch/Watch", 0), message(1, 0, WATCH_KEY)]);
        assert!(self.receives(1, 1).await, "the watch was refused");
    }

    fn put(&self, stream: u32) {
        self.send([head(stream, "node", "KV/Put", 0), message(stream, END_STREAM, KEY)]);
    }
}

#[test]
fn a_watch_survives_any_number_of_calls_that_were_cancelled_during_a_pause() {
    const CALLS: u32 = 10_000;
    with_node(async |node| {
        let mut client = Client::connect(&node).await;
        client.watch("node").await;
        client.send((1..=CALLS).map(|nth| 2 * nth + 1).flat_map(|stream| {
            // The shortest head, `GET /`, so that the most requests fit into one read.
            let request = frame(HEADERS, END_HEADERS | END_STREAM, stream, b"\x82\x86\x84");
            [request, frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())]
        }));
        client.put(2 * CALLS + 3);
        assert!(client.receives(1, 2).await, "the watch has ended");
        node
    });
}

#[test]
fn thousands_of_renewals_at_once_are_all_served() {
    const RENEWALS: usize = 5_000;
    with_node(async |node| {
        let grant = node.post("/v3/lease/grant", r#"{"ID":"7","TTL":"600"}"#).await;
        assert_eq!(grant.status, 200);
        let mut client = Client::connect(&node).await;
        client.send([head(1, "node", "Lease/LeaseKeepAlive", 0)]);
        client.send(vec![message(1, 0, b"\x08\x07"); RENEWALS]);
        assert!(client.receives(1, RENEWALS).await, "the stream has ended");
        node
    });
}

#[test]
fn ten_thousand_watchers_are_created_at_once_on_one_stream() {
    const WATCHERS: usize = 10_000;
    with_node(async |node| {
        let mut client = Client::connect(&node).await;
        client.watch("node").await;
        client.send(vec![message(1, 0, WATCH_KEY); WATCHERS - 1]);
        assert!(client.receives(1, WATCHERS).await, "the stream has ended");
        client.put(3);
        assert!(client.receives(1, 2 * WATCHERS).await, "a watcher was refused");
        node
    });
}

#[test]
fn messages_that_arrive_after_their_calls_were_refused_do_not_end_a_watch() {
    const CALLS: u32 = 2_500;
    with_node(async |node| {
        let mut client = Client::connect(&node).await;
        client.watch("node").await;
        let streams = (1..=CALLS).map(|nth| 2 * nth + 1);
        for stream in streams.clone() {
            client.send([head(stream, "node", "KV/Unknown", 0)]);
            assert!(!client.receives(stream, 1).await);
        }
        client.send(streams.map(|stream| message(stream, END_STREAM, KEY)));
        client.put(2 * CALLS + 3);
        assert!(client.receives(1, 2).await, "the watch has ended");
        node
    });
}

#[test]
fn a_head_that_is_too_large_fails_only_its_own_call() {
    with_node(async |node| {
        // The node rewrites the heads on a connection with the second authority.
        for authority in ["node", "http://node"] {
            let mut client = Client::connect(&node).await;
            client.watch(authority).await;
            for (stream, fields, is_served) in [(3, 700, false), (5, 7_000, false), (7, 400, true)]
            {
                let request = message(stream, END_STREAM, KEY);
                client.send([head(stream, authority, "KV/Put", fields), request]);
                assert_eq!(client.receives(stream, 1).await, is_served, "{authority}, {fields}");
            }
            assert!(client.receives(1, 2).await, "the watch has ended");
        }
        node
    });
}

#[test]
fn a_write_that_was_sent_before_the_client_learned_of_a_shutdown_is_served() {
    with_node(async |mut node| {
        let mut client = Client::connect(&node).await;
        client.watch("node").await;
        node.begin_to_stop();
        node.until("the node is stopping", async |node| node.get("/readyz").await.status == 503)
            .await;
        client.put(3);
        client.expects_goaway = true;
        assert!(client.receives(3, 1).await, "the write was refused");
        drop(client);
        node
    });
}
