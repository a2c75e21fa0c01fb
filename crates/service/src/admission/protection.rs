//! The settings of a node's protection, read from and written as text.
//!
//! Configuration, command line and API all pass `key = value` pairs to [`Protection::set`], so they
//! accept the same settings and give the same errors. `admission` enforces them.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    ops::RangeInclusive,
};

use mainstay_replica::memory_limit::MemoryLimit;
use mainstay_resilience::{
    Rollout,
    rollout::{Action, Step},
};

use crate::{context::ClientApi, units::Unit};

const CONCURRENCY_DEFAULT: u32 = 4_096;

const CONCURRENCIES: RangeInclusive<u32> = 1..=16_384;
const RATES: RangeInclusive<u32> = 1..=10_000_000;
const MEMORY_BYTES_MIN: u64 = 1 << 20;

/// The most users and prefixes with their own rate. Each request is compared with every prefix.
const USERS_MAX: usize = 1_024;
const PREFIXES_MAX: usize = 64;

/// The longest key of a setting.
const KEY_BYTES_MAX: usize = 512;

/// A protection that is rolled out by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProtectionMechanism {
    Rates,
    Fairness,
    Memory,
    Lanes,
    Fallback,
}

/// The names of the patterns, in the order of [`ProtectionMechanism`].
const MECHANISMS: [&str; 5] = ["rates", "fairness", "memory", "lanes", "fallback"];

/// The limits that an operator sets for one node; `docs/operate/sharing.md` lists the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    pub(crate) rates: RateSettings,
    pub(crate) concurrency: u32,
    client_concurrency: Option<u32>,
    /// `None` for the limit of the container or machine.
    pub(crate) memory_bytes: Option<u64>,
    rollouts: [Rollout; MECHANISMS.len()],
}

/// Requests per second; `None` for no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RateSettings {
    pub(crate) node: Option<NonZeroU32>,
    pub(crate) client: Option<NonZeroU32>,
    /// Replaces `client` for these users or addresses.
    pub(crate) users: BTreeMap<String, Option<NonZeroU32>>,
    /// The users or addresses whose rate is 0.
    pub(crate) blocked: BTreeSet<String>,
    pub(crate) prefixes: BTreeMap<String, Option<NonZeroU32>>,
}

/// Settings that were refused. Those in force stay.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtectionError {
    /// There is no such key.
    #[error(
        "there is no setting protection.{key}; the keys are node_rate, client_rate, user_rate.NAME, \
         prefix_rate.PREFIX, concurrency, client_concurrency, memory_bytes, and rollout.PATTERN or \
         rollout.PATTERN.native|etcd for the patterns {}",
        MECHANISMS.join(", ")
    )]
    Unknown {
        /// The key.
        key: String,
    },
    /// The value does not suit the key.
    #[error("protection.{key} is {expected}, not {value:?}")]
    Invalid {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// What the key takes.
        expected: &'static str,
    },
    /// Too many users or prefixes have a rate.
    #[error("protection.{key} has at most {limit} entries; the value \"default\" removes one")]
    TooMany {
        /// The first part of the keys.
        key: &'static str,
        /// The most entries.
        limit: usize,
    },
    /// The limit of a part exceeds the limit of the whole.
    #[error(
        "protection.{} = {} is above protection.{} = {}; lower the first or raise the second",
        part.0, part.1, whole.0, whole.1
    )]
    Contradiction {
        /// Key and value of the part.
        part: (String, u32),
        /// Key and value of the whole.
        whole: (&'static str, u32),
    },
}

impl Default for Protection {
    /// No rate is limited, and every pattern is enforced.
    fn default() -> Self {
        Self {
            rates: RateSettings::default(),
            concurrency: CONCURRENCY_DEFAULT,
            client_concurrency: None,
            memory_bytes: None,
            rollouts: MECHANISMS.map(|_mechanism| Rollout::new(Step::Percent(100))),
        }
    }
}

