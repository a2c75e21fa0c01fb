//! The ids that the store chooses for leases: positive, of 63 bits, and the same on every replica.
//!
//! Under format 6, the id of a user's lease ends with a checksum of its other bits and the user's
//! name. Nothing reads that checksum, but replicas of all versions have to choose the same id.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The only replicated format in which ids have a checksum.
pub(crate) const CHECKSUM_FORMAT: u64 = 6;

/// The bits of the checksum.
const CHECKSUM_MASK: u64 = (1 << 24) - 1;

/// Endless ids that follow from `seed`, for a lease of `user`.
pub(crate) fn choices(seed: u64, user: Option<&str>) -> impl Iterator<Item = u64> {
    (0_u64..)
        .map(move |attempt| xxh3_64(&[seed.to_le_bytes(), attempt.to_le_bytes()].concat()) >> 1)
        .map(move |id| user.map_or(id, |user| with_checksum(id, user)))
        .filter(|id| *id != 0)
}

fn with_checksum(id: u64, user: &str) -> u64 {
    let high = id & !CHECKSUM_MASK;
    high | xxh3_64_with_seed(user.as_bytes(), high) & CHECKSUM_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of all versions have to choose the same.
    #[test]
    fn the_choice_is_fixed() {
        assert_eq!(
            [None, Some("ann")].map(|user| choices(7, user).next()),
            [Some(2_587_749_873_546_980_831), Some(2_587_749_873_553_886_315)]
        );
    }
}
