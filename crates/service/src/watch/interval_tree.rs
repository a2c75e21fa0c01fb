//! An interval tree, which finds the ranges that contain a key.
//!
//! A treap (Seidel and Aragon 1996) ordered by the ranges' starts, each node knowing the furthest
//! end below it, so that a look-up takes O(log n) plus the number of matches, however many
//! ranges lie elsewhere. Equal ranges share one node. Priorities come from a generator with
//! a fixed seed: the tree is balanced in expectation, and the same in every run.

use std::{cmp::Ordering, ops::ControlFlow};

use bytes::Bytes;
use mainstay_world::Rng;

/// An exclusive end of a range; `None` is the end of all keys.
type IntervalEnd = Option<Bytes>;

/// The start and the end of a range.
pub(crate) type Interval = (Bytes, IntervalEnd);

/// Ids by the range they belong to.
#[derive(Debug, Default)]
pub(crate) struct IntervalTree {
    root: Subtree,
    priorities: Rng,
}

type Subtree = Option<Box<TreeNode>>;

#[derive(Debug)]
struct TreeNode {
    start: Bytes,
    end: IntervalEnd,
    /// The furthest end of this node and everything below it.
    end_max: IntervalEnd,
    /// Few: one for each combination of options.
    ids: Vec<u64>,
    priority: u64,
    left: Subtree,
    right: Subtree,
}

impl IntervalTree {
    /// Adds `id` to the range from `start` to before `end`.
    pub(crate) fn insert(&mut self, start: &Bytes, end: &IntervalEnd, id: u64) {
        if let Some(node) = find(&mut self.root, start, end) {
            if !node.ids.contains(&id) {
                node.ids.push(id);
            }
            return;
        }
        let node = Box::new(TreeNode {
            start: start.clone(),
            end: end.clone(),
            end_max: end.clone(),
            ids: vec![id],
            priority: self.priorities.next_u64(),
            left: None,
            right: None,
        });
        let (left, right) = split(self.root.take(), start, end);
        self.root = merge(merge(left, Some(node)), right);
    }

    /// Removes `id` from the range.
    pub(crate) fn remove(&mut self, start: &Bytes, end: &IntervalEnd, id: u64) {
        let Some(node) = find(&mut self.root, start, end) else { return };
        node.ids.retain(|other| *other != id);
        if node.ids.is_empty() {
            remove_node(&mut self.root, start, end);
        }
    }

    /// The ids of exactly this range.
    pub(crate) fn ids_of(&self, start: &Bytes, end: &IntervalEnd) -> &[u64] {
        let mut subtree = &self.root;
        while let Some(node) = subtree {
            subtree = match order(start, end, node) {
                Ordering::Less => &node.left,
                Ordering::Greater => &node.right,
                Ordering::Equal => return &node.ids,
            };
        }
        &[]
    }

    /// Calls `found` with the ids of the ranges that hold `key`, in the order of the ranges and
    /// beginning behind `after`. If it stops after `ranges_max` of them, it returns the last.
    pub(crate) fn containing(
        &self,
        key: &[u8],
        after: Option<&Interval>,
        mut ranges_max: usize,
        found: &mut impl FnMut(u64),
    ) -> Option<Interval> {
        let mut visitor = |node: &TreeNode| {
            node.ids.iter().copied().for_each(&mut *found);
            ranges_max = ranges_max.saturating_sub(1);
            match ranges_max {
                0 => ControlFlow::Break((node.start.clone(), node.end.clone())),
                _ => ControlFlow::Continue(()),
            }
        };
        visit(&self.root, key, after, &mut visitor).break_value()
    }
}

fn visit(
    subtree: &Subtree,
    key: &[u8],
    after: Option<&Interval>,
    visitor: &mut impl FnMut(&TreeNode) -> ControlFlow<Interval>,
) -> ControlFlow<Interval> {
    let Some(node) = subtree.as_deref().filter(|node| before(key, &node.end_max)) else {
        return ControlFlow::Continue(());
    };
    let is_new = after.is_none_or(|(start, end)| order(start, end, node) == Ordering::Less);
    if is_new {
        visit(&node.left, key, after, visitor)?;
    }
    if node.start[..] <= *key {
        if is_new && before(key, &node.end) {
            visitor(node)?;
        }
        visit(&node.right, key, after, visitor)?;
    }
    ControlFlow::Continue(())
}

fn find<'a>(
    subtree: &'a mut Subtree,
    start: &Bytes,
    end: &IntervalEnd,
) -> Option<&'a mut TreeNode> {
    let node = subtree.as_deref_mut()?;
    match order(start, end, node) {
        Ordering::Less => find(&mut node.left, start, end),
        Ordering::Greater => find(&mut node.right, start, end),
        Ordering::Equal => Some(node),
    }
}

