//! The keys as a tree whose branches end at slashes, and the search in their names.
//!
//! Only the branches on the way to the open one are read, each by skipping from one child to the
//! next, so the size of the store does not matter. The caller has checked the permission for `root`.

use std::cell::Cell;

use bytes::Bytes;
use mainstay_codec::checksum;
use mainstay_kv::{KeyRange, Store};
use mainstay_service::Authorized;
use maud::{Html, html};

use crate::{
    format::{counted, legible, number},
    widgets::{empty, encoded, icon, key_link, key_query},
};

/// The most levels above the open branch.
const DEPTH_MAX: usize = 8;

/// The most children of the open branch, and of each above it.
const CHILDREN_MAX: usize = 100;
const SIBLINGS_MAX: usize = 25;

/// The bytes of names after which a list ends; a name takes up to four times as many in the page.
const NAME_BYTES_MAX: usize = 6 * 1024;

/// Keys are counted in slices: one for each branch, and up to this many more for a whole page.
const COUNTED_KEYS: usize = 1_000;
const FURTHER_COUNTS_MAX: usize = 250;

/// A search reads this many keys at once, and gives up after this many reads.
const SLICE_KEYS: u64 = 2_000;
const SLICES_MAX: usize = 250;

const CLOSED: &str = "M8 5l5 5-5 5";
const OPEN: &str = "M5 8l5 5 5-5";

/// A key, or a branch with the keys that begin with its path.
#[derive(Debug, PartialEq, Eq)]
struct Child {
    path: Bytes,
    is_branch: bool,
}

/// The branch that a key is in.
pub(super) fn branch_of(key: &Bytes) -> Bytes {
    key.slice(..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1))
}

/// The prefixes that can be the root of a tree with the branch `open`, the shortest first.
pub(super) fn ancestors(open: &Bytes) -> impl Iterator<Item = Bytes> {
    let is_end = |end: &usize| *end == 0 || *end == open.len() || open[end - 1] == b'/';
    let ends: Vec<usize> = (0..=open.len()).rev().filter(is_end).take(DEPTH_MAX + 1).collect();
    ends.into_iter().rev().map(|end| open.slice(..end))
}

/// The tree below `root`, opened down to the branch `open`, whose list begins at `from`.
pub(super) fn tree(
    authorized: &Authorized<'_>,
    root: &Bytes,
    open: &Bytes,
    chosen: Option<&Bytes>,
    from: Option<&Bytes>,
) -> Html {
    let tree = Tree { authorized, open, chosen, from, further_counts: Cell::new(0) };
    html! {
        @if !root.is_empty() {
            p.root { a href="keys" { "Keys" } " › " span.key { (legible(root, 160)) } }
        }
        div.tree { (tree.branch(root)) }
    }
}

struct Tree<'a> {
    authorized: &'a Authorized<'a>,
    open: &'a Bytes,
    chosen: Option<&'a Bytes>,
    from: Option<&'a Bytes>,
    further_counts: Cell<usize>,
}

impl Tree<'_> {
    fn branch(&self, prefix: &Bytes) -> Html {
        let below = self.open.get(prefix.len()..).unwrap_or_default();
        let on_the_way = below.iter().position(|byte| *byte == b'/');
        let on_the_way = on_the_way.map(|at| self.open.slice(..=prefix.len() + at));
        let (from, limit) = match on_the_way {
            Some(_) => (None, SIBLINGS_MAX),
            None => (self.from, CHILDREN_MAX),
        };
        let (mut children, next) = self.authorized.store(|it| children(it, prefix, from, limit));
        // The way to the open branch is shown even if it lies beyond the end of the list.
        if let Some(path) = on_the_way.clone()
            && next.as_ref().is_some_and(|next| *next <= path)
        {
            children.push(Child { path, is_branch: true });
        }
        if children.is_empty() {
            return empty(html! { "No keys. " code { "mainstay put KEY VALUE" } " writes one." });
        }
        let more = |next: &Bytes| {
            Some(format!("keys?prefix={}&from={}", encoded(prefix)?, encoded(next)?))
        };
        html! {
            ul {
                @if from.is_some() { li.more data-key="first" { a href=[prefix_link(prefix)] { "Back to the first" } } }
                @for Child { path, is_branch } in &children {
                    @let name = legible(&path[prefix.len()..], 100);
                    @let is_open = Some(path) == on_the_way.as_ref();
                    li data-key=(checksum(0, path)) {
                        @if *is_branch {
                            a href=[prefix_link(if is_open { prefix } else { path })]
                                aria-expanded=(is_open) {
                                (icon(if is_open { OPEN } else { CLOSED }))
                                span { (name) } small { (self.count(path)) }
                            }
                            @if is_open { (self.branch(path)) }
                        } @else {
                            a.leaf href=(self.key_link(path, from))
                                aria-current=[(Some(path) == self.chosen).then_some("true")] {
                                span { @if name.is_empty() { i { "this prefix" } } (name) }
                            }
                        }
                    }
                }
                @if let Some(next) = &next { li.more data-key="more" { a href=[more(next)] { "More…" } } }
            }
        }
    }

    fn count(&self, prefix: &Bytes) -> String {
        let (mut range, mut count) = (KeyRange::prefix(prefix.clone()), 0);
        while let Ok(part) = self.authorized.store(|it| it.count_part(&range, 0, COUNTED_KEYS)) {
            count += part.count;
            let Some(last_key) = part.last_key else { return number(count) };
            if self.further_counts.get() == FURTHER_COUNTS_MAX {
                return format!("{}+", number(count));
            }
            self.further_counts.update(|counts| counts + 1);
            range.start_after(&last_key);
        }
        String::new()
    }

    /// The address of a key, with the list that it is in.
    fn key_link(&self, key: &Bytes, from: Option<&Bytes>) -> String {
        let is_branch = self.open.ends_with(b"/") || self.open.is_empty();
        let parameters = [("prefix", (!is_branch).then_some(self.open)), ("from", from)];
        let parameters = parameters
            .into_iter()
            .filter_map(|(name, value)| Some(format!("&{name}={}", encoded(value?)?)));
        format!("keys?{}{}", key_query(key), parameters.collect::<String>())
    }
}

