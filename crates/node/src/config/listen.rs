//! Validates etcd's lists of URLs to listen on: several sockets, each with TLS or without.
//!
//! A list takes the place of `client_addr`, `peer_addr` or `metrics_addr`. Nothing is bound here.

mod url;

use mainstay_http::{OriginPolicy, PortPolicy};
use mainstay_tls::Mode;

use super::{
    CLIENT_ADDR_DEFAULT, Config, ConfigError, Options, PEER_ADDR_DEFAULT, TlsMode, TlsOptions,
    addresses::host_and_port, security::demands_certificates,
};

pub use self::url::ListenUrl;

/// The most URLs in one option.
const URLS_MAX: usize = 32;

/// Only the owner may connect to a Unix socket, unless configured otherwise.
const UNIX_SOCKET_MODE_DEFAULT: u32 = 0o600;

const CLIENT: &str = "listen_client_urls";
const CLIENT_HTTP: &str = "listen_client_http_urls";
const PEER: &str = "listen_peer_urls";
const METRICS: &str = "listen_metrics_urls";

/// The validated lists. Where one is empty, the option with a single address counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenConfig {
    /// For clients. The first is advertised by default.
    pub client: Vec<ListenUrl>,
    /// For clients, without gRPC.
    pub client_http: Vec<ListenUrl>,
    /// Whether etcd's JSON gateway is served.
    pub has_gateway: bool,
    /// For peers. The first is advertised by default.
    pub peer: Vec<ListenUrl>,
    /// For probes and metrics.
    pub metrics: Vec<ListenUrl>,
    /// The permissions of Unix sockets.
    pub unix_socket_mode: u32,
    /// Whether peers have a certificate, and no mode allows plain text.
    expects_peer_tls: bool,
}

impl ListenConfig {
    /// Validates the lists. Switches TLS for peers off in `options` if no URL for peers has it.
    pub(super) fn resolve(
        options: &mut Options,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let Options { listen, security, client_addr, peer_addr, .. } = options;
        let this = Self {
            client: list(CLIENT, &listen.listen_client_urls, client_addr)?,
            client_http: list(CLIENT_HTTP, &listen.listen_client_http_urls, &None)?,
            has_gateway: listen.grpc_gateway.unwrap_or(true),
            peer: list(PEER, &listen.listen_peer_urls, peer_addr)?,
            metrics: list(METRICS, &listen.listen_metrics_urls, &security.metrics_addr)?,
            unix_socket_mode: unix_socket_mode(listen.unix_socket_mode.as_deref())?,
            expects_peer_tls: security.peer.cert_file.is_some() && security.peer.mode.is_none(),
        };
        if let Some(url) = this.peer.iter().find(|url| url.unix_path().is_some()) {
            return Err(url.refusal("peers are reached over TCP; write http:// or https://"));
        }
        check_plain_text(&this.client, &security.client, warnings)?;
        if this.has_gateway {
            check_plain_text(&this.client_http, &security.client, warnings)?;
        }
        check_plain_text(&this.peer, &security.peer, warnings)?;
        if !this.peer.is_empty() && !this.peer.iter().any(|url| url.serves_tls) {
            security.peer.mode.get_or_insert(TlsMode::Off);
        }
        Ok(this)
    }

    /// The sockets for clients and for peers whose addresses are advertised by default.
    pub(super) fn first_sockets(
        &self,
        client_addr: Option<String>,
        peer_addr: Option<String>,
    ) -> Result<(ListenUrl, ListenUrl), ConfigError> {
        let first = |urls: &[ListenUrl], option, address: &str| match urls.first() {
            Some(url) => Ok(url.clone()),
            None => host_and_port(option, address)
                .map(|_valid| ListenUrl::single(option, address, false)),
        };
        let client_addr = client_addr.as_deref().unwrap_or(CLIENT_ADDR_DEFAULT);
        let client = first(&self.client, "client_addr", client_addr)?;
        let peer =
            first(&self.peer, "peer_addr", peer_addr.as_deref().unwrap_or(PEER_ADDR_DEFAULT))?;
        if self.client.is_empty() && self.peer.is_empty() && client.is_same_socket(&peer) {
            let why = "clients and peers need a port each, and client_addr is the same";
            return Err(ConfigError::invalid("peer_addr", &peer.address, why));
        }
        Ok((client, peer))
    }

