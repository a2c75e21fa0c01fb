//! One node of a development cluster: a child process with a log file.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom},
    os::unix::{fs::OpenOptionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use mainstay_client::{CallError, Client, ClientOptions, Credentials, Endpoint};
use mainstay_tls::Protocol;
use mainstay_tools::process::Signal;
use mainstay_world::{Listener, Net, NetFuture, Stream};
use tokio::process::{Child, Command};

use crate::{
    commands::dev::local_cluster::{
        faults,
        layout::{DevClusterLayout, NodeConfig, PLACES},
    },
    flags::tls::CertificateArguments,
};

/// If the log is longer than this when its node starts, it is renamed and a new one is started.
const LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The number of log lines that are shown when a node dies.
const LAST_LINES: usize = 8;
/// How many bytes at the end of the log are searched for those lines.
const LAST_BYTES: u64 = 16 * 1024;
/// The timeout for requests to a node.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Environment variables that are removed for the nodes: all nodes would inherit the same value,
/// which makes no sense for several nodes on one machine.
const NOT_FOR_ALL: [&str; 5] = [
    "MAINSTAY_JOIN",
    "MAINSTAY_CONFIG",
    "MAINSTAY_ADVERTISE_CLIENT_URLS",
    "MAINSTAY_ADVERTISE_PEER_ADDR",
    "MAINSTAY_ZONE",
];

/// Environment variables that are meant for the two sites.
const NOT_FOR_THE_WITNESS: [&str; 4] =
    ["MAINSTAY_ARCHIVE", "MAINSTAY_ARCHIVE_ACK", "MAINSTAY_FAILOVER", "MAINSTAY_SWITCHOVER_DRILLS"];

/// A node: its child process, which may have ended.
pub(super) struct NodeProcess {
    /// The member id, once the node has responded.
    pub(super) id: u64,
    /// The id of its last process.
    pub(super) pid: u32,
    /// Whether the cluster counted it as a member when `dev` started.
    pub(super) is_member: bool,
    pub(super) plan: NodeConfig,
    pub(super) log: PathBuf,
    /// A client for short requests to this node alone.
    pub(super) client: Client,
    child: Child,
    death_was_told: bool,
}

/// How a node ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeExit {
    /// What happened, as a clause after "it".
    pub(super) what: String,
    /// Whether a signal ended it. Its log does not explain that.
    pub(super) was_killed: bool,
    /// The last lines of its log.
    pub(super) last_lines: Vec<String>,
}

/// Whether a node refused a request because its credentials were missing or invalid.
pub(super) fn needs_user(error: &CallError) -> bool {
    error.problem().is_some_and(|problem| problem.status == 401)
}

/// A client for short requests to the node at `url`. It goes straight to the `hidden` addresses, so
/// its calls do not count as those of a command.
pub(super) fn client(
    url: &str,
    cacert: Option<PathBuf>,
    hidden: BTreeMap<String, String>,
) -> anyhow::Result<Client> {
    let endpoint: Endpoint = url.parse().context("read the address of a node")?;
    let certificates = CertificateArguments { cacert, ..CertificateArguments::default() };
    let net = certificates.net(std::slice::from_ref(&endpoint), Protocol::Http1)?;
    let options = ClientOptions {
        // With discovery, the client would soon send its requests to the leader instead.
        discover: false,
        timeout: RESPONSE_TIMEOUT,
        attempt_timeout: RESPONSE_TIMEOUT,
        unreachable_patience: Duration::ZERO,
        ..ClientOptions::new(vec![endpoint])
    };
    Ok(Client::new(Arc::new(DirectNet { net, hidden: Arc::new(hidden) }), options))
}

/// Connects to where a node really listens.
struct DirectNet {
    net: Arc<dyn Net>,
    hidden: Arc<BTreeMap<String, String>>,
}

impl Net for DirectNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        self.net.connect(self.hidden.get(address).map_or(address, String::as_str))
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        self.net.bind(address)
    }

    fn secured(&self) -> Option<Arc<dyn Net>> {
        Some(Arc::new(Self { net: self.net.secured()?, hidden: Arc::clone(&self.hidden) }))
    }
}

impl NodeProcess {
    pub(super) fn start(
        plan: &NodeConfig,
        layout: &DevClusterLayout,
        credentials: Option<Credentials>,
    ) -> anyhow::Result<Self> {
        let child = spawn(plan, layout)?;
        let cacert = layout.certificates.as_ref().map(|files| files.authority.clone());
        let client = client(&layout.url(plan), cacert, layout.hidden_addresses.clone())?;
        let client = client.with_credentials(credentials);
        let (pid, log) = (child.id().unwrap_or(0), layout.log(plan));
        Ok(Self {
            id: 0,
            pid,
            is_member: true,
            plan: plan.clone(),
            log,
            child,
            client,
            death_was_told: false,
        })
    }

