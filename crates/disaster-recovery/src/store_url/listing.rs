//! Makes one page in the order of the names out of the responses to a listing.
//!
//! Services differ from the contract of `ObjectStore::list`: their responses may be short, hold
//! directory markers, begin before the offset, or be unsorted. So responses are read until the page
//! is full, and to the end if they are unsorted.

use std::collections::BTreeSet;

use mainstay_world::OBJECT_PAGE_MAX;

/// A page that is being collected; holds at most [`OBJECT_PAGE_MAX`] names between responses.
pub(crate) struct ListingPage<'a> {
    prefix: &'a str,
    after: &'a str,
    first: BTreeSet<String>,
    /// The name that the service listed last.
    previous: String,
    is_unordered: bool,
}

impl<'a> ListingPage<'a> {
    pub(crate) const fn new(prefix: &'a str, after: &'a str, is_unordered: bool) -> Self {
        Self { prefix, after, first: BTreeSet::new(), previous: String::new(), is_unordered }
    }

    /// Adds the names and sizes of one response.
    pub(crate) fn add(&mut self, response: &[(&str, u64)]) {
        for (at, &(name, bytes)) in response.iter().enumerate() {
            let next = response.get(at + 1).map_or("", |(name, _bytes)| *name);
            if is_directory_marker(name, bytes, next) || !name.starts_with(self.prefix) {
                continue;
            }
            self.is_unordered |= name < self.previous.as_str();
            name.clone_into(&mut self.previous);
            if name > self.after {
                self.first.insert(name.to_owned());
            }
            if self.first.len() > OBJECT_PAGE_MAX {
                self.first.pop_last();
            }
        }
    }

    /// Whether further responses cannot change the page.
    pub(crate) fn is_complete(&self) -> bool {
        self.first.len() == OBJECT_PAGE_MAX && !self.is_unordered
    }

    pub(crate) fn into_names(self) -> Vec<String> {
        self.first.into_iter().collect()
    }
}

/// Whether this is an object `NAME/`, which consoles and copy tools make for each directory.
/// `object_store` drops the slash, so a marker is told by being empty, which no object of an
/// archive is, or by the content of its directory following it.
fn is_directory_marker(name: &str, bytes: u64, next: &str) -> bool {
    bytes == 0 || next.strip_prefix(name).is_some_and(|rest| rest.starts_with('/'))
}
