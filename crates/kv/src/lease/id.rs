//! The ids that the store chooses for leases: positive, of 63 bits, and the same on every replica.
//!
//! The id of a user's lease ends with a checksum of its other bits and the user's name. So the
//! store can tell who has granted a lease without keeping that.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The bits of the checksum.
const CHECKSUM_MASK: u64 = (1 << 24) - 1;

/// Endless ids that follow from `seed`, for a lease of `user`.
pub(crate) fn choices(seed: u64, user: Option<&str>) -> impl Iterator<Item = u64> {
    (0_u64..)
        .map(move |attempt| xxh3_64(&[seed.to_le_bytes(), attempt.to_le_bytes()].concat()) >> 1)
        .map(move |id| user.map_or(id, |user| with_checksum(id, user)))
        .filter(|id| *id != 0)
}

/// Whether `id` was chosen for `user`. It is true by chance for one in 16 million other users.
pub(crate) fn is_of(id: u64, user: &str) -> bool {
    with_checksum(id, user) == id
}

fn with_checksum(id: u64, user: &str) -> u64 {
    let high = id & !CHECKSUM_MASK;
    high | xxh3_64_with_seed(user.as_bytes(), high) & CHECKSUM_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_tells_its_user_and_no_other() {
        for id in choices(7, Some("ann")).take(100) {
            assert!(is_of(id, "ann") && !is_of(id, "bob") && id < 1 << 63, "{id}");
        }
        assert!(!choices(7, None).take(100).any(|id| is_of(id, "ann")));
    }

    /// Replicas of all versions have to choose the same.
    #[test]
    fn the_choice_is_fixed() {
        assert_eq!(
            [None, Some("ann")].map(|user| choices(7, user).next()),
            [Some(2_587_749_873_546_980_831), Some(2_587_749_873_553_886_315)]
        );
    }
}
