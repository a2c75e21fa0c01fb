//! The options that set the pace of the scrub.

use std::time::Duration;

use mainstay_repair::ScrubOptions;

use super::{ConfigError, validation::within};

/// A lower rate is probably meant in another unit.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;

const INTERVAL_MS_MIN: u64 = 1_000;
const INTERVAL_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;

pub(super) fn resolve(
    bytes_per_second: Option<u64>,
    interval_ms: Option<u64>,
) -> Result<ScrubOptions, ConfigError> {
    if let Some(rate) = bytes_per_second.filter(|rate| (1..BYTES_PER_SECOND_MIN).contains(rate)) {
        let why = "it is at least 65536, or 0 for no scrub";
        return Err(ConfigError::invalid("scrub_bytes_per_second", &rate.to_string(), why));
    }
    let why = "it is between a second and a week, 1000 to 604800000";
    within("scrub_interval_ms", interval_ms, INTERVAL_MS_MIN..=INTERVAL_MS_MAX, why)?;
    let default = ScrubOptions::default();
    Ok(ScrubOptions {
        bytes_per_second: bytes_per_second.unwrap_or(default.bytes_per_second),
        interval: interval_ms.map_or(default.interval, Duration::from_millis),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_seems_to_be_in_another_unit_is_refused() {
        assert!(resolve(Some(4), None).is_err() && resolve(None, Some(180)).is_err());
        assert!(resolve(None, Some(u64::MAX)).is_err());
        assert!(resolve(Some(0), Some(1_000)).is_ok());
    }
}
