//! A simulated file: its durable content, its content in the page cache, and the unsynced writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_world::Rng;

use crate::simulated::disk::damage::DiskDamage;

/// The size of an atomic disk write. Torn writes end at this granularity.
const SECTOR_LEN: u64 = 512;
const ZEROS: [u8; 512] = [0; 512];

/// The content of a file.
#[derive(Debug, Clone, Default)]
pub(super) struct File {
    durable: Vec<u8>,
    cache: Vec<u8>,
    pending: Vec<UnsyncedWrite>,
    /// By offset: what sectors held before their last synced write, unless that was zeros.
    overwritten: BTreeMap<u64, Vec<u8>>,
    /// The offsets of the sectors that cannot be read.
    unreadable: BTreeSet<u64>,
}

/// An unsynced write.
#[derive(Debug, Clone)]
struct UnsyncedWrite {
    number: u64,
    offset: u64,
    content: DiskWriteContent,
    /// Whether a failed sync has marked the page as clean: it stays readable until a power loss,
    /// but no later sync will write it (Rebello et al., 2020).
    given_up: bool,
}

#[derive(Debug, Clone)]
enum DiskWriteContent {
    Bytes(Bytes),
    Zeros(u64),
}

/// The unsynced writes of a file that a power loss dropped or tore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LostUnsyncedWrites {
    pub(super) dropped: u64,
    pub(super) torn: u64,
}

impl File {
    pub(super) const fn len(&self) -> u64 {
        self.cache.len() as u64
    }

    /// The length of the durable content, in which a bit can be flipped.
    pub(super) const fn durable_len(&self) -> u64 {
        self.durable.len() as u64
    }

    pub(super) fn write(&mut self, number: u64, offset: u64, data: Bytes) {
        put(&mut self.cache, offset, &data);
        self.unreadable.retain(|at| *at < offset || at + SECTOR_LEN > offset + data.len() as u64);
        let content = DiskWriteContent::Bytes(data);
        self.pending.push(UnsyncedWrite { number, offset, content, given_up: false });
    }

    pub(super) fn extend_with_zeros(&mut self, number: u64, len: u64) {
        let offset = self.len();
        if len <= offset {
            return;
        }
        self.cache.resize(index(len), 0);
        let content = DiskWriteContent::Zeros(len - offset);
        self.pending.push(UnsyncedWrite { number, offset, content, given_up: false });
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> Bytes {
        let start = index(offset).min(self.cache.len());
        let end = start.saturating_add(len).min(self.cache.len());
        Bytes::copy_from_slice(&self.cache[start..end])
    }

    /// Persists every write up to `number`.
    pub(super) fn sync(&mut self, number: u64) {
        let covered = self.pending.partition_point(|pending| pending.number <= number);
        for pending in self.pending.drain(..covered).filter(|pending| !pending.given_up) {
            let end = (pending.offset + pending.content.len()).min(self.durable.len() as u64);
            for at in (sector_of(pending.offset)..end).step_by(ZEROS.len()) {
                if let Some(before) = used_sector(&self.durable, at) {
                    self.overwritten.insert(at, before.to_vec());
                }
            }
            pending.content.put_into(&mut self.durable, pending.offset);
        }
    }

    /// Simulates a failed sync: for each write it is random whether a later sync will still write
    /// it.
    pub(super) fn fail_sync(&mut self, number: u64, rng: &mut Rng) {
        for pending in &mut self.pending {
            if pending.number <= number && !pending.given_up {
                pending.given_up = rng.percent(70);
            }
        }
    }

    /// Simulates a power loss: each unsynced write independently reaches the disk completely, in
    /// part or not at all. The order of writes is not preserved.
    pub(super) fn lose_power(&mut self, rng: &mut Rng) -> LostUnsyncedWrites {
        let mut losses = LostUnsyncedWrites::default();
        for pending in std::mem::take(&mut self.pending) {
            if pending.given_up {
                losses.dropped += 1;
                continue;
            }
            match rng.below(3) {
                0 => pending.content.put_into(&mut self.durable, pending.offset),
                1 => losses.dropped += 1,
                _ => {
                    losses.torn += 1;
                    tear(&mut self.durable, &pending, rng);
                }
            }
        }
        self.cache.clone_from(&self.durable);
        losses
    }

    pub(super) fn durable(&self) -> &[u8] {
        &self.durable
    }

    /// Whether a read of `len` bytes at `offset` touches a sector that cannot be read.
    pub(super) fn is_unreadable(&self, offset: u64, len: usize) -> bool {
        let end = offset.saturating_add(len as u64);
        self.unreadable.iter().any(|at| len > 0 && *at < end && offset < at + SECTOR_LEN)
    }

    /// Damages the byte at `offset`, or its sector, on the disk and in the cache.
    pub(super) fn damage(&mut self, damage: DiskDamage, offset: u64, rng: &mut Rng) {
        let at = sector_of(offset);
        let mut content = match damage {
            DiskDamage::FlippedBit => {
                return self.flip_bit(offset, u8::try_from(rng.below(8)).unwrap_or(0));
            }
            DiskDamage::UnreadableSector => {
                self.unreadable.insert(at);
                return;
            }
            DiskDamage::LostWrite => self.overwritten.get(&at).cloned().unwrap_or_default(),
            DiskDamage::MisdirectedWrite => {
                let sectors = (0..self.durable_len()).step_by(ZEROS.len());
                let mut others: Vec<_> =
                    sectors.filter_map(|other| used_sector(&self.durable, other)).collect();
                others.retain(|other| Some(*other) != used_sector(&self.durable, at));
                if others.is_empty() { vec![0xa5; ZEROS.len()] } else { rng.pick(&others).to_vec() }
            }
        };
        content.resize(ZEROS.len(), 0);
        for copy in [&mut self.durable, &mut self.cache] {
            copy.iter_mut().skip(index(at)).zip(&content).for_each(|(byte, new)| *byte = *new);
        }
    }

    /// Replaces the content, on the disk and in the cache.
    pub(super) fn overwrite(&mut self, content: &[u8]) {
        *self = Self { durable: content.to_vec(), cache: content.to_vec(), ..Self::default() };
    }

    /// Flips a bit of the durable content and of the cache, so that reads see it.
    pub(super) fn flip_bit(&mut self, offset: u64, bit: u8) {
        for copy in [&mut self.durable, &mut self.cache] {
            if let Some(byte) = copy.get_mut(index(offset)) {
                *byte ^= 1 << (bit % 8);
            }
        }
    }
}

impl DiskWriteContent {
    fn len(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Zeros(len) => *len,
        }
    }

