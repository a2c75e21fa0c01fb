//! The index: an ordered map from every key to its newest version.
//!
//! It is a trie that does not store keys. A key is read as a sequence of half bytes (nibbles). A
//! branch names the first nibble in which the keys below it differ and has one child for
//! each value found there. Nibbles that all these keys share are skipped, so a lookup takes few
//! steps, each of which reads one memory location. It ends at the only key that can match, and the
//! caller compares it with the key that the version itself holds.
//!
//! ```text
//! k1, k2, k25        nibble 3: 1 -> k1
//!                              2 -> nibble 4: end -> k2
//!                                             3   -> k25
//! ```
//!
//! The structure is a PATRICIA trie (Morrison 1968) with the compact branches of a qp-trie (Finch
//! 2015). The standard library's B-tree compares whole keys at every level and has more cache
//! misses.
//!
//! Keys that are prefixes of each other can make the trie as deep as keys are long, so no function
//! here is recursive.

pub(crate) mod arena;
mod cursor;

use std::ops::Bound;

use self::{
    arena::{NodeArena, StagedLeaves, TrieBranch, TrieNode},
    cursor::{LeafIter, TrieCursor},
};
use crate::version_log::{
    VersionLog,
    version::{Version, VersionRef},
};

/// The most steps of a batched lookup; all but unusual keys need at most half of them.
const BATCH_DEPTH_MAX: usize = 32;

/// How many lookups [`KeyTrie::stage_each`] advances together.
const BATCH_LOOKUPS: usize = 32;

/// The newest version of every key, tombstones included.
#[derive(Default)]
pub(crate) struct KeyTrie {
    nodes: NodeArena,
}

