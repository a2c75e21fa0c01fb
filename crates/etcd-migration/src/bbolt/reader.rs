//! Reads a bbolt file: its head, its pages, and where its buckets are.
//!
//! bbolt has two meta pages and writes them in turn, so that a power loss damages at most one. The
//! newer valid one counts. Pages have no checksums: only the structure is checked here, and
//! whether the bytes are those that were written is for the caller to verify.

pub(crate) mod cursor;
pub(crate) mod tree_page;

use std::{fs::File, io, os::unix::fs::FileExt as _};

use self::tree_page::{TreePage, read_u16, read_u32, read_u64};
use crate::bbolt::page::{MAGIC, PAGE_HEADER_LEN, PageKind, VERSION, fnv1a};

/// The page sizes that bbolt uses: those of memory pages on all platforms.
const PAGE_LENS: [u64; 7] = [1_024, 2_048, 4_096, 8_192, 16_384, 32_768, 65_536];

/// The length of a meta page without the unused rest.
const META_LEN: usize = 80;

/// The longest run of pages for one large entry; etcd's entries are far smaller.
const RUN_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The bytes of a file.
pub trait FileBytes {
    /// The error of a read.
    type Error;

    /// Fills `buffer` with the bytes from `offset` on.
    ///
    /// # Errors
    /// The error of the source; also if it ends before.
    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), Self::Error>;
}

impl<S: FileBytes + ?Sized> FileBytes for &mut S {
    type Error = S::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), Self::Error> {
        (**self).read_at(offset, buffer)
    }
}

impl FileBytes for &File {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

/// A file that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError<E> {
    /// The source failed.
    #[error("the file cannot be read")]
    Source(#[source] E),
    /// There is no valid meta page.
    #[error("it is not a database file, or its head is damaged")]
    Foreign,
    /// The file is shorter than its head says.
    #[error("it is cut short: it has {len} bytes, and its head says {wanted}")]
    Short {
        /// The length of the file in bytes.
        len: u64,
        /// The length according to the head.
        wanted: u64,
    },
    /// A page is damaged.
    #[error("page {page} is damaged: {what}")]
    Damaged {
        /// The page.
        page: u64,
        /// What is wrong with it.
        what: &'static str,
    },
}

/// The content of a meta page.
#[derive(Debug, Clone, Copy)]
struct MetaPage {
    page_len: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// An open file.
#[derive(Debug)]
pub struct FileReader<S> {
    source: S,
    meta: MetaPage,
}

impl<S: FileBytes> FileReader<S> {
    /// Reads the head of a file of `len` bytes.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn open(mut source: S, len: u64) -> Result<Self, ReadError<S::Error>> {
        let mut newest: Option<MetaPage> = None;
        // The second meta page follows the first, whose length is unknown if it is damaged.
        for offset in std::iter::once(0).chain(PAGE_LENS) {
            if len < offset + META_LEN as u64 {
                break;
            }
            let mut bytes = [0; META_LEN];
            source.read_at(offset, &mut bytes).map_err(ReadError::Source)?;
            let found = meta(&bytes).filter(|meta| offset == 0 || offset == meta.page_len);
            let is_newer = |found: &MetaPage| {
                newest.is_none_or(|newest| newest.transaction < found.transaction)
            };
            newest = found.filter(is_newer).or(newest);
        }
        let meta = newest.ok_or(ReadError::Foreign)?;
        match meta.pages.checked_mul(meta.page_len) {
            Some(wanted) if wanted <= len => Ok(Self { source, meta }),
            wanted => Err(ReadError::Short { len, wanted: wanted.unwrap_or(u64::MAX) }),
        }
    }

    /// The page at the root of the tree of buckets.
    pub(crate) const fn root(&self) -> u64 {
        self.meta.root
    }

    /// The number of pages.
    pub(crate) const fn pages(&self) -> u64 {
        self.meta.pages
    }

    /// Where a page that was read begins in the file.
    pub(crate) const fn offset_of(&self, id: u64) -> u64 {
        id * self.meta.page_len
    }

    /// Reads a page of a tree, including its overflow pages.
    pub(crate) fn page(&mut self, id: u64) -> Result<TreePage, ReadError<S::Error>> {
        let damaged = |what| ReadError::Damaged { page: id, what };
        let MetaPage { page_len, pages, .. } = self.meta;
        if id < 2 || id >= pages {
            return Err(damaged("there is no such page"));
        }
        let page_bytes = usize::try_from(page_len).map_err(|_large| damaged("it is too large"))?;
        let offset = id * page_len;
        let mut bytes = vec![0; page_bytes];
        self.source.read_at(offset, &mut bytes).map_err(ReadError::Source)?;
        if read_u64(&bytes, 0) != Some(id) {
            return Err(damaged("it has the number of another page"));
        }
        let covered = 1 + u64::from(read_u32(&bytes, 12).unwrap_or_default());
        if covered > pages - id || covered * page_len > RUN_BYTES_MAX {
            return Err(damaged("it is longer than it can be"));
        }
        if covered > 1 {
            let whole = usize::try_from(covered * page_len);
            bytes.resize(whole.map_err(|_large| damaged("it is too large"))?, 0);
            let rest = &mut bytes[page_bytes..];
            self.source.read_at(offset + page_len, rest).map_err(ReadError::Source)?;
        }
        TreePage::new(bytes).map_err(damaged)
    }
}

/// Decodes a meta page; `None` if it is damaged or something else.
fn meta(bytes: &[u8; META_LEN]) -> Option<MetaPage> {
    let body = &bytes[PAGE_HEADER_LEN..META_LEN - 8];
    let is_meta = read_u16(bytes, 8)? == PageKind::Meta as u16
        && read_u32(bytes, 16)? == MAGIC
        && read_u32(bytes, 20)? == VERSION
        && read_u64(bytes, 72)? == fnv1a(body);
    let page_len = u64::from(read_u32(bytes, 24)?);
    let (root, pages, transaction) =
        (read_u64(bytes, 32)?, read_u64(bytes, 56)?, read_u64(bytes, 64)?);
    (is_meta && PAGE_LENS.contains(&page_len)).then_some(MetaPage {
        page_len,
        root,
        pages,
        transaction,
    })
}
