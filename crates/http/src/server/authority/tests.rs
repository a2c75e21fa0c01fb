//! Tests what h2 reads through the layer, with a client that uses every feature of HPACK and of
//! HTTP/2 framing.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Empty;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use proptest::prelude::*;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, ReadBuf, join, sink},
    sync::mpsc,
};

use super::{AuthorityStream, PREFACE, huffman};

/// The fields of the static table that the client knows, with their indexes.
const LISTED: [(usize, &str, &[u8]); 6] = [
    (1, ":authority", b""),
    (3, ":method", b"POST"),
    (4, ":path", b"/"),
    (6, ":scheme", b"http"),
    (31, "content-type", b""),
    (58, "user-agent", b""),
];

/// Authorities, and whether h2 accepts each.
const AUTHORITIES: [(&[u8], bool); 10] = [
    (b"127.0.0.1:2379", true),
    (b"[::1]:2379", true),
    (b"localhost", true),
    (b"http://127.0.0.1:2379", false),
    (b"https://etcd.example.com:2379/", false),
    (b"", false),
    (b"%2Ftmp%2Fetcd.sock", false),
    (b"#initially=[http://127.0.0.1:2379]", false),
    (b"one:two:three", false),
    (b"\xe4\xbe\x8b\xe5\xad\x90 \xff:2379", false),
];

/// One request: its fields besides the usual ones, and how it is sent.
#[derive(Debug, Clone)]
struct Sent {
    fields: Vec<(String, Vec<u8>)>,
    /// How each field is written, see [`Client::write`].
    forms: Vec<u8>,
    /// Where the header block is cut into frames.
    cuts: Vec<usize>,
    padding: Option<u8>,
    priority: bool,
    /// A new size of the table.
    table_bytes: Option<usize>,
}

/// A request as h2 decoded it.
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    path: String,
    authority: Option<String>,
    fields: Vec<(String, Vec<u8>)>,
}

fn requests() -> impl Strategy<Value = Vec<Sent>> {
    let name = prop::sample::select(vec!["content-type", "user-agent", "grpc-timeout", "x-a", "x"]);
    // The bytes that are allowed in a value.
    let byte = || prop_oneof![5 => 0x21_u8..0x7f, 1 => 0x80_u8..=0xff];
    let value = prop_oneof![
        8 => prop::collection::vec(byte(), 0..20),
        1 => prop::collection::vec(byte(), 1_000..5_000),
    ];
    let sent = (
        prop::collection::vec((name.prop_map(str::to_owned), value), 0..5),
        prop::collection::vec(any::<u8>(), 9),
        prop::collection::vec(0..60_usize, 0..3),
        prop::option::of(any::<u8>()),
        any::<bool>(),
        prop::option::weighted(0.2, 0..=4_096_usize),
    );
    let sent = sent.prop_map(|(fields, forms, cuts, padding, priority, table_bytes)| Sent {
        fields,
        forms,
        cuts,
        padding,
        priority,
        table_bytes,
    });
    prop::collection::vec(sent, 1..8)
}

/// The state of an HPACK encoder.
struct Client {
    /// The newest first.
    table: VecDeque<(String, Vec<u8>)>,
    bytes_max: usize,
}

impl Client {
    fn connection(authority: &[u8], requests: &[Sent]) -> Vec<u8> {
        let mut client = Self { table: VecDeque::new(), bytes_max: 4_096 };
        let mut bytes = [PREFACE, &frame(4, 0, 0, b"")].concat();
        for (nth, sent) in requests.iter().enumerate() {
            let stream = u32::try_from(nth).expect("is small") * 2 + 1;
            let block = client.block(authority, nth, sent);
            bytes.extend(headers(stream, sent, &block));
            bytes.extend(frame(0, 1, stream, b"\0\0\0\0\0"));
        }
        bytes
    }

    fn block(&mut self, authority: &[u8], nth: usize, sent: &Sent) -> Vec<u8> {
        let mut block = Vec::new();
        if let Some(bytes_max) = sent.table_bytes {
            write_integer(&mut block, 0x20, 5, bytes_max);
            self.bytes_max = bytes_max;
            self.evict();
        }
        let path = format!("/{nth}").into_bytes();
        let usual = [
            (":method", &b"POST"[..]),
            (":authority", authority),
            (":scheme", b"http"),
            (":path", &path),
        ];
        let others = sent.fields.iter().map(|(name, value)| (&name[..], &value[..]));
        for ((name, value), form) in usual.into_iter().chain(others).zip(&sent.forms) {
            self.write(&mut block, name, value, *form);
        }
        block
    }

