//! Validates the options for TLS, tokens and browsers.

mod auth_token;
mod first_users;
mod tls_policy;

use std::path::{Path, PathBuf};

use mainstay_tls::{AllowedNames, Certificates, Files, Mode, ServerOptions, TlsPolicy};

use self::auth_token::AuthToken;
use super::{
    CertAuth, ConfigError, MetricsAccess, SecurityOptions, TlsMode, TlsOptions,
    addresses::host_and_port,
    validation::{check_path, choice},
};

pub(crate) use self::first_users::FirstUsers;

/// The validated options for TLS and browsers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// See [`SecurityOptions::allowed_hosts`].
    pub allowed_hosts: Vec<String>,
    /// See [`SecurityOptions::host_whitelist`]; empty for all hosts.
    pub host_whitelist: Vec<String>,
    /// See [`SecurityOptions::cors_origins`].
    pub cors_origins: Vec<String>,
    /// See [`SecurityOptions::metrics_access`].
    pub metrics_access: MetricsAccess,
    /// Where probes and metrics are served in plain text, as `host:port`.
    pub(crate) metrics_addr: Option<String>,
    /// Whether clients without a user may call etcd's `MemberList`.
    pub is_member_list_public: bool,
    /// Whether the console carries out administrative commands.
    pub(crate) console_administers: bool,
    pub(crate) auth_token: AuthToken,
    /// `None` without [`SecurityOptions::require_users`].
    pub(crate) first_users: Option<FirstUsers>,
    /// How clients are served; `None` for plain text.
    pub client: Option<ServerOptions>,
    /// How peers are served; `None` for plain text.
    pub peer: Option<ServerOptions>,
    /// How peers are dialled, if that may be with TLS. It is `peer`, or for a node whose own listeners
    /// have no TLS what that would be.
    pub(crate) of_dialled_peers: Option<ServerOptions>,
    /// Whether each peer is dialled as its URL says.
    pub(crate) dials_by_url: bool,
    /// The certificate and key with which peers are dialled, if they are not those of `peer`.
    peer_client: Option<(PathBuf, PathBuf)>,
    /// The versions and cipher suites, also for dialling a cluster to join and the witness.
    pub(crate) tls_policy: TlsPolicy,
}

impl Security {
    pub(super) fn resolve(
        options: SecurityOptions,
        join_user_file: Option<&Path>,
        dials_by_url: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let tls_policy = tls_policy::resolve(&options, warnings)?;
        let (access, why) = (options.member_list_access.as_deref(), "it is users or all");
        let is_member_list_public = is_second("member_list_access", access, ["users", "all"], why)?;
        let (access, why) = (options.console_access.as_deref(), "it is read or administer");
        let console_administers = is_second("console_access", access, ["read", "administer"], why)?;
        let served = server(options.peer.clone(), &PEER, &tls_policy)?;
        let mut of_dialled_peers = served.clone().or_else(|| {
            // Incomplete files are no error where no listener needs them.
            let with_tls = TlsOptions { mode: None, ..options.peer };
            server(with_tls, &PEER, &tls_policy).ok().flatten().filter(|_files| dials_by_url)
        });
        let (common_names, hosts) =
            (options.peer_cert_allowed_cn, options.peer_cert_allowed_hostname);
        restrict(of_dialled_peers.as_mut(), common_names, hosts)?;
        // The peer port learns the name in a certificate only if that lets the node join.
        let reports_name = options.join_by_peer_cert.unwrap_or_default();
        let peer =
            served.and(of_dialled_peers.clone()).map(|peer| ServerOptions { reports_name, ..peer });
        if reports_name && !peer.as_ref().is_some_and(demands_certificates) {
            let why = "peers must have TLS and present a certificate; set peer_cert_file, \
                       peer_key_file and peer_trusted_ca_file, and leave their mode at require";
            return Err(ConfigError::Unusable { option: "join_by_peer_cert", why });
        }
        let reports_name = options.client_cert_login.unwrap_or(true);
        let client = server(options.client, &CLIENT, &tls_policy)?;
        let asks = |client: &ServerOptions| client.certificates != Certificates::NotAsked;
        let first_users = FirstUsers::resolve(
            options.require_users.unwrap_or_default(),
            reports_name && client.as_ref().is_some_and(asks),
            join_user_file,
            options.sites_user_file.as_deref(),
        )?;
        let cors_origins = options.cors_origins.unwrap_or_default();
        let host_whitelist = options.host_whitelist.unwrap_or_default();
        let mut allowed_hosts = options.allowed_hosts.unwrap_or_default();
        for origin in &cors_origins {
            allowed_hosts.push(authority_of(origin)?.to_owned());
        }
        allowed_hosts.extend(host_whitelist.iter().filter(|host| *host != "*").cloned());
        let is_any_host = host_whitelist.iter().any(|host| host == "*");
        Ok(Self {
            allowed_hosts,
            host_whitelist: if is_any_host { Vec::new() } else { host_whitelist },
            cors_origins: cors_origins
                .iter()
                .map(|it| it.trim_end_matches('/').to_owned())
                .collect(),
            metrics_access: options.metrics_access.unwrap_or_default(),
            metrics_addr: metrics_addr(options.metrics_addr.as_deref().unwrap_or_default())?,
            is_member_list_public,
            console_administers,
            auth_token: AuthToken::resolve(&options.auth_token.unwrap_or_default())?,
            first_users,
            client: client.map(|client| ServerOptions { reports_name, ..client }),
            peer,
            of_dialled_peers,
            dials_by_url,
            peer_client: peer_client(options.peer_client_cert_file, options.peer_client_key_file)?,
            tls_policy,
        })
    }

