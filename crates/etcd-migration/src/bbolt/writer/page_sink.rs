//! Numbers the pages of a file that is being written, and collects their bytes.

use crate::bbolt::{
    page::{FIRST_PAGE, PAGE_BYTES, PageKind, fill_page, push_header},
    writer::node::PageBuilder,
};

/// The output for complete pages; while a file is planned, they are only counted.
#[derive(Debug)]
pub(crate) struct PageSink {
    /// The id of the next page.
    next: u64,
    /// The bytes that were not yet taken.
    bytes: Option<Vec<u8>>,
}

impl PageSink {
    /// An output that only counts pages.
    pub(crate) const fn counted() -> Self {
        Self { next: FIRST_PAGE, bytes: None }
    }

    /// An output that keeps the bytes, starting with `head`.
    pub(crate) const fn kept(head: Vec<u8>) -> Self {
        Self { next: FIRST_PAGE, bytes: Some(head) }
    }

    /// Adds a page, or several consecutive ones for a large element; returns the id of the first.
    pub(crate) fn push(&mut self, kind: PageKind, node: &PageBuilder, elements: usize) -> u64 {
        let id = self.next;
        let covered = (node.page_len(elements).div_ceil(PAGE_BYTES)) as u64;
        self.next += covered;
        if let Some(bytes) = &mut self.bytes {
            push_header(bytes, id, kind, elements, covered - 1);
            node.write(kind, elements, bytes);
            fill_page(bytes);
        }
        id
    }

    /// Whether the bytes are kept, not only counted.
    pub(crate) const fn are_kept(&self) -> bool {
        self.bytes.is_some()
    }

    /// The number of pages, including the meta pages and the free list.
    pub(crate) const fn count(&self) -> u64 {
        self.next
    }

    /// The bytes since the previous call.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.bytes.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
