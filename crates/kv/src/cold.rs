//! Cold values: values whose bytes are in a file of the store's owner, not in memory.
//!
//! The store keeps the length and the digest of a cold value, which is all that the hash, the
//! quota and compaction need. Where a value lives is local to a node; no outcome depends on it.
//!
//! This crate reads no file. A read that needs cold values either returns them by reference
//! ([`StoredPair`]), or takes [`LoadedValues`] and fails with the [`MissingValues`], for its caller
//! to load them and call again. Bytes get into [`LoadedValues`] only if they match their digest.

use std::{any::Any, collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::query::{KeyValue, RangeQuery, SortTarget};

/// The lowest replicated format that limits the values which a transaction compares.
pub const COLD_FORMAT: u64 = 4;

/// Where a cold value is and what it is, as a node's own snapshot records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ValueReference {
    /// The id of the file.
    pub file: u64,
    /// The offset in the file, in bytes.
    pub offset: u32,
    /// The length of the value in bytes.
    pub len: u32,
    /// The XXH3-128 of the value.
    pub digest: u128,
    /// Its length in the file, if it is compressed there. A snapshot has it beside the reference.
    #[serde(skip)]
    pub compressed_len: Option<u32>,
}

/// A value that is not in memory; cheap to clone.
#[derive(Clone)]
pub struct ColdValue(Arc<Cold<dyn Any + Send + Sync>>);

struct Cold<H: ?Sized> {
    reference: ValueReference,
    handle: H,
}

/// A value, wherever it is.
#[derive(Debug, Clone)]
pub enum StoredValue {
    /// Its bytes.
    InMemory(Bytes),
    /// It has to be loaded.
    Cold(ColdValue),
}

/// A pair whose value may have to be loaded.
#[derive(Debug, Clone)]
pub struct StoredPair {
    /// The pair as a read of keys only returns it.
    pub without_value: KeyValue,
    /// The value.
    pub value: StoredValue,
}

/// A [`RangeOutcome`](crate::RangeOutcome) whose values may have to be loaded.
#[derive(Debug, Clone, Default)]
pub struct StoredRange {
    /// The pairs, at most as many as the limit.
    pub pairs: Vec<StoredPair>,
    /// Whether the limit left out pairs.
    pub more: bool,
    /// The number of keys, as the method that returned this defines it.
    pub count: u64,
}

/// The verified bytes of some cold values.
#[derive(Debug, Default)]
pub struct LoadedValues(BTreeMap<ValueReference, Bytes>);

/// The cold values that a read needs and was not given.
#[derive(Debug, Default)]
pub struct MissingValues(BTreeMap<ValueReference, ColdValue>);

impl ValueReference {
    /// The reference to `value`, which was written to this place.
    ///
    /// # Panics
    /// If the value has 4 GiB or more.
    #[must_use]
    pub fn to(value: &[u8], file: u64, offset: u32) -> Self {
        let len = u32::try_from(value.len()).expect("a value fits into a log entry");
        Self { file, offset, len, digest: xxh3_128(value), compressed_len: None }
    }

    /// The bytes that the value takes in its file.
    #[must_use]
    pub fn stored_len(&self) -> u32 {
        self.compressed_len.unwrap_or(self.len)
    }

    /// The value from the bytes in its file, not yet verified; `None` if they cannot be decompressed.
    #[must_use]
    pub fn value_in(&self, stored: Bytes) -> Option<Bytes> {
        if self.compressed_len.is_none() {
            return Some(stored);
        }
        mainstay_codec::decompress(&stored, self.len as usize).ok().map(Bytes::from)
    }
}

impl ColdValue {
    /// A value at `reference`. The store keeps `handle` for as long as it or one of its readers
    /// refers to the value, so the owner can tie the life of the file to it.
    #[must_use]
    pub fn new(reference: ValueReference, handle: impl Any + Send + Sync) -> Self {
        Self(Arc::new(Cold { reference, handle }))
    }

    /// Where and what the value is.
    #[must_use]
    pub fn reference(&self) -> &ValueReference {
        &self.0.reference
    }

