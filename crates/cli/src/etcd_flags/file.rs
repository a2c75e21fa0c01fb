//! Reads etcd's configuration file, in YAML or JSON.
//!
//! Its keys are the names of flags, except those in sections. etcd skips the keys that it does not
//! know; here they are warnings, and errors in the sections for TLS.

use std::path::Path;

use mainstay_node::read_text_within;

use super::{
    settings::{Setting, Settings},
    table::{self, Flag},
    value::Kind,
    yaml::{self, Node},
};
use crate::exit::UsageError;

/// The size of the largest file.
const BYTES_MAX: u64 = 256 * 1024;

const CLIENT_SECTION: &str = "client-transport-security";
const PEER_SECTION: &str = "peer-transport-security";
const SECTIONS: [&str; 4] = [CLIENT_SECTION, PEER_SECTION, "socket-options", "discovery-config"];

/// The keys of the section for clients that have the names of their flags.
const CLIENT_KEYS: [&str; 7] = [
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
];

/// Reads the file at `path`.
pub(super) fn read(path: &str, warnings: &mut Vec<String>) -> Result<Settings, UsageError> {
    let too_large = format!("it has more than {BYTES_MAX} bytes");
    let text = read_text_within(Path::new(path), BYTES_MAX, &too_large)
        .map_err(|why| UsageError(format!("the file {path} cannot be read: {why}")))?;
    parse(&text, path, warnings)
}

/// Parses the text of the file `path`.
pub(super) fn parse(
    text: &str,
    path: &str,
    warnings: &mut Vec<String>,
) -> Result<Settings, UsageError> {
    let document = yaml::load(text);
    let document = document.map_err(|why| UsageError(format!("{path} is not usable: {why}")))?;
    let mut reader = Reader { path, settings: Settings::default(), warnings };
    if let Some(document) = document {
        reader.mapping(None, &document)?;
    }
    Ok(reader.settings)
}

struct Reader<'a> {
    path: &'a str,
    settings: Settings,
    warnings: &'a mut Vec<String>,
}

impl Reader<'_> {
    /// Reads the keys of the document, or of one of its sections.
    fn mapping(&mut self, section: Option<&str>, mapping: &Node) -> Result<(), UsageError> {
        let path = self.path;
        let entries = match mapping {
            Node::Mapping(entries) => entries,
            Node::Scalar(text) if text.is_empty() => return Ok(()),
            _ => {
                let what = section.map_or_else(String::new, |section| format!("{section} in "));
                return Err(UsageError(format!("{what}{path} must have the form KEY: VALUE")));
            }
        };
        for (key, value) in entries {
            // Go's decoder ignores the case of keys.
            let key = key.text().unwrap_or_default().to_ascii_lowercase();
            if section.is_none() && SECTIONS.contains(&key.as_str()) {
                self.mapping(Some(&key), value)?;
            } else if value.text() != Some("") {
                self.entry(section, &key, value)?;
            }
        }
        Ok(())
    }

    fn entry(&mut self, section: Option<&str>, key: &str, value: &Node) -> Result<(), UsageError> {
        let within = section.map_or_else(String::new, |section| format!("{section}."));
        let source = format!("{within}{} in {}", key.escape_debug(), self.path);
        let Some(flag) = flag_of(section, key) else {
            if key == "<<" {
                return Err(UsageError(format!("{source} is not supported; write the keys out")));
            }
            let is_about_tls = matches!(section, Some(CLIENT_SECTION | PEER_SECTION));
            if is_about_tls && value.text() != Some("false") {
                let why = "and a setting for security is never ignored; correct or remove it";
                return Err(UsageError(format!("{source} is not known, {why}")));
            }
            let nearest = table::suggestion(key);
            let matters = |name: &&str| *name == "data-dir" || table::PROTECTIONS.contains(name);
            if let Some(meant) = nearest.filter(matters) {
                let why = "so the node would lack its data or a protection";
                return Err(UsageError(format!(
                    "{source} is not known, {why}; write etcd's key for --{meant}, or remove it"
                )));
            }
            let hint = nearest.map(|nearest| format!("; did you mean {nearest}?"));
            let hint = hint.unwrap_or_default();
            self.warnings.push(format!("ignored {source}: etcd has no such key{hint}"));
            return Ok(());
        };
        let Some(text) = text_of(flag.kind, value) else {
            return Err(UsageError(format!("{source} must be a value or a list of values")));
        };
        let setting = Setting::parse(flag, &text, source)?;
        match self.settings.insert(setting.clone()) {
            Some(other) if other.value != setting.value => Err(UsageError(format!(
                "{} and {} differ; remove one of them",
                other.source, setting.source
            ))),
            _ => Ok(()),
        }
    }
}

/// The flag that a key stands for.
fn flag_of(section: Option<&str>, key: &str) -> Option<Flag> {
    let is_name_check = key.starts_with("allowed-");
    let prefix = match section {
        // These two are no keys of etcd's file.
        None if matches!(key, "config-file" | "version") => return None,
        None => "",
        Some(CLIENT_SECTION) if is_name_check => "client-cert-",
        Some(CLIENT_SECTION) if CLIENT_KEYS.contains(&key) => "",
        Some(CLIENT_SECTION) => return None,
        Some(PEER_SECTION) if is_name_check => "peer-cert-",
        Some(PEER_SECTION) => "peer-",
        Some("socket-options") => "socket-",
        Some(_discovery) => "discovery-",
    };
    table::find(&format!("{prefix}{key}"))
}

/// `value` as it is written after a flag of this kind.
fn text_of(kind: Kind, value: &Node) -> Option<String> {
    let text = match value {
        Node::Scalar(text) => text,
        Node::List(list) => {
            let parts = list.iter().map(|part| part.text()).collect::<Option<Vec<_>>>()?;
            // Aliases can repeat a value far beyond the size of the file.
            let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
            return (bytes <= BYTES_MAX).then(|| parts.join(","));
        }
        Node::Mapping(_) => return None,
    };
    Some(match (kind, text.to_ascii_lowercase().as_str()) {
        (Kind::Duration, number) if number.parse::<i64>().is_ok() => format!("{number}ns"),
        // Helm writes large numbers with an exponent.
        (Kind::Number, number) if number.contains(['.', 'e']) => {
            number.parse::<f64>().map_or_else(|_other| text.clone(), |number| number.to_string())
        }
        // etcd reads YAML 1.1, which has more words for booleans.
        (Kind::Bool, "y" | "yes" | "on") => "true".to_owned(),
        (Kind::Bool, "n" | "no" | "off") => "false".to_owned(),
        _ => text.clone(),
    })
}
