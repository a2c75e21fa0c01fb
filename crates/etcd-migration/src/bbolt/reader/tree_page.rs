//! Decodes a page whose content is not trusted.

use crate::bbolt::{
    page::{PAGE_HEADER_LEN, PageKind},
    writer::node::{BUCKET_FLAG, ELEMENT_LEN},
};

/// A page of a tree, including its overflow pages.
#[derive(Debug)]
pub(crate) struct TreePage {
    bytes: Vec<u8>,
    is_leaf: bool,
    count: usize,
}

/// An element of a leaf.
pub(crate) struct LeafElement<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// Where the value begins in the page.
    pub(crate) value_at: usize,
    pub(crate) is_bucket: bool,
}

impl TreePage {
    /// Decodes the header of the page; the error says what is wrong.
    pub(crate) fn new(bytes: Vec<u8>) -> Result<Self, &'static str> {
        let (kind, count) = (read_u16(&bytes, 8), read_u16(&bytes, 10));
        let (Some(kind), Some(count)) = (kind, count) else { return Err("it is cut short") };
        let is_leaf = kind == PageKind::Leaf as u16;
        if !is_leaf && kind != PageKind::Branch as u16 {
            return Err("it is not of a tree");
        }
        Ok(Self { bytes, is_leaf, count: usize::from(count) })
    }

    pub(crate) const fn is_leaf(&self) -> bool {
        self.is_leaf
    }

    /// The number of elements.
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    /// The child of a branch; `None` if the element lies outside the page.
    pub(crate) fn child(&self, at: usize) -> Option<u64> {
        read_u64(&self.bytes, element_at(at) + 8)
    }

    /// An element of a leaf; `None` if a part of it lies outside the page.
    pub(crate) fn element(&self, at: usize) -> Option<LeafElement<'_>> {
        let element_offset = element_at(at);
        let number =
            |offset: usize| usize::try_from(read_u32(&self.bytes, element_offset + offset)?).ok();
        let (offset, key_len, value_len) = (number(4)?, number(8)?, number(12)?);
        let data = self.bytes.get(element_offset.checked_add(offset)?..)?;
        let (key, rest) = data.split_at_checked(key_len)?;
        let value = rest.get(..value_len)?;
        let is_bucket = read_u32(&self.bytes, element_offset)? & BUCKET_FLAG != 0;
        Some(LeafElement { key, value, value_at: self.bytes.len() - rest.len(), is_bucket })
    }
}

const fn element_at(index: usize) -> usize {
    PAGE_HEADER_LEN + index * ELEMENT_LEN
}

pub(crate) fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|read_u16| u16::from_le_bytes(*read_u16))
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|read_u32| u32::from_le_bytes(*read_u32))
}

pub(crate) fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|read_u64| u64::from_le_bytes(*read_u64))
}
