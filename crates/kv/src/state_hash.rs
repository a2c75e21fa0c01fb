//! The additive 128-bit hash of the state.
//!
//! Every row of the state (a version of a key, a lease, a session, a kept outcome) has its own
//! hash, and the state's hash is their sum modulo 2^128. So adding or removing a row costs one row
//! hash, the order of changes does not matter, replicas with the same rows have the same sum, and a
//! part of the rows can be verified without the others.
//!
//! It detects corruption and divergence; it does not protect against deliberate manipulation.

use std::ops::{AddAssign, SubAssign};

use xxhash_rust::xxh3::xxh3_128;

/// A sum of row hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StateHash(u128);

impl StateHash {
    /// The sum as a number.
    pub(crate) const fn value(self) -> u128 {
        self.0
    }
}

impl AddAssign for StateHash {
    fn add_assign(&mut self, row: Self) {
        self.0 = self.0.wrapping_add(row.0);
    }
}

impl SubAssign for StateHash {
    fn sub_assign(&mut self, row: Self) {
        self.0 = self.0.wrapping_sub(row.0);
    }
}

/// The kind of a row, which is hashed with it so that equal fields of different kinds differ.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HashedRowKind {
    /// The sequence, the revisions, the clocks and other scalars.
    Position = 1,
    Settings = 2,
    Version = 3,
    Lease = 4,
    Session = 5,
    SessionOutcome = 6,
    IdempotencyKey = 7,
    /// The source of the running import; only present during an import.
    Import = 8,
    /// Users, roles and permissions; only present once there were some.
    Auth = 9,
    /// The owner of a session; only present if it has one.
    SessionOwner = 10,
    /// The rules of the archive and of the pair; only present while some are stored.
    Pair = 11,
    /// The recorded losses of writes; only present if there are any.
    Losses = 12,
    /// The owner of a lease; only present if it has one.
    LeaseOwner = 13,
}

/// The size of the kind and the fields of the largest row.
const ROW_BYTES_MAX: usize = 128;

/// Collects the fields of a row for its hash; long fields are replaced by digests.
pub(crate) struct RowHasher {
    buffer: [u8; ROW_BYTES_MAX],
    len: usize,
}

impl RowHasher {
    pub(crate) const fn new(kind: HashedRowKind) -> Self {
        let mut buffer = [0; ROW_BYTES_MAX];
        buffer[0] = kind as u8;
        Self { buffer, len: 1 }
    }

    /// Adds a number.
    pub(crate) fn word(&mut self, word: u64) -> &mut Self {
        self.append(&word.to_le_bytes())
    }

    /// Adds a 128-bit number.
    pub(crate) fn wide(&mut self, wide: u128) -> &mut Self {
        self.append(&wide.to_le_bytes())
    }

    /// Adds bytes of any length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.wide(xxh3_128(bytes))
    }

    pub(crate) fn finish(&self) -> StateHash {
        StateHash(xxh3_128(&self.buffer[..self.len]))
    }

    fn append(&mut self, part: &[u8]) -> &mut Self {
        let end = self.len + part.len();
        assert!(end <= ROW_BYTES_MAX, "a row of the state has more fields than its hasher holds");
        self.buffer[self.len..end].copy_from_slice(part);
        self.len = end;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: HashedRowKind, number: u64) -> StateHash {
        RowHasher::new(kind).word(number).finish()
    }

    #[test]
    fn the_sum_is_independent_of_order_and_of_removed_rows() {
        let (one, two) = (row(HashedRowKind::Lease, 1), row(HashedRowKind::Lease, 2));
        let mut left = StateHash::default();
        left += one;
        left += two;
        let mut right = StateHash::default();
        right += two;
        right += row(HashedRowKind::Lease, 3);
        right += one;
        assert_ne!(left, right);
        right -= row(HashedRowKind::Lease, 3);
        assert_eq!(left, right);
    }

    #[test]
    fn the_kind_of_a_row_is_part_of_its_hash() {
        assert_ne!(row(HashedRowKind::Lease, 1), row(HashedRowKind::Session, 1));
    }
}
