//! Decodes a page whose content is not trusted.

use crate::{
    page::{PAGE_HEADER_LEN, PageKind},
    writer::node::{BUCKET_FLAG, ELEMENT_LEN},
};

/// A page of a tree, including its overflow pages.
#[derive(Debug)]
pub(crate) struct ReadPage {
    bytes: Vec<u8>,
    is_leaf: bool,
    count: usize,
}

/// An element of a leaf.
pub(crate) struct Element<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) is_bucket: bool,
}

impl ReadPage {
    /// Decodes the header of the page; the error says what is wrong.
    pub(crate) fn new(bytes: Vec<u8>) -> Result<Self, &'static str> {
        let (kind, count) = (half(&bytes, 8), half(&bytes, 10));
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
        word(&self.bytes, element_at(at) + 8)
    }

    /// An element of a leaf; `None` if a part of it lies outside the page.
    pub(crate) fn element(&self, at: usize) -> Option<Element<'_>> {
        let place = element_at(at);
        let number = |offset: usize| usize::try_from(short(&self.bytes, place + offset)?).ok();
        let (offset, key_len, value_len) = (number(4)?, number(8)?, number(12)?);
        let data = self.bytes.get(place.checked_add(offset)?..)?;
        let (key, rest) = data.split_at_checked(key_len)?;
        let value = rest.get(..value_len)?;
        let is_bucket = short(&self.bytes, place)? & BUCKET_FLAG != 0;
        Some(Element { key, value, is_bucket })
    }
}

const fn element_at(index: usize) -> usize {
    PAGE_HEADER_LEN + index * ELEMENT_LEN
}

pub(crate) fn half(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|half| u16::from_le_bytes(*half))
}

pub(crate) fn short(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|short| u32::from_le_bytes(*short))
}

pub(crate) fn word(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|word| u64::from_le_bytes(*word))
}
