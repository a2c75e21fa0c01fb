//! The memory of the index: eight bytes for a twig, the twigs of a branch side by side.
//!
//! The time of a lookup is mostly cache misses, and a smaller trie has fewer. So a twig is a single
//! `u64`, and branches are stored in large slabs and addressed by index; separate allocations would
//! each cost a pointer, a length and the allocator's overhead.
//!
//! ```text
//! leaf     0                                newest version, 63 bits
//! branch   1   nibble, 17 bits      symbols, 17 bits   place of the first twig, 29 bits
//! ```
//!
//! A branch that grows or shrinks is copied to another place, and the next branch of the old length
//! reuses the one that it left. Slabs are freed only when the last key is removed. Lookups and keys
//! are the trie's concern.

use std::ops::{Index, IndexMut};

use crate::version_log::version::VersionRef;

/// The longest key, in bytes, whose nibbles can all be addressed.
pub(crate) const KEY_LEN_MAX: usize = 1 << (AT_BITS - 1);

/// The index of a nibble, from 0.
const AT_BITS: u32 = 17;
/// One bit for the end of a key and one for each value of a nibble.
const SYMBOLS_BITS: u32 = 17;
const PLACE_BITS: u32 = 29;

const SYMBOLS_SHIFT: u32 = 1 + AT_BITS;
const PLACE_SHIFT: u32 = SYMBOLS_SHIFT + SYMBOLS_BITS;

/// The number of twigs in a slab of 64 KiB.
const SLAB_LEN: usize = 1 << 13;

/// A node of the trie: a leaf with a key's newest version, or a branch.
#[derive(Clone, Copy)]
pub(crate) struct Twig(u64);

/// A node where keys differ.
#[derive(Clone, Copy)]
pub(crate) struct Branch {
    /// The index of the nibble in which the keys differ, from 0.
    pub(crate) at: u32,
    /// The symbols that have a twig, one bit each; at least two.
    pub(crate) symbols: u32,
    /// The place of the first twig; the others follow in the order of the bits.
    first: u32,
}

/// All twigs of a trie. The first one is the root.
#[derive(Default)]
pub(crate) struct Twigs {
    /// Only the last slab grows, until the next branch does not fit.
    slabs: Vec<Vec<Twig>>,
    /// Free lists by number of twigs: the first free place of that length, which holds the next
    /// one. A list ends with the root's place, which is never free.
    left: [u32; SYMBOLS_BITS as usize + 1],
}

impl Twig {
    pub(crate) const fn leaf(newest: VersionRef) -> Self {
        Self(newest.bits() << 1)
    }

    /// The newest version of a key, if this is a leaf.
    pub(crate) const fn newest(self) -> Option<VersionRef> {
        if self.0 & 1 == 0 { Some(VersionRef::from_bits(self.0 >> 1)) } else { None }
    }

    pub(crate) const fn branch(self) -> Option<Branch> {
        if self.0 & 1 == 0 {
            return None;
        }
        Some(Branch {
            at: self.part(1, AT_BITS),
            symbols: self.part(SYMBOLS_SHIFT, SYMBOLS_BITS),
            first: self.part(PLACE_SHIFT, PLACE_BITS),
        })
    }

    #[expect(clippy::cast_possible_truncation, reason = "a part has less than 32 bits")]
    const fn part(self, shift: u32, bits: u32) -> u32 {
        (self.0 >> shift) as u32 & ((1 << bits) - 1)
    }
}

impl From<Branch> for Twig {
    fn from(branch: Branch) -> Self {
        let Branch { at, symbols, first } = branch;
        debug_assert!(at >> AT_BITS == 0 && symbols >> SYMBOLS_BITS == 0, "settings bound keys");
        Self(
            1 | u64::from(at) << 1
                | u64::from(symbols) << SYMBOLS_SHIFT
                | u64::from(first) << PLACE_SHIFT,
        )
    }
}

impl Branch {
    /// The number of twigs before a symbol.
    pub(crate) const fn before(self, symbol: u32) -> usize {
        (self.symbols & (symbol - 1)).count_ones() as usize
    }

