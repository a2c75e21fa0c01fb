//! The options of the archive.

use std::{
    path::{Path, PathBuf, absolute},
    str::FromStr as _,
    time::Duration,
};

use croner::Cron;
use mainstay_admin::ArchiveAccess;
use mainstay_disaster_recovery::{
    ARCHIVE_INTERVAL_DEFAULT, ArchiveReaderOptions, EncryptionKeys, KeyFile, RetentionRule,
    store_url::Location,
};
use mainstay_kv::PairRules;

use super::{
    ConfigError, Options,
    validation::{milliseconds, within},
};

/// The default bytes of log that are kept while they cannot be archived: an hour of a thousand
/// writes a second with a kilobyte each.
const LOG_BYTES_DEFAULT: u64 = 4 * 1024 * 1024 * 1024;

/// Less than this is archived in fewer than twenty segments.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Every night, in UTC.
const DRILLS_DEFAULT: &str = "0 3 * * *";

/// The variables from which the client of S3 takes an endpoint that the URL does not name.
const S3_ENDPOINT_VARIABLES: [&str; 3] =
    ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// Where and how a cluster is archived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// A directory, or the URL of an object store. It contains no credentials.
    pub url: String,
    /// How long what is archived is kept.
    pub retention: RetentionRule,
    /// The time between two segments.
    pub interval: Duration,
    /// The bytes of log that are kept while they cannot be archived.
    pub log_bytes: u64,
    /// When to test restores, in cron's syntax; `None` for only on request.
    pub drills: Option<String>,
    /// The keys that encrypt the archive; `None` if it is written in the clear.
    pub key_file: Option<KeyFile>,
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
        let why = "it is at least 67108864, or a short outage of the archive leaves a gap in it";
        let log_bytes =
            within("archive_log_bytes", options.archive_log_bytes, LOG_BYTES_MIN.., why)?;
        let log_bytes = log_bytes.unwrap_or(LOG_BYTES_DEFAULT);
        let drills = schedule(
            "archive_drills",
            options.archive_drills.as_deref().unwrap_or(DRILLS_DEFAULT),
        )?;
        let key_file = options.archive_key_file.as_deref().map(KeyFile::read).transpose()?;
        let given = options.archive_interval_ms;
        let interval =
            milliseconds("archive_interval_ms", given, 100..=300_000, "it is 100 to 300000")?;
        let interval = interval.unwrap_or(ARCHIVE_INTERVAL_DEFAULT);
        Ok(Some(Self { url, retention, interval, log_bytes, drills, key_file }))
    }

    /// Refuses a directory in `data_dir`, which would be lost or emptied together with it.
    pub(super) fn check_is_outside(&self, data_dir: &Path) -> Result<(), ConfigError> {
        let Ok(Location::Directory(directory)) = Location::parse(&self.url) else { return Ok(()) };
        if let (Ok(directory), Ok(data_dir)) = (absolute(directory), absolute(data_dir))
            && directory.strip_prefix(data_dir).is_ok_and(|rest| !rest.starts_with(".."))
        {
            let why = "it is inside data_dir, so the backups would be lost together with the data; \
                       move it out of that directory";
            return Err(ConfigError::invalid("archive", &self.url, why));
        }
        Ok(())
    }

    pub(crate) fn keys(&self) -> EncryptionKeys {
        self.key_file.as_ref().map(|file| file.keys.clone()).unwrap_or_default()
    }

    /// What another process needs to know to read the archive. Jobs run `program`, if it is known, and
    /// keep their temporary files in `scratch`.
    pub(crate) fn access(&self, program: Option<PathBuf>, scratch: PathBuf) -> ArchiveAccess {
        let url = self.whole_url(|name| std::env::var(name).ok());
        let key_file = self.key_file.as_ref().map(|file| file.path.clone());
        let reader = program.map(|program| ArchiveReaderOptions {
            program,
            url: url.clone(),
            key_file,
            scratch,
        });
        ArchiveAccess { url, key_names: self.keys().names(), reader }
    }

    /// The URL by which another process reaches the same archive: a directory by its absolute path,
    /// and a bucket with the endpoint, also if this node has that from an environment `variable`.
    pub(crate) fn whole_url(&self, variable: impl Fn(&str) -> Option<String>) -> String {
        let url = self.url.trim();
        match Location::parse(url) {
            Ok(Location::Directory(path)) => absolute(&path).unwrap_or(path).display().to_string(),
            Ok(Location::Cloud(cloud))
                if cloud.service.scheme() == "s3" && !cloud.settings.contains_key("endpoint") =>
            {
                let separator = if url.contains('?') { '&' } else { '?' };
                let mut endpoints = S3_ENDPOINT_VARIABLES.into_iter().filter_map(variable);
                // Credentials in an endpoint must not be published.
                let endpoint = endpoints
                    .find(|endpoint| !endpoint.trim().is_empty())
                    .filter(|endpoint| !endpoint.contains(['@', '?', '&']));
                endpoint.map_or_else(
                    || url.to_owned(),
                    |endpoint| format!("{url}{separator}endpoint={}", endpoint.trim()),
                )
            }
            _complete => url.to_owned(),
        }
    }
}