impl KeyTrie {
    /// The newest version of a key, and the reference to it.
    pub(crate) fn get<'a>(
        &self,
        key: &[u8],
        log: &'a VersionLog,
    ) -> Option<(VersionRef, &'a Version)> {
        let closest = self.closest(key)?;
        let version = version_of(closest, log);
        (version.key.as_slice() == key).then_some((closest, version))
    }

    /// The leaf where the lookup of a key ends: the key's own newest version if the key exists,
    /// otherwise that of a key with the longest common prefix.
    fn closest(&self, key: &[u8]) -> Option<VersionRef> {
        let mut node = *self.nodes.root().first()?;
        while let Some(branch) = node.branch() {
            node = self.nodes[child_for(branch, key)];
        }
        node.newest()
    }

    /// [`Self::closest`] for many keys. The lookups advance together, one trie level at a time, so
    /// that their cache misses overlap. A key that is not found within [`BATCH_DEPTH_MAX`] steps is
    /// left out: one deep key must not delay the others.
    pub(crate) fn closest_to_each(&self, keys: &[&[u8]]) -> Vec<VersionRef> {
        let Some(root) = self.nodes.root().first() else { return Vec::new() };
        let mut paths = vec![*root; keys.len()];
        for _step in 0..BATCH_DEPTH_MAX {
            let mut finished = 0;
            for (node, key) in paths.iter_mut().zip(keys) {
                match node.branch() {
                    None => finished += 1,
                    Some(branch) => *node = self.nodes[child_for(branch, key)],
                }
            }
            if finished == paths.len() {
                break;
            }
        }
        paths.into_iter().filter_map(TrieNode::newest).collect()
    }

    /// Sets the newest version of a key and returns the previous one. The new version may be
    /// appended to the log afterwards, but before the next call to this trie.
    pub(crate) fn insert<'a>(
        &mut self,
        key: &[u8],
        newest: VersionRef,
        log: &'a VersionLog,
    ) -> Option<(VersionRef, &'a Version)> {
        let leaf = TrieNode::leaf(newest);
        if self.nodes.root().is_empty() {
            self.nodes.insert_root(leaf);
            return None;
        }
        let mut slot = NodeArena::ROOT;
        while let Some(branch) = self.nodes[slot].branch() {
            slot = child_for(branch, key);
        }
        let closest = self.nodes[slot].newest().expect("a path ends at a leaf");
        let before = version_of(closest, log);
        if before.key.as_slice() == key {
            self.nodes[slot] = leaf;
            if closest.live().is_none() {
                self.unmark_path(key);
            }
            return Some((closest, before));
        }
        self.add(key, leaf, before.key.as_slice());
        None
    }

    /// Removes the marks above a key that may exist now.
    fn unmark_path(&mut self, key: &[u8]) {
        let mut slot = NodeArena::ROOT;
        while let Some(branch) = self.nodes[slot].branch() {
            self.nodes.unmark(branch);
            slot = child_for(branch, key);
        }
    }

    /// Whether a mark says that `key`, which is in the trie, is deleted.
    pub(crate) fn is_marked(&self, key: &[u8]) -> bool {
        let root = self.nodes.root().first().and_then(|root| root.branch());
        let mut path =
            std::iter::successors(root, |branch| self.nodes[child_for(*branch, key)].branch());
        path.any(|branch| self.nodes.is_marked(branch))
    }

    /// Sets the staged versions, which must be in `log` by now. Returns how many keys it had to
    /// look up again, because other keys have changed since.
    pub(crate) fn commit(&mut self, staged: StagedLeaves, log: &VersionLog) -> usize {
        let left = self.nodes.swap_in(staged);
        for newest in &left {
            self.insert(version_of(*newest, log).key.as_slice(), *newest, log);
        }
        left.len()
    }

    /// Stages the newest versions of existing keys, without reading their previous versions. The
    /// lookups advance together, as in [`Self::closest_to_each`].
    pub(crate) fn stage_each<'a>(
        &self,
        staged: &mut StagedLeaves,
        newest: impl IntoIterator<Item = (&'a [u8], VersionRef)>,
    ) {
        let mut newest = newest.into_iter();
        let mut paths = Vec::with_capacity(BATCH_LOOKUPS);
        loop {
            let next = newest.by_ref().take(BATCH_LOOKUPS);
            paths.extend(next.map(|(key, newest)| (key, newest, NodeArena::ROOT)));
            if paths.is_empty() {
                return;
            }
            let mut finished = false;
            while !finished {
                finished = true;
                for (key, _newest, slot) in &mut paths {
                    if let Some(branch) = self.nodes[*slot].branch() {
                        *slot = child_for(branch, key);
                        finished = false;
                    }
                }
            }
            for (_key, newest, slot) in paths.drain(..) {
                self.nodes.stage(staged, slot, TrieNode::leaf(newest));
            }
        }
    }

    /// Adds a new key; `closest` is the key where its lookup ended.
    fn add(&mut self, key: &[u8], leaf: TrieNode, closest: &[u8]) {
        let at = first_difference(key, closest).expect("the key is not there");
        let mut slot = NodeArena::ROOT;
        while let Some(branch) = self.nodes[slot].branch().filter(|branch| branch.at < at) {
            self.nodes.unmark(branch);
            slot = child_for(branch, key);
        }
        let node = self.nodes[slot];
        let symbol = symbol(key, at);
        let branch = match node.branch() {
            Some(branch) if branch.at == at => self.nodes.grown(branch, symbol, leaf),
            Some(_) | None => {
                let others = self::symbol(closest, at);
                let nodes = if symbol < others { [leaf, node] } else { [node, leaf] };
                self.nodes.fork(at, symbol | others, nodes)
            }
        };
        self.nodes[slot] = branch.into();
    }

    /// Removes an existing key.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        let mut slot = NodeArena::ROOT;
        let Some(mut last) = self.nodes[slot].branch() else {
            *self = Self::default();
            return;
        };
        while let Some(branch) = self.nodes[child_for(last, key)].branch() {
            slot = child_for(last, key);
            last = branch;
        }
        self.nodes[slot] = self.nodes.pruned(last, symbol(key, last.at));
    }

    /// The newest versions of the keys between two bounds, in key order. The first bound must not
    /// be greater than the second.
    pub(crate) fn range(
        &self,
        (start, end): (Bound<&[u8]>, Bound<&[u8]>),
        log: &VersionLog,
    ) -> LeafIter<'_> {
        let front = match start {
            Bound::Unbounded => TrieCursor::at(self, 0).settled(),
            Bound::Included(key) => self.cursor(key, false, log),
            Bound::Excluded(key) => self.cursor(key, true, log),
        };
        let back = match end {
            Bound::Unbounded => TrieCursor::at(self, self.nodes.root().len()),
            Bound::Included(key) => self.cursor(key, true, log),
            Bound::Excluded(key) => self.cursor(key, false, log),
        };
        LeafIter { front, back, skips_deleted: false }
    }

    /// The cursor before the first key that is greater than `key`, or not less if `greater` is
    /// false.
    fn cursor(&self, key: &[u8], greater: bool, log: &VersionLog) -> TrieCursor<'_> {
        let mut cursor = TrieCursor::at(self, 0);
        let Some(closest) = self.closest(key) else { return cursor };
        let closest = version_of(closest, log).key.as_slice();
        let difference = first_difference(key, closest);
        while let Some(branch) = cursor.branch() {
            match difference {
                Some(at) if branch.at > at => break,
                // The branch has no node for the key's nibble: the key would be inserted between
                // two nodes.
                Some(at) if branch.at == at => {
                    cursor.follow(branch, branch.before(symbol(key, at)));
                    return cursor.settled();
                }
                Some(_) | None => cursor.follow(branch, branch.nearest(symbol(key, branch.at))),
            }
        }
        // The keys below are all less than the key or all greater, or the only one is equal to it.
        let is_after = if difference.is_none() { greater } else { closest < key };
        if is_after { cursor.next() } else { cursor.settled() }
    }
}

