//! The size of the cache of values.

use super::{ConfigError, validation::within};

/// A smaller size is probably meant in another unit.
const CACHE_BYTES_MIN: u64 = 1024 * 1024;

pub(super) fn resolve(bytes: Option<u64>) -> Result<Option<u64>, ConfigError> {
    within("value_cache_bytes", bytes, CACHE_BYTES_MIN.., "it is at least 1048576")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_in_another_unit_is_refused() {
        assert!(resolve(Some(128)).is_err() && resolve(Some(1 << 40)).is_ok());
    }
}