    /// Checks the lists against the rest of `config`.
    pub(super) fn check(&self, config: &Config) -> Result<(), ConfigError> {
        let security = &config.security;
        let secured = |url: &&ListenUrl| url.serves_tls;
        let for_clients =
            self.client.iter().chain(&self.client_http).chain(&self.metrics).find(secured);
        if let (Some(url), None) = (for_clients, &security.client) {
            return Err(url.refusal("TLS needs cert_file and key_file, and tls_mode not off"));
        }
        if let (Some(url), None) = (self.peer.iter().find(secured), &security.peer) {
            return Err(url.refusal(
                "TLS needs peer_cert_file, peer_key_file and peer_trusted_ca_file, and \
                 peer_tls_mode not off",
            ));
        }
        let requires_tls = security.peer.as_ref().is_some_and(|tls| tls.mode == Mode::Require);
        if let Some(url) = config.advertised_peer_listener().filter(|url| !url.serves_tls)
            && requires_tls
            && !security.dials_by_url
        {
            return Err(url.refusal(
                "peers dial this address with TLS; write https://, or advertise the address that \
                 has it",
            ));
        }
        let allows_plain = security.client.as_ref().is_some_and(|tls| tls.mode == Mode::Allow);
        for advertised in &config.advertise_client_urls {
            // Any other address may be that of a proxy.
            let is_unserved = |url: &ListenUrl| {
                let is = |has_tls| *advertised == ListenUrl::written(&url.address, has_tls);
                (is(true) && !url.serves_tls)
                    || (is(false) && !url.serves_plain_text && !allows_plain)
            };
            if self.client.iter().any(is_unserved) {
                let why = "listen_client_urls has this address with another scheme";
                return Err(ConfigError::invalid("advertise_client_urls", advertised, why));
            }
        }
        self.check_overlap(config)
    }

    /// The listener that peers reach at `address`, unless something forwards that port to another.
    #[must_use]
    pub fn for_peers_at(&self, address: &str) -> Option<&ListenUrl> {
        let exact = self.peer.iter().find(|url| url.address == address);
        exact.or_else(|| self.peer.iter().find(|url| url.has_port_of(address)))
    }

    /// Refuses two sockets on one address: binding them would blame another process.
    fn check_overlap(&self, config: &Config) -> Result<(), ConfigError> {
        let all = [config.client_sockets(), config.peer_sockets(), config.metrics_sockets()];
        let all = all.concat();
        for url in
            [&self.client, &self.client_http, &self.peer, &self.metrics].into_iter().flatten()
        {
            // One of them is its own socket.
            if all.iter().filter(|other| other.overlaps(url)).count() > 1 {
                return Err(url.refusal(
                    "this node has another listener on that address; 0.0.0.0 and [::] take their \
                     port on every address",
                ));
            }
        }
        Ok(())
    }
}

impl Config {
    /// Refuses a listener that would serve other machines without the client certificate that the options
    /// demand.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] names the URL.
    pub fn check_certificates_are_demanded(&self) -> Result<(), ConfigError> {
        let open =
            self.listen.client.iter().chain(&self.listen.client_http).find(|url| url.is_open());
        match open.filter(|_url| self.security.client.as_ref().is_some_and(demands_certificates)) {
            Some(url) => Err(url.refusal(
                "other machines could use it without the client certificate that trusted_ca_file \
                 demands; write https://, or set tls_mode to allow",
            )),
            None => Ok(()),
        }
    }

    /// Refuses a listener at which other machines would replicate in plain text, although peers have a
    /// certificate. etcd's members move to TLS in that way, so this check is not for its flags.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] names the URL.
    pub fn check_peer_certificate_is_used(&self) -> Result<(), ConfigError> {
        let open = self.listen.peer.iter().find(|url| url.is_open());
        open.filter(|_url| self.listen.expects_peer_tls).map_or(Ok(()), |url| {
            Err(url.refusal(
                "peers would use it in plain text although peer_cert_file is set; write https://, or set \
                 peer_tls_mode to off or allow",
            ))
        })
    }

    /// The sockets for clients: at least one with gRPC, then those without.
    pub(crate) fn client_sockets(&self) -> Vec<ListenUrl> {
        let has_tls = self.security.client.is_some();
        let single = ListenUrl::single("client_addr", &self.client_addr, has_tls);
        [or_single(&self.listen.client, single), self.listen.client_http.clone()].concat()
    }

    /// Under which names browsers may use the sockets for clients.
    pub(crate) fn origin_policy(&self) -> OriginPolicy {
        let allowed = &self.security.allowed_hosts;
        OriginPolicy::new(&self.client_addr, &self.advertise_client_urls, allowed)
    }

    /// What the sockets for clients admit.
    pub(crate) fn port_policy(&self) -> PortPolicy {
        PortPolicy {
            has_http_listeners: !self.listen.client_http.is_empty(),
            is_gateway_off: !self.listen.has_gateway,
            host_whitelist: self.security.host_whitelist.clone(),
            cors_origins: self.security.cors_origins.clone(),
        }
    }