    fn put_into(&self, target: &mut Vec<u8>, offset: u64) {
        match self {
            Self::Bytes(bytes) => put(target, offset, bytes),
            Self::Zeros(len) => fill_with_zeros(target, offset, *len),
        }
    }
}

/// Writes only some of the sectors. The sector that was being written may contain garbage.
fn tear(target: &mut Vec<u8>, pending: &UnsyncedWrite, rng: &mut Rng) {
    let DiskWriteContent::Bytes(bytes) = &pending.content else {
        let kept = rng.below(pending.content.len() + 1);
        return fill_with_zeros(target, pending.offset, kept);
    };
    let end = pending.offset + bytes.len() as u64;
    let prefix_only = rng.percent(50);
    let stop = pending.offset + rng.below(bytes.len() as u64 + 1);
    let mut at = pending.offset;
    while at < end {
        let sector_end = ((at / SECTOR_LEN + 1) * SECTOR_LEN).min(end);
        let part = &bytes[index(at - pending.offset)..index(sector_end - pending.offset)];
        let arrived = if prefix_only { sector_end <= stop } else { rng.percent(50) };
        let cut_here = prefix_only && at <= stop && stop < sector_end;
        if arrived {
            put(target, at, part);
        } else if cut_here {
            put(target, at, &part[..index(stop - at)]);
            if rng.percent(50) {
                let garbage: Vec<u8> =
                    part.iter().map(|_byte| rng.next_u64().to_le_bytes()[0]).collect();
                put(target, stop, &garbage[index(stop - at)..]);
            }
        }
        at = sector_end;
    }
}

const fn sector_of(offset: u64) -> u64 {
    offset - offset % SECTOR_LEN
}

/// The sector that begins `at` this offset, unless it holds only zeros.
fn used_sector(content: &[u8], at: u64) -> Option<&[u8]> {
    let sector = content.get(index(at)..index(at + SECTOR_LEN).min(content.len()))?;
    (*sector != ZEROS[..sector.len()]).then_some(sector)
}

