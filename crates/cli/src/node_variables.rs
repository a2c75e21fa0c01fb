//! Finds environment variables that are meant for a node and would be ignored.
//!
//! A near miss of an option's name stops the start, because the option may be one that protects data. So
//! does an empty variable that switches such a protection off. Other unknown ones get a warning.

use std::{collections::BTreeSet, ffi::OsString};

use mainstay_node::{Config, ConfigError, Options};
use mainstay_tls::AllowedNames;

use crate::arguments::all_arguments;

const PREFIX: &str = "MAINSTAY_";

/// Last words that say what kind of value an option has, and are easily left out or confused.
const KINDS: [&str; 8] = ["FILE", "PATH", "DIR", "URL", "URLS", "ADDR", "MS", "BYTES"];

/// Checks the variables with which `config` was resolved, and adds a warning about unknown ones.
pub(crate) fn check(
    config: &mut Config,
    environment: &[(OsString, OsString)],
) -> Result<(), ConfigError> {
    let of_option =
        |flag: &clap::Arg| format!("{PREFIX}{}", flag.get_id().as_str().to_ascii_uppercase());
    let options: BTreeSet<String> = Options::declared().map(of_option).collect();
    let mut unknown = Vec::new();
    for (name, value) in environment {
        let (variable, is_empty) =
            (name.to_string_lossy().into_owned(), value.to_string_lossy().trim().is_empty());
        let name = variable.to_ascii_uppercase();
        let is_ours = variable.starts_with(PREFIX);
        if is_ours && options.contains(&name) {
            if let Some(effect) = lost_protection(config, &name).filter(|_effect| is_empty) {
                let why = format!("is empty, so {effect}; give it a value, or unset it");
                return Err(ConfigError::Variable { variable, why });
            }
        } else if !is_empty && !is_from_kubernetes(&name) {
            let near = options.iter().filter(|option| is_near(&name, option));
            let meant = near.min_by_key(|option| strsim::damerau_levenshtein(&name, option));
            if (meant.is_some() || is_ours) && !is_read_by(&all_arguments(), &variable) {
                let Some(meant) = meant else {
                    unknown.push(variable);
                    continue;
                };
                let why = format!(
                    "is no option; write {meant}, or unset it if it is meant for another program"
                );
                return Err(ConfigError::Variable { variable, why });
            }
        }
    }
    if !unknown.is_empty() {
        config.warnings.push(format!("ignored {}: there is no such option", unknown.join(", ")));
    }
    Ok(())
}

/// Refuses a node without TLS for clients if etcd's variables ask for it; `serve` does not read those.
pub(crate) fn check_tls_of_etcd(
    config: &Config,
    environment: &[(OsString, OsString)],
) -> Result<(), ConfigError> {
    let mut set = environment.iter().filter(|(_name, value)| !value.is_empty());
    let asking =
        set.find(|(name, _value)| name == "ETCD_CERT_FILE" || name == "ETCD_TRUSTED_CA_FILE");
    let Some((name, _value)) = asking.filter(|_variable| config.security.client.is_none()) else {
        return Ok(());
    };
    let why = "is read only by `mainstay etcd`, so this node would have no TLS; use that command, set the \
               option cert_file, or unset the variable";
    Err(ConfigError::Variable {
        variable: name.to_string_lossy().into_owned(),
        why: why.to_owned(),
    })
}

/// What follows for `config` from the lack of the option in `variable`, if that removes a protection.
fn lost_protection(config: &Config, variable: &str) -> Option<&'static str> {
    let (client, peer) = (config.security.client.as_ref(), config.security.peer.as_ref());
    let (is_lost, effect) = match variable.strip_prefix(PREFIX)? {
        "ARCHIVE_KEY_FILE" => {
            (config.archive.as_ref()?.key_file.is_none(), "backups would not be encrypted")
        }
        "TRUSTED_CA_FILE" => {
            (client?.files.authorities.is_none(), "clients would need no certificate")
        }
        "CLIENT_CRL_FILE" => {
            (client?.files.revoked.is_none(), "revoked certificates would be accepted")
        }
        "PEER_CRL_FILE" => {
            (peer?.files.revoked.is_none(), "revoked certificates would be accepted")
        }
        "PEER_CERT_ALLOWED_CN" | "PEER_CERT_ALLOWED_HOSTNAME" => {
            (peer?.allowed == AllowedNames::default(), "peers of any name would be accepted")
        }
        _ => return None,
    };
    is_lost.then_some(effect)
}

