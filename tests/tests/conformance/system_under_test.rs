//! The two systems under comparison: real processes of etcd and of Mainstay.

use std::{
    fmt,
    path::{Path, PathBuf},
    process::Command,
};

use mainstay_tests::{
    Cluster, Process, find_program, free_port, http_client, temporary_directory, until,
};
use tempfile::TempDir;

use crate::{
    PROGRAM,
    conformance::grpc_client::{CallEvent, GrpcClient},
};

/// The interval of automatic progress notifications in milliseconds: the minimum that both systems
/// support.
const PROGRESS_INTERVAL_MS: u64 = 100;

/// A running system.
pub(crate) struct SystemUnderTest {
    /// Its name.
    pub(crate) name: &'static str,
    /// The client addresses of its nodes.
    pub(crate) addresses: Vec<String>,
    /// The gRPC clients for its nodes.
    pub(crate) nodes: Vec<GrpcClient>,
    _processes: Processes,
}

/// Ends the processes when it is dropped.
#[expect(dead_code, reason = "they are kept for what their end does")]
enum Processes {
    Cluster(Cluster),
    Etcd(Process, TempDir),
}

/// An installed etcd.
#[derive(Debug, Clone)]
pub(crate) struct Etcd {
    /// The path of the server.
    pub(crate) program: PathBuf,
    /// Its version.
    pub(crate) version: Version,
}

/// A version of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(pub(crate) u32, pub(crate) u32, pub(crate) u32);

impl SystemUnderTest {
    /// Waits until the Auth service accepts changes: a new cluster starts in a format without
    /// users.
    pub(crate) async fn wait_for_auth_format(&self) {
        until("the format with users", async || {
            match self.nodes[0].call("Auth/RoleDelete", r#"role: "none""#, 0).await.pop() {
                Some(CallEvent::Refusal(status)) if status.message().contains("not found") => {
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// Starts three nodes of Mainstay.
    pub(crate) async fn mainstay() -> Self {
        let mut cluster = Cluster::planned(PROGRAM, 3).await;
        for at in 0..cluster.len() {
            let interval = PROGRESS_INTERVAL_MS.to_string();
            let args = ["--watch-progress-interval-ms".to_owned(), interval];
            cluster[at].plan.extra.extend(args);
        }
        cluster.start_all();
        cluster.serves().await;
        let address = |at: usize| format!("127.0.0.1:{}", cluster[at].plan.client_port);
        let addresses = (0..cluster.len()).map(address).collect();
        Self::new("Mainstay", addresses, Processes::Cluster(cluster))
    }

    /// Starts one node of etcd.
    pub(crate) async fn etcd(etcd: &Etcd) -> Self {
        let directory = temporary_directory();
        Self::etcd_in(etcd, directory, free_port()).await
    }

    /// Starts one node of etcd with the data below `data` in the directory, if there is any.
    /// Restored data contains the peer port, so it must be given.
    pub(crate) async fn etcd_in(etcd: &Etcd, directory: TempDir, peer: u16) -> Self {
        let client = free_port();
        let client_url = format!("http://127.0.0.1:{client}");
        let peer_url = format!("http://127.0.0.1:{peer}");
        let args = [
            ("--name", "e1".to_owned()),
            ("--data-dir", directory.path().join("data").display().to_string()),
            ("--listen-client-urls", client_url.clone()),
            ("--advertise-client-urls", client_url.clone()),
            ("--listen-peer-urls", peer_url.clone()),
            ("--initial-advertise-peer-urls", peer_url.clone()),
            ("--initial-cluster", format!("e1={peer_url}")),
            (etcd.version.progress_flag(), format!("{PROGRESS_INTERVAL_MS}ms")),
        ];
        let args = args.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        let log = directory.path().join("log");
        let process = Process::start(&etcd.program, args, &log, &log);
        until("etcd to serve", async || {
            let response = http_client().get(format!("{client_url}/health")).send().await;
            let response = response.map_err(|error| error.to_string())?;
            let text = response.text().await.map_err(|error| error.to_string())?;
            if text.contains("\"true\"") { Ok(()) } else { Err(text) }
        })
        .await;
        Self::new("etcd", vec![format!("127.0.0.1:{client}")], Processes::Etcd(process, directory))
    }

    fn new(name: &'static str, addresses: Vec<String>, processes: Processes) -> Self {
        let nodes = addresses.iter().map(|address| GrpcClient::new(address)).collect();
        Self { name, addresses, nodes, _processes: processes }
    }
}

impl Etcd {
    /// Finds the etcd given by the variable `ETCD`, or else in the path.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn find() -> Result<Self, String> {
        let program = find_program("ETCD", "etcd")?;
        let version = Version::of(&program).expect("an installed etcd works");
        Ok(Self { program, version })
    }
}

impl Version {
    /// Reads the version of an installed program.
    fn of(program: &Path) -> Result<Self, String> {
        let output = Command::new(program)
            .arg("--version")
            .output()
            .map_err(|error| format!("{} does not start: {error}", program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let numbers = text.lines().next().and_then(|line| line.split(' ').next_back());
        numbers
            .and_then(Self::parse)
            .ok_or_else(|| format!("{} says no version: {text}", program.display()))
    }

    /// The option for the interval of progress notifications.
    fn progress_flag(self) -> &'static str {
        if self < Self(3, 6, 0) {
            "--experimental-watch-progress-notify-interval"
        } else {
            "--watch-progress-notify-interval"
        }
    }

    /// Parses three numbers separated by dots.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim().split('.').map(str::parse);
        match (numbers.next()?, numbers.next()?, numbers.next()?) {
            (Ok(major), Ok(minor), Ok(patch)) => Some(Self(major, minor, patch)),
            _ => None,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}.{}", self.0, self.1, self.2)
    }
}
