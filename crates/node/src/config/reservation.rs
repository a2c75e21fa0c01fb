//! The options of a node that is added as etcd's installers do it: its peer URLs, and the peers
//! through which it claims its member id.

use mainstay_consensus::BootstrapMode;
use mainstay_peer::member_record::peer_address_of;

use super::{ConfigError, addresses::host_and_port};

/// The maximum number of addresses in `join_peers`.
const JOIN_PEERS_MAX: usize = 64;

/// The advertised peer address: the `given` one, else that of the first of `urls`.
pub(super) fn peer_address(
    urls: &[String],
    given: Option<String>,
) -> Result<Option<String>, ConfigError> {
    if urls.is_empty() {
        return Ok(given);
    }
    let refuse = |why| ConfigError::invalid("advertise_peer_urls", &urls.join(","), why);
    let first = peer_address_of(urls).ok_or_else(|| {
        refuse(
            "each of at most 16 is written http://host:port or https://host:port, without a path",
        )
    })?;
    match given.filter(|address| !address.is_empty()) {
        Some(given) if !urls.iter().any(|url| url.ends_with(&format!("://{given}"))) => {
            Err(refuse("none of them has the address in advertise_peer_addr"))
        }
        given => Ok(given.or_else(|| Some(first.to_owned()))),
    }
}

/// How the node finds its cluster: through `peers` if there are any, else as `otherwise` says.
/// `peers` may include the node's `own` address.
pub(super) fn bootstrap_mode(
    otherwise: BootstrapMode,
    mut peers: Vec<String>,
    own: &str,
) -> Result<BootstrapMode, ConfigError> {
    if peers.is_empty() {
        return Ok(otherwise);
    }
    let whole = peers.join(",");
    let refuse = |why| Err(ConfigError::invalid("join_peers", &whole, why));
    if otherwise != BootstrapMode::Resume {
        return refuse("it takes the place of bootstrap and join; leave those out");
    }
    if peers.len() > JOIN_PEERS_MAX {
        return refuse("it has at most 64 addresses");
    }
    for peer in &peers {
        host_and_port("join_peers", peer)?;
    }
    peers.retain(|peer| peer != own);
    // A node that lists only itself has nobody to ask, and continues with its data directory.
    Ok(if peers.is_empty() { BootstrapMode::Resume } else { BootstrapMode::Claim(peers) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Options};

    fn list(text: &str) -> Option<Vec<String>> {
        Some(text.split(',').map(str::to_owned).collect())
    }

    fn joining() -> Options {
        Options {
            advertise_peer_urls: list("https://b:2380,https://c:2380"),
            join_peers: list("a:2380,b:2380"),
            ..Options::default()
        }
    }

    #[test]
    fn a_node_is_dialled_at_its_first_peer_url_and_claims_through_the_other_peers() {
        let file = Options { bootstrap: list("node=b:2380"), ..Options::default() };
        let config = Config::resolve(joining(), Options::default(), file).expect("resolves");
        assert_eq!(config.advertise_peer_addr, "b:2380");
        assert_eq!(config.birth, BootstrapMode::Claim(vec!["a:2380".to_owned()]));
    }

    #[test]
    fn options_that_contradict_the_peer_urls_or_the_peers_are_refused() {
        for (options, why) in [
            (Options { bootstrap: list("node=b:2380"), ..joining() }, "leave those out"),
            (Options { join_peers: list("http://a:2380"), ..joining() }, "host:port"),
            (Options { advertise_peer_urls: list("b:2380"), ..joining() }, "without a path"),
            (Options { advertise_peer_addr: Some("d:1".to_owned()), ..joining() }, "none of them"),
        ] {
            let refused = Config::resolve(options, Options::default(), Options::default());
            let refusal = refused.expect_err(why).to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
