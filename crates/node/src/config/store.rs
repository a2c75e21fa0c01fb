//! Validates the options that etcd has on each node and that are replicated settings here: automatic
//! compaction and the size of requests.

use mainstay_api::SettingsChange;
use mainstay_kv::Settings;
use mainstay_world::whole_ms;

use super::{ConfigError, StoreOptions, choices::normalize, parse_duration};

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// The highest `txn_operations_max` that the store accepts.
const TXN_OPERATIONS_MAX: u64 = 4_096;

/// The settings that `options` ask for. A limit above the store's ceiling is lowered with a warning:
/// etcd's users set generous ones that they rarely reach.
pub(super) fn resolve(
    options: &StoreOptions,
    warnings: &mut Vec<String>,
) -> Result<SettingsChange, ConfigError> {
    let mut limit = |option, given: Option<u64>, ceiling, what| match given {
        Some(0) => Err(ConfigError::invalid(option, "0", "it is at least 1")),
        Some(given) if given > ceiling => {
            warnings.push(format!("the option {option} is {given}, but {what} stay refused"));
            Ok(Some(ceiling))
        }
        given => Ok(given),
    };
    let value_bytes_max = limit(
        "request_bytes_max",
        options.request_bytes_max,
        Settings::VALUE_BYTES_MAX,
        "values above 2 MiB and transactions above 8 MiB",
    )?;
    let txn_operations_max = limit(
        "txn_operations_max",
        options.txn_operations_max,
        TXN_OPERATIONS_MAX,
        "lists of more than 4096 operations",
    )?;
    let (compaction_revisions, compaction_age_ms) = compaction(options)?.unzip();
    Ok(SettingsChange {
        value_bytes_max,
        txn_operations_max,
        compaction_revisions,
        compaction_age_ms,
        ..SettingsChange::default()
    })
}

/// The revisions and the milliseconds of history to keep; 0 for no limit.
fn compaction(options: &StoreOptions) -> Result<Option<(u64, u64)>, ConfigError> {
    let mode = options.auto_compaction_mode.as_deref().unwrap_or_default();
    let counts_revisions = match normalize(mode).as_str() {
        "" | "periodic" => false,
        "revision" => true,
        _ => {
            let why = "it is periodic or revision";
            return Err(ConfigError::invalid("auto_compaction_mode", mode, why));
        }
    };
    let retention = options.auto_compaction_retention.as_deref();
    let Some(text) = retention.filter(|text| !text.is_empty()) else { return Ok(None) };
    let number = text.parse::<u64>().ok();
    let (kept, why) = if counts_revisions {
        (number.map(|revisions| (revisions, 0)), "with the mode revision it is a whole number")
    } else {
        let age_ms = match number {
            Some(hours) => hours.checked_mul(HOUR_MS),
            // Rounded up, because 0 means the opposite of a very short time.
            None => parse_duration(text).map(|age| whole_ms(age).max(u64::from(!age.is_zero()))),
        };
        (age_ms.map(|age_ms| (0, age_ms)), "it is a duration, as 30m, or a number of hours")
    };
    kept.map(Some).ok_or_else(|| ConfigError::invalid("auto_compaction_retention", text, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(mode: &str, retention: &str) -> Option<Option<(u64, u64)>> {
        let options = StoreOptions {
            auto_compaction_mode: Some(mode.to_owned()),
            auto_compaction_retention: Some(retention.to_owned()),
            ..StoreOptions::default()
        };
        compaction(&options).ok()
    }

    #[test]
    fn the_retention_means_what_it_does_in_etcd() {
        for (mode, retention, expected) in [
            ("", "1", (0, HOUR_MS)),
            ("periodic", "1h30m", (0, 5_400_000)),
            ("periodic", "1ns", (0, 1)),
            ("periodic", "0", (0, 0)),
            ("periodic", "0s", (0, 0)),
            ("revision", "1000", (1_000, 0)),
        ] {
            assert_eq!(kept(mode, retention), Some(Some(expected)), "{mode} {retention}");
        }
        assert_eq!(kept("revision", ""), Some(None));
        for (mode, retention) in
            [("daily", "1"), ("revision", "1h"), ("", "-1"), ("", "9999999999999999")]
        {
            assert_eq!(kept(mode, retention), None, "{mode} {retention}");
        }
    }

    #[test]
    fn limits_above_the_ceilings_are_lowered_to_them_with_a_warning() {
        let (request_bytes_max, txn_operations_max) = (Some(u64::MAX), Some(u64::MAX));
        let options = StoreOptions { request_bytes_max, txn_operations_max, ..Default::default() };
        let (mut settings, mut warnings) = (Settings::default(), Vec::new());
        resolve(&options, &mut warnings).expect("is valid").apply(&mut settings);
        assert_eq!((settings.check(), warnings.len()), (Ok(()), 2));
        settings.txn_operations_max += 1;
        assert!(settings.check().is_err(), "the ceiling is the store's");
    }
}
