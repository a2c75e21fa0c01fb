//! Parses and validates the addresses in the configuration.

use mainstay_client::Endpoint;
use mainstay_peer::message::BootstrapPeer;

use super::{ConfigError, check_name};

/// Splits `host:port`. An IPv6 host must be in brackets.
pub(super) fn host_and_port<'a>(
    option: &'static str,
    address: &'a str,
) -> Result<(&'a str, u16), ConfigError> {
    let refuse = || {
        ConfigError::invalid(option, address, "an address is written host:port, as 127.0.0.1:2379")
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(refuse)?;
    let port = port.parse().map_err(|_not_a_port| refuse())?;
    let bare_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    if host.is_empty() || bare_ipv6 || host.contains(|c: char| c.is_whitespace() || c == '/') {
        return Err(refuse());
    }
    Ok((host, port))
}

/// Validates a client URL, `http://host:port` or `https://host:port`, and normalizes it.
pub(super) fn client_url(option: &'static str, url: &str) -> Result<String, ConfigError> {
    let refuse = |why| ConfigError::invalid(option, url, why);
    let malformed =
        || refuse("a client URL is written http://host:port or https://host:port, without a path");
    let (scheme, address) = url.split_once("://").ok_or_else(malformed)?;
    let address = address.strip_suffix('/').unwrap_or(address);
    host_and_port(option, address).map_err(|_error| malformed())?;
    let endpoint = format!("{scheme}://{address}").parse::<Endpoint>();
    endpoint.map(|endpoint| endpoint.to_string()).map_err(|_error| malformed())
}

/// Parses an entry of a bootstrap list, `NAME=PEER`.
pub(super) fn peer(entry: &str) -> Result<BootstrapPeer, ConfigError> {
    let Some((name, peer_address)) = entry.split_once('=') else {
        return Err(ConfigError::invalid(
            "bootstrap",
            entry,
            "each node is written NAME=PEER, for example n1=127.0.0.1:2380",
        ));
    };
    let (name, peer_address) = (name.trim(), peer_address.trim());
    check_name("bootstrap", name)?;
    let (_host, port) = host_and_port("bootstrap", peer_address)?;
    if port == 0 {
        return Err(ConfigError::invalid("bootstrap", entry, "peers cannot dial port 0"));
    }
    Ok(BootstrapPeer { name: name.to_owned(), peer_address: peer_address.to_owned() })
}

/// Whether `host` is the unspecified address, which listens on all interfaces and cannot be
/// dialled.
pub(super) fn is_unspecified(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "[::]")
}
