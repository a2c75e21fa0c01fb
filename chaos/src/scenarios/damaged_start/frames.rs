//! Finds the frames of a node's log on its disk, to damage chosen entries.

use std::ops::Range;

use bytes::{Buf as _, Bytes};

use crate::{
    cluster::Cluster,
    simulated::disk::{DiskDamage, FilePlace},
};

const SECTOR_LEN: usize = 512;
const HEADER_LEN: usize = 40;
const KIND_ENTRY: u8 = 2;

/// A synced frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) node: u32,
    pub(super) file: String,
    bytes: Range<u64>,
    /// Index and term of its entries.
    pub(super) entries: Vec<(u64, u64)>,
}

impl Frame {
    /// Damages a random byte of it, or that byte's sector.
    pub(super) fn damage(&self, cluster: &mut Cluster, damage: DiskDamage) {
        let offset = cluster.rng().between(self.bytes.start..=self.bytes.end - 1);
        cluster.damage_at(self.node, damage, &FilePlace { file: self.file.clone(), offset });
    }

    /// Makes its first sector unreadable, so that nothing shows how many frames were there.
    pub(super) fn make_unreadable(&self, cluster: &mut Cluster) {
        let place = FilePlace { file: self.file.clone(), offset: self.bytes.start };
        cluster.damage_at(self.node, DiskDamage::UnreadableSector, &place);
    }
}

/// The frames in the segments of `node`, oldest first.
pub(super) fn frames(cluster: &Cluster, node: u32) -> Vec<Frame> {
    let mut frames = Vec::new();
    let segments = cluster.synced_files(node, "log-").into_iter();
    for (file, content) in segments.filter(|(name, _content)| !name.ends_with(".tmp")) {
        let mut at = SECTOR_LEN;
        while let Some(mut rest) = content.get(at..).and_then(|rest| rest.strip_prefix(b"MFRM")) {
            let end = at + HEADER_LEN + rest.get_u32_le() as usize;
            let next = end.next_multiple_of(SECTOR_LEN);
            // What a loss of power has torn is no frame, and nothing follows it.
            let Some(entries) = is_sound(&content, at..next).then(|| content.slice(at..end)) else {
                break;
            };
            let (bytes, entries) = (at as u64..next as u64, entries_of(entries));
            frames.push(Frame { node, file: file.clone(), bytes, entries });
            at = next;
        }
    }
    frames
}

fn is_sound(segment: &[u8], bytes: Range<usize>) -> bool {
    let Some(frame) = segment.get(bytes) else { return false };
    let seed = (&segment[SECTOR_LEN - 4..]).get_u32_le();
    let (head, rest) = (&frame[..HEADER_LEN - 4], &frame[HEADER_LEN..]);
    let sum = mainstay_codec::checksum(mainstay_codec::checksum(seed, head), rest);
    sum == (&frame[HEADER_LEN - 4..]).get_u32_le()
}

fn entries_of(mut frame: Bytes) -> Vec<(u64, u64)> {
    frame.advance(HEADER_LEN);
    let mut entries = Vec::new();
    while !frame.is_empty() {
        let (kind, len) = (frame.get_u8(), frame.get_u32_le());
        let mut body = frame.split_to(len as usize);
        if kind == KIND_ENTRY {
            entries.push((body.get_u64_le(), body.get_u64_le()));
        }
    }
    entries
}
