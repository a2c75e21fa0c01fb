//! One version of one key, as a write left it.
//!
//! Versions are immutable, apart from where their value is: writes append them, compaction frees
//! them. A deletion appends a tombstone, a version without a value whose version number is 0.

use serde::{Deserialize, Serialize};

use crate::{
    cold::StoredPair,
    key::Key,
    query::KeyValue,
    state_hash::{HashedRowKind, RowHasher, StateHash},
    version_log::value::{Value, ValueAccess},
};

/// The fixed overhead of a version in logical bytes, added to key and value.
pub(crate) const ROW_OVERHEAD_BYTES: u64 = 64;

/// The position of a version in the store's history: its revision and its sub-revision.
pub(crate) type VersionPosition = (u64, u32);

/// A reference to a version in the log: its ordinal, and whether it is a tombstone. The version may
/// have been freed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VersionRef(u64);

/// One version of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) key: Key,
    pub(crate) value: Value,
    /// The revision that wrote it.
    pub(crate) mod_revision: u64,
    /// Its index among the writes of that revision, from 0.
    pub(crate) sub_revision: u32,
    /// The revision that created the key; 0 for a tombstone.
    pub(crate) create_revision: u64,
    /// The number of writes since the key was created; 0 for a tombstone.
    pub(crate) version: u64,
    /// The attached lease, 0 for none.
    pub(crate) lease: u64,
    /// Links to older versions of the key in this process's log, see [`VersionLinks`]; not part of
    /// the replicated state.
    #[serde(skip)]
    pub(crate) previous: VersionRef,
    #[serde(skip)]
    pub(crate) skip: VersionRef,
    #[serde(skip)]
    pub(crate) chain_number: u32,
}

/// Links from a version to older versions of its key.
///
/// A plain linked list would make historical reads slow for keys with many versions, so each
/// version has a second link that skips. Versions are numbered along the list; number `n` skips to
/// `n` with its lowest non-zero octal digit cleared. Any older version is then reached in O(log n)
/// links, and appending a version seldom reads more than the previous one to find its skip link.
/// The numbers only choose the skips: every link leads to an older version of the same key, or to
/// one that was freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VersionLinks {
    /// The previous version.
    pub(crate) previous: VersionRef,
    /// An older version, or the previous one.
    pub(crate) skip: VersionRef,
    /// The version's number in the list; wraps around.
    pub(crate) chain_number: u32,
}

impl Default for VersionRef {
    fn default() -> Self {
        Self::NONE
    }
}

impl VersionRef {
    /// No version.
    pub(crate) const NONE: Self = Self(u64::MAX);

    pub(crate) const fn new(ordinal: u64, is_tombstone: bool) -> Self {
        Self(ordinal << 1 | is_tombstone as u64)
    }

    pub(crate) const fn ordinal(self) -> u64 {
        self.0 >> 1
    }

    /// The reference as a number, of 63 bits unless it is [`Self::NONE`].
    pub(crate) const fn bits(self) -> u64 {
        self.0
    }

    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The ordinal, unless the version is a tombstone.
    pub(crate) const fn live(self) -> Option<u64> {
        if self.0 & 1 == 1 { None } else { Some(self.ordinal()) }
    }
}

impl VersionLinks {
    /// Bits of a digit of a chain number.
    pub(crate) const DIGIT_BITS: u32 = 3;
    pub(crate) const DIGIT_MAX: u32 = (1 << Self::DIGIT_BITS) - 1;

    /// The links of a key's first version.
    pub(crate) const NONE: Self =
        Self { previous: VersionRef::NONE, skip: VersionRef::NONE, chain_number: 0 };
}

impl Version {
    /// A pair from another store as a version, which is not linked to earlier ones yet.
    pub(crate) fn of_pair(pair: KeyValue, sub_revision: u32) -> Self {
        Self {
            key: Key::new(&pair.key),
            value: Value::new(pair.value),
            mod_revision: pair.mod_revision,
            sub_revision,
            create_revision: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            previous: VersionRef::NONE,
            skip: VersionRef::NONE,
            chain_number: 0,
        }
    }

    pub(crate) const fn tombstone(
        key: Key,
        position: VersionPosition,
        links: VersionLinks,
    ) -> Self {
        Self {
            key,
            value: Value::EMPTY,
            mod_revision: position.0,
            sub_revision: position.1,
            create_revision: 0,
            version: 0,
            lease: 0,
            previous: links.previous,
            skip: links.skip,
            chain_number: links.chain_number,
        }
    }

    /// The same version with these links.
    pub(crate) fn linked(self, links: VersionLinks) -> Self {
        let VersionLinks { previous, skip, chain_number } = links;
        Self { previous, skip, chain_number, ..self }
    }

    /// The next link to follow from a version at or after the ordinal `end` to the newest one
    /// before it.
    pub(crate) fn older_towards(&self, end: u64) -> VersionRef {
        // A skip link to an ordinal at or above `end` is valid: a reader that may read up to `end`
        // implies that newer versions were not freed.
        let skip_is_younger = self.skip != VersionRef::NONE && self.skip.ordinal() >= end;
        if skip_is_younger { self.skip } else { self.previous }
    }

    pub(crate) const fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    pub(crate) const fn position(&self) -> VersionPosition {
        (self.mod_revision, self.sub_revision)
    }

    /// The bytes that the version counts towards the quota.
    pub(crate) fn logical_bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64 + ROW_OVERHEAD_BYTES
    }

    /// The version's summand in the state hash.
    pub(crate) fn hash(&self) -> StateHash {
        RowHasher::new(HashedRowKind::Version)
            .bytes(self.key.as_slice())
            .wide(self.value.digest())
            .word(self.mod_revision)
            .word(u64::from(self.sub_revision))
            .word(self.create_revision)
            .word(self.version)
            .word(self.lease)
            .finish()
    }

    /// The version as clients see it. For a tombstone, only the key and `mod_revision` have a
    /// meaning.
    pub(crate) fn pair(&self, values: &ValueAccess<'_>) -> KeyValue {
        KeyValue { value: values.bytes(&self.value), ..self.pair_without_value() }
    }

    /// As [`Self::pair`], with a cold value by reference.
    pub(crate) fn stored_pair(&self) -> StoredPair {
        StoredPair { without_value: self.pair_without_value(), value: self.value.to_stored() }
    }

    /// As [`Self::pair`], with an empty value.
    pub(crate) fn pair_without_value(&self) -> KeyValue {
        KeyValue {
            key: self.key.to_bytes(),
            value: bytes::Bytes::new(),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_version_takes_112_bytes_in_memory() {
        assert_eq!(size_of::<Option<Version>>(), 112);
    }

    #[test]
    fn every_field_is_part_of_the_hash() {
        let version = Version {
            key: Key::new(b"k"),
            value: Value::new(Bytes::from_static(b"v")),
            mod_revision: 5,
            sub_revision: 1,
            create_revision: 3,
            version: 2,
            lease: 9,
            previous: VersionRef::NONE,
            skip: VersionRef::NONE,
            chain_number: 0,
        };
        let others = [
            Version { key: Key::new(b"kv"), value: Value::EMPTY, ..version.clone() },
            Version { value: Value::new(Bytes::from_static(b"w")), ..version.clone() },
            Version { mod_revision: 6, ..version.clone() },
            Version { sub_revision: 2, ..version.clone() },
            Version { create_revision: 4, ..version.clone() },
            Version { version: 3, ..version.clone() },
            Version { lease: 8, ..version.clone() },
        ];
        for other in others {
            assert_ne!(other.hash(), version.hash(), "{other:?}");
        }
    }
}