impl Protection {
    /// Whether the setting `key` describes a machine, and so is never stored in the cluster.
    #[must_use]
    pub fn is_of_node(key: &str) -> bool {
        matches!(key, "memory_bytes" | "concurrency" | "node_rate")
    }

    /// Changes one setting; the value `default` resets it.
    ///
    /// # Errors
    /// [`ProtectionError`] for an unknown key or an invalid value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ProtectionError> {
        let unknown = || ProtectionError::Unknown { key: shortened(key) };
        let given = SettingText { key, value };
        match key.split_once('.').map_or((key, None), |(head, rest)| (head, Some(rest))) {
            (_, rest) if rest == Some("") || key.len() > KEY_BYTES_MAX => return Err(unknown()),
            ("node_rate", None) => self.rates.node = given.rate()?.flatten(),
            ("client_rate", None) => self.rates.client = given.rate()?.flatten(),
            ("user_rate", Some(user)) if value == "0" => {
                self.rates.users.remove(user);
                self.rates.blocked.insert(user.to_owned());
            }
            ("user_rate", Some(user)) => {
                put(&mut self.rates.users, user, given.rate()?);
                self.rates.blocked.remove(user);
            }
            ("prefix_rate", Some(prefix)) => put(&mut self.rates.prefixes, prefix, given.rate()?),
            ("concurrency", None) => {
                self.concurrency = given.concurrency()?.unwrap_or(CONCURRENCY_DEFAULT);
            }
            ("client_concurrency", None) => self.client_concurrency = given.concurrency()?,
            ("memory_bytes", None) => self.memory_bytes = given.bytes()?,
            ("rollout", Some(rest)) => {
                let mut parts = rest.splitn(2, '.');
                let (mechanism, listener) = (parts.next(), parts.next());
                let at = MECHANISMS.iter().position(|name| Some(*name) == mechanism);
                let rollout = &mut self.rollouts[at.ok_or_else(unknown)?];
                match listener {
                    None => rollout.step = given.step()?.unwrap_or(Step::Percent(100)),
                    Some(name) if ClientApi::NAMES.contains(&name) => {
                        put(&mut rollout.listeners, name, given.step()?);
                    }
                    Some(_other) => return Err(unknown()),
                }
            }
            _ => return Err(unknown()),
        }
        Ok(())
    }

    /// All settings, as [`Self::set`] reads them.
    #[must_use]
    pub fn entries(&self) -> BTreeMap<String, String> {
        let rates = self.rates.parts().chain([("node_rate".to_owned(), self.rates.node)]);
        let mut entries: BTreeMap<_, _> =
            rates.map(|(key, rate)| (key, text_or(rate, "off"))).collect();
        entries.extend(
            self.rates.blocked.iter().map(|user| (format!("user_rate.{user}"), "0".to_owned())),
        );
        entries.insert("concurrency".to_owned(), self.concurrency.to_string());
        entries
            .insert("client_concurrency".to_owned(), text_or(self.client_concurrency, "default"));
        entries.insert("memory_bytes".to_owned(), text_or(self.memory_bytes, "default"));
        for (mechanism, rollout) in MECHANISMS.iter().zip(&self.rollouts) {
            entries.insert(format!("rollout.{mechanism}"), step_text(rollout.step));
            for (listener, step) in &rollout.listeners {
                entries.insert(format!("rollout.{mechanism}.{listener}"), step_text(*step));
            }
        }
        entries
    }

    /// Checks the settings as a whole.
    ///
    /// # Errors
    /// [`ProtectionError`] if they contradict each other, or are too many.
    pub fn check(&self) -> Result<(), ProtectionError> {
        let RateSettings { node, users, blocked, prefixes, .. } = &self.rates;
        for (key, len, limit) in [
            ("user_rate", users.len() + blocked.len(), USERS_MAX),
            ("prefix_rate", prefixes.len(), PREFIXES_MAX),
        ] {
            if len > limit {
                return Err(ProtectionError::TooMany { key, limit });
            }
        }
        let rates = self.rates.parts();
        let rates = rates
            .filter_map(|(key, rate)| Some(((key, rate?.get()), ("node_rate", (*node)?.get()))));
        let share = ("client_concurrency".to_owned(), self.share());
        let mut pairs = rates.chain([(share, ("concurrency", self.concurrency))]);
        match pairs.find(|(part, whole)| part.1 > whole.1) {
            Some((part, whole)) => Err(ProtectionError::Contradiction { part, whole }),
            None => Ok(()),
        }
    }

    /// The slots that one client may hold: all, unless a share is set. A share applies even while
    /// no other client is active, because the client also competes with those of other nodes, which
    /// this node does not see.
    pub(crate) fn share(&self) -> u32 {
        self.client_concurrency.unwrap_or(self.concurrency)
    }

    /// What `mechanism` does for a request of `client` at `listener`.
    pub(crate) fn action(
        &self,
        mechanism: ProtectionMechanism,
        listener: ClientApi,
        client: u64,
    ) -> Action {
        self.rollouts[mechanism as usize].action(ClientApi::NAMES[listener as usize], client)
    }

    /// The setting `memory_bytes`, or else the limit of the container or machine.
    #[must_use]
    pub fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit(self.memory_bytes.or_else(mainstay_world::memory_bytes_max))
    }

    /// Whether `mechanism` is enforced for every request.
    pub(crate) fn is_on(&self, mechanism: ProtectionMechanism) -> bool {
        let Rollout { step, listeners } = &self.rollouts[mechanism as usize];
        listeners.values().chain([step]).all(|step| *step == Step::Percent(100))
    }
}

