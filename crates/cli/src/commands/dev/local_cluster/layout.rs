//! The directory of a development cluster: the names and addresses of its nodes, and `dev.json`.
//!
//! Names and ports are written to `layout.json` before the first start and never change, because
//! the members know each other by their addresses. `dev.json` is for scripts and tests: it
//! describes the running nodes, and is replaced as a whole when all nodes have started.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write as _},
    net::{Ipv4Addr, TcpListener},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use mainstay_client::diagnosis::text::count;
use mainstay_tls::authority::IssuedCertificate;
use mainstay_tools::scenario::NodeOptions;
use serde::{Deserialize, Serialize};
use tokio::net::TcpSocket;

use crate::exit::UsageError;

/// The default port for clients of the first node.
const BASE_PORT: u16 = 2379;
/// The distance between the ports of successive nodes.
const PORT_STEP: u16 = 10;
const NODES: u16 = 3;
/// The file with the names and addresses of the nodes.
const LAYOUT_JSON: &str = "layout.json";
/// The file that describes the running nodes.
pub(super) const DEV_JSON: &str = "dev.json";
/// The directory for certificates, within that of the cluster.
pub(super) const TLS_DIRECTORY: &str = "tls";
/// The directory without `--data-dir`.
pub(super) const DIRECTORY: &str = "./mainstay-dev";
/// The locations: the site of the initial primary, that of the standby, and a third one for the
/// witness.
pub(super) const PLACES: [&str; 3] = ["a", "b", "c"];

/// The nodes of a cluster and the directory with their data.
#[derive(Debug, Default)]
pub(super) struct DevClusterLayout {
    pub(super) directory: PathBuf,
    pub(super) nodes: Vec<NodeConfig>,
    /// The names of those that their cluster has removed.
    pub(super) removed: BTreeSet<String>,
    /// The names of the nodes that found their clusters, and so lead first. By default these are the
    /// first nodes.
    pub(super) first_leaders: Vec<String>,
    /// Where the nodes archive, if they do.
    pub(super) archive: Option<String>,
    /// The options of the nodes, if a scenario gives them.
    pub(super) options: Option<NodeOptions>,
    /// What the nodes need for TLS; `None` if they speak plain text.
    pub(super) certificates: Option<Certificates>,
    /// By the client address of a node, where it really listens while `dev` counts a command's calls.
    pub(super) hidden_addresses: BTreeMap<String, String>,
    /// Whether the directory contained no cluster.
    pub(super) is_new: bool,
}

/// The certificates of a cluster with TLS.
#[derive(Debug)]
pub(super) struct Certificates {
    /// The file that clients need to trust the nodes.
    pub(super) authority: PathBuf,
    /// The certificate that all nodes present.
    pub(super) node: IssuedCertificate,
}

/// One node: its name and addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeConfig {
    pub(super) name: String,
    /// `host:port` for clients.
    pub(super) client_addr: String,
    /// `host:port` for peers.
    pub(super) peer_addr: String,
    /// The node's site; empty if there is only one site.
    #[serde(default)]
    pub(super) site: String,
    #[serde(default)]
    pub(super) is_witness: bool,
    /// The node's zone in a scenario; may be empty.
    #[serde(default)]
    pub(super) zone: String,
}

impl NodeConfig {
    /// Whether both nodes belong to one cluster.
    pub(super) fn is_peer_of(&self, other: &Self) -> bool {
        self.cluster_prefix() == other.cluster_prefix()
    }

    /// The prefix of output lines about this node's cluster.
    pub(super) fn cluster_prefix(&self) -> String {
        match self.site.as_str() {
            "" => String::new(),
            _ if self.is_witness => "witness: ".to_owned(),
            site => format!("site {site}: "),
        }
    }
}

/// Distributes the plans: `nodes` to each site, then one node of the witness to each location.
fn distribute(plans: &mut [NodeConfig], nodes: usize) {
    let (of_sites, of_witness) = plans.split_at_mut(2 * nodes);
    for (index, plan) in of_sites.iter_mut().enumerate() {
        plan.site = PLACES[index / nodes].to_owned();
        plan.name = format!("{}{}", plan.site, index % nodes + 1);
    }
    for (plan, place) in of_witness.iter_mut().zip(PLACES) {
        (plan.name, plan.site, plan.is_witness) = (format!("w{place}"), place.to_owned(), true);
    }
}

