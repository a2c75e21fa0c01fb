//! The subcommands of `mainstay dev`, which act on a running development cluster from another
//! terminal.
//!
//! The process ids come from `dev.json`. They are used only while the directory of that process is
//! locked, because the id of an ended process may belong to another one.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use mainstay_client::{CallError, Credentials};
use mainstay_tls::authority::Authority;
use mainstay_tools::{
    process::{Signal, send_signal},
    scenario::{Fault, STEP_WAIT_MS_MAX},
};
use mainstay_world::{DataDirError, DataDirLock, Instant, sleep};
use serde::Deserialize;

use super::{
    faults,
    layout::{DEV_JSON, TLS_DIRECTORY},
    node_process,
};
use crate::{
    exit::{CommandRefused, Exit, UsageError},
    output::stdio::line,
};

/// The signal at which `dev` starts its dead nodes again.
const RESTART: Signal = Signal::User1;

/// How long `dev` may take to notice a death, or to start its nodes.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// As long as a step of a scenario waits for a leader.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(STEP_WAIT_MS_MAX);
const POLL: Duration = Duration::from_millis(20);

/// The unit in which the log is written; the first sector of a segment is its header.
const SECTOR: usize = 512;

#[derive(Deserialize)]
pub(super) struct RunningCluster {
    #[serde(skip)]
    directory: PathBuf,
    #[serde(skip)]
    credentials: Option<Credentials>,
    /// That of `dev` itself.
    pid: u32,
    nodes: Vec<RunningNode>,
}

#[derive(Deserialize)]
struct RunningNode {
    name: String,
    pid: u32,
    id: String,
    client_url: String,
    #[serde(default)]
    site: String,
    #[serde(default)]
    role: String,
}

fn is_locked(directory: &Path) -> bool {
    matches!(DataDirLock::take_existing(directory), Err(DataDirError::InUse { .. }))
}

impl RunningCluster {
    /// The cluster in `directory`. One that is starting is waited for.
    pub(super) async fn open(
        directory: &Path,
        credentials: Option<Credentials>,
    ) -> anyhow::Result<Self> {
        wait_until("the development cluster is still starting; see the output of `dev`", || {
            Ok(directory.join(DEV_JSON).exists() || !is_locked(directory))
        })
        .await?;
        Ok(Self { credentials, ..Self::read(directory)? })
    }

    fn read(directory: &Path) -> anyhow::Result<Self> {
        let file = directory.join(DEV_JSON);
        if !is_locked(directory) || !file.exists() {
            bail!(CommandRefused(format!(
                "no development cluster has started in {}; run `mainstay dev`, or name its \
                 directory with --data-dir",
                directory.display()
            )));
        }
        let read = || format!("read {}", file.display());
        let cluster = serde_json::from_slice(&fs::read(&file).with_context(read)?);
        Ok(Self { directory: directory.to_owned(), ..cluster.with_context(read)? })
    }

    fn runs(&self, node: &RunningNode) -> bool {
        is_locked(&self.directory.join(&node.name))
    }

    fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// The name of the node that leads the site that takes writes. Waits until there is one.
    async fn leader(&self) -> anyhow::Result<String> {
        let mut clients = Vec::new();
        for node in self.nodes.iter().filter(|node| node.role != "witness") {
            let cacert = node
                .client_url
                .starts_with("https")
                .then(|| Authority::certificate_in(&self.directory.join(TLS_DIRECTORY)));
            let client = node_process::client(&node.client_url, cacert, BTreeMap::new())?;
            clients.push((node, client.with_credentials(self.credentials.clone())));
        }
        let started = Instant::now();
        loop {
            let mut named = Vec::new();
            for (node, client) in clients.iter().filter(|(node, _client)| self.runs(node)) {
                let ask = async {
                    let is_primary = node.site.is_empty() || client.site().await?.value.open;
                    let cluster = client.cluster().await?.value;
                    Ok::<_, CallError>(
                        cluster.leader.filter(|_id| is_primary).map(|id| (cluster.term, id)),
                    )
                };
                match ask.await {
                    Err(error) if node_process::needs_user(&error) => {
                        bail!(UsageError(
                            "the cluster has users; name one with --user to find its leader"
                                .to_owned()
                        ));
                    }
                    asked => named.extend(asked.ok().flatten()),
                }
            }
            let id = named.into_iter().max().map(|(_term, id)| id.to_string());
            if let Some(node) =
                self.nodes.iter().find(|it| Some(&it.id) == id.as_ref() && self.runs(it))
            {
                return Ok(node.name.clone());
            }
            if started.elapsed() > LEADER_WAIT_MAX {
                bail!(CommandRefused(
                    "there is no leader, so nothing was changed; name a node".to_owned()
                ));
            }
            sleep(POLL).await;
        }
    }

    /// The name of the node that `target` means.
    async fn resolve(&self, target: &str) -> anyhow::Result<String> {
        if target == "leader" { self.leader().await } else { Ok(target.to_owned()) }
    }

    /// The nodes that `words` name, alone or by their site. `verb` says what is not done otherwise.
    async fn select(&self, words: &[String], verb: &str) -> anyhow::Result<Vec<&RunningNode>> {
        let mut targets = Vec::new();
        for word in words {
            targets.push(self.resolve(word).await?);
        }
        let is_meant = |node: &RunningNode, target: &String| {
            node.name == *target || (node.site == *target && !target.is_empty())
        };
        let is_known = |target: &&String| self.nodes.iter().any(|node| is_meant(node, target));
        if let Some(unknown) = targets.iter().find(|target| !is_known(target)) {
            bail!(UsageError(format!(
                "there is no node or site {unknown:?}, so nothing was {verb}; the nodes are {}",
                self.names().join(", ")
            )));
        }
        Ok(self.nodes.iter().filter(|node| targets.iter().any(|it| is_meant(node, it))).collect())
    }