/// A schedule in cron's syntax; `None` for `off`.
pub(super) fn schedule(option: &'static str, given: &str) -> Result<Option<String>, ConfigError> {
    match given {
        "off" => Ok(None),
        // The parser knows cron's other names.
        "@midnight" => Ok(Some("@daily".to_owned())),
        schedule if Cron::from_str(schedule).is_ok() => Ok(Some(schedule.to_owned())),
        other => Err(ConfigError::invalid(
            option,
            other,
            "it is a schedule like that of cron, such as '0 3 * * *' for every night, or off",
        )),
    }
}

fn days(option: &'static str, given: Option<u64>, default: u64) -> Result<u64, ConfigError> {
    Ok(within(option, given, PairRules::DAYS, "it is 1 to 3650 days")?.unwrap_or(default))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drills(given: Option<&str>) -> Result<Option<String>, ConfigError> {
        let options = Options {
            archive: Some("/archive".to_owned()),
            archive_drills: given.map(str::to_owned),
            ..Options::default()
        };
        Ok(ArchiveConfig::of(&options.trimmed())?.and_then(|archive| archive.drills))
    }

    #[test]
    fn the_whole_url_has_every_setting_and_the_endpoint_of_the_environment() {
        let whole = |url: &str, endpoint: &str| {
            let options = Options { archive: Some(url.to_owned()), ..Options::default() };
            let archive = ArchiveConfig::of(&options).expect("is valid").expect("has one");
            archive.whole_url(|name| (name == "AWS_ENDPOINT_URL").then(|| endpoint.to_owned()))
        };
        let named = "s3://b/p?endpoint=http://127.0.0.1:1&path_style=true";
        assert_eq!(whole(named, "http://127.0.0.1:2"), named);
        assert_eq!(whole("s3://b/p", "http://127.0.0.1:2"), "s3://b/p?endpoint=http://127.0.0.1:2");
        assert_eq!(
            whole("s3://b?region=r", "http://[::1]"),
            "s3://b?region=r&endpoint=http://[::1]"
        );
        assert_eq!(whole("s3://b/p", "http://ann:hunter2@127.0.0.1"), "s3://b/p");
        assert_eq!(whole("gs://b/p", "http://127.0.0.1:2"), "gs://b/p");
        assert!(whole("relative", "").starts_with('/'));
    }

    #[test]
    fn drills_run_every_night_by_default() {
        let schedule = |given| drills(given).expect("is valid");
        assert_eq!(schedule(None).as_deref(), Some(DRILLS_DEFAULT));
        assert_eq!(schedule(Some("off")), None);
        assert_eq!(schedule(Some("@midnight")).as_deref(), Some("@daily"));
        assert_eq!(schedule(Some("*/5 * * * *")).as_deref(), Some("*/5 * * * *"));
        let refused = drills(Some("every night")).expect_err("no schedule").to_string();
        assert!(refused.contains("archive_drills") && refused.contains("0 3 * * *"), "{refused}");
    }
}