    /// See [`SecurityOptions::require_users`].
    #[must_use]
    pub const fn requires_users(&self) -> bool {
        self.first_users.is_some()
    }

    /// See [`SecurityOptions::join_by_peer_cert`].
    pub(crate) fn joins_by_peer_cert(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.reports_name)
    }

    /// The files of `peer`, with the certificate for dialling.
    #[must_use]
    pub fn files_to_dial_peers(&self, peer: &ServerOptions) -> Files {
        let mut files = peer.files.clone();
        if let Some((certificate, key)) = self.peer_client.clone() {
            (files.certificate, files.key) = (Some(certificate), Some(key));
        }
        files
    }

    /// Refuses a URL with the node's own address and a scheme that it does not serve there. Any other
    /// address may be that of a proxy.
    pub(super) fn check_advertised(
        &self,
        urls: &[String],
        client_addr: &str,
    ) -> Result<(), ConfigError> {
        let (scheme, why) = match self.client.as_ref().map(|options| options.mode) {
            None => (
                "https://",
                "the node has no TLS there; write http://, or set cert_file and key_file",
            ),
            Some(Mode::Require) => ("http://", "the node requires TLS there; write https://"),
            Some(Mode::Allow) => return Ok(()),
        };
        match urls.iter().find(|url| url.strip_prefix(scheme) == Some(client_addr)) {
            Some(url) => Err(ConfigError::invalid("advertise_client_urls", url, why)),
            None => Ok(()),
        }
    }

    /// A warning if `host_whitelist` refuses one of the advertised `urls`.
    pub(super) fn unlisted_host(&self, urls: &[String]) -> Option<String> {
        let is_unlisted = |url: &&String| {
            let address = url.strip_prefix("http://").and_then(|rest| rest.rsplit_once(':'));
            address.is_some_and(|(host, _port)| {
                !self.host_whitelist.iter().any(|listed| listed == host.trim_matches(['[', ']']))
            })
        };
        let url = urls.iter().find(is_unlisted).filter(|_url| !self.host_whitelist.is_empty())?;
        Some(format!(
            "host_whitelist lacks the host of {url}, so only gRPC is served under that URL; add it \
             for Mainstay's commands and console"
        ))
    }

    /// The scheme of the URLs that the node advertises by default. While it serves both, clients
    /// without a CA certificate must be able to use them.
    pub(crate) fn client_scheme(&self) -> &'static str {
        match &self.client {
            Some(options) if options.mode == Mode::Require => "https",
            _ => "http",
        }
    }
}

/// Whether the option is the second of its two `words`. The first is its default.
fn is_second(
    option: &'static str,
    given: Option<&str>,
    words: [&str; 2],
    why: &'static str,
) -> Result<bool, ConfigError> {
    let position = |word: &str| words.iter().position(|valid| *valid == word);
    Ok(choice(option, given, position, why)? == Some(1))
}

pub(super) fn demands_certificates(listener: &ServerOptions) -> bool {
    listener.mode == Mode::Require && listener.certificates == Certificates::Required
}

/// The host and port of one of `cors_origins`.
fn authority_of(origin: &str) -> Result<&str, ConfigError> {
    let authority = origin.split_once("://").map(|(_scheme, rest)| rest.trim_end_matches('/'));
    authority.filter(|rest| !rest.is_empty() && !rest.contains(['/', '*'])).ok_or_else(|| {
        let why = "an origin has a scheme and a host, as https://ui.example:8443, and no wildcard";
        ConfigError::invalid("cors_origins", origin, why)
    })
}

