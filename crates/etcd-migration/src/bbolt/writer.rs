//! A file with its buckets, and the two passes that write it.

pub(crate) mod node;
pub(crate) mod page_sink;
pub(crate) mod tree_builder;

use self::{
    node::{BUCKET_FLAG, EntryValue},
    page_sink::PageSink,
    tree_builder::{BucketRoot, KEY_LEN_MAX, TreeBuilder},
};
use crate::bbolt::page::{PAGE_BYTES, head};

/// The length of a file and the position of its root; made by a [`FileLayoutPlanner`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileLayout {
    pages: u64,
    root: u64,
}

impl FileLayout {
    /// The length of the file in bytes.
    #[must_use]
    pub const fn file_len(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// The first pass: computes the layout from keys and value lengths.
#[derive(Debug)]
pub struct FileLayoutPlanner {
    pub(crate) buckets: BucketsBuilder,
}

impl FileLayoutPlanner {
    /// A plan without buckets.
    #[must_use]
    pub const fn new() -> Self {
        Self { buckets: BucketsBuilder::new(PageSink::counted()) }
    }

    /// Starts the next bucket.
    ///
    /// # Panics
    /// If the name is not greater than that of the previous bucket, is empty, or is longer than
    /// [`KEY_LEN_MAX`].
    pub fn bucket(&mut self, name: &str) {
        self.buckets.bucket(name);
    }

    /// Adds an entry to the bucket.
    ///
    /// # Panics
    /// As [`FileLayoutPlanner::bucket`], for the key; and if no bucket was started.
    pub fn entry(&mut self, key: &[u8], value_len: usize) {
        self.buckets.push(key, EntryValue::Length(value_len));
    }

    /// The plan of the file.
    #[must_use]
    pub fn finish(self) -> FileLayout {
        let (root, pages) = self.buckets.finish();
        FileLayout { pages: pages.count(), root }
    }
}

impl Default for FileLayoutPlanner {
    fn default() -> Self {
        Self::new()
    }
}

/// The second pass: produces the bytes of a planned file.
#[derive(Debug)]
pub struct FileWriter {
    plan: FileLayout,
    pub(crate) buckets: BucketsBuilder,
}

/// The entries differ from the planned ones, so the written bytes are not a valid file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanMismatch;

impl FileWriter {
    /// Starts writing a planned file.
    #[must_use]
    pub fn new(plan: FileLayout) -> Self {
        Self { plan, buckets: BucketsBuilder::new(PageSink::kept(head(plan.root, plan.pages))) }
    }

    /// Starts the next bucket.
    ///
    /// # Panics
    /// As [`FileLayoutPlanner::bucket`].
    pub fn bucket(&mut self, name: &str) {
        self.buckets.bucket(name);
    }

    /// Adds an entry to the bucket.
    ///
    /// # Panics
    /// As [`FileLayoutPlanner::entry`].
    pub fn entry(&mut self, key: &[u8], value: &[u8]) {
        self.buckets.entry(key, value);
    }

    /// The complete pages that were not yet taken. A caller that takes them regularly keeps the
    /// memory at one page for each level.
    #[must_use]
    pub fn take(&mut self) -> Vec<u8> {
        self.buckets.pages.take()
    }

    /// The remaining bytes.
    ///
    /// # Errors
    /// [`PlanMismatch`] if the entries differed from the planned ones.
    pub fn finish(self) -> Result<Vec<u8>, PlanMismatch> {
        let (root, mut pages) = self.buckets.finish();
        let written = FileLayout { pages: pages.count(), root };
        if written == self.plan { Ok(pages.take()) } else { Err(PlanMismatch) }
    }
}

/// The buckets of a file, in either pass.
#[derive(Debug)]
pub(crate) struct BucketsBuilder {
    /// The tree that maps names to buckets.
    root: Option<TreeBuilder>,
    /// The current bucket: its name, its tree, and its last key.
    open: Option<(Vec<u8>, TreeBuilder, Vec<u8>)>,
    pages: PageSink,
}

impl BucketsBuilder {
    const fn new(pages: PageSink) -> Self {
        Self { root: None, open: None, pages }
    }

    pub(crate) fn bucket(&mut self, name: &str) {
        let before = self.open.as_ref().map(|(name, ..)| &name[..]).unwrap_or_default();
        assert_follows(name.as_bytes(), before);
        self.end();
        self.open = Some((name.as_bytes().to_vec(), TreeBuilder::default(), Vec::new()));
    }

    pub(crate) fn entry(&mut self, key: &[u8], value: &[u8]) {
        self.push(key, EntryValue::Bytes(value));
    }

    fn push(&mut self, key: &[u8], value: EntryValue<'_>) {
        let (_name, tree, last) = self.open.as_mut().expect("an entry is of a bucket");
        assert_follows(key, last);
        last.clear();
        last.extend(key);
        tree.push(0, key, value, &mut self.pages);
    }

    fn end(&mut self) {
        let Some((name, tree, _last)) = self.open.take() else { return };
        let (root, inline) = match tree.finish(true, &mut self.pages) {
            BucketRoot::Page(root) => (root, Vec::new()),
            BucketRoot::Inline(page) => (0, page),
        };
        // The value of a bucket is its root page, its sequence, and an inline page if it has one.
        let value = [&root.to_le_bytes()[..], &0_u64.to_le_bytes(), &inline].concat();
        let names = self.root.get_or_insert_default();
        names.push(BUCKET_FLAG, &name, EntryValue::Bytes(&value), &mut self.pages);
    }

    /// The page of the root, and all pages.
    fn finish(mut self) -> (u64, PageSink) {
        self.end();
        let BucketRoot::Page(root) = self.root.unwrap_or_default().finish(false, &mut self.pages)
        else {
            unreachable!("the root of a file is a page");
        };
        (root, self.pages)
    }
}

/// Asserts that the keys ascend.
fn assert_follows(key: &[u8], before: &[u8]) {
    assert!(key.len() <= KEY_LEN_MAX, "a key of {} bytes is too long", key.len());
    assert!(key > before, "{key:?} does not come after {before:?}");
}