/// Splits into what comes before (`start`, `end`) and what comes after.
fn split(subtree: Subtree, start: &Bytes, end: &IntervalEnd) -> (Subtree, Subtree) {
    let Some(mut node) = subtree else { return (None, None) };
    if order(start, end, &node) == Ordering::Less {
        let (left, right) = split(node.left.take(), start, end);
        node.left = right;
        node.update_end_max();
        (left, Some(node))
    } else {
        let (left, right) = split(node.right.take(), start, end);
        node.right = left;
        node.update_end_max();
        (Some(node), right)
    }
}

/// Joins two trees of which `left` comes wholly before `right`.
fn merge(left: Subtree, right: Subtree) -> Subtree {
    match (left, right) {
        (None, one) | (one, None) => one,
        (Some(mut left), Some(mut right)) => {
            if left.priority > right.priority {
                left.right = merge(left.right.take(), Some(right));
                left.update_end_max();
                Some(left)
            } else {
                right.left = merge(Some(left), right.left.take());
                right.update_end_max();
                Some(right)
            }
        }
    }
}

fn remove_node(subtree: &mut Subtree, start: &Bytes, end: &IntervalEnd) {
    let Some(node) = subtree.as_deref_mut() else { return };
    match order(start, end, node) {
        Ordering::Less => remove_node(&mut node.left, start, end),
        Ordering::Greater => remove_node(&mut node.right, start, end),
        Ordering::Equal => {
            *subtree = merge(node.left.take(), node.right.take());
            return;
        }
    }
    node.update_end_max();
}

impl TreeNode {
    fn update_end_max(&mut self) {
        let mut end_max = &self.end;
        for below in [&self.left, &self.right].into_iter().flatten() {
            if order_ends(&below.end_max, end_max) == Ordering::Greater {
                end_max = &below.end_max;
            }
        }
        self.end_max = end_max.clone();
    }
}

fn order(start: &Bytes, end: &IntervalEnd, node: &TreeNode) -> Ordering {
    start.cmp(&node.start).then_with(|| order_ends(end, &node.end))
}

fn order_ends(left: &IntervalEnd, right: &IntervalEnd) -> Ordering {
    match (left, right) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
        (Some(left), Some(right)) => left.cmp(right),
    }
}

fn before(key: &[u8], end: &IntervalEnd) -> bool {
    end.as_ref().is_none_or(|end| *key < end[..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn depth(subtree: &Subtree) -> usize {
        subtree.as_ref().map_or(0, |node| 1 + depth(&node.left).max(depth(&node.right)))
    }

    fn containing(tree: &IntervalTree, key: &[u8]) -> Vec<u64> {
        let mut ids = Vec::new();
        let mut after = tree.containing(key, None, 3, &mut |id| ids.push(id));
        while after.is_some() {
            after = tree.containing(key, after.as_ref(), 3, &mut |id| ids.push(id));
        }
        ids.sort_unstable();
        ids
    }

    #[test]
    fn ten_thousand_ascending_ranges_make_a_shallow_tree() {
        let mut tree = IntervalTree::default();
        for id in 0..10_000_u64 {
            let start = Bytes::copy_from_slice(&id.to_be_bytes());
            let end = Some(Bytes::copy_from_slice(&(id + 1).to_be_bytes()));
            tree.insert(&start, &end, id);
        }
        assert!(depth(&tree.root) < 60, "the depth is {}", depth(&tree.root));
        assert_eq!(containing(&tree, &77_u64.to_be_bytes()), [77]);
    }

    proptest! {
        #[test]
        fn the_tree_finds_the_same_ranges_as_a_list(
            steps in prop::collection::vec(
                (any::<bool>(), 0_u8..12, prop::option::of(0_u8..12), 0_u64..6), 0..200),
            keys in prop::collection::vec(0_u8..12, 1..12),
        ) {
            let mut tree = IntervalTree::default();
            let mut list: Vec<(Bytes, IntervalEnd, u64)> = Vec::new();
            for (insert, start, end, id) in steps {
                let start = Bytes::from(vec![start]);
                let end = end.map(|end| Bytes::from(vec![end]));
                list.retain(|entry| *entry != (start.clone(), end.clone(), id));
                if insert {
                    tree.insert(&start, &end, id);
                    list.push((start, end, id));
                } else {
                    tree.remove(&start, &end, id);
                }
            }
            for key in keys {
                let key = [key];
                let mut wanted: Vec<u64> = list
                    .iter()
                    .filter(|(start, end, _id)| start[..] <= key[..] && before(&key, end))
                    .map(|(_start, _end, id)| *id)
                    .collect();
                wanted.sort_unstable();
                prop_assert_eq!(containing(&tree, &key), wanted);
            }
        }
    }
}