    /// Kills the nodes and the sites in `targets`, and waits until they have ended.
    pub(super) async fn kill(&self, targets: &[String]) -> anyhow::Result<Exit> {
        let mut nodes = self.select(targets, "killed").await?;
        nodes.retain(|node| self.runs(node));
        for node in &nodes {
            send_signal(node.pid, Signal::Kill).with_context(|| format!("kill {}", node.name))?;
            faults::forget_pause(&self.directory, &node.name)?;
        }
        wait_until("the nodes have not ended", || Ok(!nodes.iter().any(|node| self.runs(node))))
            .await?;
        report("killed", &nodes, "none of them was running")
    }

    /// Makes `dev` start all its dead nodes, and waits until it has.
    pub(super) async fn restart(&self) -> anyhow::Result<Exit> {
        let dead: Vec<_> = self.nodes.iter().filter(|node| !self.runs(node)).collect();
        wait_until("`dev` has not started the nodes; see its output", || {
            let now = Self::read(&self.directory)?;
            let is_restarted = |old: &&RunningNode| {
                // A node that the cluster has removed is not listed.
                now.nodes.iter().all(|node| node.name != old.name || node.pid != old.pid)
            };
            if dead.iter().all(is_restarted) {
                return Ok(true);
            }
            // Repeated, because a node releases its lock before `dev` can see its end.
            send_signal(now.pid, RESTART).context("signal `mainstay dev`")?;
            Ok(false)
        })
        .await?;
        report("started", &dead, "all nodes are running")
    }

    /// Begins a fault that lasts until [`Self::heal`]. `by_ms` is the time of a delay.
    pub(super) async fn inject(
        &self,
        fault: Fault,
        targets: &[String],
        by_ms: u64,
    ) -> anyhow::Result<Exit> {
        let mut nodes = self.select(targets, "changed").await?;
        nodes.retain(|node| fault != Fault::Pause || self.runs(node));
        let names: Vec<_> = nodes.iter().map(|node| node.name.clone()).collect();
        let injected = faults::injected(fault, &names, &self.names(), by_ms..=by_ms);
        let injected =
            injected.map_err(|why| CommandRefused(format!("nothing was changed: {why}")))?;
        let description = injected.description.clone();
        faults::change(&self.directory, |faults| faults.push(injected))?;
        for node in nodes.iter().filter(|_node| fault == Fault::Pause) {
            send_signal(node.pid, Signal::Stop).with_context(|| format!("pause {}", node.name))?;
        }
        sleep(faults::TAKES_EFFECT_WITHIN).await;
        line(&description)?;
        Ok(Exit::Done)
    }

    /// Ends all partitions, delays and pauses.
    pub(super) async fn heal(&self) -> anyhow::Result<Exit> {
        let ended = faults::change(&self.directory, std::mem::take)?;
        for node in self.nodes.iter().filter(|node| self.runs(node)) {
            send_signal(node.pid, Signal::Continue)
                .with_context(|| format!("resume {}", node.name))?;
        }
        sleep(faults::TAKES_EFFECT_WITHIN).await;
        ended.iter().try_for_each(|fault| line(&format!("ended: {}", fault.description)))?;
        if ended.is_empty() {
            line("there was no partition, delay or pause")?;
        }
        Ok(Exit::Done)
    }

    /// Flips a byte of the oldest batch in the fullest segment of the node `target`.
    pub(super) async fn damage(&self, target: &str) -> anyhow::Result<Exit> {
        let target = &self.resolve(target).await?;
        let (directory, names) = (&self.directory, self.names());
        if !names.iter().any(|name| name == target) {
            let names = names.join(", ");
            bail!(UsageError(format!("there is no node {target:?}; the nodes are {names}")));
        }
        let mut segments = Vec::new();
        for entry in fs::read_dir(directory.join(target)).context("list the node's directory")? {
            let path = entry?.path();
            let is_segment =
                path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"log-"));
            // A segment may be removed meanwhile.
            if is_segment
                && path.extension().is_none()
                && let Ok(bytes) = fs::read(&path)
            {
                let used = bytes.chunks(SECTOR).take_while(|sector| *sector != [0; SECTOR]).count();
                segments
                    .extend(bytes.get(SECTOR).filter(|_byte| used > 1).map(|it| (used, path, *it)));
            }
        }
        let Some((_used, path, byte)) = segments.into_iter().max() else {
            bail!(CommandRefused(format!("the log of {target} is empty; write a key first")));
        };
        let file = fs::OpenOptions::new().write(true).open(&path);
        file.and_then(|file| {
            file.write_all_at(&[!byte], SECTOR as u64).and_then(|()| file.sync_data())
        })
        .with_context(|| format!("write {}", path.display()))?;
        line(&format!("flipped byte {SECTOR} of {}", path.display()))?;
        Ok(Exit::Done)
    }
}

async fn wait_until(
    failure: &'static str,
    condition: impl Fn() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let started = Instant::now();
    while !condition()? {
        if started.elapsed() > WAIT_MAX {
            bail!(failure);
        }
        sleep(POLL).await;
    }
    Ok(())
}

fn report(verb: &str, nodes: &[&RunningNode], without_nodes: &str) -> anyhow::Result<Exit> {
    let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    match names.join(", ") {
        names if names.is_empty() => line(without_nodes)?,
        names => line(&format!("{verb} {names}"))?,
    }
    Ok(Exit::Done)
}