impl RateSettings {
    /// The rates that are parts of the node's, with their keys.
    fn parts(&self) -> impl Iterator<Item = (String, Option<NonZeroU32>)> {
        let named = [("user_rate", &self.users), ("prefix_rate", &self.prefixes)];
        let named = named.into_iter().flat_map(|(key, rates)| {
            rates.iter().map(move |(name, rate)| (format!("{key}.{name}"), *rate))
        });
        named.chain([("client_rate".to_owned(), self.client)])
    }
}

/// A setting as text. Its parsers return `None` for `default`.
struct SettingText<'a> {
    key: &'a str,
    value: &'a str,
}

impl SettingText<'_> {
    fn rate(&self) -> Result<Option<Option<NonZeroU32>>, ProtectionError> {
        self.parse("1 to 10000000 requests a second, or off", |text| match text {
            "off" => Some(None),
            _ => text.parse().ok().filter(|rate| RATES.contains(rate)).map(NonZeroU32::new),
        })
    }

    fn concurrency(&self) -> Result<Option<u32>, ProtectionError> {
        self.parse("1 to 16384 requests", |text| {
            text.parse().ok().filter(|slots| CONCURRENCIES.contains(slots))
        })
    }

    fn bytes(&self) -> Result<Option<u64>, ProtectionError> {
        self.parse("a size of at least 1MiB, such as 512MiB or 2GB", |text| {
            Unit::Bytes.parse(text).filter(|bytes| *bytes >= MEMORY_BYTES_MIN)
        })
    }

    fn step(&self) -> Result<Option<Step>, ProtectionError> {
        self.parse("off, observe, on, or a share of the clients such as 25%", |text| match text {
            "off" => Some(Step::Off),
            "observe" => Some(Step::Observe),
            "on" => Some(Step::Percent(100)),
            _ => text
                .strip_suffix('%')?
                .parse()
                .ok()
                .filter(|share| *share <= 100)
                .map(Step::Percent),
        })
    }

    fn parse<T>(
        &self,
        expected: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, ProtectionError> {
        if self.value == "default" {
            return Ok(None);
        }
        parse(self.value).map(Some).ok_or_else(|| ProtectionError::Invalid {
            key: self.key.to_owned(),
            value: shortened(self.value),
            expected,
        })
    }
}

