//! A node and its hosts on a command line: `NAME=HOST,...`.

use std::{net::IpAddr, str::FromStr};

/// The files of a client that is issued alone, unless they are somebody else's.
pub(crate) const CLIENT_FILE: &str = "client";

/// The administrator.
pub(crate) const ROOT: &str = "root";

/// The names under which every node can be dialled on its own machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A node and the hosts in its certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeHosts {
    pub(crate) name: String,
    /// Those that were given, then those of loopback.
    pub(crate) hosts: Vec<String>,
}

impl NodeHosts {
    pub(crate) fn local(name: &str) -> Self {
        Self { name: name.to_owned(), hosts: LOCAL.map(str::to_owned).into() }
    }
}

impl FromStr for NodeHosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, given) = text.split_once('=').unwrap_or((text, text));
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || name.starts_with('.') || !name.bytes().all(is_name) {
            return Err("a node is written NAME=HOST,...; its name is that of its files".to_owned());
        }
        // A node's certificate is also one for clients, and logs in the user of its name.
        if [ROOT, CLIENT_FILE].contains(&name) {
            return Err(format!("the name {name} is for the administrator; choose another one"));
        }
        let given: Vec<_> = given.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
        if given.is_empty() {
            return Err(format!("the node {name} has no host; write {name}=HOST"));
        }
        let mut hosts = Vec::new();
        for host in given.into_iter().chain(LOCAL) {
            let is_host_name = host.bytes().all(|byte| is_name(byte) || byte == b'*')
                && host.bytes().any(|byte| byte.is_ascii_alphabetic());
            let host = match host.parse::<IpAddr>() {
                Ok(address) => address.to_string(),
                Err(_no_address) if is_host_name => host.to_owned(),
                Err(_) => {
                    return Err(format!(
                        "{host:?} is no host name or IP address; write one, without a port"
                    ));
                }
            };
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        Ok(Self { name: name.to_owned(), hosts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_of_a_node_are_the_given_ones_and_localhost() {
        let hosts = |text: &str| text.parse::<NodeHosts>().map(|node| node.hosts);
        let wanted = ["10.0.0.1", "n1.example", "localhost", "127.0.0.1", "::1"];
        assert_eq!(hosts("n1=10.0.0.1, n1.example").expect("a node"), wanted);
        assert_eq!(hosts("n1").expect("a node"), ["n1", "localhost", "127.0.0.1", "::1"]);
        assert_eq!(hosts("n1=localhost").expect("a node"), LOCAL);
        for text in [
            "",
            "=a",
            "n1=",
            "../n1=a",
            "n1=a:2379",
            "n1=http://a",
            "n 1=a",
            "root=a",
            "n1=10.0.0.256",
        ] {
            assert!(hosts(text).is_err(), "{text}");
        }
    }
}