    /// Starts a new process if the death of the last one was reported, and says whether it did.
    pub(super) fn restart_if_dead(&mut self, layout: &DevClusterLayout) -> anyhow::Result<bool> {
        if !self.death_was_told {
            return Ok(false);
        }
        self.child = spawn(&self.plan, layout)?;
        (self.pid, self.death_was_told) = (self.child.id().unwrap_or(0), false);
        Ok(true)
    }

    pub(super) fn name(&self) -> &str {
        &self.plan.name
    }

    /// A client for this node alone whose timeout is at least `patience`. On a busy machine or a slow
    /// link, a TLS handshake can take longer than the usual timeout, and every retry would begin it
    /// again.
    pub(super) fn patient_client(&self, patience: Duration) -> Client {
        let usual = self.client.options().clone();
        let timeout = usual.timeout.max(patience);
        self.client.with_options(ClientOptions { timeout, attempt_timeout: timeout, ..usual })
    }

    /// Whether the end of the process has not been noticed.
    pub(super) fn is_running(&self) -> bool {
        self.child.id().is_some()
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.child.id() {
            // If the process has ended in the meantime, there is nothing to signal.
            let _ended = mainstay_tools::process::send_signal(pid, signal);
        }
    }

    /// Waits until the process has ended.
    pub(super) async fn ended(&mut self) {
        // An error means that the exit status was already collected.
        let _status = self.child.wait().await;
    }

    /// How the node died; `None` if it is running.
    pub(super) fn death(&mut self) -> Option<NodeExit> {
        let status = self.child.try_wait().ok().flatten()?;
        let last_lines = last_lines(&self.log).unwrap_or_default();
        Some(NodeExit { what: describe(status), was_killed: status.signal().is_some(), last_lines })
    }

    /// The same, but only the first time that the death is noticed.
    pub(super) fn new_death(&mut self) -> Option<NodeExit> {
        if self.death_was_told {
            return None;
        }
        let death = self.death();
        self.death_was_told = death.is_some();
        death
    }
}

fn spawn(plan: &NodeConfig, layout: &DevClusterLayout) -> anyhow::Result<Child> {
    let log = layout.log(plan);
    let output = open_log(&log).with_context(|| format!("open {}", log.display()))?;
    let errors = output.try_clone().with_context(|| format!("open {}", log.display()))?;
    let program = mainstay_tools::process::program_path().context("find this program")?;
    let mut command = Command::new(program);
    command
        .args(arguments(plan, layout))
        .arg("--injected-faults")
        .arg(faults::file(&layout.directory));
    if let Some(options) = &layout.options {
        let file = layout.directory.join(format!("{}.toml", plan.name));
        let text = format!("zone = {:?}\n{}", plan.zone, options.file(plan.is_witness));
        fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
        command.arg("--config").arg(file);
        // Only the scenario counts, so that no variable leads to a real archive or webhook.
        for (name, _value) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"MAINSTAY_") {
                command.env_remove(name);
            }
        }
    }
    command
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        // Ctrl-C signals the whole process group of the terminal. The nodes are in groups of
        // their own, so that only this process decides when they stop.
        .process_group(0)
        .kill_on_drop(true);
    for name in NOT_FOR_ALL {
        command.env_remove(name);
    }
    if plan.is_witness {
        for name in NOT_FOR_THE_WITNESS {
            command.env_remove(name);
        }
    }
    mainstay_tools::process::die_with_parent(&mut command);
    command.spawn().with_context(|| format!("start {}", plan.name))
}

/// The command-line arguments of a node.
fn arguments(plan: &NodeConfig, layout: &DevClusterLayout) -> Vec<String> {
    let data_dir = layout.data_dir(plan).display().to_string();
    let hidden = layout.hidden_addresses.get(&plan.client_addr);
    let [name, client, peer] =
        [&plan.name, hidden.unwrap_or(&plan.client_addr), &plan.peer_addr].map(String::clone);
    let flags = ["--name", "--data-dir", "--client-addr", "--peer-addr", "--bootstrap"];
    let values = [name, data_dir, client, peer, layout.bootstrap(plan)];
    let mut words = vec!["serve".to_owned()];
    for (flag, value) in flags.into_iter().zip(values) {
        words.extend([flag.to_owned(), value]);
    }
    words.extend(hidden.map(|_address| format!("--advertise-client-urls={}", layout.url(plan))));
    if !plan.site.is_empty() {
        words.extend(site_arguments(plan, layout));
    } else if let Some(archive) = &layout.archive {
        words.extend(["--archive".to_owned(), archive.clone()]);
    }
    let Some(certificates) = &layout.certificates else { return words };
    let [authority, certificate, key] =
        [&certificates.authority, &certificates.node.certificate, &certificates.node.key]
            .map(|file| file.display().to_string());
    for (flag, file) in [
        ("--cert-file", &certificate),
        ("--key-file", &key),
        ("--trusted-ca-file", &authority),
        ("--peer-cert-file", &certificate),
        ("--peer-key-file", &key),
        ("--peer-trusted-ca-file", &authority),
    ] {
        words.extend([flag.to_owned(), file.clone()]);
    }
    // A client needs only the CA certificate. If it presents a certificate, that identifies its
    // user.
    words.push("--client-cert-auth=optional".to_owned());
    words
}

