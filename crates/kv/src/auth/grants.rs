//! The union of the permissions of a user, prepared for fast checks.
//!
//! Adjacent and overlapping ranges are merged, as in etcd: with `[a, c)` and `[c, e)` a user may
//! read `[b, d)`. So a range is allowed if and only if a single merged range covers it, which is
//! found by binary search.

use bytes::Bytes;

use super::Permission;
use crate::{KeyRange, RangeEnd};

/// The smallest key.
const FIRST_KEY: &[u8] = b"\0";

/// What a user may do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants {
    is_root: bool,
    read: MergedRanges,
    write: MergedRanges,
}

/// Disjoint, non-adjacent ranges in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct MergedRanges(Vec<KeyInterval>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct KeyInterval {
    start: Bytes,
    /// Exclusive; `None` for no upper bound.
    end: Option<Bytes>,
}

impl Grants {
    /// The rights of role `root`.
    pub(crate) fn of_root() -> Self {
        Self { is_root: true, ..Self::default() }
    }

    /// The union of permissions.
    pub(crate) fn of<'a>(permissions: impl Iterator<Item = &'a Permission> + Clone) -> Self {
        let ranges = |permissions: &mut dyn Iterator<Item = &'a Permission>| {
            MergedRanges::merged(
                permissions.map(|permission| KeyInterval::of(&permission.range)).collect(),
            )
        };
        let read = ranges(&mut permissions.clone().filter(|one| one.access.reads()));
        let write = ranges(&mut permissions.clone().filter(|one| one.access.writes()));
        Self { is_root: false, read, write }
    }

    /// Whether the user may do everything.
    #[must_use]
    pub const fn is_root(&self) -> bool {
        self.is_root
    }

    /// Whether the user may read every key of a range.
    #[must_use]
    pub fn may_read(&self, range: &KeyRange) -> bool {
        self.is_root || self.read.cover(&range.start, &range.end)
    }

    /// Whether the user may write and delete every key of a range.
    #[must_use]
    pub fn may_write(&self, range: &KeyRange) -> bool {
        self.is_root || self.write.cover(&range.start, &range.end)
    }

    /// Whether the user may write and delete a key.
    #[must_use]
    pub fn may_write_key(&self, key: &[u8]) -> bool {
        self.is_root || self.write.cover(key, &RangeEnd::Single)
    }

    /// The ranges that the user may read, in order and without overlap.
    #[must_use]
    pub fn readable(&self) -> Vec<KeyRange> {
        if self.is_root { vec![KeyRange::all()] } else { self.read.ranges() }
    }

    /// The ranges that the permissions allow to write, in order and without overlap.
    pub(crate) fn writable(&self) -> Vec<KeyRange> {
        self.write.ranges()
    }

    /// Whether the user may read a key.
    #[must_use]
    pub fn may_read_key(&self, key: &[u8]) -> bool {
        self.is_root || self.read.cover(key, &RangeEnd::Single)
    }
}

impl MergedRanges {
    fn ranges(&self) -> Vec<KeyRange> {
        let range = |KeyInterval { start, end }| KeyRange {
            start,
            end: end.map_or(RangeEnd::Unbounded, RangeEnd::Before),
        };
        self.0.iter().cloned().map(range).collect()
    }

    fn merged(mut spans: Vec<KeyInterval>) -> Self {
        spans.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<KeyInterval> = Vec::new();
        for span in spans {
            let last = merged.last_mut().filter(|last| last.reaches(&span.start));
            match (last, span) {
                (Some(last), KeyInterval { end, .. }) => {
                    if last.end.is_some() && (end.is_none() || end > last.end) {
                        last.end = end;
                    }
                }
                (None, span) => merged.push(span),
            }
        }
        Self(merged)
    }