/// The slot of the node to follow for a key; any node if none matches.
fn child_for(branch: TrieBranch, key: &[u8]) -> u32 {
    branch.child_for(symbol(key, branch.at))
}

/// The symbol of a key at a nibble, as a bit: the lowest if the key has ended, then one for each
/// value.
fn symbol(key: &[u8], at: u32) -> u32 {
    match key.get(at as usize / 2) {
        None => 1,
        Some(byte) if at.is_multiple_of(2) => 2 << (byte >> 4),
        Some(byte) => 2 << (byte & 15),
    }
}

/// The first nibble in which two keys differ; `None` if they are equal.
fn first_difference(left: &[u8], right: &[u8]) -> Option<u32> {
    let shared = left.iter().zip(right).take_while(|(left, right)| left == right).count();
    let half = match (left.get(shared), right.get(shared)) {
        (None, None) => return None,
        (Some(left), Some(right)) if left >> 4 == right >> 4 => 1,
        _ => 0,
    };
    Some(u32::try_from(shared * 2 + half).expect("a key has less than 2 GiB"))
}

fn version_of(newest: VersionRef, log: &VersionLog) -> &Version {
    log.get(newest.ordinal()).expect("the index refers to versions in the log")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use self::arena::KEY_LEN_MAX;
    use super::*;
    use crate::{key::Key, version_log::version::VersionLinks};

    /// A trie, an ordinary map with the same content, and the log that both refer to.
    #[derive(Default)]
    struct TrieAndMap {
        trie: KeyTrie,
        map: BTreeMap<Vec<u8>, VersionRef>,
        log: VersionLog,
    }

    impl TrieAndMap {
        fn write(&mut self, key: &[u8]) {
            self.set(key, true);
        }

        fn set(&mut self, key: &[u8], is_deleted: bool) {
            let position = (self.log.next_ordinal(), 0);
            let version = Version::tombstone(Key::new(key), position, VersionLinks::NONE);
            let newest = VersionRef::new(self.log.push(version), is_deleted);
            let before = self.trie.insert(key, newest, &self.log).map(|(before, _)| before);
            assert_eq!(before, self.map.insert(key.to_vec(), newest));
        }

        fn remove(&mut self, key: &[u8]) {
            if self.map.remove(key).is_some() {
                self.trie.remove(key);
            }
        }

        fn check(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>)) {
            let expected: Vec<VersionRef> =
                self.map.range::<[u8], _>(bounds).map(|(_, newest)| *newest).collect();
            let range = || self.trie.range(bounds, &self.log);
            assert_eq!(range().collect::<Vec<_>>(), expected, "{bounds:?}");
            let existing: Vec<_> =
                expected.iter().copied().filter(|it| it.live().is_some()).collect();
            assert_eq!(
                range().without_deleted(true).collect::<Vec<_>>(),
                existing,
                "{bounds:?} without deleted keys"
            );
            assert!(
                range().without_deleted(true).rev().eq(existing.iter().rev().copied()),
                "{bounds:?}"
            );
            let mut both = range().without_deleted(true);
            let met = std::iter::from_fn(|| {
                both.next().map(|_first| 1 + usize::from(both.next_back().is_some()))
            });
            assert_eq!(met.sum::<usize>(), existing.len(), "{bounds:?} from both ends");
            let mut backwards: Vec<_> = range().rev().collect();
            backwards.reverse();
            assert_eq!(backwards, expected, "{bounds:?} backwards");
            let mut both = range();
            let mut met = 0;
            while both.next().is_some() {
                met += 1 + usize::from(both.next_back().is_some());
            }
            assert_eq!(
                (met, both.next_back()),
                (expected.len(), None),
                "{bounds:?} from both ends"
            );
        }
    }

    /// Pseudo-random numbers, the same in every run.
    fn numbers() -> impl FnMut(u64) -> u64 {
        let mut state = 1_u64;
        move |below| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        }
    }

    /// Short keys whose bytes differ in either nibble or both, so that many are prefixes of others.
    fn key(number: &mut impl FnMut(u64) -> u64) -> Vec<u8> {
        let len = number(5);
        (0..len)
            .map(|_| [0, 1, 0x10, 0x61, 0x62, 0xff][usize::try_from(number(6)).unwrap()])
            .collect()
    }

    #[test]
    fn staged_versions_are_set_without_lookups_unless_other_keys_have_changed_meanwhile() {
        for is_changed_meanwhile in [false, true] {
            let mut twins = TrieAndMap::default();
            let keys: Vec<Vec<u8>> = (0..20_000).map(|n| format!("k{n:05}").into_bytes()).collect();
            keys.iter().for_each(|key| twins.write(key));
            let mut newest = Vec::new();
            for key in keys.iter().step_by(2) {
                let position = (twins.log.next_ordinal(), 0);
                let version = Version::tombstone(Key::new(key), position, VersionLinks::NONE);
                newest.push((key.as_slice(), VersionRef::new(twins.log.push(version), true)));
            }
            let mut staged = StagedLeaves::default();
            twins.trie.stage_each(&mut staged, newest.clone());
            twins.check((Bound::Unbounded, Bound::Unbounded));
            if is_changed_meanwhile {
                twins.write(b"k00000 and more");
                twins.remove(b"k19999");
            }

            let looked_up = twins.trie.commit(staged, &twins.log);
            assert_eq!(looked_up > 0, is_changed_meanwhile, "{looked_up}");
            twins.map.extend(newest.into_iter().map(|(key, newest)| (key.to_vec(), newest)));
            twins.check((Bound::Unbounded, Bound::Unbounded));
        }
    }

    #[test]
    fn a_trie_is_an_ordered_map_whatever_is_written_and_removed() {
        let mut number = numbers();
        let mut twins = TrieAndMap::default();
        twins.check((Bound::Unbounded, Bound::Unbounded));
        for round in 0..6_000 {
            let key = key(&mut number);
            // The trie alternately grows and shrinks, at times to nothing.
            if number(4) > u64::from(round / 500 % 2 == 1) * 2 {
                twins.set(&key, number(4) > 0)
            } else {
                twins.remove(&key)
            }
            let (one, other) = (self::key(&mut number), self::key(&mut number));
            let (low, high) = if one < other { (&one, &other) } else { (&other, &one) };
            twins.check((Bound::Included(low), Bound::Excluded(high)));
            if low < high {
                twins.check((Bound::Excluded(low), Bound::Included(high)));
            }
            twins.check((Bound::Unbounded, Bound::Excluded(low)));
            twins.check((Bound::Excluded(high), Bound::Unbounded));
            twins.check((Bound::Included(low), Bound::Included(low)));
        }
    }

    #[test]
    fn deleted_keys_are_passed_in_few_steps_once_a_reader_has_seen_them() {
        let mut twins = TrieAndMap::default();
        (0..50_000).for_each(|number| twins.write(format!("lock/{number}").as_bytes()));
        twins.set(b"lock/777", false);
        twins.check((Bound::Unbounded, Bound::Unbounded));
        let is_passed = |key: &&Vec<u8>| twins.trie.is_marked(key);
        assert!(twins.map.keys().filter(is_passed).count() > 49_950);
        assert!(!twins.trie.is_marked(b"lock/777"));
        for key in [&b"lock/31415"[..], b"lock/27182/new"] {
            twins.set(key, false);
            twins.check((Bound::Unbounded, Bound::Unbounded));
        }
    }

    #[test]
    fn every_key_is_closest_to_itself_alone_and_among_many() {
        let mut twins = TrieAndMap::default();
        assert_eq!(twins.trie.get(b"k", &twins.log), None);
        assert_eq!(twins.trie.closest_to_each(&[b"k"]), []);
        let mut number = numbers();
        (0..500).for_each(|_| twins.write(&key(&mut number)));
        let (keys, newest): (Vec<&[u8]>, Vec<VersionRef>) =
            twins.map.iter().map(|(key, newest)| (&key[..], *newest)).unzip();
        assert_eq!(twins.trie.closest_to_each(&keys), newest);
        for (key, newest) in twins.map.iter() {
            let found = twins.trie.get(key, &twins.log).expect("it is there");
            assert_eq!((found.0, found.1.key.as_slice()), (*newest, &key[..]));
        }
        assert_eq!(twins.trie.get(b"nobody", &twins.log), None);
    }

    #[test]
    fn a_long_chain_of_prefix_keys_can_be_stored_and_dropped() {
        let mut twins = TrieAndMap::default();
        let longest = vec![b'k'; 3_000];
        (0..longest.len()).for_each(|len| twins.write(&longest[..len]));
        twins.check((Bound::Excluded(&longest[..17]), Bound::Unbounded));
        (0..longest.len()).step_by(2).for_each(|len| twins.remove(&longest[..len]));
        twins.check((Bound::Unbounded, Bound::Excluded(&longest[..2_000])));
    }
    #[test]
    fn the_longest_keys_are_told_apart_by_their_last_half_byte() {
        let mut twins = TrieAndMap::default();
        let mut key = vec![b'k'; KEY_LEN_MAX];
        for last in *b"kl{a" {
            key[KEY_LEN_MAX - 1] = last;
            twins.write(&key);
            twins.write(&key);
        }
        twins.write(&key[..KEY_LEN_MAX - 1]);
        twins.check((Bound::Unbounded, Bound::Unbounded));
    }
}
