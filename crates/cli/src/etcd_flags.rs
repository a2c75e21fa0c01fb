//! Translates the flags, `ETCD_*` variables and configuration file of etcd 3.4 to 3.7 into the
//! configuration of a node.
//!
//! ```text
//! table         what becomes of each flag: mapped, ignored or refused
//! command_line  flags and variables  ─┬─> settings ─> translation ─> options
//! file, yaml    YAML or JSON         ─┘               members, gateway
//! value         Go's syntax of booleans, numbers and durations
//! help          the texts of --help and --version
//! ```
//!
//! Nothing here reads the environment of the process or writes to the log: the log starts only once
//! its options are known, so warnings are returned.

mod command_line;
mod file;
mod gateway;
pub(crate) mod help;
mod members;
mod settings;
mod table;
mod translation;
mod value;
mod yaml;

use std::{ffi::OsString, path::Path};

use mainstay_node::{Config, ConfigError, Options};

use self::{
    settings::{Setting, Settings},
    table::{Decision, TABLE},
    translation::Translation,
};
use crate::{exit::UsageError, node_variables};

/// The variable that names a file with Mainstay's own options.
const OWN_FILE: &str = "MAINSTAY_CONFIG";

/// What a command line of etcd asks for.
#[derive(Debug)]
pub(crate) enum Request {
    Help,
    Version,
    /// To run a node. What was ignored is among the warnings of the configuration.
    Serve(Box<Config>),
}

/// Interprets the words after the program's name, and the variables.
pub(crate) fn interpret(
    words: &[OsString],
    environment: &[(OsString, OsString)],
) -> Result<Request, UsageError> {
    let Some(mut flags) = command_line::parse(words)? else { return Ok(Request::Help) };
    if flags.take_bool("version") {
        return Ok(Request::Version);
    }
    let mut warnings = Vec::new();
    let (settings, is_from_file) = choose_source(flags, environment, &mut warnings)?;
    let mut mapped = decide(&settings, &mut warnings)?;
    let translation = translation::translate(&mut mapped, is_from_file, &mut warnings)?;
    assert!(mapped.iter().next().is_none(), "every mapped flag is translated");
    let mut config = resolve(translation, environment, &mut warnings)
        .map_err(|error| explain(error, &settings))?;
    config.warnings.splice(..0, warnings);
    Ok(Request::Serve(Box::new(config)))
}

/// A warning about the variables of etcd's server, for a command that does not read them.
pub(crate) fn unread_variables(environment: &[(OsString, OsString)]) -> Option<String> {
    let known = command_line::variables(environment).filter(|(_name, flag, _value)| flag.is_some());
    let names: Vec<_> = known.map(|(name, _flag, _value)| name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "ignored {}: `mainstay serve` does not read etcd's variables; \
             `mainstay etcd` does",
            names.join(", ")
        )
    })
}

/// The settings of the file if there is one, which in etcd replaces all flags and variables;
/// otherwise those of the flags and variables. Also returns whether they are the file's.
fn choose_source(
    mut flags: Settings,
    environment: &[(OsString, OsString)],
    warnings: &mut Vec<String>,
) -> Result<(Settings, bool), UsageError> {
    let (mut path, mut others) = (flags.take_text("config-file"), Vec::new());
    // What a file would replace.
    let mut ignored = flags.clone();
    for (name, flag, value) in command_line::variables(environment) {
        match flag {
            Some(flag) if flag.name == "config-file" && path.is_none() => {
                path = Some(command_line::of_variable(name, flag, value)?.value.to_string());
            }
            Some(flag) => {
                others.push(name);
                if let Ok(setting) = command_line::of_variable(name, flag, value) {
                    ignored.insert(setting);
                }
            }
            None => {}
        }
    }
    let Some(path) = path else {
        command_line::add_variables(&mut flags, environment, warnings)?;
        flags.take("version");
        return Ok((flags, false));
    };
    let settings = file::read(&path, warnings)?;
    check_protections_are_kept(&ignored, &settings, &path)?;
    others.extend(flags.iter().map(|setting| setting.source.as_str()));
    if !others.is_empty() {
        let others = others.join(", ");
        warnings.push(format!("ignored {others}: as in etcd, only the file {path} counts"));
    }
    Ok((settings, true))
}

