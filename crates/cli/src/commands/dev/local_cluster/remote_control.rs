//! `mainstay dev kill`, `dev restart` and `dev damage`: act on a running development cluster from
//! another terminal.
//!
//! The process ids come from `dev.json`. They are used only while the directory of that process is
//! locked, because the id of an ended process may belong to another one.

use std::{fs, os::unix::fs::FileExt as _, path::Path, time::Duration};

use anyhow::{Context as _, bail};
use mainstay_process::{Signal, send_signal};
use mainstay_world::{DataDirError, DataDirLock, Instant, sleep};
use serde::Deserialize;

use super::layout::DEV_JSON;
use crate::{
    exit::{CommandRefused, Exit, UsageError},
    output::stdio::line,
};

/// The signal at which `dev` starts its dead nodes again.
const RESTART: Signal = Signal::User1;

/// How long `dev` may take to notice a death, or to start a node.
const WAIT_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);

/// The unit in which the log is written; the first sector of a segment is its header.
const SECTOR: usize = 512;

#[derive(Deserialize)]
struct RunningCluster {
    /// That of `dev` itself.
    pid: u32,
    nodes: Vec<RunningNode>,
}

#[derive(Deserialize)]
struct RunningNode {
    name: String,
    pid: u32,
    #[serde(default)]
    site: String,
}

impl RunningCluster {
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
        serde_json::from_slice(&fs::read(&file).with_context(read)?).with_context(read)
    }
}

fn is_locked(directory: &Path) -> bool {
    matches!(DataDirLock::take_existing(directory), Err(DataDirError::InUse { .. }))
}

/// Kills the nodes and the sites in `targets`, and waits until they have ended.
pub(super) async fn kill(directory: &Path, targets: &[String]) -> anyhow::Result<Exit> {
    let cluster = RunningCluster::read(directory)?;
    let is_meant = |node: &RunningNode, target: &String| {
        node.name == *target || (node.site == *target && !target.is_empty())
    };
    let is_known = |target: &&String| cluster.nodes.iter().any(|node| is_meant(node, target));
    if let Some(unknown) = targets.iter().find(|target| !is_known(target)) {
        let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
        bail!(UsageError(format!(
            "there is no node or site {unknown:?}, so nothing was killed; the nodes are {}",
            names.join(", ")
        )));
    }
    let runs = |node: &RunningNode| is_locked(&directory.join(&node.name));
    let nodes = cluster.nodes.iter();
    let nodes: Vec<_> =
        nodes.filter(|node| targets.iter().any(|it| is_meant(node, it)) && runs(node)).collect();
    for node in &nodes {
        send_signal(node.pid, Signal::Kill).with_context(|| format!("kill {}", node.name))?;
    }
    wait_until("the nodes have not ended", || Ok(!nodes.iter().any(|node| runs(node)))).await?;
    report("killed", &nodes, "none of them was running")
}

/// Makes `dev` start all its dead nodes, and waits until it has.
pub(super) async fn restart(directory: &Path) -> anyhow::Result<Exit> {
    let before = RunningCluster::read(directory)?;
    let is_dead = |node: &&RunningNode| !is_locked(&directory.join(&node.name));
    let dead: Vec<_> = before.nodes.iter().filter(is_dead).collect();
    wait_until("`dev` has not started the nodes; see its output", || {
        let now = RunningCluster::read(directory)?;
        let is_restarted = |old: &&RunningNode| {
            now.nodes.iter().any(|it| it.name == old.name && it.pid != old.pid)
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

/// Flips a byte of the oldest batch in the fullest segment of the node `target`.
pub(super) fn damage(directory: &Path, target: &str) -> anyhow::Result<Exit> {
    let cluster = RunningCluster::read(directory)?;
    let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    if !names.contains(&target) {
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
            segments.extend(bytes.get(SECTOR).filter(|_byte| used > 1).map(|it| (used, path, *it)));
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
