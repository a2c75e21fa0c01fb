//! The rewriter of HTTP/2 header blocks: frames, HPACK and Huffman codes.
//!
//! The first byte of an input is the size of the reads; the rest follows the preface.

use tokio::io::AsyncReadExt as _;

use crate::{
    block_on,
    server::{authority::AuthorityStream, metered_stream::HTTP2_PREFACE},
    tagged,
};

pub(crate) fn run(input: &[u8]) -> bool {
    let Some((read_len, frames)) = input.split_first() else { return false };
    let mut stream = AuthorityStream::new(HTTP2_PREFACE.chain(frames));
    let mut buffer = vec![0; 1 + 16 * usize::from(*read_len)];
    block_on(async { while stream.read(&mut buffer).await.expect("memory is readable") > 0 {} });
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // An authority that h2 refuses, and a field of the dynamic table with a Huffman-coded value.
    let first = b"\x83\x86\x84\x41\x0chttp://a:1/b\x40\x01x\x83\x18\xc6\x3f";
    // A smaller table, and both of its fields.
    let second = b"\x3f\x61\x83\x86\x84\xbf\xbe";
    let padded = [&[2, 0, 0, 0, 0, 9], &second[..], &[0, 0]].concat();
    let frames = [
        frame(4, 0, 0, b""),
        frame(1, 0, 1, &first[..8]),
        frame(9, 4, 1, &first[8..]),
        frame(0, 1, 1, b"data"),
        frame(1, 0x2c, 3, &padded),
    ];
    vec![tagged(0, &frames.concat()), tagged(255, &frame(1, 4, 1, b"\x83\x86\x84\x01\x01a"))]
}
