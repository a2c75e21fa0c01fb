//! Builds the B+tree of a bucket from sorted entries.
//!
//! Pages are filled completely and written as soon as they are full: a leaf when the next entry
//! does not fit, a branch when its next children do not. An entry larger than a page gets several
//! consecutive pages of its own.
//!
//! bbolt requires that every branch except the root has at least two children. So a full branch is
//! written only when two more children exist. At the end, if the last branch of a level would have
//! a single child, the branch before it gives one up.

use crate::bbolt::{
    page::{PAGE_BYTES, PageKind, push_header},
    writer::{
        node::{EntryValue, PageBuilder},
        page_sink::PageSink,
    },
};

/// The longest key; with it, a branch has at least seven children.
pub const KEY_LEN_MAX: usize = 512;

/// A bucket with a single page of at most this length is stored inline, as in bbolt.
const INLINE_LEN_MAX: usize = PAGE_BYTES / 4;

/// The tree of one bucket.
#[derive(Debug, Default)]
pub(crate) struct TreeBuilder {
    /// The current leaf.
    leaf: PageBuilder,
    /// The current branch of each level, starting above the leaves.
    branches: Vec<BranchPageBuilder>,
}

/// A branch under construction.
#[derive(Debug, Default)]
struct BranchPageBuilder {
    node: PageBuilder,
    /// How many of the children fit into a page.
    fitting: usize,
}

/// The root of a bucket's tree.
#[derive(Debug)]
pub(crate) enum BucketRoot {
    /// The id of the root page.
    Page(u64),
    /// The tree is a single page that is stored inline in the bucket's value: its bytes, or as
    /// many zeros while the file is planned.
    Inline(Vec<u8>),
}

impl TreeBuilder {
    pub(crate) fn push(
        &mut self,
        flags: u32,
        key: &[u8],
        value: EntryValue<'_>,
        pages: &mut PageSink,
    ) {
        let len = self.leaf.whole_page_len() + PageBuilder::entry_len(key, value);
        if self.leaf.len() > 0 && len > PAGE_BYTES {
            self.finish_leaf(pages);
        }
        self.leaf.push_entry(flags, key, value);
    }

    /// Completes all pages. A small bucket is returned inline if `may_be_inline`.
    pub(crate) fn finish(mut self, may_be_inline: bool, pages: &mut PageSink) -> BucketRoot {
        if self.branches.is_empty() {
            if may_be_inline && self.leaf.whole_page_len() <= INLINE_LEN_MAX {
                return BucketRoot::Inline(self.inline_page(pages.are_kept()));
            }
            return BucketRoot::Page(pages.push(PageKind::Leaf, &self.leaf, self.leaf.len()));
        }
        self.finish_leaf(pages);
        let mut level = 0;
        loop {
            let branch = &self.branches[level];
            let (children, fitting) = (branch.node.len(), branch.fitting);
            if children > fitting {
                self.finish_branch(level, fitting - 1, pages);
            }
            let rest = &self.branches[level].node;
            if level + 1 == self.branches.len() {
                return BucketRoot::Page(pages.push(PageKind::Branch, rest, rest.len()));
            }
            let children = rest.len();
            self.finish_branch(level, children, pages);
            level += 1;
        }
    }

    fn finish_leaf(&mut self, pages: &mut PageSink) {
        let page = pages.push(PageKind::Leaf, &self.leaf, self.leaf.len());
        let key = self.leaf.first_key().to_vec();
        self.leaf.clear();
        self.push_child(0, &key, page, pages);
    }

    fn push_child(&mut self, level: usize, key: &[u8], page: u64, pages: &mut PageSink) {
        if level == self.branches.len() {
            self.branches.push(BranchPageBuilder::default());
        }
        let branch = &mut self.branches[level];
        let all_fitted = branch.fitting == branch.node.len();
        branch.node.push_child(key, page);
        if all_fitted && branch.node.whole_page_len() <= PAGE_BYTES {
            branch.fitting += 1;
        }
        let fitting = branch.fitting;
        if branch.node.len() == fitting + 2 {
            self.finish_branch(level, fitting, pages);
        }
    }

    /// Completes a branch with the first `children` of its level.
    fn finish_branch(&mut self, level: usize, children: usize, pages: &mut PageSink) {
        let branch = &mut self.branches[level];
        let page = pages.push(PageKind::Branch, &branch.node, children);
        let key = branch.node.first_key().to_vec();
        branch.node.drop_first(children);
        // At most two children remain.
        branch.fitting = branch.node.len();
        self.push_child(level + 1, &key, page, pages);
    }

    fn inline_page(&self, kept: bool) -> Vec<u8> {
        if !kept {
            return vec![0; self.leaf.whole_page_len()];
        }
        let mut bytes = Vec::new();
        push_header(&mut bytes, 0, PageKind::Leaf, self.leaf.len(), 0);
        self.leaf.write(PageKind::Leaf, self.leaf.len(), &mut bytes);
        bytes
    }
}