/// The names of the options of one listener, for messages.
struct TlsOptionNames {
    mode: &'static str,
    cert_file: &'static str,
    key_file: &'static str,
    trusted_ca_file: &'static str,
    crl_file: &'static str,
}

const CLIENT: TlsOptionNames = TlsOptionNames {
    mode: "tls_mode",
    cert_file: "cert_file",
    key_file: "key_file",
    trusted_ca_file: "trusted_ca_file",
    crl_file: "client_crl_file",
};

const PEER: TlsOptionNames = TlsOptionNames {
    mode: "peer_tls_mode",
    cert_file: "peer_cert_file",
    key_file: "peer_key_file",
    trusted_ca_file: "peer_trusted_ca_file",
    crl_file: "peer_crl_file",
};

/// Validates the options of one listener; `None` if it serves plain text only.
fn server(
    options: TlsOptions,
    names: &TlsOptionNames,
    policy: &TlsPolicy,
) -> Result<Option<ServerOptions>, ConfigError> {
    let TlsOptions { mode, cert_file, key_file, trusted_ca_file, cert_auth, crl_file } = options;
    let files = [
        (names.cert_file, &cert_file),
        (names.key_file, &key_file),
        (names.trusted_ca_file, &trusted_ca_file),
        (names.crl_file, &crl_file),
    ];
    for (option, path) in files {
        if let Some(path) = path {
            check_path(option, path)?;
        }
    }
    let missing = |option, why| Err(ConfigError::invalid(option, "", why));
    let mode = match mode {
        Some(TlsMode::Off) => return Ok(None),
        Some(TlsMode::Allow) => Mode::Allow,
        Some(TlsMode::Require) => Mode::Require,
        None if files.iter().all(|(_option, path)| path.is_none()) && cert_auth.is_none() => {
            return Ok(None);
        }
        None => Mode::Require,
    };
    let (certificate, key) = match (cert_file, key_file) {
        (Some(certificate), Some(key)) => (certificate, key),
        (None, _) => return missing(names.cert_file, "TLS needs a certificate"),
        (_, None) => {
            return missing(names.key_file, "TLS needs the private key of the certificate");
        }
    };
    // As in etcd, trusting an authority means to demand its certificates.
    let certificates = match (cert_auth, &trusted_ca_file) {
        (Some(CertAuth::Optional), Some(_)) => Certificates::Optional,
        (Some(CertAuth::True) | None, Some(_)) => Certificates::Required,
        (Some(CertAuth::False), _) | (None, None) => Certificates::NotAsked,
        (Some(_), None) => {
            return missing(
                names.trusted_ca_file,
                "certificates can be checked only if their authority is known",
            );
        }
    };
    if names.mode == PEER.mode && trusted_ca_file.is_none() {
        return missing(names.trusted_ca_file, "peers check the certificates of each other");
    }
    let files = Files {
        certificate: Some(certificate),
        key: Some(key),
        authorities: trusted_ca_file,
        revoked: crl_file,
    };
    let (allowed, policy) = (AllowedNames::default(), policy.clone());
    Ok(Some(ServerOptions { mode, files, certificates, allowed, policy, reports_name: true }))
}

/// Restricts peers to these names. A restriction that could have no effect is refused.
fn restrict(
    peer: Option<&mut ServerOptions>,
    common_names: Option<Vec<String>>,
    hosts: Option<Vec<String>>,
) -> Result<(), ConfigError> {
    let (common_names, hosts) = (common_names.unwrap_or_default(), hosts.unwrap_or_default());
    let allowed = AllowedNames { common_names, hosts };
    if let Some(host) = allowed.malformed_host() {
        let why = "it lists host names and IP addresses, without ports and wildcards";
        return Err(ConfigError::invalid("peer_cert_allowed_hostname", host, why));
    }
    let (option, name) = match (allowed.common_names.first(), allowed.hosts.first()) {
        (Some(name), _) => ("peer_cert_allowed_cn", name),
        (None, Some(host)) => ("peer_cert_allowed_hostname", host),
        (None, None) => return Ok(()),
    };
    let Some(peer) = peer.filter(|peer| peer.certificates == Certificates::Required) else {
        let why = "names can be checked only if peers speak TLS and must present a certificate; \
                   set peer_cert_file, peer_key_file, peer_trusted_ca_file and \
                   peer_client_cert_auth = true";
        return Err(ConfigError::invalid(option, name, why));
    };
    peer.allowed = allowed;
    Ok(())
}

fn peer_client(
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
    if certificate.is_none() && key.is_none() {
        return Ok(None);
    }
    let checked = |option, path: Option<PathBuf>| {
        let why = "peer_client_cert_file and peer_client_key_file are given together";
        let path = path.ok_or_else(|| ConfigError::invalid(option, "", why))?;
        check_path(option, &path)?;
        Ok::<_, ConfigError>(path)
    };
    let certificate = checked("peer_client_cert_file", certificate)?;
    Ok(Some((certificate, checked("peer_client_key_file", key)?)))
}

