//! The options of a primary and its standby.

use std::{path::PathBuf, time::Duration};

use mainstay_client::Endpoint;
use mainstay_disaster_recovery::{BOUNDED_INTERVAL_MAX, FailoverMode};
use mainstay_kv::{ArchiveAck, PairRules};
use mainstay_world::whole_ms;

use super::{
    ConfigError, Options,
    archive::schedule,
    validation::{choice, milliseconds, within},
};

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
        let (mode, why) = (options.failover.as_deref(), "it is one of off, observe, on");
        let failover = choice("failover", mode, FailoverMode::parse, why)?.unwrap_or_default();
        let (ack, why) = (options.archive_ack.as_deref(), "it is one of before, bounded, after");
        let ack = choice("archive_ack", ack, ArchiveAck::parse, why)?.unwrap_or_default();
        let given = [
            ("failover", options.failover.is_some()),
            ("archive_ack", options.archive_ack.is_some()),
            ("archive_days", options.archive_days.is_some()),
            ("archive_daily_days", options.archive_daily_days.is_some()),
        ];
        let given = given.into_iter().filter_map(|(name, is_given)| is_given.then_some(name));
        let primary =
            options.standby_cluster.as_deref().map(|id| cluster_id("standby_cluster", id));
        let earlier = options.start_anew_after.iter().flatten().filter(|id| !id.is_empty());
        let earlier = earlier.map(|id| cluster_id("start_anew_after", id));
        let config = Self {
            given: given.collect(),
            begins_as_standby: options.standby_of.is_some(),
            standby_cluster: primary.transpose()?,
            start_anew_after: earlier.collect::<Result<_, _>>()?,
            witness: options.witness.iter().flatten().map(endpoint).collect::<Result<_, _>>()?,
            witness_user_file: options.witness_user_file.clone(),
            failover,
            permit_ttl: permit_ttl(options.permit_ttl_ms)?,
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
        let needs_archive = [
            ("witness", self.witness.first().map(ToString::to_string)),
            (
                "archive_ack",
                options.archive_ack.clone().filter(|_ack| self.ack != ArchiveAck::Before),
            ),
            ("archive_days", options.archive_days.map(|days| days.to_string())),
            ("archive_daily_days", options.archive_daily_days.map(|days| days.to_string())),
        ];
        let needs_witness = [
            ("failover", (self.failover == FailoverMode::On).then(|| "on".to_owned())),
            ("switchover_drills", self.drills.clone()),
            ("permit_ttl_ms", options.permit_ttl_ms.map(|ms| ms.to_string())),
        ];
        match (&options.archive, &options.standby_of) {
            (Some(archive), Some(standby_of)) if archive != standby_of => {
                let why = "both sites use one archive, so leave archive out";
                return Err(ConfigError::invalid("standby_of", "another URL", why));
            }
            (None, None) => {
                refuse_any(&needs_archive, "it needs archive, or standby_of at the standby")?
            }
            _ => {}
        }
        if self.witness.is_empty() {
            refuse_any(&needs_witness, "it needs witness")?;
        }
        if !self.witness.is_empty() || self.ack == ArchiveAck::Bounded {
            let why =
                "it is at most 2000 with witness or archive_ack = bounded, which lose 5 s at most";
            let range = ..=whole_ms(BOUNDED_INTERVAL_MAX);
            within("archive_interval_ms", options.archive_interval_ms, range, why)?;
        }
        Ok(())
    }
}

/// Refuses the first of these options that has a value.
fn refuse_any(
    options: &[(&'static str, Option<String>)],
    why: &'static str,
) -> Result<(), ConfigError> {
    let given = options.iter().find_map(|(option, value)| Some((*option, value.as_ref()?)));
    given.map_or(Ok(()), |(option, value)| Err(ConfigError::invalid(option, value, why)))
}

/// A shorter time to live would not outlast an election.
fn permit_ttl(given: Option<u64>) -> Result<Option<Duration>, ConfigError> {
    milliseconds("permit_ttl_ms", given, PairRules::PERMIT_TTL_MS, "it is 3000 to 20000")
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
