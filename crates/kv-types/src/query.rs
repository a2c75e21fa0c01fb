//! Range queries and their results.

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::key_range::KeyRange;

/// A query of a range of keys at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeQuery {
    /// The keys.
    pub range: KeyRange,
    /// The revision to read at; 0 is the present one.
    pub revision: u64,
    /// The most pairs to return; 0 is no limit.
    pub limit: u64,
    /// The order of the response.
    pub order: SortOrder,
    /// What to sort by.
    pub target: SortTarget,
    /// Leave out the values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Only pairs last written at or after this revision; 0 is no bound.
    pub min_mod_revision: u64,
    /// Only pairs last written at or before this revision; 0 is no bound.
    pub max_mod_revision: u64,
    /// Only pairs created at or after this revision; 0 is no bound.
    pub min_create_revision: u64,
    /// Only pairs created at or before this revision; 0 is no bound.
    pub max_create_revision: u64,
}

impl RangeQuery {
    /// A query for all of `range` at the present revision, in key order.
    #[must_use]
    #[inline]
    pub const fn new(range: KeyRange) -> Self {
        Self {
            range,
            revision: 0,
            limit: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Whether the response is the complete range in key order, so that it can be read in pages.
    #[must_use]
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.target == SortTarget::Key && self.order != SortOrder::Descend && !self.has_filters()
    }

    /// Whether a pair is within the query's bounds on revisions.
    #[must_use]
    #[inline]
    pub const fn admits(&self, pair: &KeyValue) -> bool {
        self.admits_revisions(pair.mod_revision, pair.create_revision)
    }

    /// Sorts pairs into the order of the response, which is unique for distinct keys.
    pub fn sort(&self, pairs: &mut [KeyValue]) {
        pairs.sort_unstable_by(|left, right| {
            self.order_of((left, &left.value), (right, &right.value))
        });
    }

    /// The order of two pairs, each with its value, in the response.
    #[must_use]
    #[inline]
    pub fn order_of(
        &self,
        (left, left_value): (&KeyValue, &[u8]),
        (right, right_value): (&KeyValue, &[u8]),
    ) -> Ordering {
        let by_target = match self.target {
            SortTarget::Key => left.key.cmp(&right.key),
            SortTarget::Version => left.version.cmp(&right.version),
            SortTarget::CreateRevision => left.create_revision.cmp(&right.create_revision),
            SortTarget::ModRevision => left.mod_revision.cmp(&right.mod_revision),
            SortTarget::Value => left_value.cmp(right_value),
        };
        let descends = self.order == SortOrder::Descend;
        let by_target = if descends { by_target.reverse() } else { by_target };
        by_target.then_with(|| left.key.cmp(&right.key))
    }

    /// Whether a pair that was written and created at these revisions is within the bounds.
    #[must_use]
    #[inline]
    pub const fn admits_revisions(&self, modified: u64, created: u64) -> bool {
        const fn within(revision: u64, min: u64, max: u64) -> bool {
            revision >= min && (max == 0 || revision <= max)
        }
        within(modified, self.min_mod_revision, self.max_mod_revision)
            && within(created, self.min_create_revision, self.max_create_revision)
    }

    /// Whether the query has bounds on revisions.
    #[must_use]
    #[inline]
    pub const fn has_filters(&self) -> bool {
        self.min_mod_revision != 0
            || self.max_mod_revision != 0
            || self.min_create_revision != 0
            || self.max_create_revision != 0
    }
}

/// The order of a response.
///
/// As in etcd: with `None` and a target other than the key, the response is sorted ascending, but
/// the limit is applied before the sort. With the other two orders it is applied after the sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    /// As stored: ascending by key.
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

/// The attribute to sort by; ties are in key order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    /// The key.
    Key,
    /// The number of writes since creation.
    Version,
    /// The revision of creation.
    CreateRevision,
    /// The revision of the last write.
    ModRevision,
    /// The value.
    Value,
}

/// The response to a range query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeOutcome {
    /// The pairs, at most as many as the limit.
    pub pairs: Vec<KeyValue>,
    /// Whether the limit left out pairs.
    pub more: bool,
    /// The number of keys in the range at that revision, regardless of limit and filters.
    pub count: u64,
}

/// The result of one part of a count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartialCount {
    /// The keys counted.
    pub count: u64,
    /// The last key that was processed, if there may be more after it.
    pub last_key: Option<Bytes>,
}

/// A key with its value and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were requested.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: u64,
    /// The revision of this write.
    pub mod_revision: u64,
    /// The number of writes since creation, 1 for the first.
    pub version: u64,
    /// The attached lease, 0 for none.
    pub lease: u64,
}

/// Why a query cannot be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum QueryError {
    /// The revision was compacted.
    #[error("revision {wanted} is compacted; the oldest readable one is {compact_revision}")]
    Compacted {
        /// The requested revision.
        wanted: u64,
        /// The lowest readable revision.
        compact_revision: u64,
    },
    /// The revision does not exist yet.
    #[error("revision {wanted} lies in the future; the store is at {revision}")]
    Future {
        /// The requested revision.
        wanted: u64,
        /// The store's revision.
        revision: u64,
    },
}
