//! The digest of an object, by which the next one refers to it.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

const LEN: usize = 16;

/// XXH3 with 128 bits, big endian.
///
/// It detects damage and mixed-up objects. It does not protect against someone who may write to the
/// object store: anyone who can replace an object can also replace all that follow.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{:032x}", u128::from_be_bytes(*_0))]
pub struct Digest([u8; LEN]);

impl Digest {
    /// Its length in bytes.
    pub const LEN: usize = LEN;

    /// The digest of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(xxh3_128(bytes).to_be_bytes())
    }

    /// A digest as it was stored.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        Self(bytes)
    }

    /// The bytes as stored.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; Self::LEN] {
        &self.0
    }
}

impl std::fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_matches_other_xxh3_implementations() {
        assert_eq!(Digest::of(b"").to_string(), "99aa06d3014798d86001c324468d497f");
        assert_eq!(Digest::of(b"123456789").to_string(), "33119477ede5dcd5e9716427681d5860");
    }
}
