//! Walks the entries of a bucket in the order of their keys.
//!
//! The walk holds one page for each level of the tree. In a damaged file, pages can refer to each
//! other in cycles; so a walk ends with an error when it has read more pages than the file has, or
//! when a key does not follow the one before.

use crate::bbolt::reader::{
    FileBytes, FileReader, ReadError,
    tree_page::{LeafElement, TreePage, read_u64},
};

/// The maximum height of a tree; even with only two children per branch, no file reaches it.
const LEVELS_MAX: usize = 48;

/// The length of a bucket's value before an inline page.
const BUCKET_HEADER_LEN: usize = 16;

/// A walk over the entries of a bucket.
#[derive(Debug)]
pub struct BucketIter<'r, S> {
    reader: &'r mut FileReader<S>,
    /// The present page of each level, from the root on.
    levels: Vec<CursorLevel>,
    /// The pages read so far.
    read: u64,
    /// The key of the last entry.
    last: Option<Vec<u8>>,
    /// Whether the bucket has no page of its own.
    is_inline: bool,
}

#[derive(Debug)]
struct CursorLevel {
    id: u64,
    page: TreePage,
    /// The next element.
    next: usize,
}

/// One entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// Where the value begins in the file; `None` in a bucket that is stored inline.
    pub value_offset: Option<u64>,
    /// Whether it is a bucket.
    pub is_bucket: bool,
}

impl<S: FileBytes> FileReader<S> {
    /// The entries of a bucket; `None` if there is no bucket of this name.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn bucket(&mut self, name: &str) -> Result<Option<BucketIter<'_, S>>, ReadError<S::Error>> {
        let root = self.root();
        let Some(found) = self.bucket_entry(name)? else { return Ok(None) };
        let damaged = |what| ReadError::Damaged { page: root, what };
        let page = read_u64(&found, 0).ok_or(damaged("a bucket has no root"))?;
        if page != 0 {
            return BucketIter::below(self, page).map(Some);
        }
        let inline = found.get(BUCKET_HEADER_LEN..).unwrap_or_default().to_vec();
        let inline = TreePage::new(inline).map_err(damaged)?;
        Ok(Some(BucketIter { is_inline: true, ..BucketIter::of(self, root, inline) }))
    }

    /// The value of a bucket's entry in the root bucket.
    pub(crate) fn bucket_entry(
        &mut self,
        name: &str,
    ) -> Result<Option<Vec<u8>>, ReadError<S::Error>> {
        let root = self.root();
        let mut buckets = BucketIter::below(self, root)?;
        while let Some(entry) = buckets.next()? {
            if entry.is_bucket && entry.key == name.as_bytes() {
                return Ok(Some(entry.value.to_vec()));
            }
        }
        Ok(None)
    }
}

impl<'r, S: FileBytes> BucketIter<'r, S> {
    /// The entries below a root page.
    pub(crate) fn below(
        reader: &'r mut FileReader<S>,
        root: u64,
    ) -> Result<Self, ReadError<S::Error>> {
        let page = reader.page(root)?;
        Ok(Self::of(reader, root, page))
    }

    /// The entries below a page that was read already; `id` is the page that holds it.
    pub(crate) fn of(reader: &'r mut FileReader<S>, id: u64, page: TreePage) -> Self {
        let levels = vec![CursorLevel { id, page, next: 0 }];
        Self { reader, levels, read: 1, last: None, is_inline: false }
    }

    /// The next entry; `None` after the last.
    ///
    /// # Errors
    /// [`ReadError`]. The walk cannot continue then.
    #[expect(clippy::should_implement_trait, reason = "an entry borrows the page of the walk")]
    pub fn next(&mut self) -> Result<Option<Entry<'_>>, ReadError<S::Error>> {
        loop {
            let Some(level) = self.levels.last_mut() else { return Ok(None) };
            if level.next == level.page.count() {
                self.levels.pop();
                continue;
            }
            level.next += 1;
            if level.page.is_leaf() {
                break;
            }
            let child = level.page.child(level.next - 1);
            let child = child.ok_or_else(|| damaged(level.id, "an element is cut short"))?;
            self.descend(child)?;
        }
        let Some(CursorLevel { id, page, next }) = self.levels.last() else { return Ok(None) };
        let element = page.element(next - 1);
        let element = element.ok_or_else(|| damaged(*id, "an element is cut short"))?;
        let LeafElement { key, value, value_at, is_bucket } = element;
        let value_offset = (!self.is_inline).then(|| self.reader.offset_of(*id) + value_at as u64);
        if self.last.as_deref().is_some_and(|last| key <= last) {
            return Err(damaged(*id, "its keys are not in order"));
        }
        key.clone_into(self.last.get_or_insert_default());
        Ok(Some(Entry { key, value, value_offset, is_bucket }))
    }

    fn descend(&mut self, id: u64) -> Result<(), ReadError<S::Error>> {
        self.read += 1;
        if self.read > self.reader.pages() || self.levels.len() >= LEVELS_MAX {
            return Err(damaged(id, "more than one page refers to it"));
        }
        let page = self.reader.page(id)?;
        self.levels.push(CursorLevel { id, page, next: 0 });
        Ok(())
    }
}

const fn damaged<E>(page: u64, what: &'static str) -> ReadError<E> {
    ReadError::Damaged { page, what }
}