    /// The handle that was given to [`Self::new`], if it has this type.
    #[must_use]
    pub fn handle<H: Any>(&self) -> Option<&H> {
        self.0.handle.downcast_ref()
    }

    /// The length of the value in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.reference.len as usize
    }
}

impl fmt::Debug for ColdValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reference().fmt(formatter)
    }
}

impl StoredValue {
    /// The length of the value in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::InMemory(value) => value.len(),
            Self::Cold(cold) => cold.bytes(),
        }
    }

    /// The value, if it is cold.
    #[must_use]
    pub const fn as_cold(&self) -> Option<&ColdValue> {
        match self {
            Self::InMemory(_) => None,
            Self::Cold(cold) => Some(cold),
        }
    }
}

impl StoredPair {
    /// The complete pair; `None` if its value is cold and not among the `loaded` ones.
    #[must_use]
    pub fn complete(self, loaded: &LoadedValues) -> Option<KeyValue> {
        let value = match self.value {
            StoredValue::InMemory(value) => value,
            StoredValue::Cold(cold) => loaded.get(cold.reference())?.clone(),
        };
        Some(KeyValue { value, ..self.without_value })
    }

    /// Sorts pairs into the order of the response to `query`, which is unique for distinct keys.
    ///
    /// # Panics
    /// If the query sorts by value and a value is cold.
    pub fn sort(pairs: &mut [Self], query: &RangeQuery) {
        fn value(pair: &StoredPair) -> &[u8] {
            match &pair.value {
                StoredValue::InMemory(value) => value,
                StoredValue::Cold(_) => panic!("values are loaded before they are sorted"),
            }
        }
        pairs.sort_unstable_by(|left, right| {
            let values = if query.target == SortTarget::Value {
                (value(left), value(right))
            } else {
                (&[][..], &[][..])
            };
            query.order_of((&left.without_value, values.0), (&right.without_value, values.1))
        });
    }
}

impl From<KeyValue> for StoredPair {
    fn from(mut pair: KeyValue) -> Self {
        let value = StoredValue::InMemory(std::mem::take(&mut pair.value));
        Self { without_value: pair, value }
    }
}

impl LoadedValues {
    /// No values.
    #[must_use]
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Adds the value of `reference`; `false` if `bytes` are not that value.
    #[must_use]
    pub fn insert(&mut self, reference: &ValueReference, bytes: Bytes) -> bool {
        let is_sound =
            bytes.len() == reference.len as usize && xxh3_128(&bytes) == reference.digest;
        if is_sound {
            self.0.insert(*reference, bytes);
        }
        is_sound
    }

    /// The bytes of a value, if it was loaded.
    #[must_use]
    pub fn get(&self, reference: &ValueReference) -> Option<&Bytes> {
        self.0.get(reference)
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: Self) {
        if self.0.is_empty() {
            *self = other;
        } else {
            self.0.extend(other.0);
        }
    }
}

impl MissingValues {
    /// Adds a value, unless it is there.
    pub fn add(&mut self, cold: &ColdValue) {
        self.0.entry(*cold.reference()).or_insert_with(|| cold.clone());
    }

    /// Whether no value is missing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The sum of their lengths.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.iter().map(ColdValue::bytes).sum()
    }

    /// The values, by file and offset.
    pub fn iter(&self) -> impl Iterator<Item = &ColdValue> {
        self.0.values()
    }

    /// `found` if no value is missing.
    pub(crate) fn or<T>(self, found: T) -> Result<T, Self> {
        if self.is_empty() { Ok(found) } else { Err(self) }
    }
}

impl<'a> Extend<&'a ColdValue> for MissingValues {
    fn extend<I: IntoIterator<Item = &'a ColdValue>>(&mut self, values: I) {
        values.into_iter().for_each(|cold| self.add(cold));
    }
}

impl<'a> FromIterator<&'a ColdValue> for MissingValues {
    fn from_iter<I: IntoIterator<Item = &'a ColdValue>>(values: I) -> Self {
        let mut missing = Self::default();
        missing.extend(values);
        missing
    }
}
