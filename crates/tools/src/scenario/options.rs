//! The options that a scenario gives to its nodes: those of the user's file that can be played.

use std::{collections::BTreeMap, fmt, path::Path};

use mainstay_node::{Config, ConfigError, Options};
use serde::{Deserialize, Serialize};

use crate::scenario::reader::{Parsed, Table, syntax_error};

/// The options that every node gets. Any other one, also a new one, is listed as ignored.
const OF_ANY_NODE: [&str; 6] =
    ["profile", "preferred_zone", "quota_bytes", "disk_probe", "repair", "protection"];
const OF_AN_ARCHIVE: [&str; 3] = ["archive_ack", "archive_interval_ms", "archive_log_bytes"];
const OF_A_PAIR: [&str; 2] = ["failover", "permit_ttl_ms"];

/// Stands for the user's archive, which a scenario never touches.
const ARCHIVE: &str = "archive";

/// The options of the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeOptions {
    /// By name, the value as TOML.
    values: BTreeMap<String, String>,
    /// Whether the nodes have an archive.
    pub has_archive: bool,
    /// The options that were given and are not played.
    pub ignored: Vec<String>,
}

/// An option in a file.
#[derive(Clone)]
pub(crate) struct GivenOption {
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) value: String,
}

/// The options in `table`, which is the file `text` or its `section`.
pub(crate) fn given(text: &str, table: &Table<'_>, section: &str) -> Parsed<Vec<GivenOption>> {
    let file: toml::Table = text.parse().map_err(|error| syntax_error(text, &error))?;
    let values = file.get(section).and_then(toml::Value::as_table).unwrap_or(&file);
    let options = table.fields.iter().filter_map(|field| {
        let value = values.get(field.key)?.to_string();
        Some(GivenOption { line: field.line(), name: field.key.replace('-', "_"), value })
    });
    Ok(options.collect())
}

/// Checks options as a node does. The errors have the lines of the file at `path`.
pub(crate) fn check(options: &[GivenOption], path: &Path) -> Result<(), ConfigError> {
    options.iter().try_for_each(|GivenOption { line, name, value }| {
        let text = format!("{}{} = {value}", "\n".repeat(line - 1), toml::Value::from(&**name));
        Options::from_toml(&text, path).map(drop)
    })
}

/// The number of nodes in the last `bootstrap` of these options.
pub(crate) fn founders(options: &[GivenOption]) -> Option<u32> {
    let list = options.iter().rfind(|option| option.name == "bootstrap")?;
    let text = format!("bootstrap = {}", list.value);
    let entries = Options::from_toml(&text, Path::new("[options]")).ok()?.bootstrap?;
    u32::try_from(entries.len()).ok().filter(|count| *count > 0)
}

impl NodeOptions {
    /// Selects what can be played. A later option replaces an earlier one.
    pub(crate) fn select(given: Vec<GivenOption>, has_sites: bool) -> Self {
        let is_archive = |name: &str| ["archive", "standby_of"].contains(&name);
        let has_archive = has_sites || given.iter().any(|option| is_archive(&option.name));
        let mut options = Self { has_archive, ..Self::default() };
        for GivenOption { name, value, .. } in given {
            let is_played = OF_ANY_NODE.contains(&&*name)
                || has_archive && OF_AN_ARCHIVE.contains(&&*name)
                || has_sites && OF_A_PAIR.contains(&&*name);
            if is_played {
                options.values.insert(name, value);
            } else if !is_archive(&name) && name != "bootstrap" && !options.ignored.contains(&name)
            {
                options.ignored.push(name);
            }
        }
        options
    }

    /// Sets an option to a string, unless it is set.
    pub fn set_default(&mut self, name: &str, text: &str) {
        self.values.entry(name.to_owned()).or_insert_with(|| toml::Value::from(text).to_string());
    }

    /// Whether an option is this string.
    #[must_use]
    pub fn is(&self, name: &str, text: &str) -> bool {
        self.values.get(name) == Some(&toml::Value::from(text).to_string())
    }

    /// A configuration file with the options, but without the archive's location.
    #[must_use]
    pub fn file(&self, is_for_the_witness: bool) -> String {
        let mut options = self.clone();
        // A scenario has the same default with and without automatic failover, unlike a node.
        if self.is("failover", "on") {
            options.set_default("archive_ack", "before");
        }
        options.values.retain(|name, _value| !is_for_the_witness || name == "profile");
        options.lines()
    }

    fn lines(&self) -> String {
        self.values.iter().map(|(name, value)| format!("{name} = {value}\n")).collect()
    }

    /// The configuration of a node of the primary, with addresses that stand for the real ones.
    ///
    /// # Errors
    /// If the options contradict each other.
    pub fn resolve(&self, has_sites: bool) -> Result<Config, ConfigError> {
        let addresses = Options {
            archive: self.has_archive.then(|| ARCHIVE.to_owned()),
            witness: has_sites.then(|| vec!["http://127.0.0.1:2379".to_owned()]),
            ..Options::default()
        };
        let file = Options::from_toml(&self.file(false), Path::new("[options]"))?;
        Config::resolve(addresses, Options::default(), file)
    }
}

impl fmt::Display for NodeOptions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_archive || !self.values.is_empty() {
            writeln!(out, "\n[options]")?;
        }
        if self.has_archive {
            writeln!(out, "archive = {ARCHIVE:?}")?;
        }
        out.write_str(&self.lines())
    }
}
