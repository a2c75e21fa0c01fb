//! Iterating over the keys of the trie in order, in both directions and without recursion.

use crate::{
    index::{
        KeyTrie,
        arena::{TrieBranch, TrieNode},
    },
    version_log::version::VersionRef,
};

/// The initial capacity of a cursor's path; most paths are shorter.
const PATH_LEN: usize = 16;

/// A double-ended iterator over the newest versions of a range of keys.
pub(crate) struct LeafIter<'a> {
    pub(super) front: TrieCursor<'a>,
    pub(super) back: TrieCursor<'a>,
    pub(super) skips_deleted: bool,
}

impl LeafIter<'_> {
    /// Leaves out deleted keys if `skips_deleted`, a whole branch at a time where it has no others.
    pub(crate) fn without_deleted(self, skips_deleted: bool) -> Self {
        Self { skips_deleted, ..self }
    }

    fn is_skipped(&self, newest: VersionRef) -> bool {
        self.skips_deleted && newest.live().is_none()
    }
}

impl Iterator for LeafIter<'_> {
    type Item = VersionRef;

    fn next(&mut self) -> Option<VersionRef> {
        while !self.front.is(&self.back) {
            let newest = self.front.leaf()?;
            if !self.is_skipped(newest) {
                self.front.advance();
                return Some(newest);
            }
            self.front.climb_deleted(&self.back);
            self.front.advance();
        }
        None
    }
}

impl DoubleEndedIterator for LeafIter<'_> {
    fn next_back(&mut self) -> Option<VersionRef> {
        while !self.front.is(&self.back) {
            self.back.retreat();
            let newest = self.back.leaf()?;
            if !self.is_skipped(newest) {
                return Some(newest);
            }
            self.back.climb_deleted(&self.front);
            self.back.settle();
        }
        None
    }
}

/// A cursor between two leaves, before the first or after the last. It holds the path from the root
/// to the leaf after it: for each level the nodes and the index among them. The path always
/// contains the root.
pub(super) struct TrieCursor<'a> {
    trie: &'a KeyTrie,
    path: Vec<(&'a [TrieNode], usize)>,
}

impl<'a> TrieCursor<'a> {
    /// The cursor before the root (0) or after it (1).
    pub(super) fn at(trie: &'a KeyTrie, slot: usize) -> Self {
        let mut path = Vec::with_capacity(PATH_LEN);
        path.push((trie.nodes.root(), slot));
        Self { trie, path }
    }

    fn is(&self, other: &Self) -> bool {
        let (Some((nodes, at)), Some((other_nodes, other_at))) =
            (self.path.last(), other.path.last())
        else {
            return false;
        };
        std::ptr::eq(*nodes, *other_nodes) && at == other_at
    }

    /// The node that the path ends at; `None` past the last node of a branch.
    fn node(&self) -> Option<TrieNode> {
        self.path.last().and_then(|(nodes, at)| nodes.get(*at)).copied()
    }

    pub(super) fn branch(&self) -> Option<TrieBranch> {
        self.node().and_then(TrieNode::branch)
    }

    /// The leaf after the cursor.
    fn leaf(&self) -> Option<VersionRef> {
        self.node().and_then(TrieNode::newest)
    }

    /// Extends the path below the branch that it ends at.
    pub(super) fn follow(&mut self, branch: TrieBranch, slot: usize) {
        self.path.push((self.trie.nodes.of(branch), slot));
    }

    /// Moves past everything below the end of the path.
    pub(super) fn next(mut self) -> Self {
        self.advance();
        self
    }

    /// Moves to the first leaf at or after the end of the path.
    pub(super) fn settled(mut self) -> Self {
        self.settle();
        self
    }

    fn advance(&mut self) {
        if let Some((_nodes, at)) = self.path.last_mut() {
            *at += 1;
        }
        self.settle();
    }

    /// Shortens the path from a deleted key to the highest branch that has only deleted keys, and
    /// does not contain the `other` end of the range.
    fn climb_deleted(&mut self, other: &Self) {
        while let [.., (siblings, at), (nodes, _)] = self.path[..] {
            let has_other = other
                .path
                .get(self.path.len() - 1)
                .is_some_and(|(its, _)| std::ptr::eq(*its, nodes));
            if has_other || !siblings[at].branch().is_some_and(|it| self.trie.nodes.try_mark(it)) {
                return;
            }
            self.path.pop();
        }
    }

    fn settle(&mut self) {
        while self.path.len() > 1 && self.node().is_none() {
            self.path.pop();
            if let Some((_nodes, at)) = self.path.last_mut() {
                *at += 1;
            }
        }
        while let Some(branch) = self.branch() {
            self.follow(branch, 0);
        }
    }

    /// Moves back over the previous leaf, which must exist.
    fn retreat(&mut self) {
        while self.path.len() > 1 && self.path.last().is_some_and(|(_nodes, at)| *at == 0) {
            self.path.pop();
        }
        if let Some((_nodes, at)) = self.path.last_mut() {
            *at -= 1;
        }
        while let Some(branch) = self.branch() {
            self.follow(branch, branch.len() - 1);
        }
    }
}
