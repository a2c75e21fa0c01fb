//! The size of the cache of values.

use mainstay_storage::ValueOptions;

use super::ConfigError;

/// A smaller size is probably meant in another unit.
const CACHE_BYTES_MIN: u64 = 1024 * 1024;

/// By default the cache takes at most this fraction of the memory.
const MEMORY_SHARE: u64 = 8;

pub(super) fn resolve(bytes: Option<u64>) -> Result<Option<u64>, ConfigError> {
    match bytes {
        Some(bytes) if bytes < CACHE_BYTES_MIN => {
            let why = "it is at least 1048576";
            Err(ConfigError::invalid("value_cache_bytes", &bytes.to_string(), why))
        }
        bytes => Ok(bytes),
    }
}

/// The size if none is configured, for a process that may use `memory_bytes`.
pub(crate) fn default_cache_bytes(memory_bytes: Option<u64>) -> u64 {
    let share = memory_bytes.map_or(u64::MAX, |memory| memory / MEMORY_SHARE);
    share.clamp(CACHE_BYTES_MIN, ValueOptions::default().cache_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_shrinks_with_a_small_memory_and_a_number_in_another_unit_is_refused() {
        let sizes = [None, Some(64 << 30), Some(256 << 20)].map(default_cache_bytes);
        assert_eq!(sizes, [128 << 20, 128 << 20, 32 << 20]);
        assert!(resolve(Some(128)).is_err() && resolve(Some(1 << 40)).is_ok());
    }
}
