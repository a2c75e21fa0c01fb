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
}

impl Iterator for LeafIter<'_> {
    type Item = VersionRef;

    fn next(&mut self) -> Option<VersionRef> {
        if self.front.is(&self.back) {
            return None;
        }
        let newest = self.front.leaf();
        self.front.advance();
        newest
    }
}

impl DoubleEndedIterator for LeafIter<'_> {
    fn next_back(&mut self) -> Option<VersionRef> {
        if self.front.is(&self.back) {
            return None;
        }
        self.back.retreat();
        self.back.leaf()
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