    /// The sockets for peers; at least one.
    pub(crate) fn peer_sockets(&self) -> Vec<ListenUrl> {
        let has_tls = self.security.peer.is_some();
        or_single(&self.listen.peer, ListenUrl::single("peer_addr", &self.peer_addr, has_tls))
    }

    /// The one of `listen_peer_urls` to which the advertised address leads.
    fn advertised_peer_listener(&self) -> Option<&ListenUrl> {
        self.listen.for_peers_at(&self.advertise_peer_addr).or(self.listen.peer.first())
    }

    /// Whether peers find TLS at the address that this node advertises.
    pub(crate) fn is_dialled_with_tls(&self) -> bool {
        self.advertised_peer_listener().map_or(self.security.peer.is_some(), |it| it.serves_tls)
    }

    /// The sockets for probes and metrics.
    pub(crate) fn metrics_sockets(&self) -> Vec<ListenUrl> {
        match &self.security.metrics_addr {
            Some(address) => vec![ListenUrl::single("metrics_addr", address, false)],
            None => self.listen.metrics.clone(),
        }
    }

    /// The URL that is advertised by default, given the address of the first socket for clients.
    pub(crate) fn default_client_url(&self, bound: &str) -> String {
        match self.listen.client.first() {
            Some(url) if url.serves_plain_text || self.security.client_scheme() == "http" => {
                ListenUrl::written(bound, false)
            }
            Some(_secured) => ListenUrl::written(bound, true),
            None => format!("{}://{bound}", self.security.client_scheme()),
        }
    }
}

fn or_single(urls: &[ListenUrl], single: ListenUrl) -> Vec<ListenUrl> {
    if urls.is_empty() { vec![single] } else { urls.to_vec() }
}

/// The sockets of one option, first the one that other machines are most likely to reach. URLs with
/// the same address share a socket.
fn list(
    option: &'static str,
    given: &Option<Vec<String>>,
    single: &Option<String>,
) -> Result<Vec<ListenUrl>, ConfigError> {
    let given = given.as_deref().unwrap_or_default();
    let refuse = |why| Err(ConfigError::invalid(option, &given.join(","), why));
    if given.len() > URLS_MAX {
        return refuse("it has at most 32 URLs");
    }
    if !given.is_empty() && single.as_ref().is_some_and(|address| !address.is_empty()) {
        return refuse(match option {
            CLIENT => "it takes the place of client_addr; set only one of them",
            PEER => "it takes the place of peer_addr; set only one of them",
            _ => "it takes the place of metrics_addr; set only one of them",
        });
    }
    let mut urls: Vec<ListenUrl> = Vec::new();
    for text in given {
        let url = ListenUrl::parse(option, text)?;
        match urls.iter_mut().find(|other| other.is_same_socket(&url)) {
            Some(same) => {
                same.serves_tls |= url.serves_tls;
                same.serves_plain_text |= url.serves_plain_text;
            }
            None => urls.push(url),
        }
    }
    urls.sort_by_key(|url| (url.unix_path().is_some(), url.is_loopback()));
    Ok(urls)
}

/// A URL without TLS is served in plain text although there are certificates, as in etcd. That is
/// refused if TLS was demanded by name, and otherwise worth a warning.
fn check_plain_text(
    urls: &[ListenUrl],
    tls: &TlsOptions,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    for url in urls.iter().filter(|url| url.serves_plain_text) {
        let (option, plain) = (url.option, ListenUrl::written(&url.address, false));
        match tls.mode {
            Some(TlsMode::Require) => {
                let why = "it has no TLS, and the TLS mode is require; change the scheme, or leave \
                           the mode out";
                return Err(ConfigError::invalid(option, &plain, why));
            }
            None if tls.cert_file.is_some() => warnings.push(format!(
                "{plain} (option {option}) is served in plain text, and no certificate is checked \
                 there"
            )),
            _ => {}
        }
    }
    Ok(())
}

fn unix_socket_mode(given: Option<&str>) -> Result<u32, ConfigError> {
    let Some(text) = given.filter(|text| !text.is_empty()) else {
        return Ok(UNIX_SOCKET_MODE_DEFAULT);
    };
    let why = "it has three octal digits and lets the owner read and write, as 600, 660 or 666";
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o600..=0o777).contains(mode));
    mode.ok_or_else(|| ConfigError::invalid("unix_socket_mode", text, why))
}

#[cfg(test)]
mod tests;