/// A port alone is one of loopback, so that other machines are admitted only on purpose.
fn metrics_addr(given: &str) -> Result<Option<String>, ConfigError> {
    let address = match given.trim() {
        "" => return Ok(None),
        port if port.parse::<u16>().is_ok() => format!("127.0.0.1:{port}"),
        address => address.to_owned(),
    };
    host_and_port("metrics_addr", &address)?;
    Ok(Some(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    fn resolved(options: &[(&str, &str)]) -> Result<Security, String> {
        let variables =
            options.iter().map(|(name, text)| (format!("MAINSTAY_{name}"), (*text).to_owned()));
        let all = Options::from_environment(variables).expect("parses").security;
        Security::resolve(all, None, false, &mut Vec::new()).map_err(|error| error.to_string())
    }

    const PEER_TLS: [(&str, &str); 3] =
        [("peer_cert_file", "a"), ("peer_key_file", "b"), ("peer_trusted_ca_file", "c")];

    #[test]
    fn allowed_names_are_refused_where_they_could_have_no_effect() {
        let names = ("peer_cert_allowed_cn", "n1, n2");
        let with = |more: &[_]| resolved(&[&PEER_TLS[..], more].concat());
        let peer = with(&[names]).expect("is valid").peer.expect("has TLS");
        assert_eq!(peer.allowed.common_names, ["n1", "n2"]);
        for (refused, option) in [
            (resolved(&[names]), "peer_cert_allowed_cn"),
            (with(&[names, ("peer_client_cert_auth", "optional")]), "peer_cert_allowed_cn"),
            (with(&[("peer_cert_allowed_hostname", "n1:2380")]), "peer_cert_allowed_hostname"),
            (with(&[("peer_client_cert_file", "d")]), "peer_client_key_file"),
        ] {
            assert!(refused.expect_err(option).contains(option));
        }
    }

    #[test]
    fn options_that_rely_on_certificates_are_refused_without_them() {
        let client = [("cert_file", "a"), ("key_file", "b"), ("trusted_ca_file", "c")];
        let (users, join) = (("require_users", "true"), ("join_by_peer_cert", "true"));
        assert!(resolved(&[&client[..], &PEER_TLS, &[users, join]].concat()).is_ok());
        for (base, more, option) in [
            (&client[..2], &[users][..], "require_users"),
            (&client, &[users, ("client_cert_login", "false")], "require_users"),
            (&client, &[("sites_user_file", "f")], "needs require_users"),
            (&client, &[join], "join_by_peer_cert"),
            (&PEER_TLS, &[join, ("peer_tls_mode", "allow")], "join_by_peer_cert"),
            (&PEER_TLS, &[join, ("peer_client_cert_auth", "optional")], "join_by_peer_cert"),
        ] {
            assert!(resolved(&[base, more].concat()).expect_err(option).contains(option));
        }
    }

    #[test]
    fn a_port_for_metrics_is_one_of_loopback_unless_a_host_is_named() {
        let address = |given| resolved(&[("metrics_addr", given)]).map(|all| all.metrics_addr);
        assert_eq!(address(""), Ok(None));
        assert_eq!(address("2381"), Ok(Some("127.0.0.1:2381".to_owned())));
        assert_eq!(address("0.0.0.0:2381"), Ok(Some("0.0.0.0:2381".to_owned())));
        assert!(address("http://n1:2381").expect_err("is a URL").contains("host:port"));
    }

    #[test]
    fn an_own_url_with_an_unserved_scheme_is_refused_and_a_proxy_url_is_not() {
        for (mode, url, is_valid) in [
            (TlsMode::Off, "https://n1:2379", false),
            (TlsMode::Off, "https://proxy:443", true),
            (TlsMode::Allow, "http://n1:2379", true),
            (TlsMode::Require, "http://n1:2379", false),
            (TlsMode::Require, "https://n1:2379", true),
        ] {
            let (cert_file, key_file) = (Some("n1.crt".into()), Some("n1.key".into()));
            let client = TlsOptions { mode: Some(mode), cert_file, key_file, ..Default::default() };
            let security = Security::resolve(
                SecurityOptions { client, ..Default::default() },
                None,
                false,
                &mut Vec::new(),
            );
            let checked =
                security.expect("is valid").check_advertised(&[url.to_owned()], "n1:2379");
            assert_eq!(checked.is_ok(), is_valid, "{mode:?} {url}");
        }
    }
}