/// Whether `name` is a slip for `option`: one edit away, two if the option is long, or the same except for
/// a last word such as `FILE`.
fn is_near(name: &str, option: &str) -> bool {
    let edits_max = if option.len() > PREFIX.len() + 6 { 2 } else { 1 };
    let stem = |name: &str| {
        let without_kind = name.rsplit_once('_').filter(|(_stem, last)| KINDS.contains(last));
        without_kind.map_or(name, |(stem, _last)| stem).replace('_', "")
    };
    name.len().abs_diff(option.len()) <= edits_max
        && strsim::damerau_levenshtein(name, option) <= edits_max
        || stem(name) == stem(option)
}

/// Whether Kubernetes sets such a variable for a service, as `MAINSTAY_PEER_PORT` for `mainstay-peer`.
fn is_from_kubernetes(name: &str) -> bool {
    let is_port =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
    is_port
        || name.ends_with("_PORT")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT_")
}

fn is_read_by(command: &clap::Command, variable: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_env().is_some_and(|name| name == variable))
        || command.get_subcommands().any(|inner| is_read_by(inner, variable))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::serve::configuration;

    fn start_with(variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let config = configuration(Options::default(), None, variables);
        config.map(|config| config.warnings).map_err(|error| error.to_string())
    }

    #[test]
    fn a_near_miss_stops_the_start_with_the_right_name_and_without_its_value() {
        for (variable, meant) in [
            ("MAINSTAY_ARCHIVE_KEYFILE", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("MAINSTAY_ARCHIVE_KEY", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("MAINSTAY_ARCHIVE_KEY_PATH", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("MAINSTAY_ARCHIV", "MAINSTAY_ARCHIVE"),
            ("MAINSTAY_ARCHIVE_URL", "MAINSTAY_ARCHIVE"),
            ("MAINSTY_TRUSTED_CA_FILE", "MAINSTAY_TRUSTED_CA_FILE"),
            ("mainstay_require_users", "MAINSTAY_REQUIRE_USERS"),
            ("MAINSTAY_NMAE", "MAINSTAY_NAME"),
        ] {
            let error = start_with(&[(variable, "hunter2")]).expect_err(variable);
            assert!(
                error.contains(&format!("write {meant},")) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_variables_of_commands_and_of_kubernetes_are_no_near_misses() {
        for variable in [
            "MAINSTAY_KEY",
            "MAINSTAY_CERT",
            "MAINSTAY_SITES",
            "MAINSTAY_CLIENT",
            "MAINSTAY_PORT",
            "MAINSTAY_PEER_SERVICE_HOST",
            "MAINSTAY_SERVICE_PORT_CLIENT",
            "MAINSTAY_PORT_2379_TCP_ADDR",
            "HOME",
        ] {
            assert_eq!(start_with(&[(variable, "1")]), Ok(Vec::new()), "{variable}");
        }
        let warnings = start_with(&[("MAINSTAY_HOME", "/opt")]).expect("starts");
        assert_eq!(warnings, ["ignored MAINSTAY_HOME: there is no such option"]);
    }

    #[test]
    fn a_node_does_not_serve_plain_text_while_a_variable_of_etcd_asks_for_tls() {
        let of_etcd = ("ETCD_CERT_FILE", "a");
        assert!(start_with(&[of_etcd]).expect_err("is refused").contains("would have no TLS"));
        assert!(
            start_with(&[of_etcd, ("MAINSTAY_CERT_FILE", "a"), ("MAINSTAY_KEY_FILE", "b")]).is_ok()
        );
    }

    #[test]
    fn an_empty_variable_is_refused_only_where_it_removes_a_protection() {
        let no_keys = ("MAINSTAY_ARCHIVE_KEY_FILE", "");
        assert!(
            start_with(&[no_keys, ("MAINSTAY_TRUSTED_CA_FILE", ""), ("MAINSTAY_ZONE", "")]).is_ok()
        );
        let error =
            start_with(&[no_keys, ("MAINSTAY_ARCHIVE", "/archive")]).expect_err("is refused");
        assert!(error.contains("would not be encrypted"), "{error}");
        let tls = [
            ("MAINSTAY_CERT_FILE", "a"),
            ("MAINSTAY_KEY_FILE", "b"),
            ("MAINSTAY_TRUSTED_CA_FILE", " "),
        ];
        assert!(start_with(&tls).expect_err("is refused").contains("would need no certificate"));
    }
}
