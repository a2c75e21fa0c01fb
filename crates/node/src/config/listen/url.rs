//! One socket to listen on, and the URL that describes it.

use std::{net::SocketAddr, path::Path};

use mainstay_world::{EVERY_HOST, UNIX_PREFIX};

use crate::config::{
    ConfigError, Options,
    addresses::{host_and_port, is_unspecified},
};

/// The longest path of a Unix socket on Linux: `sun_path` has 108 bytes, the last a zero.
const UNIX_PATH_BYTES_MAX: usize = 107;

/// A socket to listen on. It serves both TLS and plain text if it was given with both schemes.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{}", Self::written(address, *serves_tls))]
pub struct ListenUrl {
    /// The option that asks for it.
    pub(crate) option: &'static str,
    /// `host:port` as configured, or `unix://` and a path.
    pub(crate) address: String,
    /// The address to bind.
    pub(crate) bind_address: String,
    pub(crate) serves_tls: bool,
    pub(crate) serves_plain_text: bool,
}

impl ListenUrl {
    /// Whether it serves a URL that has `https`, or one that has `http`.
    #[must_use]
    pub const fn serves(&self, has_https: bool) -> bool {
        if has_https { self.serves_tls } else { self.serves_plain_text }
    }

    /// Parses a URL. Hosts mean what they do in etcd: `localhost` is 127.0.0.1, and both `0.0.0.0`
    /// and `[::]` are every address of IPv4 and IPv6.
    pub(in crate::config) fn parse(option: &'static str, text: &str) -> Result<Self, ConfigError> {
        let refuse = |why| ConfigError::invalid(option, text, why);
        let malformed =
            || refuse("write http://HOST:PORT, https://HOST:PORT, unix://PATH or unixs://PATH");
        let (scheme, rest) = text.split_once("://").ok_or_else(malformed)?;
        let scheme = scheme.to_ascii_lowercase();
        let (address, bind_address) = match scheme.as_str() {
            "http" | "https" => {
                let address = rest.strip_suffix('/').unwrap_or(rest);
                let (host, port) = host_and_port(option, address).map_err(|_error| malformed())?;
                let bound = match host {
                    _ if host.eq_ignore_ascii_case("localhost") => "127.0.0.1",
                    _ if is_unspecified(host) => EVERY_HOST,
                    EVERY_HOST => return Err(refuse("every address is written 0.0.0.0 or [::]")),
                    _ => host,
                };
                (format!("{host}:{port}"), format!("{bound}:{port}"))
            }
            "unix" | "unixs" if !rest.is_empty() && !rest.contains(char::is_control) => {
                Options::check_path(Path::new(rest)).map_err(refuse)?;
                if rest.len() > UNIX_PATH_BYTES_MAX {
                    return Err(refuse(
                        "the path of a Unix socket has at most 107 bytes; choose a shorter or a \
                         relative one",
                    ));
                }
                (format!("{UNIX_PREFIX}{rest}"), format!("{UNIX_PREFIX}{rest}"))
            }
            _ => return Err(malformed()),
        };
        let serves_tls = scheme.ends_with('s');
        Ok(Self { option, address, bind_address, serves_tls, serves_plain_text: !serves_tls })
    }

    /// The socket of an option with a single address, which is bound as it is written.
    pub(super) fn single(option: &'static str, address: &str, serves_tls: bool) -> Self {
        let (address, bind_address) = (address.to_owned(), address.to_owned());
        Self { option, address, bind_address, serves_tls, serves_plain_text: !serves_tls }
    }

    /// The URL of `address`.
    pub(crate) fn written(address: &str, has_tls: bool) -> String {
        let tls = if has_tls { "s" } else { "" };
        match address.strip_prefix(UNIX_PREFIX) {
            Some(path) => format!("unix{tls}://{path}"),
            None => format!("http{tls}://{address}"),
        }
    }

    /// The path, if this is a Unix socket.
    #[must_use]
    pub fn unix_path(&self) -> Option<&Path> {
        self.address.strip_prefix(UNIX_PREFIX).map(Path::new)
    }

    /// The host and port to bind, if this is a socket of TCP.
    fn host_and_port(&self) -> Option<(&str, &str)> {
        self.bind_address.rsplit_once(':').filter(|_tcp| self.unix_path().is_none())
    }

    pub(in crate::config) fn is_on_every_address(&self) -> bool {
        self.address.rsplit_once(':').is_some_and(|(host, _port)| is_unspecified(host))
    }

    /// Whether other machines can use it without TLS.
    pub(super) fn is_open(&self) -> bool {
        self.serves_plain_text && self.unix_path().is_none() && !self.is_loopback()
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.bind_address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
    }

    /// Port 0 is another one each time.
    pub(super) fn is_same_socket(&self, other: &Self) -> bool {
        let picks_port = self.host_and_port().is_some_and(|(_host, port)| port == "0");
        self.bind_address == other.bind_address && !picks_port
    }

    /// Whether binding one of the two keeps the other from being bound.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (self.host_and_port(), other.host_and_port()) {
            (Some((host, port)), Some((other_host, other_port))) => {
                let shares_host = host == other_host || [host, other_host].contains(&EVERY_HOST);
                shares_host && port == other_port && port != "0"
            }
            _ => self.is_same_socket(other),
        }
    }

    pub(super) fn has_port_of(&self, address: &str) -> bool {
        let ports = self.host_and_port().zip(address.rsplit_once(':'));
        ports.is_some_and(|((_own_host, own), (_host, port))| own == port)
    }

    pub(super) fn refusal(&self, why: &'static str) -> ConfigError {
        ConfigError::invalid(self.option, &self.to_string(), why)
    }
}
