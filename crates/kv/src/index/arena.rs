//! The memory of the index: eight bytes for a node, the children of a branch side by side.
//!
//! The time of a lookup is mostly cache misses, and a smaller trie has fewer. So a node is a single
//! `u64`, and branches are stored in large slabs and addressed by index; separate allocations would
//! each cost a pointer, a length and the allocator's overhead.
//!
//! ```text
//! leaf     0                                newest version, 63 bits
//! branch   1   nibble, 17 bits      symbols, 17 bits   slot of the first node, 29 bits
//! ```
//!
//! A branch that grows or shrinks is copied to another slot, and the next branch of the old length
//! reuses the one that it left. Slabs are freed only when the last key is removed. Lookups and keys
//! are the trie's concern.
//!
//! Deleted keys stay in the trie until they are compacted. A reader that finds only such keys below
//! a branch *marks* it, so that the next one passes it in one step. Marks change no result, and are
//! not part of the replicated state.

use std::{
    collections::BTreeMap,
    ops::{Index, IndexMut},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::version_log::version::VersionRef;

/// The longest key, in bytes, whose nibbles can all be addressed.
pub(crate) const KEY_LEN_MAX: usize = 1 << (NIBBLE_BITS - 1);
const _: () = assert!(KEY_LEN_MAX as u64 == crate::Settings::KEY_BYTES_MAX);

/// The index of a nibble, from 0.
const NIBBLE_BITS: u32 = 17;
/// One bit for the end of a key and one for each value of a nibble.
const SYMBOLS_BITS: u32 = 17;
const SLOT_BITS: u32 = 29;

const SYMBOLS_SHIFT: u32 = 1 + NIBBLE_BITS;
const SLOT_SHIFT: u32 = SYMBOLS_SHIFT + SYMBOLS_BITS;

/// The number of nodes in a slab of 64 KiB.
const SLAB_LEN: usize = 1 << 13;

/// A node of the trie: a leaf with a key's newest version, or a branch.
#[derive(Clone, Copy)]
pub(crate) struct TrieNode(u64);

/// A node where keys differ.
#[derive(Clone, Copy)]
pub(crate) struct TrieBranch {
    /// The index of the nibble in which the keys differ, from 0.
    pub(crate) at: u32,
    /// The symbols that have a node, one bit each; at least two.
    pub(crate) symbols: u32,
    /// The slot of the first node; the others follow in the order of the bits.
    first: u32,
}

/// All nodes of a trie. The first one is the root.
#[derive(Default)]
pub(crate) struct NodeArena {
    /// Only the last slab grows, until the next branch does not fit.
    slabs: Vec<Vec<TrieNode>>,
    /// How often each slab was written to.
    writes: Vec<u64>,
    /// One bit for each slot, set if the branch whose nodes begin there is marked. Readers set
    /// them.
    marks: Vec<AtomicU64>,
    /// Free lists by number of nodes: the first free slot of that length, which holds the next
    /// one. A list ends with the root's slot, which is never free.
    free_lists: [u32; SYMBOLS_BITS as usize + 1],
}

/// Leaves that are to replace others all at once. They are in copies of the slabs, which then take
/// the place of the originals.
#[derive(Default)]
pub(crate) struct StagedLeaves(BTreeMap<usize, StagedSlab>);

struct StagedSlab {
    nodes: Vec<TrieNode>,
    /// The writes to the original when it was copied.
    writes: u64,
    /// Where the new leaves are.
    replaced: Vec<u16>,
}

impl std::fmt::Debug for StagedLeaves {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("StagedLeaves").finish_non_exhaustive()
    }
}

impl TrieNode {
    pub(crate) const fn leaf(newest: VersionRef) -> Self {
        Self(newest.bits() << 1)
    }

    /// The newest version of a key, if this is a leaf.
    pub(crate) const fn newest(self) -> Option<VersionRef> {
        if self.0 & 1 == 0 { Some(VersionRef::from_bits(self.0 >> 1)) } else { None }
    }

    pub(crate) const fn branch(self) -> Option<TrieBranch> {
        if self.0 & 1 == 0 {
            return None;
        }
        Some(TrieBranch {
            at: self.part(1, NIBBLE_BITS),
            symbols: self.part(SYMBOLS_SHIFT, SYMBOLS_BITS),
            first: self.part(SLOT_SHIFT, SLOT_BITS),
        })
    }