/// Refuses a flag or variable that protects the node, if the `file` that replaces it lacks that setting.
fn check_protections_are_kept(
    ignored: &Settings,
    file: &Settings,
    path: &str,
) -> Result<(), UsageError> {
    let is_on = |setting: &&Setting| !["", "false"].contains(&setting.value.to_string().as_str());
    let lacking = table::PROTECTIONS.iter().filter(|name| file.get(name).is_none());
    match lacking.filter_map(|name| ignored.get(name)).find(is_on) {
        Some(Setting { source, .. }) => Err(UsageError(format!(
            "{source} would be ignored, because only the file {path} counts, as in etcd; move it into \
             that file, or remove it"
        ))),
        None => Ok(()),
    }
}

/// Applies the decisions of the table, and returns the settings that are mapped. No value is shown,
/// because some are passwords.
fn decide(settings: &Settings, warnings: &mut Vec<String>) -> Result<Settings, UsageError> {
    let mut mapped = Settings::default();
    for row in TABLE {
        let of_row = row.flags.iter().filter_map(|(name, _kind)| settings.get(name));
        let mut ignored = Vec::new();
        for setting in of_row {
            let (source, value) = (setting.source.as_str(), setting.value.to_string());
            match row.decision {
                Decision::Mapped => drop(mapped.insert(setting.clone())),
                _ if value.is_empty() => {}
                Decision::Ignored => ignored.push(source),
                Decision::Refused(unless) if unless.contains(&value.as_str()) => {}
                Decision::Refused(_) => {
                    return Err(UsageError(format!("{source} is not supported: {}", row.text)));
                }
            }
        }
        if !ignored.is_empty() {
            warnings.push(format!("ignored {}: {}", ignored.join(", "), row.text));
        }
    }
    Ok(mapped)
}

/// Merges etcd's settings, Mainstay's own options and etcd's defaults, in this order: a stray
/// `MAINSTAY_DATA_DIR` must not lead the node away from its data.
fn resolve(
    translation: Translation,
    environment: &[(OsString, OsString)],
    warnings: &mut Vec<String>,
) -> Result<Config, ConfigError> {
    let Translation { given, defaults, peer_urls } = translation;
    let variables = node_variables::as_text(environment);
    let mut own_file = Options::default();
    for (name, value) in &variables {
        if name == OWN_FILE && !value.trim().is_empty() {
            own_file = Options::from_file(Path::new(value))?;
        }
        let option = Options::from_environment([(name.clone(), value.clone())])?;
        if option != Options::default() && given.clone().over(option) == given {
            warnings.push(format!("ignored {name}: etcd's flags decide that option"));
        }
    }
    let own = Options::from_environment(variables)?;
    let (quota_bytes, request_bytes_max) = (given.quota_bytes, given.store.request_bytes_max);
    let mut config = Config::resolve(given, own.over(own_file), defaults)?;
    node_variables::check_empty(&config, environment)?;
    // A plain URL beside one with TLS is how etcd's clients are moved to certificates.
    if !config.listen.client.iter().any(|url| url.serves(true)) {
        config.check_certificates_are_demanded()?;
    }
    // etcd's operators raise the quota by changing the flag and restarting.
    config.enforced_settings.quota_bytes = quota_bytes;
    // The setting limits each value; etcd's flag limits the whole request.
    config.etcd_request_bytes_max = request_bytes_max;
    config.logs_etcd_readiness = true;
    config.initial_peer_urls = peer_urls;
    Ok(config)
}

/// Adds to an error about an option the flags from which its value may come.
fn explain(error: ConfigError, settings: &Settings) -> UsageError {
    let option = match &error {
        ConfigError::Invalid { option, .. } | ConfigError::Unusable { option, .. } => *option,
        _ => "",
    };
    let sources: Vec<_> = match settings.get(&option.replace('_', "-")) {
        Some(namesake) => vec![namesake.source.as_str()],
        None => {
            let of_option = settings.iter().filter(|it| it.flag.row.options.contains(&option));
            of_option.map(|setting| setting.source.as_str()).collect()
        }
    };
    let error = anyhow::Error::from(error);
    if sources.is_empty() {
        return UsageError(format!("{error:#}"));
    }
    UsageError(format!("{}: {error:#}", sources.join(", ")))
}

#[cfg(test)]
mod docs_tests;
#[cfg(test)]
mod tests;