fn prefix_link(prefix: &[u8]) -> Option<String> {
    encoded(prefix).map(|prefix| format!("keys?prefix={prefix}"))
}

/// The keys with `prefix`, beginning at `from` if that is one of them.
fn range(prefix: &Bytes, from: Option<&Bytes>) -> KeyRange {
    let start = from.filter(|from| from.starts_with(prefix)).unwrap_or(prefix).clone();
    KeyRange { start, ..KeyRange::prefix(prefix.clone()) }
}

fn keys(store: &Store, range: &KeyRange, limit: u64) -> Vec<Bytes> {
    store.first_keys(range.clone(), limit)
}

/// At most `limit` children of a branch, and the path of the next one.
fn children(
    store: &Store,
    prefix: &Bytes,
    from: Option<&Bytes>,
    limit: usize,
) -> (Vec<Child>, Option<Bytes>) {
    let (mut range, mut children, mut bytes) = (range(prefix, from), Vec::new(), 0);
    while let Some(key) = keys(store, &range, 1).pop() {
        let slash = key[prefix.len()..].iter().position(|byte| *byte == b'/');
        let path = key.slice(..slash.map_or(key.len(), |at| prefix.len() + at + 1));
        if children.len() == limit || bytes > NAME_BYTES_MAX * limit / CHILDREN_MAX {
            return (children, Some(path));
        }
        match slash {
            // `0` is the character after the slash.
            Some(_) => range.start = [&path[..path.len() - 1], b"0"].concat().into(),
            None => range.start_after(&key),
        }
        bytes += path.len() + from.map_or(0, Bytes::len);
        children.push(Child { path, is_branch: slash.is_some() });
    }
    (children, None)
}

/// The keys below `root` that contain `text`, in any case of its letters.
pub(super) async fn search(
    authorized: &Authorized<'_>,
    root: &Bytes,
    text: &Bytes,
    from: Option<&Bytes>,
) -> Html {
    // The search of `str` takes linear time, whatever key and text are.
    let lowercase = |bytes: &[u8]| String::from_utf8_lossy(bytes).to_lowercase();
    let wanted = lowercase(text);
    let matches = |key: &[u8]| lowercase(key).contains(&wanted);
    let (mut range, mut found, mut bytes, mut is_complete) =
        (range(root, from), Vec::new(), 0, false);
    'search: for _slice in 0..SLICES_MAX {
        let slice = authorized.store(|store| keys(store, &range, SLICE_KEYS));
        let Some(last) = slice.last() else {
            is_complete = true;
            break;
        };
        for key in slice.iter().filter(|key| matches(key)) {
            if found.len() == CHILDREN_MAX || bytes > 2 * NAME_BYTES_MAX {
                range.start = key.clone();
                break 'search;
            }
            bytes += key.len();
            found.push(key.clone());
        }
        range.start_after(last);
        tokio::task::yield_now().await;
    }
    let more = || {
        let (text, from) = (encoded(text)?, encoded(&range.start)?);
        Some(format!("{}&search={text}&from={from}", prefix_link(root)?))
    };
    html! {
        p.root {
            a href=[prefix_link(root)] { "Back to the tree" }
            " · " (counted(found.len() as u64, "key")) " found" @if !is_complete { " so far" }
        }
        div.tree { ul {
            @for key in &found { li { (key_link(key, 0)) } }
            @if !is_complete { li.more { a href=[more()] { "Search on…" } } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roots_of_a_tree_are_the_branches_above_the_open_one_up_to_a_depth() {
        let roots = |open: &str| ancestors(&open.to_owned().into()).collect::<Vec<_>>();
        assert_eq!(roots(""), [""]);
        assert_eq!(roots("/a/b"), ["", "/", "/a/", "/a/b"]);
        assert_eq!(roots(&"a/".repeat(20))[0], "a/".repeat(20 - DEPTH_MAX));
        assert_eq!(["a/b/c", "c"].map(|key| branch_of(&key.into())), ["a/b/", ""]);
    }
}
