//! The nodes that `mainstay config init` has been given, as `admin/deployment.toml` records them.

use std::{net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{exit::UsageError, flags::node_hosts::NodeHosts};

/// The administrator's folder, beside those of the nodes.
pub(super) const ADMIN: &str = "admin";

const CLIENT_PORT_DEFAULT: u16 = 2379;

/// Up to three clusters around one archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Deployment {
    pub(super) archive: String,
    /// Where the files of a node's folder are installed on its machine.
    pub(super) install_dir: String,
    /// The directory that holds a node's data directory.
    pub(super) data_root: String,
    #[serde(default)]
    pub(super) nodes: Vec<Node>,
}

/// One of the clusters of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "lowercase")]
pub(super) enum Cluster {
    /// The first site.
    #[display("a")]
    A,
    /// The site that begins as the standby.
    #[display("b")]
    B,
    #[display("witness")]
    Witness,
}

impl Cluster {
    /// What stands before its nodes on the command line.
    const fn flag(self) -> &'static str {
        match self {
            Self::A => "",
            Self::B => "--standby ",
            Self::Witness => "--witness ",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Node {
    pub(super) cluster: Cluster,
    /// Where its machine is: `a`, `b`, or `c` for a third place.
    pub(super) site: String,
    pub(super) address: NodeAddress,
}

/// `NAME=HOST[:PORT],...`: a node's name, its client address, and further hosts for its certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct NodeAddress {
    text: String,
    pub(super) names: NodeHosts,
    /// The port for clients. Peers use the next one.
    pub(super) port: u16,
}

impl FromStr for NodeAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, hosts) =
            text.split_once('=').ok_or("a node is written NAME=HOST or NAME=HOST:PORT")?;
        let (first, further) = hosts.split_once(',').unwrap_or((hosts, ""));
        let (host, port) = match first.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                let port = port.parse().ok().filter(|port| (1..u16::MAX).contains(port));
                (
                    host,
                    port.ok_or(format!("{first:?} is not HOST:PORT with a port from 1 to 65534"))?,
                )
            }
            _ => (first, CLIENT_PORT_DEFAULT),
        };
        let host = host.strip_circumfix('[', ']').unwrap_or(host);
        if host.is_empty()
            || host.contains('*')
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
        {
            return Err(format!(
                "write {name}=HOST with the address at which others reach the node"
            ));
        }
        let names: NodeHosts = format!("{name}={host},{further}").parse()?;
        if [ADMIN, "ca"].contains(&name) || name.starts_with("peers-") || name.ends_with("-peer") {
            return Err(format!("the name {name} is needed for other files; choose another one"));
        }
        Ok(Self { text: text.to_owned(), names, port })
    }
}

impl TryFrom<String> for NodeAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<NodeAddress> for String {
    fn from(address: NodeAddress) -> Self {
        address.text
    }
}

impl Node {
    pub(super) fn name(&self) -> &str {
        &self.address.names.name
    }

    /// The host at which it is dialled.
    pub(super) fn host(&self) -> &str {
        &self.address.names.hosts[0]
    }

    pub(super) fn client_address(&self) -> String {
        self.socket(self.address.port)
    }

    pub(super) fn peer_address(&self) -> String {
        self.socket(self.address.port + 1)
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", self.client_address())
    }

    fn socket(&self, port: u16) -> String {
        let host = self.host();
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl Deployment {
    pub(super) fn nodes_of(&self, cluster: Cluster) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.cluster == cluster)
    }