/// The arguments of `serve` that make a node a part of its site.
fn site_arguments(plan: &NodeConfig, layout: &DevClusterLayout) -> Vec<String> {
    let mut words = vec!["--site".to_owned(), plan.site.clone()];
    if !plan.is_witness {
        let directory = layout.directory.join("archive");
        let directory = std::path::absolute(&directory).unwrap_or(directory).display().to_string();
        let witness = layout.nodes.iter().filter(|plan| plan.is_witness);
        words.extend([
            if plan.site == PLACES[0] { "--archive" } else { "--standby-of" }.to_owned(),
            layout.archive.clone().unwrap_or(directory),
            "--witness".to_owned(),
            witness.map(|plan| layout.url(plan)).collect::<Vec<_>>().join(","),
        ]);
        let is_unset = std::env::var_os("MAINSTAY_FAILOVER").is_none_or(|mode| mode.is_empty());
        if is_unset && layout.options.is_none() {
            words.push("--failover=on".to_owned());
        }
    }
    words
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (_, Some(libc::SIGKILL)) => "was killed (SIGKILL)".to_owned(),
        (_, Some(libc::SIGTERM)) => "was ended (SIGTERM)".to_owned(),
        (_, Some(signal)) => format!("ended with signal {signal}"),
        (Some(74), None) => "ended because its storage failed (exit code 74)".to_owned(),
        (Some(code), None) => format!("ended with exit code {code}"),
        (None, None) => "ended".to_owned(),
    }
}

fn open_log(log: &Path) -> io::Result<File> {
    if fs::metadata(log).is_ok_and(|metadata| metadata.len() > LOG_BYTES_MAX) {
        fs::rename(log, log.with_extension("log.old"))?;
    }
    OpenOptions::new().create(true).append(true).mode(0o600).open(log)
}

fn last_lines(log: &Path) -> io::Result<Vec<String>> {
    let mut file = File::open(log)?;
    let len = file.metadata()?.len();
    file.seek(SeekFrom::Start(len.saturating_sub(LAST_BYTES)))?;
    let mut end = Vec::new();
    file.take(LAST_BYTES).read_to_end(&mut end)?;
    let end = String::from_utf8_lossy(&end);
    let lines: Vec<_> = end.lines().filter(|line| !line.trim().is_empty()).collect();
    let first = lines.len().saturating_sub(LAST_LINES);
    Ok(lines[first..].iter().map(|line| (*line).to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_of_a_node_does_not_follow_the_leader() {
        let client = client("http://127.0.0.1:2379", None, BTreeMap::new()).expect("a client");
        assert!(!client.options().discover);
    }

    #[test]
    fn only_the_last_lines_of_a_log_are_shown() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = directory.path().join("n1.log");
        let text: String = (0..10_000).map(|number| format!("line {number}\n\n")).collect();
        fs::write(&log, text).expect("written");
        let lines = last_lines(&log).expect("read");
        assert_eq!(lines.len(), LAST_LINES);
        assert_eq!(lines.last().map(String::as_str), Some("line 9999"));
    }

    #[test]
    fn a_log_that_grew_too_long_is_set_aside() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = directory.path().join("n1.log");
        fs::write(&log, "short").expect("written");
        open_log(&log).expect("opened");
        assert!(!directory.path().join("n1.log.old").exists());
        File::create(&log).and_then(|file| file.set_len(LOG_BYTES_MAX + 1)).expect("grown");
        open_log(&log).expect("opened");
        assert!(directory.path().join("n1.log.old").exists());
        assert_eq!(fs::metadata(&log).expect("a file").len(), 0);
    }

    #[test]
    fn the_exit_of_a_node_is_described_in_words() {
        for (raw, words) in [
            (libc::SIGKILL, "was killed (SIGKILL)"),
            (74 << 8, "ended because its storage failed (exit code 74)"),
            (2 << 8, "ended with exit code 2"),
            (libc::SIGABRT, "ended with signal 6"),
        ] {
            assert_eq!(describe(ExitStatus::from_raw(raw)), words);
        }
    }
}
