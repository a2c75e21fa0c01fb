//! The options of the archive.

use std::str::FromStr as _;

use croner::Cron;
use mainstay_disaster_recovery::RetentionRule;
use mainstay_object_store::Location;

use super::{ConfigError, Options};

/// The default bytes of log that are kept while they cannot be archived: an hour of a thousand
/// writes a second with a kilobyte each.
const LOG_BYTES_DEFAULT: u64 = 4 * 1024 * 1024 * 1024;

/// Less than this is archived in fewer than twenty segments.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Every night, in UTC.
const DRILLS_DEFAULT: &str = "0 3 * * *";

/// The longest retention, ten years: a longer one is unlikely to be worth its storage cost.
const DAYS_MAX: u64 = 3_650;

/// Where and how a cluster is archived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// A folder, or the URL of an object store. It contains no credentials.
    pub url: String,
    /// How long what is archived is kept.
    pub retention: RetentionRule,
    /// The bytes of log that are kept while they cannot be archived.
    pub log_bytes: u64,
    /// When to test restores, in cron's syntax; `None` for only on request.
    pub drills: Option<String>,
}

impl ArchiveConfig {
    /// The archive that `options` name, if any.
    pub(super) fn of(options: &Options) -> Result<Option<Self>, ConfigError> {
        let Some(url) = options.archive.clone().or_else(|| options.standby_of.clone()) else {
            return Ok(None);
        };
        Location::parse(&url).map_err(ConfigError::Archive)?;
        let rule = RetentionRule::default();
        let retention = RetentionRule {
            every_point_days: days("archive_days", options.archive_days, rule.every_point_days)?,
            daily_base_days: days(
                "archive_daily_days",
                options.archive_daily_days,
                rule.daily_base_days,
            )?,
        };
        let log_bytes = options.archive_log_bytes.unwrap_or(LOG_BYTES_DEFAULT);
        if log_bytes < LOG_BYTES_MIN {
            return Err(ConfigError::invalid(
                "archive_log_bytes",
                &log_bytes.to_string(),
                "it is at least 67108864, or a short outage of the archive leaves a gap in it",
            ));
        }
        let drills = schedule(
            "archive_drills",
            options.archive_drills.as_deref().unwrap_or(DRILLS_DEFAULT),
        )?;
        Ok(Some(Self { url, retention, log_bytes, drills }))
    }
}

/// A schedule in cron's syntax; `None` for `off`.
pub(super) fn schedule(option: &'static str, said: &str) -> Result<Option<String>, ConfigError> {
    match said {
        "off" => Ok(None),
        schedule if Cron::from_str(schedule).is_ok() => Ok(Some(schedule.to_owned())),
        other => Err(ConfigError::invalid(
            option,
            other,
            "it is a schedule like that of cron, such as '0 3 * * *' for every night, or off",
        )),
    }
}

fn days(option: &'static str, said: Option<u64>, default: u64) -> Result<u64, ConfigError> {
    match said {
        None => Ok(default),
        Some(days) if (1..=DAYS_MAX).contains(&days) => Ok(days),
        Some(days) => Err(ConfigError::invalid(option, &days.to_string(), "it is 1 to 3650 days")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drills(said: Option<&str>) -> Result<Option<String>, ConfigError> {
        let options = Options {
            archive: Some("/archive".to_owned()),
            archive_drills: said.map(str::to_owned),
            ..Options::default()
        };
        Ok(ArchiveConfig::of(&options.trimmed())?.and_then(|archive| archive.drills))
    }

    #[test]
    fn drills_run_every_night_by_default() {
        let schedule = |said| drills(said).expect("is valid");
        assert_eq!(schedule(None).as_deref(), Some(DRILLS_DEFAULT));
        assert_eq!(schedule(Some("off")), None);
        assert_eq!(schedule(Some("*/5 * * * *")).as_deref(), Some("*/5 * * * *"));
        let refused = drills(Some("every night")).expect_err("no schedule").to_string();
        assert!(refused.contains("archive_drills") && refused.contains("0 3 * * *"), "{refused}");
    }
}