    /// Writes a field in one of HPACK's representations, chosen by the bits of a number.
    fn write(&mut self, block: &mut Vec<u8>, name: &str, value: &[u8], form: u8) {
        let entries = LISTED.map(|(position, name, value)| (position, name, value.to_vec()));
        let own = self.table.iter().enumerate();
        let own = own.map(|(nth, (name, value))| (nth + 62, &name[..], value.clone()));
        let entries: Vec<_> = entries.into_iter().chain(own).collect();
        let whole = entries.iter().find(|(_, other, same)| *other == name && same == value);
        let named = entries.iter().rfind(|(_, other, _)| *other == name);
        if let (Some((position, ..)), true) = (whole, form & 1 == 0) {
            write_integer(block, 0x80, 7, *position);
            return;
        }
        let (pattern, prefix_bits) =
            [(0x40, 6), (0x40, 6), (0, 4), (0x10, 4)][usize::from(form >> 1 & 3)];
        if let (Some((position, ..)), true) = (named, form & 8 == 0) {
            write_integer(block, pattern, prefix_bits, *position);
        } else {
            block.push(pattern);
            write_string(block, name.as_bytes(), form & 16 == 0);
        }
        write_string(block, value, form & 32 == 0);
        if pattern == 0x40 {
            self.table.push_front((name.to_owned(), value.to_vec()));
            self.evict();
        }
    }

    fn evict(&mut self) {
        let bytes = |(name, value): &(String, Vec<u8>)| name.len() + value.len() + 32;
        while self.table.iter().map(bytes).sum::<usize>() > self.bytes_max {
            self.table.pop_back();
        }
    }
}

fn write_integer(block: &mut Vec<u8>, pattern: u8, prefix_bits: u32, number: usize) {
    let byte = |number: usize| u8::try_from(number).expect("is a byte");
    let prefix_max = (1 << prefix_bits) - 1;
    if number < prefix_max {
        block.push(pattern | byte(number));
        return;
    }
    block.push(pattern | byte(prefix_max));
    let mut rest = number - prefix_max;
    while rest >= 128 {
        block.push(byte(rest % 128 + 128));
        rest /= 128;
    }
    block.push(byte(rest));
}

fn write_string(block: &mut Vec<u8>, string: &[u8], coded: bool) {
    let (pattern, string) =
        if coded { (0x80, huffman::encode(string)) } else { (0, string.to_vec()) };
    write_integer(block, pattern, 7, string.len());
    block.extend(string);
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("is small").to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header block in as many frames as are wanted.
fn headers(stream: u32, sent: &Sent, block: &[u8]) -> Vec<u8> {
    let mut cuts: Vec<_> = sent.cuts.iter().map(|cut| block.len() * cut / 60).collect();
    // No frame is larger than the standard allows.
    cuts.extend((0..block.len()).step_by(16_000));
    cuts.push(block.len());
    cuts.sort_unstable();
    let mut frames = Vec::new();
    for (nth, cut) in cuts.windows(2).enumerate() {
        let mut flags = if nth + 2 == cuts.len() { 4 } else { 0 };
        let mut payload = block[cut[0]..cut[1]].to_vec();
        if nth == 0 && sent.priority {
            flags |= 0x20;
            payload.splice(0..0, [0, 0, 0, 0, 16]);
        }
        if let (0, Some(padding)) = (nth, sent.padding) {
            flags |= 8;
            payload.insert(0, padding);
            payload.extend(vec![0; padding.into()]);
        }
        frames.extend(frame(if nth == 0 { 1 } else { 9 }, flags, stream, &payload));
    }
    frames
}

/// A connection whose bytes arrive in pieces, with a pause after each.
struct Pieces {
    bytes: VecDeque<u8>,
    lens: Vec<usize>,
    nth: usize,
    ends: bool,
}

impl AsyncRead for Pieces {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            return if self.ends { Poll::Ready(Ok(())) } else { Poll::Pending };
        }
        self.nth += 1;
        if self.nth.is_multiple_of(2) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let len = self.lens[self.nth / 2 % self.lens.len()];
        let len = len.min(buffer.remaining()).min(self.bytes.len());
        buffer.put_slice(&self.bytes.drain(..len).collect::<Vec<_>>());
        Poll::Ready(Ok(()))
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    // When all tasks are idle, the paused clock advances automatically.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("starts").block_on(future)
}

/// The requests that h2 sees on a connection.
fn seen(bytes: Vec<u8>, lens: &[usize], requests: usize) -> Vec<Seen> {
    run(async move {
        let (seen, mut all_seen) = mpsc::unbounded_channel();
        let service = service_fn(move |request: Request<Incoming>| {
            let fields = request.headers().iter();
            let fields = fields.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
            let _received = seen.send(Seen {
                path: request.uri().path().to_owned(),
                authority: request.uri().authority().map(ToString::to_string),
                fields: fields.collect(),
            });
            async { Ok::<_, !>(Response::new(Empty::<Bytes>::new())) }
        });
        let pieces = Pieces { bytes: bytes.into(), lens: lens.to_vec(), nth: 0, ends: false };
        let stream = TokioIo::new(join(AuthorityStream::new(pieces), sink()));
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder.max_header_list_size(64 * 1024);
        let serving = mainstay_world::spawn(builder.serve_connection(stream, service));
        let mut seen = Vec::new();
        while seen.len() < requests
            && let Ok(Some(next)) =
                mainstay_world::timeout(Duration::from_secs(1), all_seen.recv()).await
        {
            seen.push(next);
        }
        serving.abort();
        seen.sort_by(|a, b| a.path.cmp(&b.path));
        seen
    })
}

