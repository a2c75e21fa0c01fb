//! The value of a version: 32 bytes, with a short value inline and a cold one by reference.
//!
//! Long values are reference-counted: reading one never copies it.

use std::{cell::RefCell, fmt};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use xxhash_rust::xxh3::xxh3_128;

use crate::cold::{ColdValue, LoadedValues, MissingValues, StoredValue};

/// The longest value that is stored inline.
const INLINE_LEN_MAX: usize = 22;

/// A value. `Bytes` has room for one more variant only, so the other two are nested.
#[derive(Clone)]
pub(crate) enum Value {
    Shared(Bytes),
    Compact(CompactValue),
}

/// A value in 24 bytes.
#[derive(Clone)]
pub(crate) enum CompactValue {
    Inline { len: u8, bytes: [u8; INLINE_LEN_MAX] },
    Cold(ColdValue),
}

/// Gives one read or one entry the bytes of values, also of the cold ones that were loaded for it.
pub(crate) struct ValueAccess<'a> {
    loaded: &'a LoadedValues,
    /// `None` if all values must be there.
    missing: Option<RefCell<MissingValues>>,
}

impl Value {
    /// The value of a deleted key.
    pub(crate) const EMPTY: Self =
        Self::Compact(CompactValue::Inline { len: 0, bytes: [0; INLINE_LEN_MAX] });

    /// Takes ownership of a value. A long one is not copied: the caller makes sure that it does not
    /// keep a larger buffer alive.
    pub(crate) fn new(value: Bytes) -> Self {
        Self::inline(&value).unwrap_or(Self::Shared(value))
    }

    /// The bytes, or the cold value that stands for them.
    pub(crate) fn in_memory(&self) -> Result<&[u8], &ColdValue> {
        match self {
            Self::Shared(bytes) => Ok(bytes),
            Self::Compact(CompactValue::Inline { len, bytes }) => Ok(&bytes[..usize::from(*len)]),
            Self::Compact(CompactValue::Cold(cold)) => Err(cold),
        }
    }

    pub(crate) fn as_cold(&self) -> Option<&ColdValue> {
        self.in_memory().err()
    }

    /// The value for a reader; a long one is shared, not copied.
    pub(crate) fn to_stored(&self) -> StoredValue {
        match (self, self.in_memory()) {
            (Self::Shared(bytes), _) => StoredValue::InMemory(bytes.clone()),
            (_, Ok(inline)) => StoredValue::InMemory(Bytes::copy_from_slice(inline)),
            (_, Err(cold)) => StoredValue::Cold(cold.clone()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.in_memory().map_or_else(ColdValue::bytes, <[u8]>::len)
    }

    /// The XXH3-128 of the bytes.
    pub(crate) fn digest(&self) -> u128 {
        self.in_memory().map_or_else(|cold| cold.reference().digest, xxh3_128)
    }

    /// Whether this still is the value that [`Self::to_stored`] returned as `earlier`.
    pub(crate) fn is(&self, earlier: &StoredValue) -> bool {
        match (self.in_memory(), earlier) {
            (Ok(now), StoredValue::InMemory(then)) => std::ptr::eq(now, &then[..]) || now == then,
            (Err(now), StoredValue::Cold(then)) => now.reference() == then.reference(),
            _ => false,
        }
    }

    fn inline(value: &[u8]) -> Option<Self> {
        let len = u8::try_from(value.len()).ok().filter(|_| value.len() <= INLINE_LEN_MAX)?;
        let mut bytes = [0; INLINE_LEN_MAX];
        bytes[..value.len()].copy_from_slice(value);
        Some(Self::Compact(CompactValue::Inline { len, bytes }))
    }
}

impl From<StoredValue> for Value {
    fn from(value: StoredValue) -> Self {
        match value {
            StoredValue::InMemory(bytes) => Self::new(bytes),
            StoredValue::Cold(cold) => Self::Compact(CompactValue::Cold(cold)),
        }
    }
}

impl<'a> ValueAccess<'a> {
    /// For work that cannot be repeated: every value that it needs was loaded.
    pub(crate) const fn strict(loaded: &'a LoadedValues) -> Self {
        Self { loaded, missing: None }
    }

    /// For a read that is repeated if values are missing. They read as empty, so its result must
    /// pass through [`Self::finish`].
    pub(crate) fn recording(loaded: &'a LoadedValues) -> Self {
        Self { loaded, missing: Some(RefCell::default()) }
    }

    pub(crate) const fn is_recording(&self) -> bool {
        self.missing.is_some()
    }

    pub(crate) fn has_missing(&self) -> bool {
        self.missing.as_ref().is_some_and(|missing| !missing.borrow().is_empty())
    }

    /// Notes that the bytes of `value` will be needed.
    pub(crate) fn require(&self, value: &Value) {
        if let Some(cold) = value.as_cold() {
            self.loaded(cold);
        }
    }

    pub(crate) fn slice<'v>(&'v self, value: &'v Value) -> &'v [u8] {
        value.in_memory().unwrap_or_else(|cold| self.loaded(cold).map_or(&[][..], |it| &it[..]))
    }

    pub(crate) fn bytes(&self, value: &Value) -> Bytes {
        match value.to_stored() {
            StoredValue::InMemory(bytes) => bytes,
            StoredValue::Cold(cold) => self.loaded(&cold).cloned().unwrap_or_default(),
        }
    }

    /// `found`, unless a value was missing for it.
    pub(crate) fn finish<T>(self, found: T) -> Result<T, MissingValues> {
        self.missing.unwrap_or_default().into_inner().or(found)
    }

    fn loaded(&self, cold: &ColdValue) -> Option<&'a Bytes> {
        let loaded = self.loaded.get(cold.reference());
        if loaded.is_none() {
            let missing = self.missing.as_ref().expect("cold values are loaded before their use");
            missing.borrow_mut().add(cold);
        }
        loaded
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self.in_memory(), other.in_memory()) {
            (Ok(own), Ok(other)) => own == other,
            _ => (self.len(), self.digest()) == (other.len(), other.digest()),
        }
    }
}

impl Eq for Value {}

impl fmt::Debug for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.in_memory() {
            Ok(bytes) => write!(formatter, "{}", bytes.escape_ascii()),
            Err(cold) => cold.fmt(formatter),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.in_memory() {
            Ok(bytes) => serializer.serialize_bytes(bytes),
            Err(_cold) => Err(ser::Error::custom("a cold value has no bytes to encode")),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_takes_32_bytes() {
        assert_eq!(size_of::<Value>(), 32);
    }

    #[test]
    fn values_of_every_length_keep_their_bytes_and_survive_encoding() {
        for len in 0..60 {
            let plain = Bytes::from(vec![7; len]);
            let value = Value::new(plain.clone());
            assert_eq!(value.in_memory().ok(), Some(&plain[..]));
            let bytes = mainstay_codec::encode(&value).expect("encodes");
            assert_eq!(bytes, mainstay_codec::encode(&plain).expect("encodes"));
            assert_eq!(mainstay_codec::decode::<Value>(&bytes, 100).expect("decodes"), value);
        }
    }

    #[test]
    fn a_long_value_is_shared_not_copied() {
        let plain = Bytes::from(vec![7; 1_000]);
        let value = Value::new(plain.clone());
        let read = ValueAccess::strict(&LoadedValues::new()).bytes(&value);
        assert_eq!(read.as_ptr(), plain.as_ptr());
    }
}