/// A running node.
#[derive(Debug)]
pub(super) struct StartedNode {
    pub(super) id: u64,
    pub(super) pid: u32,
    pub(super) plan: NodeConfig,
}

#[derive(Serialize, Deserialize)]
struct DevLayoutJson {
    nodes: Vec<NodeConfig>,
}

impl DevClusterLayout {
    /// Reads the layout of `directory`. If there is none, plans a new one without writing it.
    pub(super) fn open(
        directory: &Path,
        nodes: Option<u16>,
        base_port: Option<u16>,
        sites: Option<u16>,
    ) -> anyhow::Result<Self> {
        if fs::metadata(directory).is_ok_and(|found| !found.is_dir()) {
            bail!(UsageError(format!(
                "{} is not a directory; name another one with --data-dir",
                directory.display()
            )));
        }
        let file = directory.join(LAYOUT_JSON);
        let (nodes, is_new) = match fs::read(&file) {
            Ok(text) => {
                let json: DevLayoutJson = serde_json::from_slice(&text)
                    .with_context(|| format!("read {}", file.display()))?;
                let clusters: Vec<_> = json.nodes.chunk_by(NodeConfig::is_peer_of).collect();
                if sites.is_some_and(|sites| (sites > 1) != (clusters.len() > 1)) {
                    bail!(UsageError(format!(
                        "{} has another number of sites; leave --sites out to continue, or choose \
                         another --data-dir",
                        directory.display()
                    )));
                }
                let first = clusters.first().copied().unwrap_or_default();
                check_unchanged(directory, first, nodes, base_port)?;
                (json.nodes, false)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let (nodes, has_standby) = (nodes.unwrap_or(NODES), sites == Some(2));
                let all = if has_standby { 2 * nodes + NODES } else { nodes };
                let mut plans = plan(all, base_port.unwrap_or(BASE_PORT))?;
                if has_standby {
                    distribute(&mut plans, nodes.into());
                }
                (plans, true)
            }
            Err(error) => {
                return Err(error).with_context(|| format!("read {}", file.display()));
            }
        };
        Ok(Self { directory: directory.to_owned(), nodes, is_new, ..Self::default() })
    }

    /// Writes a new layout to the directory, which binds the directory to these ports. Called only
    /// after all checks have passed, so that the user can still choose other ports after an error.
    pub(super) fn keep(&self) -> anyhow::Result<()> {
        if !self.is_new {
            return Ok(());
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)
            .with_context(|| format!("create the directory {}", self.directory.display()))?;
        write_whole(&self.directory.join(LAYOUT_JSON), &DevLayoutJson { nodes: self.nodes.clone() })
    }