/// All bytes that the layer outputs.
fn read_through(bytes: Vec<u8>, lens: &[usize]) -> Vec<u8> {
    let pieces = Pieces { bytes: bytes.into(), lens: lens.to_vec(), nth: 0, ends: true };
    run(async {
        let mut read = Vec::new();
        AuthorityStream::new(pieces).read_to_end(&mut read).await.expect("is read");
        read
    })
}

fn sorted(mut fields: Vec<(String, Vec<u8>)>) -> Vec<(String, Vec<u8>)> {
    fields.sort();
    fields
}

proptest! {
    #[test]
    fn h2_reads_the_requests_as_sent_except_for_an_authority_that_it_refuses(
        (authority, is_taken) in prop::sample::select(AUTHORITIES.to_vec()),
        requests in requests(),
        lens in prop::collection::vec(prop_oneof![1..20_usize, 1_000..9_000_usize], 1..6),
    ) {
        let bytes = Client::connection(authority, &requests);
        let seen = seen(bytes, &lens, requests.len());
        prop_assert_eq!(seen.len(), requests.len(), "a request was refused");
        let authority = is_taken.then(|| String::from_utf8_lossy(authority).into_owned());
        for (nth, (seen, sent)) in seen.into_iter().zip(requests).enumerate() {
            prop_assert_eq!(seen.path, format!("/{nth}"));
            prop_assert_eq!(&seen.authority, &authority);
            prop_assert_eq!(sorted(seen.fields), sorted(sent.fields));
        }
    }

    #[test]
    fn a_connection_whose_authority_is_accepted_passes_unchanged(
        requests in requests(),
        rest in prop::collection::vec(any::<u8>(), 0..100),
        lens in prop::collection::vec(1..500_usize, 1..6),
    ) {
        let bytes = [Client::connection(b"127.0.0.1:2379", &requests), rest].concat();
        prop_assert!(read_through(bytes.clone(), &lens) == bytes, "it was changed");
    }

    #[test]
    fn a_stream_of_damaged_frames_is_read_to_its_end(
        requests in requests(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..10),
        lens in prop::collection::vec(1..500_usize, 1..6),
    ) {
        let mut bytes = Client::connection(b"http://127.0.0.1:2379", &requests);
        for (position, byte) in damage {
            let position = PREFACE.len() + position.index(bytes.len() - PREFACE.len());
            bytes[position] = byte;
        }
        // The output is unspecified, but reading must end without a panic.
        let read = read_through(bytes, &lens);
        prop_assert!(read.starts_with(PREFACE));
    }
}

/// The first request of a connection, with a header block of these bytes.
fn first_request(block: &[u8]) -> Vec<u8> {
    let mut bytes = PREFACE.to_vec();
    let pieces: Vec<_> = block.chunks(16_000).collect();
    for (nth, piece) in pieces.iter().enumerate() {
        let flags = if nth + 1 == pieces.len() { 4 } else { 0 };
        bytes.extend(frame(if nth == 0 { 1 } else { 9 }, flags, 1, piece));
    }
    bytes
}

#[test]
fn a_head_that_is_too_large_is_refused_and_later_ones_can_refer_to_its_fields() {
    let sent = |fields: &[(&str, usize)]| Sent {
        fields: fields.iter().map(|(name, len)| ((*name).to_owned(), vec![b'a'; *len])).collect(),
        // Indexed where possible, and without Huffman coding.
        forms: vec![48; 9],
        cuts: Vec::new(),
        padding: None,
        priority: false,
        table_bytes: None,
    };
    for len in [70_000, 1_000_000] {
        let (large, small) = (sent(&[("x", len), ("x-a", 5)]), sent(&[("x-a", 5)]));
        let requests = [large.clone(), small.clone(), large, small.clone()];
        let seen = seen(Client::connection(b"http://a", &requests), &[5_000], requests.len());
        let served = |path: &str| Seen {
            path: path.to_owned(),
            authority: None,
            fields: small.fields.clone(),
        };
        assert_eq!(seen, [served("/1"), served("/3")]);
    }
}

#[test]
fn a_small_header_block_that_expands_to_a_huge_one_is_not_expanded() {
    // One field of nearly the whole table, and ten thousand references to it: 40 MB.
    let mut block = b"\x01\x08http://a\x40".to_vec();
    write_string(&mut block, b"x", false);
    write_string(&mut block, &[b'a'; 4_000], false);
    block.extend([0xbe; 10_000]);
    assert!(read_through(first_request(&block), &[5_000]).len() < 2 * super::BLOCK_BYTES_MAX);
}