    /// The index of a symbol's twig; of any twig if the symbol has none.
    pub(crate) const fn nearest(self, symbol: u32) -> usize {
        let before = self.symbols & (symbol - 1);
        // All symbols of the branch are lower: take the last twig.
        before.count_ones() as usize - (before == self.symbols) as usize
    }

    /// The place of that twig.
    #[expect(clippy::cast_possible_truncation, reason = "a branch has 17 twigs at most")]
    pub(crate) const fn towards(self, symbol: u32) -> u32 {
        self.first + self.nearest(symbol) as u32
    }

    pub(crate) const fn len(self) -> usize {
        self.symbols.count_ones() as usize
    }
}

impl Index<u32> for Twigs {
    type Output = Twig;

    fn index(&self, place: u32) -> &Twig {
        let (slab, at) = in_slab(place);
        &self.slabs[slab][at]
    }
}

impl IndexMut<u32> for Twigs {
    fn index_mut(&mut self, place: u32) -> &mut Twig {
        let (slab, at) = in_slab(place);
        &mut self.slabs[slab][at]
    }
}

/// The slab of a place, and the index in it.
const fn in_slab(place: u32) -> (usize, usize) {
    (place as usize / SLAB_LEN, place as usize % SLAB_LEN)
}

impl Twigs {
    /// The place of the root.
    pub(crate) const ROOT: u32 = 0;

    /// The root as a slice of one twig; empty while there is no key.
    pub(crate) fn root(&self) -> &[Twig] {
        self.slabs.first().map_or(&[], |slab| &slab[..1])
    }

    /// Adds the first key, which becomes the root.
    pub(crate) fn plant(&mut self, leaf: Twig) {
        assert!(self.slabs.is_empty(), "there is one root");
        self.add(&[leaf]);
    }

    /// The twigs of a branch.
    pub(crate) fn of(&self, branch: Branch) -> &[Twig] {
        let (slab, at) = in_slab(branch.first);
        &self.slabs[slab][at..][..branch.len()]
    }

    /// Makes a branch of two twigs, the one with the lower symbol first.
    pub(crate) fn fork(&mut self, at: u32, symbols: u32, twigs: [Twig; 2]) -> Branch {
        Branch { at, symbols, first: self.add(&twigs) }
    }

    /// The branch with one more twig.
    pub(crate) fn grown(&mut self, branch: Branch, symbol: u32, twig: Twig) -> Branch {
        let (before, after) = self.of(branch).split_at(branch.before(symbol));
        let twigs = [before, &[twig], after].concat();
        self.leave(branch);
        Branch { symbols: branch.symbols | symbol, first: self.add(&twigs), ..branch }
    }

    /// The branch without one of its twigs; if only one is left, that twig.
    pub(crate) fn pruned(&mut self, branch: Branch, symbol: u32) -> Twig {
        let (before, after) = self.of(branch).split_at(branch.before(symbol));
        let twigs = [before, &after[1..]].concat();
        self.leave(branch);
        if let [last] = twigs[..] {
            return last;
        }
        Branch { symbols: branch.symbols & !symbol, first: self.add(&twigs), ..branch }.into()
    }

    fn leave(&mut self, branch: Branch) {
        let next = std::mem::replace(&mut self.left[branch.len()], branch.first);
        self[branch.first] = Twig(u64::from(next));
    }

    /// Stores twigs side by side and returns the place of the first.
    fn add(&mut self, twigs: &[Twig]) -> u32 {
        let first = self.left[twigs.len()];
        if first != Self::ROOT {
            self.left[twigs.len()] = self[first].part(0, PLACE_BITS);
            let (slab, at) = in_slab(first);
            self.slabs[slab][at..][..twigs.len()].copy_from_slice(twigs);
            return first;
        }
        if self.slabs.last().is_none_or(|slab| slab.len() + twigs.len() > SLAB_LEN) {
            self.slabs.push(Vec::new());
        }
        let slabs_before = self.slabs.len() - 1;
        let slab = &mut self.slabs[slabs_before];
        let first = u32::try_from(slabs_before * SLAB_LEN + slab.len());
        slab.extend(twigs);
        let fits = |first: &u32| first >> PLACE_BITS == 0;
        first.ok().filter(fits).expect("versions of that many keys do not fit into memory")
    }
}