    pub(super) fn has(&self, cluster: Cluster) -> bool {
        self.nodes_of(cluster).next().is_some()
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    /// Adds nodes to `cluster`. One that it has already gets the new address.
    pub(super) fn add(
        &mut self,
        cluster: Cluster,
        addresses: &[NodeAddress],
    ) -> Result<(), UsageError> {
        let new = addresses.iter().filter(|address| self.node(&address.names.name).is_none());
        let size = self.nodes_of(cluster).count() + new.count();
        for (at, address) in addresses.iter().enumerate() {
            let name = &address.names.name;
            if addresses[..at].iter().any(|earlier| earlier.names.name == *name) {
                return Err(UsageError(format!("the node {name} is given twice")));
            }
            match self.nodes.iter_mut().find(|node| node.name() == name) {
                Some(node) if node.cluster == cluster => node.address = address.clone(),
                Some(node) => {
                    let (other, flag) = (node.cluster, node.cluster.flag());
                    return Err(UsageError(format!(
                        "{name} is a node of the cluster {other} already; choose another name, or write \
                         {flag}{name}=HOST to give it another address"
                    )));
                }
                None => {
                    let site = self.next_site(cluster, size);
                    self.nodes.push(Node { cluster, site, address: address.clone() });
                }
            }
        }
        Ok(())
    }

    /// The site of the next node of a `cluster` that will have `size` nodes. A witness of three or more has
    /// one node in each data centre, and all others in a third place.
    fn next_site(&self, cluster: Cluster, size: usize) -> String {
        if cluster != Cluster::Witness {
            return cluster.to_string();
        }
        let is_free =
            |site: &&str| size >= 3 && !self.nodes_of(cluster).any(|node| node.site == *site);
        ["a", "b"].into_iter().find(is_free).unwrap_or("c").to_owned()
    }

    /// Refuses a deployment in which two nodes would listen on one port.
    pub(super) fn check(&self) -> Result<(), UsageError> {
        if !self.has(Cluster::A) {
            return Err(UsageError("name the nodes of the cluster, as in n1=10.0.0.1".to_owned()));
        }
        for (at, node) in self.nodes.iter().enumerate() {
            let collides = |other: &&Node| {
                other.host() == node.host() && other.address.port.abs_diff(node.address.port) < 2
            };
            if let Some(other) = self.nodes[..at].iter().find(collides) {
                let (one, other, host) = (other.name(), node.name(), node.host());
                return Err(UsageError(format!(
                    "{one} and {other} would use the same port at {host}; a node needs its port and the \
                     next one, so write another, as in {other}={host}:2389"
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    fn node(text: &str) -> Result<Node, String> {
        Ok(Node { cluster: Cluster::A, site: String::new(), address: text.parse()? })
    }

    #[test]
    fn a_node_has_a_host_and_may_have_a_port_and_further_hosts() {
        for (text, client, peer) in [
            ("n1=10.0.0.1", "10.0.0.1:2379", "10.0.0.1:2380"),
            ("n1=n1.example:7000,10.0.0.1", "n1.example:7000", "n1.example:7001"),
            ("n1=fd00::1", "[fd00::1]:2379", "[fd00::1]:2380"),
            ("n1=[fd00::1]:7000", "[fd00::1]:7000", "[fd00::1]:7001"),
        ] {
            let node = node(text).expect(text);
            assert_eq!((&*node.client_address(), &*node.peer_address()), (client, peer));
        }
        for text in [
            "n1",
            "n1=",
            "n1=:2379",
            "n1=a:",
            "n1=a:65535",
            "n1=0.0.0.0",
            "n1=https://a:1",
            "admin=a",
            "root=a",
        ] {
            assert!(node(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_witness_has_fewer_than_half_of_its_nodes_in_each_data_centre() {
        for (size, sites) in [(1, "c"), (2, "cc"), (3, "abc"), (5, "abccc")] {
            let address = |at| format!("w{at}=10.0.3.{at}").parse().expect("a node");
            let mut deployment = Deployment::default();
            deployment
                .add(Cluster::Witness, &(0..size).map(address).collect::<Vec<_>>())
                .expect("adds");
            assert_eq!(deployment.nodes.iter().map(|node| &*node.site).collect::<String>(), sites);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn an_accepted_node_is_read_back_from_the_record(text in r"[a-c./ ]{0,3}=[a-c0-9:,.\[\] ]{0,9}") {
            if let Ok(node) = node(&text) {
                prop_assert!(!node.name().contains('/') && !node.peer_address().starts_with(':'));
                let deployment = Deployment { nodes: vec![node], ..Deployment::default() };
                let record = toml::to_string(&deployment).expect("is written");
                prop_assert_eq!(toml::from_str(&record), Ok(deployment));
            }
        }
    }
}
