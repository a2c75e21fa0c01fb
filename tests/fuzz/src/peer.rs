//! The frames of the peer protocol and the messages in them.

use std::io::Cursor;

use mainstay_consensus::fuzzing::decode_frames;

use crate::{block_on, store};

const APPEND: u8 = 5;

pub(crate) fn run(input: &[u8]) -> bool {
    block_on(decode_frames(Box::new(Cursor::new(input.to_vec())))) > 0
}

/// An append, and for every kind of frame and variant of its message the shortest valid body of
/// zeros, if there is one.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let shortest = |kind, variant| {
        let body = |len| [vec![variant], vec![0; len]].concat();
        (0..80).map(|len| frame(kind, &body(len))).find(|frame| run(frame))
    };
    let pairs = (1..=10).flat_map(|kind| (0..24).map(move |variant| (kind, variant)));
    let mut seeds: Vec<_> = pairs.filter_map(|(kind, variant)| shortest(kind, variant)).collect();
    // A vote and two positions, then the number of entries and the first index.
    let mut append = [&[0; 51][..], &3_u32.to_le_bytes(), &1_u64.to_le_bytes()].concat();
    for entry in &store::entries()[..3] {
        append.extend(entry.term.to_le_bytes());
        append.extend((entry.payload.len() as u32).to_le_bytes());
        append.extend(&entry.payload);
    }
    seeds.push(frame(APPEND, &append));
    seeds
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let (len, sum) = (body.len() as u32 + 1, mainstay_codec::checksum(0, body));
    [&len.to_le_bytes()[..], &sum.to_le_bytes(), &[kind], body].concat()
}
