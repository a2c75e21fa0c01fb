//! Iterating over the keys of the trie in order, in both directions and without recursion.

use crate::{
    index::{
        KeyTrie,
        arena::{Branch, Twig},
    },
    version_log::version::VersionRef,
};

/// The initial capacity of a cursor's path; most paths are shorter.
const WAY_LEN: usize = 16;

/// A double-ended iterator over the newest versions of a range of keys.
pub(crate) struct Leaves<'a> {
    pub(super) front: Gap<'a>,
    pub(super) back: Gap<'a>,
}

impl Iterator for Leaves<'_> {
    type Item = VersionRef;

    fn next(&mut self) -> Option<VersionRef> {
        if self.front.is(&self.back) {
            return None;
        }
        let newest = self.front.leaf();
        self.front.go_on();
        newest
    }
}

impl DoubleEndedIterator for Leaves<'_> {
    fn next_back(&mut self) -> Option<VersionRef> {
        if self.front.is(&self.back) {
            return None;
        }
        self.back.go_back();
        self.back.leaf()
    }
}

/// A cursor between two leaves, before the first or after the last. It holds the path from the root
/// to the leaf after it: for each level the twigs and the index among them. The path always
/// contains the root.
pub(super) struct Gap<'a> {
    trie: &'a KeyTrie,
    way: Vec<(&'a [Twig], usize)>,
}

impl<'a> Gap<'a> {
    /// The cursor before the root (0) or after it (1).
    pub(super) fn at(trie: &'a KeyTrie, place: usize) -> Self {
        let mut way = Vec::with_capacity(WAY_LEN);
        way.push((trie.twigs.root(), place));
        Self { trie, way }
    }

    fn is(&self, other: &Self) -> bool {
        let (Some((twigs, at)), Some((other_twigs, other_at))) =
            (self.way.last(), other.way.last())
        else {
            return false;
        };
        std::ptr::eq(*twigs, *other_twigs) && at == other_at
    }

    /// The twig that the path ends at; `None` past the last twig of a branch.
    fn twig(&self) -> Option<Twig> {
        self.way.last().and_then(|(twigs, at)| twigs.get(*at)).copied()
    }

    pub(super) fn branch(&self) -> Option<Branch> {
        self.twig().and_then(Twig::branch)
    }

    /// The leaf after the cursor.
    fn leaf(&self) -> Option<VersionRef> {
        self.twig().and_then(Twig::newest)
    }

    /// Extends the path below the branch that it ends at.
    pub(super) fn follow(&mut self, branch: Branch, place: usize) {
        self.way.push((self.trie.twigs.of(branch), place));
    }

    /// Moves past everything below the end of the path.
    pub(super) fn next(mut self) -> Self {
        self.go_on();
        self
    }

    /// Moves to the first leaf at or after the end of the path.
    pub(super) fn settled(mut self) -> Self {
        self.settle();
        self
    }

    fn go_on(&mut self) {
        if let Some((_twigs, at)) = self.way.last_mut() {
            *at += 1;
        }
        self.settle();
    }

    fn settle(&mut self) {
        while self.way.len() > 1 && self.twig().is_none() {
            self.way.pop();
            if let Some((_twigs, at)) = self.way.last_mut() {
                *at += 1;
            }
        }
        while let Some(branch) = self.branch() {
            self.follow(branch, 0);
        }
    }

    /// Moves back over the previous leaf, which must exist.
    fn go_back(&mut self) {
        while self.way.len() > 1 && self.way.last().is_some_and(|(_twigs, at)| *at == 0) {
            self.way.pop();
        }
        if let Some((_twigs, at)) = self.way.last_mut() {
            *at -= 1;
        }
        while let Some(branch) = self.branch() {
            self.follow(branch, branch.len() - 1);
        }
    }
}
