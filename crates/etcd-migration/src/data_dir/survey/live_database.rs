//! Reads a bbolt file that another process is writing.
//!
//! bbolt never overwrites a page of its newest transaction, and may reuse the others. So a read
//! counts only if no transaction was committed while it ran, and a bucket is read in short pieces,
//! each from the root of the newest one.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

use crate::{
    bbolt::{BucketIter, FileReader, ReadError, read_u64},
    db_file::reader::{SavedDatabaseError, entries},
};

/// How often a read is tried.
const ATTEMPTS_MAX: usize = 1_000;

/// A piece takes no further pages once it has this size; it is read in less than a commit takes.
const PIECE_BYTES: usize = 512 * 1024;

/// The maximum height of a tree, which ends a cycle in a damaged file.
const LEVELS_MAX: usize = 48;

/// The most pages of a piece, which limits a walk through a damaged file.
const PIECE_PAGES_MAX: usize = 10_000;

/// The length of a meta page without the unused rest, and the place of the page size in it.
const META_LEN: usize = 80;
const PAGE_LEN_AT: usize = 24;

pub(super) type Reader<'a> = FileReader<&'a File>;

/// Keys with their values.
type Rows = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) struct LiveDatabase(File);

impl LiveDatabase {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// The result of `read` on one transaction. Damage that it reports was found while the file was at
    /// rest.
    pub(super) fn read<T>(
        &self,
        read: impl Fn(&mut Reader<'_>) -> Result<T, SavedDatabaseError>,
    ) -> Result<T, SavedDatabaseError> {
        let unread = |error| SavedDatabaseError::File(ReadError::Source(error));
        for _attempt in 0..ATTEMPTS_MAX {
            let before = self.meta_pages().map_err(unread)?;
            let file = FileReader::open(&self.0, self.len().map_err(unread)?);
            let result = file.map_err(SavedDatabaseError::File).and_then(|mut it| read(&mut it));
            if self.meta_pages().map_err(unread)? == before {
                return result;
            }
        }
        Err(unread(io::Error::other("etcd changes it too fast; try again under less load")))
    }

    /// The next rows of `bucket` whose keys follow `after`; none at its end.
    pub(super) fn rows_after(
        &self,
        bucket: &'static str,
        after: &[u8],
    ) -> Result<Rows, SavedDatabaseError> {
        self.read(|file| {
            // The root page is 0 for a small bucket, which has its rows in its own entry.
            let root = file.bucket_entry(bucket)?.and_then(|entry| read_u64(&entry, 0));
            let root = root.ok_or(SavedDatabaseError::Foreign { bucket })?;
            if root == 0 {
                let rows = entries(file, bucket, |key, row| Some((key.to_vec(), row.to_vec())))?;
                return Ok(rows.into_iter().filter(|(key, _row)| &key[..] > after).collect());
            }
            let mut piece = Piece { after, rows: Vec::new(), bytes: 0, pages: 0 };
            piece.fill(file, root, 0)?;
            Ok(piece.rows)
        })
    }

    /// The bytes that every commit changes; zeros beyond the end of the file.
    fn meta_pages(&self) -> io::Result<[[u8; META_LEN]; 2]> {
        let [mut first, mut second] = [[0; META_LEN]; 2];
        self.0.read_at(&mut first, 0)?;
        let page_len = first[PAGE_LEN_AT..].first_chunk().map_or(0, |it| u32::from_le_bytes(*it));
        self.0.read_at(&mut second, u64::from(page_len))?;
        Ok([first, second])
    }
}

struct Piece<'a> {
    after: &'a [u8],
    rows: Rows,
    bytes: usize,
    pages: usize,
}

impl Piece<'_> {
    /// Adds the rows below the page `id`, until the piece is full.
    fn fill(
        &mut self,
        file: &mut Reader<'_>,
        id: u64,
        level: usize,
    ) -> Result<(), ReadError<io::Error>> {
        let damaged = |what| ReadError::Damaged { page: id, what };
        self.pages += 1;
        if level > LEVELS_MAX || self.pages > PIECE_PAGES_MAX {
            return Err(damaged("more than one page refers to it"));
        }
        let page = file.page(id)?;
        if page.is_leaf() {
            for at in 0..page.count() {
                let row = page.element(at).ok_or(damaged("an element is cut short"))?;
                if self.rows.last().is_some_and(|(last, _value)| row.key <= &last[..]) {
                    return Err(damaged("its keys are not in order"));
                }
                if row.key > self.after {
                    self.bytes += row.key.len() + row.value.len();
                    self.rows.push((row.key.to_vec(), row.value.to_vec()));
                }
            }
            return Ok(());
        }
        let child = |at| page.child(at).ok_or(damaged("an element is cut short"));
        // The last child that begins at or before `after`.
        let (mut first, mut end) = (0, if self.rows.is_empty() { page.count() } else { 0 });
        while first + 1 < end {
            let middle = usize::midpoint(first, end);
            let mut rows = BucketIter::below(file, child(middle)?)?;
            if rows.next()?.ok_or(damaged("a child is empty"))?.key <= self.after {
                first = middle;
            } else {
                end = middle;
            }
        }
        for at in first..page.count() {
            if self.bytes < PIECE_BYTES {
                self.fill(file, child(at)?, level + 1)?;
            }
        }
        Ok(())
    }
}