fn put<T>(map: &mut BTreeMap<String, T>, name: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(name.to_owned(), value),
        None => map.remove(name),
    };
}

fn shortened(text: &str) -> String {
    text.chars().take(64).collect()
}

fn text_or(value: Option<impl ToString>, otherwise: &str) -> String {
    value.map_or_else(|| otherwise.to_owned(), |value| value.to_string())
}

fn step_text(step: Step) -> String {
    match step {
        Step::Off => "off".to_owned(),
        Step::Observe => "observe".to_owned(),
        Step::Percent(100) => "on".to_owned(),
        Step::Percent(percent) => format!("{percent}%"),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    /// Reads settings such as `a=1 b=2`.
    pub(crate) fn protection(text: &str) -> Result<Protection, ProtectionError> {
        let mut protection = Protection::default();
        for (key, value) in text.split(' ').filter_map(|pair| pair.split_once('=')) {
            protection.set(key, value)?;
        }
        protection.check().map(|()| protection)
    }

    #[test]
    fn an_error_names_the_setting_and_a_contradiction_names_both_settings() {
        for (text, expected) in [
            ("clientrate=1", "there is no setting protection.clientrate;"),
            ("rollout.rates.grpc=on", "there is no setting protection.rollout.rates.grpc;"),
            ("user_rate.=1", "there is no setting"),
            ("client_rate=0", "protection.client_rate is 1 to"),
            ("rollout.lanes=101%", "protection.rollout.lanes is off, observe"),
            ("memory_bytes=99999999999GiB", "protection.memory_bytes is a size"),
            ("node_rate=5 user_rate.a.b=6", "user_rate.a.b = 6 is above protection.node_rate = 5"),
            (
                "client_concurrency=5000",
                "_concurrency = 5000 is above protection.concurrency = 4096",
            ),
        ] {
            let error = protection(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_value_default_resets_a_setting() {
        let text = "prefix_rate.a/=5 memory_bytes=2GiB prefix_rate.a/=default memory_bytes=default";
        assert_eq!(protection(text), Ok(Protection::default()));
    }

    #[test]
    fn every_key_is_documented() {
        let page = include_str!("../../../../docs/operate/sharing.md");
        for key in Protection::default().entries().keys() {
            assert!(page.contains(&format!("| `{key}` |")), "{key}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_size_is_its_number_times_its_unit_and_never_overflows(
            number in (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift),
            (unit, factor) in prop::sample::select(&[
                ("", 1_u64), ("MiB", 1 << 20), ("GiB", 1 << 30), ("Gi", 1 << 30), ("MB", 1_000_000),
            ][..]),
            blank in " ?",
        ) {
            let value = format!("{number}{blank}{unit}");
            let parsed = SettingText { key: "memory_bytes", value: &value }.bytes().ok().flatten();
            let wanted = number.checked_mul(factor).filter(|bytes| *bytes >= MEMORY_BYTES_MIN);
            prop_assert_eq!(parsed, wanted);
        }

        #[test]
        fn entries_are_read_as_they_were_written(pairs in vec((
            "((node|client|user|prefix)_rate|concurrency|memory_bytes|rollout\\.lanes)(\\.(etcd|.))?",
            "off|on|default|observe|[0-9]{1,3}(%|GiB)?|.{0,4}",
        ), 0..12)) {
            let (mut first, mut second) = (Protection::default(), Protection::default());
            for (key, value) in pairs {
                let before = first.clone();
                prop_assert!(first.set(&key, &value).is_ok() || first == before);
            }
            for (key, value) in first.entries() {
                prop_assert_eq!(second.set(&key, &value), Ok(()));
            }
            prop_assert_eq!(first.entries(), second.entries());
        }
    }
}
