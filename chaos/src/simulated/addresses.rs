//! The names and addresses of simulated hosts, and the time at which their clocks start.

/// The wall clock at the start of every run: 2026-01-01, in milliseconds since 1970.
pub(crate) const EPOCH_MS: u64 = 1_767_225_600_000;

pub(crate) const CLIENT_PORT: u16 = 2379;

pub(crate) const PEER_PORT: u16 = 2380;

/// The client URL of the node.
#[must_use]
pub fn client_url(node: u32) -> String {
    format!("http://{}", client_address(node))
}

/// The client address of the node.
pub(crate) fn client_address(node: u32) -> String {
    format!("{}:{CLIENT_PORT}", host_name(node))
}

/// The peer address of the node.
pub(crate) fn peer_address(node: u32) -> String {
    format!("{}:{PEER_PORT}", host_name(node))
}

/// The name of the node, which counts from 1 as in files and in `mainstay dev`.
pub(crate) fn host_name(node: u32) -> String {
    format!("n{}", node + 1)
}

/// The names of several nodes, separated by commas.
pub(crate) fn host_names(nodes: &[u32]) -> String {
    nodes.iter().map(|node| host_name(*node)).collect::<Vec<_>>().join(", ")
}

/// The node with this name; `None` for any other host.
pub(crate) fn node_named(name: &str) -> Option<u32> {
    name.strip_prefix('n')?.parse::<u32>().ok()?.checked_sub(1)
}