    /// Returns an error if another process uses one of the ports.
    pub(super) fn check_ports(&self) -> anyhow::Result<()> {
        for plan in self.remaining_nodes() {
            for (address, whose) in [(&plan.client_addr, "clients"), (&plan.peer_addr, "peers")] {
                match TcpListener::bind(address) {
                    Ok(_free) => {}
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => bail!(
                        "port {} is in use, and {} needs it for {whose}; stop what uses it (another \
                         `mainstay dev`?), or start a cluster elsewhere with --base-port and \
                         --data-dir",
                        port(address),
                        plan.name
                    ),
                    Err(error) => {
                        return Err(error).with_context(|| format!("listen on {address}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Moves the nodes that serve clients to free ports, so that this process can listen at theirs.
    pub(super) fn hide_nodes(&mut self) -> anyhow::Result<()> {
        let free = free_ports(u16::try_from(2 * self.nodes.len())?)?
            .into_iter()
            .flat_map(<[u16; 2]>::from);
        let is_planned = |address: &String| {
            self.nodes.iter().any(|it| [&it.client_addr, &it.peer_addr].contains(&address))
        };
        let free = free.map(|port| format!("127.0.0.1:{port}")).filter(|it| !is_planned(it));
        let public =
            self.nodes.iter().filter(|node| !node.is_witness).map(|node| node.client_addr.clone());
        self.hidden_addresses = public.zip(free).collect();
        Ok(())
    }

    /// The nodes that their cluster has not removed.
    pub(super) fn remaining_nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.nodes.iter().filter(|plan| !self.removed.contains(&plan.name))
    }

    pub(super) fn data_dir(&self, plan: &NodeConfig) -> PathBuf {
        self.directory.join(&plan.name)
    }

    /// The log file is next to the data directory, not in it, so that it survives if a user deletes
    /// the directory.
    pub(super) fn log(&self, plan: &NodeConfig) -> PathBuf {
        self.directory.join(format!("{}.log", plan.name))
    }

    /// `NAME=PEER,...`, the same list for every node of a cluster.
    pub(super) fn bootstrap(&self, own: &NodeConfig) -> String {
        let peers = self.nodes.iter().filter(|plan| plan.is_peer_of(own));
        let entries = peers.map(|plan| format!("{}={}", plan.name, plan.peer_addr));
        entries.collect::<Vec<_>>().join(",")
    }

    /// Replaces `dev.json`.
    pub(super) fn write_dev_json(&self, started: &[StartedNode]) -> anyhow::Result<()> {
        let node = |node: &StartedNode| {
            let data_dir = self.data_dir(&node.plan);
            let mut json = serde_json::json!({
                "id": node.id.to_string(),
                "name": node.plan.name,
                "pid": node.pid,
                "client_url": self.url(&node.plan),
                "peer_address": node.plan.peer_addr,
                "data_dir": fs::canonicalize(&data_dir).unwrap_or(data_dir),
            });
            if !node.plan.site.is_empty() {
                json["site"] = node.plan.site.clone().into();
                json["role"] = if node.plan.is_witness { "witness" } else { "node" }.into();
            }
            json
        };
        let nodes: Vec<_> = started.iter().map(node).collect();
        let json = serde_json::json!({ "pid": std::process::id(), "nodes": nodes });
        write_whole(&self.directory.join(DEV_JSON), &json)
    }

    /// Removes the `dev.json` of an earlier run, whose process ids are outdated.
    pub(super) fn remove_dev_json(&self) -> anyhow::Result<()> {
        let file = self.directory.join(DEV_JSON);
        match fs::remove_file(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("remove {}", file.display())),
        }
    }

    /// The command line of `dev` with `words` for this cluster.
    pub(super) fn command(&self, words: &str) -> String {
        let mut text = format!("{} dev {words}", program());
        if self.directory != Path::new(DIRECTORY) {
            text.push_str(&format!(" --data-dir {}", self.directory.display()));
        }
        text
    }

    /// The URL at which clients reach a node.
    pub(super) fn url(&self, plan: &NodeConfig) -> String {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", plan.client_addr)
    }

    /// The URLs of those `nodes` that serve clients, separated by commas.
    pub(super) fn endpoints<'a>(&self, nodes: impl Iterator<Item = &'a NodeConfig>) -> String {
        let urls = nodes.filter(|plan| !plan.is_witness).map(|plan| self.url(plan));
        urls.collect::<Vec<_>>().join(",")
    }

    /// The addresses and logs of `nodes`, which must not be empty, and the first commands to try.
    pub(super) fn welcome(&self, nodes: &[&NodeConfig]) -> String {
        let mut text = String::new();
        for plan in nodes {
            let log = self.log(plan);
            text.push_str(&format!("  {}  {}  log {}\n", plan.name, self.url(plan), log.display()));
        }
        let (urls, program) = (self.endpoints(nodes.iter().copied()), program());
        let curl_at = nodes.iter().rfind(|plan| plan.is_peer_of(nodes[0]));
        let curl_at = curl_at.map(|plan| self.url(plan)).unwrap_or_default();
        let (mut trust, mut curl) = (String::new(), "curl".to_owned());
        if let Some(certificates) = &self.certificates {
            let authority = certificates.authority.display();
            trust = format!("export MAINSTAY_CACERT={authority}\n  ");
            curl = format!("curl --cacert {authority}");
        }
        text.push_str(&format!(
            "\nIn a browser: {curl_at}/\nIn another terminal:\n  \
             export MAINSTAY_ENDPOINTS={urls}\n  {trust}\
             {program} put greeting hello\n  \
             {program} get greeting\n  \
             {curl} {curl_at}/v1/kv/greeting\n  \
             {}\n\n\
             Ctrl-C ends the cluster; the same command continues it.",
            self.command(&format!("kill {}", nodes[0].name)),
        ));
        text
    }
}

/// Plans the nodes of a new cluster.
fn plan(nodes: u16, base_port: u16) -> anyhow::Result<Vec<NodeConfig>> {
    let ports = if base_port == 0 { free_ports(nodes)? } else { stepped_ports(nodes, base_port)? };
    let node = |(index, (client, peer))| NodeConfig {
        name: format!("n{}", index + 1),
        client_addr: format!("127.0.0.1:{client}"),
        peer_addr: format!("127.0.0.1:{peer}"),
        ..NodeConfig::default()
    };
    Ok(ports.into_iter().enumerate().map(node).collect())
}

fn stepped_ports(nodes: u16, base_port: u16) -> anyhow::Result<Vec<(u16, u16)>> {
    let port = |index: u16| base_port.checked_add(index * PORT_STEP);
    let pair = |index| port(index).and_then(|client| Some((client, client.checked_add(1)?)));
    match (0..nodes).map(pair).collect() {
        Some(ports) => Ok(ports),
        None => bail!(UsageError(format!(
            "{nodes} nodes from --base-port {base_port} on need ports above 65535"
        ))),
    }
}

/// Finds two free ports for each node.
///
/// On Linux, they stay reserved until this process ends. Otherwise the system could give one to
/// another program before its node has started, or while the node is down. A socket that is bound
/// with `SO_REUSEADDR` and does not listen reserves a port, but does not keep the node from it.
fn free_ports(nodes: u16) -> anyhow::Result<Vec<(u16, u16)>> {
    let (mut sockets, mut ports) = (Vec::new(), Vec::new());
    let mut reserve = || {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let port = socket.local_addr()?.port();
        sockets.push(socket);
        io::Result::Ok(port)
    };
    for _node in 0..nodes {
        let client_port = reserve().context("find a free port")?;
        ports.push((client_port, reserve().context("find a free port")?));
    }
    if cfg!(target_os = "linux") {
        sockets.leak();
    }
    Ok(ports)
}

/// Returns an error if the command line asks for another size or other ports than the existing
/// cluster has.
fn check_unchanged(
    directory: &Path,
    plans: &[NodeConfig],
    nodes: Option<u16>,
    base_port: Option<u16>,
) -> anyhow::Result<()> {
    let directory = directory.display();
    if let Some(nodes) = nodes.filter(|nodes| usize::from(*nodes) != plans.len()) {
        bail!(UsageError(format!(
            "{directory} has a cluster of {}, not {nodes}; leave --nodes out to continue it, or \
             choose another --data-dir",
            count(plans.len(), "node")
        )));
    }
    let first = plans.first().map_or("", |plan| port(&plan.client_addr));
    let wanted = base_port.filter(|port| *port != 0).map(|port| port.to_string());
    if let Some(wanted) = wanted.filter(|wanted| wanted != first) {
        bail!(UsageError(format!(
            "{directory} has a cluster from port {first} on, not {wanted}; leave --base-port out to \
             continue it, or choose another --data-dir"
        )));
    }
    Ok(())
}

fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(_host, port)| port)
}

/// Replaces a file so that readers see the old content or the new, never a part.
pub(super) fn write_whole(file: &Path, content: &impl Serialize) -> anyhow::Result<()> {
    let beside = file.with_extension("json.new");
    let mut text = serde_json::to_string_pretty(content).context("write JSON")?;
    text.push('\n');
    fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&beside)
        .and_then(|mut new| new.write_all(text.as_bytes()))
        .and_then(|()| fs::rename(&beside, file))
        .with_context(|| format!("write {}", file.display()))
}

/// How to call this program in a shell: by its name if `PATH` contains its directory, otherwise by
/// its path.
pub(super) fn program() -> String {
    let Ok(program) = mainstay_tools::process::program_path() else { return "mainstay".to_owned() };
    let name = program.file_name().unwrap_or_default().to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|directory| directory.join(&name) == program) {
        return name.to_string_lossy().into_owned();
    }
    let here = std::env::current_dir().unwrap_or_default();
    match program.strip_prefix(&here) {
        Ok(below) => Path::new(".").join(below).display().to_string(),
        Err(_elsewhere) => program.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> tempfile::TempDir {
        tempfile::tempdir().expect("a temporary directory")
    }

    fn error_of(result: anyhow::Result<DevClusterLayout>) -> String {
        result.expect_err("an error").to_string()
    }

    #[test]
    fn the_documented_ports_are_ten_apart_with_peers_one_above() {
        let directory = directory();
        let layout = DevClusterLayout::open(directory.path(), None, None, None).expect("a layout");
        let ports: Vec<_> = layout
            .nodes
            .iter()
            .map(|plan| (plan.name.as_str(), port(&plan.client_addr), port(&plan.peer_addr)))
            .collect();
        assert_eq!(ports, [("n1", "2379", "2380"), ("n2", "2389", "2390"), ("n3", "2399", "2400")]);
        assert_eq!(
            layout.bootstrap(&layout.nodes[0]),
            "n1=127.0.0.1:2380,n2=127.0.0.1:2390,n3=127.0.0.1:2400"
        );
    }

    #[test]
    fn a_directory_keeps_its_nodes_and_ports() {
        let directory = directory();
        let first =
            DevClusterLayout::open(directory.path(), Some(2), Some(0), None).expect("a layout");
        first.keep().expect("written");
        let first = first.nodes;
        for (nodes, base_port) in [(None, None), (Some(2), Some(0))] {
            let again = DevClusterLayout::open(directory.path(), nodes, base_port, None)
                .expect("the same")
                .nodes;
            assert_eq!(again, first);
        }
        let error = error_of(DevClusterLayout::open(directory.path(), Some(3), None, None));
        assert!(error.contains("cluster of 2 nodes, not 3"), "{error}");
        let error = error_of(DevClusterLayout::open(directory.path(), None, Some(1), None));
        assert!(error.contains("leave --base-port out"), "{error}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_free_port_stays_reserved_for_its_node() {
        let address = (Ipv4Addr::LOCALHOST, free_ports(1).expect("free ports")[0].0);
        let other_program = TcpSocket::new_v4().expect("a socket");
        other_program.bind(address.into()).expect_err("the port is reserved");
        TcpListener::bind(address).expect("a node can listen");
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = taken.local_addr().expect("an address").to_string();
        let plan = NodeConfig {
            site: String::new(),
            is_witness: false,
            zone: String::new(),
            name: "n1".to_owned(),
            client_addr: "127.0.0.1:0".to_owned(),
            peer_addr: address.clone(),
        };
        let layout = DevClusterLayout {
            directory: PathBuf::new(),
            nodes: vec![plan],
            removed: BTreeSet::new(),
            first_leaders: Vec::new(),
            archive: None,
            options: None,
            certificates: None,
            hidden_addresses: BTreeMap::new(),
            is_new: true,
        };
        let error = layout.check_ports().expect_err("the port is in use").to_string();
        assert!(error.contains(port(&address)) && error.contains("--base-port"), "{error}");
    }

    #[test]
    fn a_cluster_that_did_not_start_leaves_the_directory_free_for_other_ports() {
        let outer = directory();
        let directory = outer.path().join("dev");
        DevClusterLayout::open(&directory, None, Some(4_000), None).expect("a layout");
        assert!(!directory.exists(), "nothing is written before the ports are known to be free");
        let other =
            DevClusterLayout::open(&directory, None, Some(5_000), None).expect("other ports");
        other.keep().expect("written");
        assert!(
            error_of(DevClusterLayout::open(&directory, None, Some(4_000), None))
                .contains("from port 5000")
        );
    }

    #[test]
    fn a_file_at_the_path_of_the_directory_is_reported() {
        let outer = directory();
        let file = outer.path().join("file");
        fs::write(&file, "").expect("written");
        assert!(
            error_of(DevClusterLayout::open(&file, None, None, None))
                .contains("is not a directory")
        );
    }

    #[test]
    fn ports_above_65535_are_a_usage_error() {
        let directory = directory();
        let error = DevClusterLayout::open(directory.path(), Some(3), Some(65_530), None)
            .expect_err("too high");
        assert!(error.is::<UsageError>());
        assert!(!directory.path().join("layout.json").exists());
    }

    #[test]
    fn dev_json_holds_what_scripts_need() {
        let directory = directory();
        let layout =
            DevClusterLayout::open(directory.path(), Some(1), Some(0), None).expect("a layout");
        let plan = layout.nodes[0].clone();
        let started = StartedNode { id: u64::MAX, pid: 7, plan: plan.clone() };
        layout.write_dev_json(&[started]).expect("written");
        let text = fs::read(directory.path().join("dev.json")).expect("a file");
        let json: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
        let node = &json["nodes"][0];
        assert_eq!(node["id"], "18446744073709551615");
        assert_eq!((&node["name"], &node["pid"]), (&"n1".into(), &7.into()));
        assert_eq!(node["client_url"], format!("http://{}", plan.client_addr));
        assert_eq!(node["peer_address"], plan.peer_addr);
        assert!(node["data_dir"].as_str().expect("text").ends_with("n1"));
    }
}
