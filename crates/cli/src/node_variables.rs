//! Finds environment variables through which a node would lose a protection: empty ones, also as the value
//! of a flag, etcd's, and unknown ones.

use std::ffi::OsString;

use mainstay_node::{Config, ConfigError, Options};
use mainstay_tls::AllowedNames;

pub(crate) const PREFIX: &str = "MAINSTAY_";

/// The variables of all options.
pub(crate) fn option_variables() -> Vec<String> {
    Options::declared()
        .map(|flag| format!("{PREFIX}{}", flag.get_id().as_str().to_ascii_uppercase()))
        .collect()
}

/// The variables that are valid UTF-8. The others belong to other programs.
pub(crate) fn as_text(environment: &[(OsString, OsString)]) -> Vec<(String, String)> {
    let text = |(name, value): &(OsString, OsString)| {
        Some((name.to_str()?.to_owned(), value.to_str()?.to_owned()))
    };
    environment.iter().filter_map(text).collect()
}

/// Whether Kubernetes sets such a variable for a service, as `MAINSTAY_PEER_PORT` for `mainstay-peer`.
pub(crate) fn is_from_kubernetes(name: &str) -> bool {
    let is_port =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
    is_port
        || name.ends_with("_PORT")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT_")
}

/// The names of the variables that have Mainstay's prefix, and that a node does not read.
pub(crate) fn unread(environment: impl Iterator<Item = (OsString, OsString)>) -> Vec<String> {
    let options = option_variables();
    let is_read =
        |name: &str| name == "MAINSTAY_CONFIG" || options.contains(&name.to_ascii_uppercase());
    let names = environment.map(|(name, _value)| name.to_string_lossy().into_owned());
    names
        .filter(|name| name.starts_with(PREFIX) && !is_from_kubernetes(name) && !is_read(name))
        .collect()
}

/// Refuses an empty variable whose option would protect the node of `config`.
pub(crate) fn check_empty(
    config: &Config,
    environment: &[(OsString, OsString)],
) -> Result<(), ConfigError> {
    for (name, _value) in
        environment.iter().filter(|(_name, value)| value.to_string_lossy().trim().is_empty())
    {
        let variable = name.to_string_lossy().into_owned();
        if let Some(effect) = lost_protection(config, &variable) {
            let why = format!("is empty, so {effect}; give it a value, or unset it");
            return Err(ConfigError::Variable { variable, why });
        }
    }
    Ok(())
}

/// Refuses a flag that an unset variable has left empty, where that would switch a protection off.
pub(crate) fn check_empty_flags(flags: &Options) -> Result<(), ConfigError> {
    let joined = |list: &Option<Vec<String>>| list.as_ref().map(|parts| parts.concat());
    let given = [
        ("archive", flags.archive.clone()),
        ("standby_of", flags.standby_of.clone()),
        ("peer_cert_allowed_cn", joined(&flags.security.peer_cert_allowed_cn)),
        ("peer_cert_allowed_hostname", joined(&flags.security.peer_cert_allowed_hostname)),
    ];
    let empty =
        given.iter().find(|(_option, text)| text.as_ref().is_some_and(|it| it.trim().is_empty()));
    let why =
        "its flag is empty, which would switch a protection off; give it a value, or leave it out";
    empty.map_or(Ok(()), |(option, _text)| Err(ConfigError::Unusable { option, why }))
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
        "CONFIG" | "DATA_DIR" => (
            config.data_dir == Config::default_data_dir(&config.name),
            "the node would keep its data in the current directory",
        ),
        "ARCHIVE" => (config.archive.is_none(), "there would be no backups"),
        "STANDBY_OF" => {
            (config.archive.is_none(), "the node would found a cluster that takes writes")
        }
        "CERT_FILE" => (client.is_none(), "clients would be served without TLS"),
        "PEER_CERT_FILE" => (peer.is_none(), "peers would be served without TLS"),
        "REQUIRE_USERS" => (!config.security.requires_users(), "clients might need no user"),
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

#[cfg(test)]
mod tests {
    use mainstay_node::Options;

    use crate::commands::serve::configuration;

    fn start_with(variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let config = configuration(Options::default(), None, variables);
        config.map(|config| config.warnings).map_err(|error| error.to_string())
    }

    #[test]
    fn an_unknown_variable_is_named_unless_it_is_from_kubernetes_or_for_another_program() {
        let names =
            ["MAINSTAY_BACKUPS", "MAINSTAY_ARCHIVE", "MAINSTAY_CONFIG", "MAINSTAY_PORT", "HOME"];
        let environment = names.into_iter().map(|name| (name.into(), "hunter2".into()));
        assert_eq!(super::unread(environment), ["MAINSTAY_BACKUPS"]);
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
    fn an_empty_flag_does_not_switch_the_backups_off() {
        let flags = Options { archive: Some(String::new()), ..Options::default() };
        let error = configuration(flags, None, std::iter::empty()).expect_err("is refused");
        assert!(error.to_string().contains("its flag is empty"), "{error}");
    }

    #[test]
    fn peers_with_a_certificate_listen_in_plain_text_only_on_loopback_or_by_their_mode() {
        let with = |url, more: &[_]| {
            let files = ["CERT", "KEY", "TRUSTED_CA"].map(|it| format!("MAINSTAY_PEER_{it}_FILE"));
            let files = files.iter().map(|name| (name.as_str(), "file"));
            let all = files.chain([("MAINSTAY_LISTEN_PEER_URLS", url)]).chain(more.iter().copied());
            start_with(&all.collect::<Vec<_>>())
        };
        let error = with("http://10.0.0.1:2380", &[]).expect_err("is refused");
        assert!(error.contains("in plain text although"), "{error}");
        assert!(with("http://10.0.0.1:2380", &[("MAINSTAY_PEER_TLS_MODE", "off")]).is_ok());
        assert!(with("http://127.0.0.1:2380", &[]).is_ok());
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
        for name in [
            "CONFIG",
            "DATA_DIR",
            "ARCHIVE",
            "STANDBY_OF",
            "CERT_FILE",
            "PEER_CERT_FILE",
            "REQUIRE_USERS",
        ] {
            let error = start_with(&[(&format!("MAINSTAY_{name}"), "")]).expect_err(name);
            assert!(error.contains("is empty, so"), "{error}");
        }
        assert!(
            start_with(&[("MAINSTAY_STANDBY_OF", ""), ("MAINSTAY_ARCHIVE", "/archive")]).is_ok()
        );
        let tls = [
            ("MAINSTAY_CERT_FILE", "a"),
            ("MAINSTAY_KEY_FILE", "b"),
            ("MAINSTAY_TRUSTED_CA_FILE", " "),
        ];
        assert!(start_with(&tls).expect_err("is refused").contains("would need no certificate"));
    }
}
