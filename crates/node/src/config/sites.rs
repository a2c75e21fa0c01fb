//! The options of a primary and its standby.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use mainstay_client::Endpoint;
use mainstay_disaster_recovery::{BOUNDED_INTERVAL_MAX, FailoverMode};
use mainstay_kv::{ArchiveAck, PairRules};

use super::{
    ConfigError, Options,
    archive::{milliseconds, schedule},
    choices::normalize,
};

/// The times to live of the permit, in milliseconds. A shorter one would not outlast an election.
const PERMIT_TTL_MS: (RangeInclusive<u64>, &str) =
    (PairRules::PERMIT_TTL_MS, "it is 3000 to 20000");

/// How a cluster with an archive takes part in a pair of sites.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SitesConfig {
    /// Whether a new cluster becomes the standby.
    pub begins_as_standby: bool,
    /// The id of the primary's cluster, if several clusters use the archive.
    pub standby_cluster: Option<u64>,
    /// The earlier clusters of this site that a founder gives up.
    pub start_anew_after: Vec<u64>,
    /// The nodes of the witness; empty without one.
    pub witness: Vec<Endpoint>,
    /// A file with the user and password for the witness.
    pub witness_user_file: Option<PathBuf>,
    /// Whether the standby takes over by itself.
    pub failover: FailoverMode,
    /// The time to live of the permit; `None` for the default.
    pub permit_ttl: Option<Duration>,
    /// When a write is acknowledged.
    pub ack: ArchiveAck,
    /// When to switch over and back as a test, in cron's syntax.
    pub drills: Option<String>,
    /// The options of the pair that were given, by name. One with its default value proposes that
    /// value only if it is listed here.
    pub given: Vec<&'static str>,
}

impl SitesConfig {
    pub(super) fn of(options: &Options) -> Result<Self, ConfigError> {
        let endpoint = |url: &String| {
            url.parse().map_err(|_error| {
                ConfigError::invalid(
                    "witness",
                    url,
                    "it is a list of the witness's URLs for clients, such as http://10.0.3.1:2379",
                )
            })
        };
        let failover = options.failover.as_deref().map(normalize).map(|name| {
            FailoverMode::parse(&name).ok_or_else(|| {
                ConfigError::invalid("failover", &name, "it is one of off, observe, on")
            })
        });
        let failover = failover.transpose()?.unwrap_or_default();
        let ack = options.archive_ack.as_deref().map(normalize).map(|name| {
            ArchiveAck::parse(&name).ok_or_else(|| {
                ConfigError::invalid("archive_ack", &name, "it is one of before, bounded, after")
            })
        });
        let ack = ack.transpose()?.unwrap_or_default();
        let given = [
            ("failover", options.failover.is_some()),
            ("archive_ack", options.archive_ack.is_some()),
            ("archive_days", options.archive_days.is_some()),
            ("archive_daily_days", options.archive_daily_days.is_some()),
        ];
        let config = Self {
            given: given
                .into_iter()
                .filter_map(|(name, is_given)| is_given.then_some(name))
                .collect(),
            begins_as_standby: options.standby_of.is_some(),
            standby_cluster: options
                .standby_cluster
                .as_deref()
                .map(|id| cluster_id("standby_cluster", id))
                .transpose()?,
            start_anew_after: options
                .start_anew_after
                .iter()
                .flatten()
                .filter(|id| !id.is_empty())
                .map(|id| cluster_id("start_anew_after", id))
                .collect::<Result<_, _>>()?,
            witness: options.witness.iter().flatten().map(endpoint).collect::<Result<_, _>>()?,
            witness_user_file: options.witness_user_file.clone(),
            failover,
            permit_ttl: milliseconds("permit_ttl_ms", options.permit_ttl_ms, PERMIT_TTL_MS)?,
            ack,
            drills: schedule(
                "switchover_drills",
                options.switchover_drills.as_deref().unwrap_or("off"),
            )?,
        };
        config.check(options)?;
        Ok(config)
    }

    /// Refuses options that need another one, or contradict it.
    fn check(&self, options: &Options) -> Result<(), ConfigError> {
        const NO_ARCHIVE: &str = "it needs archive, or standby_of at the standby";
        let has_archive = options.archive.is_some() || self.begins_as_standby;
        let (option, value, why) = match (self.witness.first(), &self.drills) {
            _ if self.begins_as_standby
                && options.archive.is_some()
                && options.archive != options.standby_of =>
            {
                (
                    "standby_of",
                    "another URL".to_owned(),
                    "both sites use one archive, so leave archive out",
                )
            }
            (Some(witness), _) if !has_archive => ("witness", witness.to_string(), NO_ARCHIVE),
            _ if !has_archive && self.ack != ArchiveAck::Before => {
                ("archive_ack", options.archive_ack.clone().unwrap_or_default(), NO_ARCHIVE)
            }
            _ if !has_archive && let Some(days) = options.archive_days => {
                ("archive_days", days.to_string(), NO_ARCHIVE)
            }
            _ if !has_archive && let Some(days) = options.archive_daily_days => {
                ("archive_daily_days", days.to_string(), NO_ARCHIVE)
            }
            (None, _) if self.failover == FailoverMode::On => {
                ("failover", "on".to_owned(), "it needs witness")
            }
            (None, Some(drills)) => ("switchover_drills", drills.clone(), "it needs witness"),
            (None, _) if self.permit_ttl.is_some() => (
                "permit_ttl_ms",
                options.permit_ttl_ms.unwrap_or(0).to_string(),
                "it needs witness",
            ),
            (witness, _)
                if (witness.is_some() || self.ack == ArchiveAck::Bounded)
                    && options.archive_interval_ms.map(Duration::from_millis)
                        > Some(BOUNDED_INTERVAL_MAX) =>
            {
                (
                    "archive_interval_ms",
                    options.archive_interval_ms.unwrap_or(0).to_string(),
                    "it is at most 2000 with witness or archive_ack = bounded, which lose 5 s at most",
                )
            }
            _ => return Ok(()),
        };
        Err(ConfigError::invalid(option, &value, why))
    }
}

fn cluster_id(option: &'static str, text: &str) -> Result<u64, ConfigError> {
    text.parse().map_err(|_error| {
        ConfigError::invalid(option, text, "it is the id of a cluster, as mainstay status shows it")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_need_or_contradict_each_other_are_refused_with_both_names() {
        let some = |text: &str| Some(text.to_owned());
        let none = Options::default;
        for (options, names) in [
            (Options { witness: Some(vec!["w:1".to_owned()]), ..none() }, ["witness", "archive"]),
            (Options { archive_ack: some("After"), ..none() }, ["archive_ack", "standby_of"]),
            (Options { archive_days: Some(7), ..none() }, ["archive_days", "needs archive"]),
            (
                Options { archive_daily_days: Some(7), ..none() },
                ["archive_daily_days", "needs archive"],
            ),
            (
                Options { failover: some("on"), archive: some("/a"), ..none() },
                ["failover", "witness"],
            ),
            (
                Options { standby_of: some("/b"), archive: some("/a"), ..none() },
                ["standby_of", "archive"],
            ),
            (Options { permit_ttl_ms: Some(3_000), ..none() }, ["permit_ttl_ms", "witness"]),
            (
                Options {
                    archive: some("/a"),
                    archive_ack: some("bounded"),
                    archive_interval_ms: Some(5_000),
                    ..none()
                },
                ["archive_interval_ms", "bounded"],
            ),
        ] {
            let message = SitesConfig::of(&options).expect_err("is refused").to_string();
            assert!(names.iter().all(|name| message.contains(name)), "{message}");
        }
    }
}