    #[expect(clippy::cast_possible_truncation, reason = "a part has less than 32 bits")]
    const fn part(self, shift: u32, bits: u32) -> u32 {
        (self.0 >> shift) as u32 & ((1 << bits) - 1)
    }
}

impl From<TrieBranch> for TrieNode {
    fn from(branch: TrieBranch) -> Self {
        let TrieBranch { at, symbols, first } = branch;
        debug_assert!(
            at >> NIBBLE_BITS == 0 && symbols >> SYMBOLS_BITS == 0,
            "settings bound keys"
        );
        Self(
            1 | u64::from(at) << 1
                | u64::from(symbols) << SYMBOLS_SHIFT
                | u64::from(first) << SLOT_SHIFT,
        )
    }
}

impl TrieBranch {
    /// The number of nodes before a symbol.
    pub(crate) const fn before(self, symbol: u32) -> usize {
        (self.symbols & (symbol - 1)).count_ones() as usize
    }

    /// The index of a symbol's node; of any node if the symbol has none.
    pub(crate) const fn nearest(self, symbol: u32) -> usize {
        let before = self.symbols & (symbol - 1);
        // All symbols of the branch are lower: take the last node.
        before.count_ones() as usize - (before == self.symbols) as usize
    }

    /// The slot of that node.
    #[expect(clippy::cast_possible_truncation, reason = "a branch has 17 children at most")]
    pub(crate) const fn child_for(self, symbol: u32) -> u32 {
        self.first + self.nearest(symbol) as u32
    }

    pub(crate) const fn len(self) -> usize {
        self.symbols.count_ones() as usize
    }
}

impl Index<u32> for NodeArena {
    type Output = TrieNode;

    fn index(&self, slot: u32) -> &TrieNode {
        let (slab, at) = in_slab(slot);
        &self.slabs[slab][at]
    }
}

impl IndexMut<u32> for NodeArena {
    fn index_mut(&mut self, slot: u32) -> &mut TrieNode {
        let (slab, at) = in_slab(slot);
        self.writes[slab] += 1;
        &mut self.slabs[slab][at]
    }
}

/// The word and the bit of a branch's mark.
const fn mark_of(branch: TrieBranch) -> (usize, u64) {
    (branch.first as usize / 64, 1 << (branch.first % 64))
}

/// The slab of a slot, and the index in it.
const fn in_slab(slot: u32) -> (usize, usize) {
    (slot as usize / SLAB_LEN, slot as usize % SLAB_LEN)
}

impl NodeArena {
    /// The slot of the root.
    pub(crate) const ROOT: u32 = 0;

    /// The root as a slice of one node; empty while there is no key.
    pub(crate) fn root(&self) -> &[TrieNode] {
        self.slabs.first().map_or(&[], |slab| &slab[..1])
    }

    /// Adds the first key, which becomes the root.
    pub(crate) fn insert_root(&mut self, leaf: TrieNode) {
        assert!(self.slabs.is_empty(), "there is one root");
        self.add(&[leaf]);
    }

    /// The children of a branch.
    pub(crate) fn of(&self, branch: TrieBranch) -> &[TrieNode] {
        let (slab, at) = in_slab(branch.first);
        &self.slabs[slab][at..][..branch.len()]
    }

    /// Makes a branch of two nodes, the one with the lower symbol first.
    pub(crate) fn fork(&mut self, at: u32, symbols: u32, nodes: [TrieNode; 2]) -> TrieBranch {
        TrieBranch { at, symbols, first: self.add(&nodes) }
    }

    /// The branch with one more node.
    pub(crate) fn grown(&mut self, branch: TrieBranch, symbol: u32, node: TrieNode) -> TrieBranch {
        let (before, after) = self.of(branch).split_at(branch.before(symbol));
        let nodes = [before, &[node], after].concat();
        self.release(branch);
        TrieBranch { symbols: branch.symbols | symbol, first: self.add(&nodes), ..branch }
    }

