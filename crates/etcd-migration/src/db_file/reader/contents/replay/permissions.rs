//! Whether a user's permissions cover a range, as etcd finds it.
//!
//! etcd looks them up in a red-black tree ordered by their keys. For a range whose end is not after
//! its key, the result depends on the shape of that tree, so the same tree is built here.

use bytes::Bytes;
use mainstay_etcd_protocol::authpb::Permission;

use super::{Rules, end_of};

/// A key, or what comes after all keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Bound {
    Key(Bytes),
    Unbounded,
}

/// The keys from `start` up to, and without, `end`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    start: Bound,
    end: Bound,
}

impl Interval {
    /// etcd takes an empty key for the greatest.
    fn new(key: &Bytes, range_end: &Bytes) -> Self {
        Self {
            start: if key.is_empty() { Bound::Unbounded } else { Bound::Key(key.clone()) },
            end: end_of(key, range_end).map_or(Bound::Unbounded, Bound::Key),
        }
    }
}

/// `granted` is in the order of the user's roles, and within each in that of its permissions.
pub(super) fn cover<'a>(
    granted: impl Iterator<Item = &'a Permission>,
    (key, range_end): (&Bytes, &Bytes),
    rules: Rules,
) -> bool {
    let granted = granted.map(|permission| Interval::new(&permission.key, &permission.range_end));
    let wanted = Interval::new(key, range_end);
    if wanted.start < wanted.end {
        return cover_together(granted.collect(), wanted);
    }
    let mut root = None;
    for interval in granted {
        insert(&mut root, interval, rules).is_red = false;
    }
    is_found(root.as_deref(), &wanted)
}

fn cover_together(mut granted: Vec<Interval>, wanted: Interval) -> bool {
    granted.sort();
    let mut uncovered = wanted.start;
    for interval in granted {
        if interval.start <= uncovered {
            uncovered = uncovered.max(interval.end);
        }
    }
    uncovered >= wanted.end
}

struct Node {
    interval: Interval,
    is_red: bool,
    /// The left and the right one.
    children: [Option<Box<Self>>; 2],
}

fn is_red(node: &Option<Box<Node>>) -> bool {
    node.as_ref().is_some_and(|node| node.is_red)
}

/// The textbook insertion, which recolours where it can and rotates otherwise. Returns the new root.
fn insert(tree: &mut Option<Box<Node>>, interval: Interval, rules: Rules) -> &mut Node {
    let Some(mut node) = tree.take() else {
        return tree.insert(Box::new(Node { interval, is_red: true, children: [None, None] }));
    };
    let side = usize::from(if rules.orders_by_end() {
        interval >= node.interval
    } else {
        interval.start >= node.interval.start
    });
    let child = insert(&mut node.children[side], interval, rules);
    let red_side = child.children.iter().position(is_red).filter(|_side| child.is_red);
    match red_side {
        None => {}
        Some(_side) if is_red(&node.children[1 - side]) => {
            node.children.iter_mut().flatten().for_each(|child| child.is_red = false);
            node.is_red = true;
        }
        Some(red_side) => {
            if red_side != side {
                node.children[side] = node.children[side].take().map(|it| lift(it, red_side));
            }
            node.is_red = true;
            node = lift(node, side);
            node.is_red = false;
        }
    }
    tree.insert(node)
}

/// The rotation that puts the child on `side` in the place of `node`.
fn lift(mut node: Box<Node>, side: usize) -> Box<Node> {
    let Some(mut child) = node.children[side].take() else { return node };
    node.children[side] = child.children[1 - side].take();
    child.children[1 - side] = Some(node);
    child
}

/// Whether etcd's search for the empty range `wanted` meets a permission for its key. The search
/// does not go on below a permission that lies between the end of the range and its key.
fn is_found(node: Option<&Node>, wanted: &Interval) -> bool {
    let Some(Node { interval, children: [left, right], .. }) = node else { return false };
    let is_below = |child: &Option<Box<Node>>| is_found(child.as_deref(), wanted);
    if wanted.start < interval.start {
        is_below(left)
    } else {
        wanted.start < interval.end
            || (interval.start < wanted.end && (is_below(left) || is_below(right)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ranges are written `KEY-END`.
    fn covers(granted: &str, wanted: &str) -> bool {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let range = |text: &str| {
            let (key, end) = text.split_once('-').unwrap_or((text, ""));
            (bytes(key), bytes(end))
        };
        let permission = |(key, range_end)| Permission { key, range_end, ..Permission::default() };
        let granted: Vec<_> = granted.split(' ').map(range).map(permission).collect();
        let (key, range_end) = range(wanted);
        let rules = Rules { minor_version: 5, is_patched: true, is_unchecked: false };
        cover(granted.iter(), (&key, &range_end), rules)
    }

    #[test]
    fn permissions_cover_a_range_together_and_one_with_an_empty_key_covers_nothing() {
        assert!(covers("c-e a-c", "b-e") && covers("b-\0", "c-\0") && covers("b", "b"));
        assert!(!covers("a-c d-f", "b-e") && !covers("b-z", "c-\0") && !covers("-\0", "b"));
    }

    #[test]
    fn an_inverted_range_is_covered_unless_a_permission_within_it_hides_that_for_its_key() {
        assert!(covers("a-z", "m-a") && covers("a-z c", "m-a") && covers("a-z c d", "m-e"));
        assert!(!covers("a-z c d", "m-a") && !covers("c a-z", "m-a") && !covers("a-k", "m-a"));
    }
}