fn put(target: &mut Vec<u8>, offset: u64, data: &[u8]) {
    let start = index(offset);
    let end = start + data.len();
    if target.len() < end {
        target.resize(end, 0);
    }
    target[start..end].copy_from_slice(data);
}

fn fill_with_zeros(target: &mut Vec<u8>, offset: u64, len: u64) {
    let end = index(offset + len);
    if target.len() < end {
        target.resize(end, 0);
    }
    target[index(offset)..end].fill(0);
}

/// Converts a file offset into an index. Simulated files are far smaller than the address space.
fn index(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written() -> File {
        let mut file = File::default();
        file.write(1, 0, Bytes::from(vec![1; 2000]));
        file.sync(1);
        file.write(2, 1000, Bytes::from(vec![2; 2000]));
        file
    }

    #[test]
    fn a_write_is_readable_immediately() {
        let file = written();
        assert_eq!(file.read(999, 2), &[1, 2][..]);
        assert_eq!((file.len(), file.read(2999, 10).len()), (3000, 1));
    }

    #[test]
    fn a_power_loss_keeps_synced_bytes_and_keeps_drops_or_tears_unsynced_ones() {
        let mut fates = BTreeSet::new();
        for seed in 0..200 {
            let mut file = written();
            let losses = file.lose_power(&mut Rng::new(seed));
            assert_eq!(file.read(0, 1000), vec![1; 1000], "seed {seed} lost synced bytes");
            fates.insert((losses.dropped, losses.torn));
        }
        assert_eq!(fates.len(), 3, "kept, dropped and torn all happen: {fates:?}");
    }

    #[test]
    fn a_torn_write_is_partial_and_may_hold_garbage() {
        let (mut partial, mut garbage) = (false, false);
        for seed in 0..200 {
            let mut file = written();
            if file.lose_power(&mut Rng::new(seed)).torn == 0 {
                continue;
            }
            let tail = file.read(2000, 1000);
            partial |= tail.len() < 1000 || tail.contains(&0);
            garbage |= tail.iter().any(|byte| *byte > 2);
        }
        assert!(partial && garbage);
    }

    #[test]
    fn a_later_write_can_survive_an_earlier_one() {
        let reordered = (0..200).any(|seed| {
            let mut file = File::default();
            file.write(1, 0, Bytes::from(vec![1; 512]));
            file.write(2, 512, Bytes::from(vec![2; 512]));
            file.lose_power(&mut Rng::new(seed));
            file.read(0, 1024) == [vec![0; 512], vec![2; 512]].concat()
        });
        assert!(reordered);
    }

    #[test]
    fn a_write_dropped_by_a_failed_sync_is_readable_but_never_persisted() {
        let lost = (0..50).any(|seed| {
            let mut file = written();
            file.fail_sync(2, &mut Rng::new(seed));
            assert_eq!(file.read(2999, 1), &[2][..], "the cache still shows it");
            file.sync(2);
            file.lose_power(&mut Rng::new(seed));
            file.len() == 2000
        });
        assert!(lost);
    }

    #[test]
    fn damage_changes_one_sector_and_outlasts_a_power_loss() {
        let damaged = |damage, offset| {
            let mut file = written();
            file.sync(2);
            file.damage(damage, offset, &mut Rng::new(1));
            file.lose_power(&mut Rng::new(1));
            file
        };
        assert_eq!(damaged(DiskDamage::LostWrite, 1100).read(1535, 2), &[1, 2][..]);
        assert_eq!(damaged(DiskDamage::LostWrite, 2100).read(2047, 2), &[2, 0][..]);
        assert_ne!(damaged(DiskDamage::MisdirectedWrite, 7).read(0, 512), vec![1; 512]);
        let mut file = damaged(DiskDamage::UnreadableSector, 600);
        assert!(file.is_unreadable(0, 513) && file.is_unreadable(1023, 1));
        assert!(!file.is_unreadable(0, 512) && !file.is_unreadable(1024, 512));
        file.write(3, 512, Bytes::from(vec![3; 512]));
        assert!(!file.is_unreadable(0, 3000));
    }

    #[test]
    fn a_flipped_bit_stays_flipped() {
        let mut file = written();
        file.flip_bit(7, 3);
        file.sync(2);
        file.lose_power(&mut Rng::new(1));
        assert_eq!(file.read(7, 1), &[1 ^ 8][..]);
    }
}