    /// Whether one of the ranges contains every key of another one. A range that ends before it
    /// starts has no keys; it is treated as its first key, so that it is no way around the check.
    fn cover(&self, start: &[u8], end: &RangeEnd) -> bool {
        let start = if start.is_empty() { FIRST_KEY } else { start };
        let after = self.0.partition_point(|span| span.start <= start);
        let Some(span) = after.checked_sub(1).map(|at| &self.0[at]) else { return false };
        let Some(covered_to) = &span.end else { return true };
        let covers_start = start < &covered_to[..];
        match end {
            RangeEnd::Single => covers_start,
            RangeEnd::Before(end) => covers_start && end <= covered_to,
            RangeEnd::Unbounded => false,
        }
    }
}

impl KeyInterval {
    fn of(range: &KeyRange) -> Self {
        let end = match &range.end {
            // The smallest key after a key is that key followed by a zero byte.
            RangeEnd::Single => Some([&range.start[..], b"\0"].concat().into()),
            RangeEnd::Before(end) => Some(end.clone()),
            RangeEnd::Unbounded => None,
        };
        Self { start: range.start.clone(), end }
    }

    /// Whether there is no gap between this range and one that starts at `start`.
    fn reaches(&self, start: &Bytes) -> bool {
        self.end.as_ref().is_none_or(|end| end >= start)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;
    use crate::auth::KeyAccess;

    /// Short keys, with the successors of one another among them.
    const KEYS: [&[u8]; 9] = [b"\0", b"a", b"a\0", b"a\0\0", b"ab", b"b", b"b\0", b"c", b"\xff"];

    fn key() -> impl Strategy<Value = Bytes> {
        select(&KEYS[..]).prop_map(Bytes::from_static)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        let end = prop_oneof![
            Just(RangeEnd::Single),
            Just(RangeEnd::Unbounded),
            key().prop_map(RangeEnd::Before),
        ];
        (key(), end).prop_map(|(start, end)| KeyRange { start, end })
    }

    /// A gap between ranges begins at the end of a range, and so at a key of `KEYS` or right after
    /// one. Only these keys are needed to detect a gap.
    fn witnesses() -> impl Iterator<Item = Vec<u8>> {
        KEYS.iter().flat_map(|key| [key.to_vec(), [key, &b"\0"[..]].concat()])
    }

    proptest! {
        #[test]
        fn a_range_is_allowed_if_each_of_its_keys_is(
            granted in vec((range(), any::<bool>()), 0..6),
            wanted in range(),
        ) {
            let has_keys = |range: &KeyRange| {
                !matches!(&range.end, RangeEnd::Before(end) if *end <= range.start)
            };
            let permissions: Vec<Permission> = granted
                .into_iter()
                .filter(|(range, _)| has_keys(range))
                .map(|(range, reads)| Permission {
                    range,
                    access: if reads { KeyAccess::Read } else { KeyAccess::ReadWrite },
                })
                .collect();
            let grants = Grants::of(permissions.iter());
            let of_start = KeyRange::key(wanted.start.clone());
            let wanted = if has_keys(&wanted) { wanted } else { of_start };
            let each = |is_granted: &dyn Fn(&Permission) -> bool| {
                witnesses().filter(|key| wanted.contains(key)).all(|key| {
                    let allows = |one: &&Permission| is_granted(one) && one.range.contains(&key);
                    permissions.iter().any(|one| allows(&one))
                })
            };
            prop_assert_eq!(grants.may_read(&wanted), each(&|_| true));
            prop_assert_eq!(grants.may_write(&wanted), each(&|one| one.access.writes()));
        }
    }

    #[test]
    fn everything_is_allowed_by_a_permission_from_the_smallest_key_on() {
        let all = KeyRange { start: Bytes::from_static(FIRST_KEY), end: RangeEnd::Unbounded };
        let grants = Grants::of([Permission { range: all, access: KeyAccess::Read }].iter());
        assert!(grants.may_read(&KeyRange::all()) && !grants.may_write(&KeyRange::all()));
        assert!(Grants::of_root().may_write(&KeyRange::all()));
        assert!(!Grants::default().may_read(&KeyRange::key(Bytes::from_static(b"a"))));
    }
}
