//! The configuration file of a node in a deployment, and the names of the files that it refers to.

use std::net::IpAddr;

use toml_edit::{Array, DocumentMut, Item, Value};

use super::deployment::{Cluster, Deployment, Node};

/// Files that have the same name in the administrator's folder and in those of nodes.
pub(super) const ARCHIVE_KEYS: &str = "archive.keys";
pub(super) const WITNESS_USER: &str = "witness.user";

const HEADING: &str = "\
# Written by `mainstay config init`, which keeps your changes when it runs again.
# Change this copy and install it again, so that it stays the same as the one on the machine.
";

/// The names of the files of one port in a node's folder. They differ between nodes and clusters, so that
/// several nodes can share a machine.
pub(super) struct TlsFiles {
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) authority: String,
    pub(super) revoked: String,
}

impl TlsFiles {
    pub(super) fn for_clients(node: &Node) -> Self {
        Self::of(node.name(), "ca.crt".to_owned(), "revoked.pem".to_owned())
    }

    pub(super) fn for_peers(node: &Node) -> Self {
        let cluster = node.cluster;
        let (authority, revoked) =
            (format!("peers-{cluster}.crt"), format!("peers-{cluster}-revoked.pem"));
        Self::of(&format!("{}-peer", node.name()), authority, revoked)
    }

    fn of(own: &str, authority: String, revoked: String) -> Self {
        Self { certificate: format!("{own}.crt"), key: format!("{own}.key"), authority, revoked }
    }
}

/// Options by name, in the order of the file.
pub(super) type NodeOptions = Vec<(&'static str, Value)>;

/// The options of `node`.
pub(super) fn of(deployment: &Deployment, node: &Node) -> NodeOptions {
    let file = |name: &str| Value::from(format!("{}/{name}", deployment.install_dir));
    let list = |cluster, item: fn(&Node) -> String| {
        Value::from(deployment.nodes_of(cluster).map(item).collect::<Array>())
    };
    let (client, peer) = (TlsFiles::for_clients(node), TlsFiles::for_peers(node));
    let mut options = vec![
        ("name", node.name().into()),
        ("site", node.site.as_str().into()),
        ("data_dir", format!("{}/{}", deployment.data_root, node.name()).into()),
    ];
    options.extend(addresses(node));
    options.extend([
        ("bootstrap", list(node.cluster, |one| format!("{}={}", one.name(), one.peer_address()))),
        ("join", list(node.cluster, Node::url)),
        ("require_users", true.into()),
        ("cert_file", file(&client.certificate)),
        ("key_file", file(&client.key)),
        ("trusted_ca_file", file(&client.authority)),
        ("client_crl_file", file(&client.revoked)),
        ("client_cert_auth", "optional".into()),
        ("join_by_peer_cert", true.into()),
        ("peer_cert_file", file(&peer.certificate)),
        ("peer_key_file", file(&peer.key)),
        ("peer_trusted_ca_file", file(&peer.authority)),
        ("peer_crl_file", file(&peer.revoked)),
        ("auto_compaction_retention", "1h".into()),
    ]);
    if node.cluster == Cluster::Witness {
        options.push(("sites_user_file", file(WITNESS_USER)));
        return options;
    }
    let archive = if node.cluster == Cluster::A { "archive" } else { "standby_of" };
    options.extend([
        (archive, deployment.archive.as_str().into()),
        ("archive_key_file", file(ARCHIVE_KEYS)),
    ]);
    if deployment.has(Cluster::Witness) {
        options.extend([
            ("witness", list(Cluster::Witness, Node::url)),
            ("witness_user_file", file(WITNESS_USER)),
        ]);
        options.extend(deployment.has(Cluster::B).then(|| ("failover", "on".into())));
    }
    options
}

/// A machine often resolves its own name to loopback, so a node with a host name listens everywhere.
fn addresses(node: &Node) -> NodeOptions {
    if node.host() == "localhost" || node.host().parse::<IpAddr>().is_ok() {
        return vec![
            ("client_addr", node.client_address().into()),
            ("peer_addr", node.peer_address().into()),
        ];
    }
    let port = node.address.port;
    vec![
        ("client_addr", format!("0.0.0.0:{port}").into()),
        ("peer_addr", format!("0.0.0.0:{}", port + 1).into()),
        ("advertise_client_urls", Array::from_iter([node.url()]).into()),
    ]
}

/// A new file with `options`.
pub(super) fn new_file(options: &NodeOptions) -> String {
    let lines = options.iter().map(|(name, value)| format!("{name} = {value}\n"));
    HEADING.to_owned() + &lines.collect::<String>()
}

/// Applies to `file` the difference between the options `before` and `after`. All else stays as the
/// operator has left it.
pub(super) fn update(file: &mut DocumentMut, before: &NodeOptions, after: &NodeOptions) {
    let text_in = |options: &NodeOptions, name: &str| {
        options
            .iter()
            .find(|(found, _value)| *found == name)
            .map(|(_name, value)| value.to_string())
    };
    for (name, _value) in before.iter().filter(|(name, _value)| text_in(after, name).is_none()) {
        file.remove(name);
    }
    for (name, value) in after {
        if text_in(before, name) != Some(value.to_string()) {
            file[name] = Item::Value(value.clone());
        }
    }
}