    /// The branch without one of its nodes; if only one is left, that node.
    pub(crate) fn pruned(&mut self, branch: TrieBranch, symbol: u32) -> TrieNode {
        let (before, after) = self.of(branch).split_at(branch.before(symbol));
        let nodes = [before, &after[1..]].concat();
        self.release(branch);
        if let [last] = nodes[..] {
            return last;
        }
        TrieBranch { symbols: branch.symbols & !symbol, first: self.add(&nodes), ..branch }.into()
    }

    /// Adds a new leaf for `slot` to `staged`.
    pub(crate) fn stage(&self, staged: &mut StagedLeaves, slot: u32, leaf: TrieNode) {
        let (slab, at) = in_slab(slot);
        let copy = staged.0.entry(slab).or_insert_with(|| StagedSlab {
            nodes: self.slabs[slab].clone(),
            writes: self.writes[slab],
            replaced: Vec::new(),
        });
        copy.nodes[at] = leaf;
        copy.replaced.push(u16::try_from(at).expect("a slab has fewer nodes"));
    }

    /// Puts the copies in the place of their originals. If an original was written to meanwhile, its
    /// leaves may have moved: it stays, and the new leaves of its copy are returned.
    pub(crate) fn swap_in(&mut self, staged: StagedLeaves) -> Vec<VersionRef> {
        let mut left = Vec::new();
        for (slab, StagedSlab { nodes, writes, replaced }) in staged.0 {
            if self.writes[slab] == writes {
                self.slabs[slab] = nodes;
                self.writes[slab] += 1;
            } else {
                left.extend(replaced.iter().filter_map(|at| nodes[usize::from(*at)].newest()));
            }
        }
        left
    }

    /// Whether all keys below `branch` are known to be deleted.
    pub(crate) fn is_marked(&self, branch: TrieBranch) -> bool {
        let (word, bit) = mark_of(branch);
        self.marks[word].load(Relaxed) & bit != 0
    }

    /// Marks `branch` if each of its nodes is a deleted key or a marked branch; returns whether it
    /// is marked.
    pub(crate) fn try_mark(&self, branch: TrieBranch) -> bool {
        if self.is_marked(branch) {
            return true;
        }
        let is_deleted = |node: &TrieNode| match node.branch() {
            Some(below) => self.is_marked(below),
            None => node.newest().and_then(VersionRef::live).is_none(),
        };
        let are_all_deleted = self.of(branch).iter().all(is_deleted);
        if are_all_deleted {
            let (word, bit) = mark_of(branch);
            self.marks[word].fetch_or(bit, Relaxed);
        }
        are_all_deleted
    }

    pub(crate) fn unmark(&mut self, branch: TrieBranch) {
        let (word, bit) = mark_of(branch);
        *self.marks[word].get_mut() &= !bit;
    }

    fn release(&mut self, branch: TrieBranch) {
        self.unmark(branch);
        let next = std::mem::replace(&mut self.free_lists[branch.len()], branch.first);
        self[branch.first] = TrieNode(u64::from(next));
    }

    /// Stores nodes side by side and returns the slot of the first.
    fn add(&mut self, nodes: &[TrieNode]) -> u32 {
        let first = self.free_lists[nodes.len()];
        if first != Self::ROOT {
            self.free_lists[nodes.len()] = self[first].part(0, SLOT_BITS);
            let (slab, at) = in_slab(first);
            self.writes[slab] += 1;
            self.slabs[slab][at..][..nodes.len()].copy_from_slice(nodes);
            return first;
        }
        if self.slabs.last().is_none_or(|slab| slab.len() + nodes.len() > SLAB_LEN) {
            self.slabs.push(Vec::new());
            self.writes.push(0);
            self.marks.resize_with(self.slabs.len() * SLAB_LEN / 64, AtomicU64::default);
        }
        let slabs_before = self.slabs.len() - 1;
        self.writes[slabs_before] += 1;
        let slab = &mut self.slabs[slabs_before];
        let first = u32::try_from(slabs_before * SLAB_LEN + slab.len());
        slab.extend(nodes);
        let fits = |first: &u32| first >> SLOT_BITS == 0;
        first.ok().filter(fits).expect("versions of that many keys do not fit into memory")
    }
}
