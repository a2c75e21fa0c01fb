//! `mainstay dev`: a real cluster of child processes on this machine, for trying things out.
//!
//! The nodes are child processes that run this same program with `serve`. This process starts them,
//! reports what happens to them and stops them. It restarts a dead node only on request, because
//! people use this command to see how a cluster behaves without one. The nodes die with this
//! process, even if it is killed. If nobody reads its output, the nodes keep running.

mod faults;
mod layout;
mod leader_monitor;
mod members;
mod node_process;
mod remote_control;
mod scenario;
mod sites;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use clap::{Args, Subcommand};
use mainstay_client::Credentials;
use mainstay_tls::authority::Authority;
use mainstay_tools::{process::Signal, scenario::Fault};
use mainstay_world::{DataDirLock, Instant, sleep, timeout, whole_ms};

use self::{
    layout::{Certificates, DevClusterLayout, StartedNode},
    leader_monitor::{Leader, LeaderMonitor},
    node_process::{NodeExit, NodeProcess},
    remote_control::RunningCluster,
};
use crate::{
    exit::Exit,
    flags::node_hosts::{CLIENT_FILE, NodeHosts, ROOT},
    output::{
        Output,
        format::{count_irregular, parse_duration},
        stdio::{StdStream, line, note, write_in_background},
    },
    signals::Signals,
};

/// How long the nodes may take to serve requests and to elect the first leader.
const START_MAX: Duration = Duration::from_secs(20);
/// How long the nodes may take for an orderly shutdown.
const END_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct DevArguments {
    #[command(subcommand)]
    command: Option<DevCommand>,
    /// How many nodes in a site, 1 to 9 [default: 3, or as many as the directory has]
    #[arg(long, env = "MAINSTAY_NODES", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// 2 starts a primary site, a standby and a witness, with automatic failover [default: 1, or as
    /// many as the directory has]
    #[arg(long, env = "MAINSTAY_SITES", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=2))]
    sites: Option<u16>,
    /// Port for clients of the first node; the next nodes are 10 further each, peers one above; 0
    /// picks free ports [default: 2379, or the ports that the directory has]
    #[arg(long, env = "MAINSTAY_BASE_PORT", value_name = "PORT")]
    base_port: Option<u16>,
    /// Where the nodes keep their data; a directory that has a cluster continues it
    #[arg(long, env = "MAINSTAY_DATA_DIR", default_value = layout::DIRECTORY)]
    #[arg(global = true, hide_env_values = true, value_name = "DIR")]
    data_dir: PathBuf,
    /// Where to archive every change: a directory, or s3://BUCKET/PATH, gs://... or az://...
    #[arg(long, env = "MAINSTAY_ARCHIVE", value_name = "URL")]
    archive: Option<String>,
    /// Speak TLS, with certificates that are made in the directory: clients need tls/ca.crt, and may
    /// present tls/client.crt
    #[arg(long, env = "MAINSTAY_TLS")]
    tls: bool,
    /// Play the steps of this scenario file on a new cluster at free ports, check it meanwhile, and
    /// end; the exit code is 1 if a check or the command fails
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "sites", "archive"])]
    scenario: Option<PathBuf>,
    /// Repeat the random choices of an earlier run of the scenario [default: a new seed]
    #[arg(long, value_name = "N", requires = "scenario")]
    seed: Option<u64>,
    /// How long the steps wait for the first call of the command
    #[arg(long, default_value = "90s", value_name = "TIME", value_parser = parse_duration)]
    #[arg(requires = "scenario")]
    start_timeout: Duration,
    /// The command that runs during the scenario; it finds the nodes in MAINSTAY_ENDPOINTS, and the
    /// steps begin at its first call
    #[arg(last = true, value_name = "COMMAND", requires = "scenario")]
    program: Vec<OsString>,
}

#[derive(Debug, Args)]
struct LinkArguments {
    /// Nodes or whole sites by name, or `leader`
    #[arg(required = true, value_name = "NAME")]
    targets: Vec<String>,
    /// Their connections to clients, not those to the other nodes
    #[arg(long)]
    clients: bool,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Kill nodes of the running cluster, as `kill -9` does
    Kill {
        /// Nodes or whole sites by name, or `leader`
        #[arg(required = true, value_name = "NAME")]
        targets: Vec<String>,
    },
    /// Restart the stopped nodes of the running cluster
    Restart,
    /// Corrupt one byte in a node's Raft log, as a failing disk would
    Damage {
        /// The node by name, or `leader`
        #[arg(value_name = "NAME")]
        target: String,
    },
    /// Cut the given nodes off from the rest of the cluster until `dev heal`
    Partition(LinkArguments),
    /// Delay messages between the given nodes and the rest of the cluster until `dev heal`
    Delay {
        #[command(flatten)]
        links: LinkArguments,
        /// What each message takes longer, in either direction
        #[arg(long, default_value = "100ms", value_name = "TIME", value_parser = parse_duration)]
        by: Duration,
    },
    /// Pause the processes of the given nodes until `dev heal`
    Pause {
        /// Nodes or whole sites by name, or `leader`
        #[arg(required = true, value_name = "NAME")]
        targets: Vec<String>,
    },
    /// End all partitions, delays and pauses
    Heal,
}

/// `credentials` are those of a user of the cluster, if it has any.
pub(crate) async fn run(
    arguments: DevArguments,
    credentials: Option<Credentials>,
    output: Output,
) -> anyhow::Result<Exit> {
    let directory = &arguments.data_dir;
    let Some(command) = &arguments.command else {
        for stream in [StdStream::Output, StdStream::Errors] {
            write_in_background(stream, |writer, lost| {
                writer.line(&format!("({lost} lines were lost: nobody read them in time)"));
            })?;
        }
        return match &arguments.scenario {
            Some(file) => Box::pin(scenario::run(file, &arguments, output)).await,
            None => Box::pin(run_cluster(arguments, credentials)).await,
        };
    };
    let cluster = RunningCluster::open(directory, credentials).await?;
    match command {
        DevCommand::Kill { targets } => cluster.kill(targets).await,
        DevCommand::Restart => cluster.restart().await,
        DevCommand::Damage { target } => cluster.damage(target).await,
        DevCommand::Partition(LinkArguments { targets, clients }) => {
            let fault = if *clients { Fault::ClientPartition } else { Fault::Partition };
            cluster.inject(fault, targets, 0).await
        }
        DevCommand::Delay { links: LinkArguments { targets, clients }, by } => {
            let fault = if *clients { Fault::ClientDelay } else { Fault::Delay };
            cluster.inject(fault, targets, whole_ms(*by)).await
        }
        DevCommand::Pause { targets } => cluster.inject(Fault::Pause, targets, 0).await,
        DevCommand::Heal => cluster.heal().await,
    }
}

async fn run_cluster(
    arguments: DevArguments,
    credentials: Option<Credentials>,
) -> anyhow::Result<Exit> {
    let mut signals = DevSignals::new()?;
    let start = Instant::now();
    let mut layout = DevClusterLayout::open(
        &arguments.data_dir,
        arguments.nodes,
        arguments.base_port,
        arguments.sites,
    )?;
    layout.archive = arguments.archive;
    members::leave_out_removed(&mut layout).await?;
    let _lock = prepare(&mut layout, arguments.tls)?;
    faults::reset(&layout, Vec::new())?;
    let Some(mut cluster) = start_nodes(&layout, credentials, &mut signals).await? else {
        return Ok(Exit::Done);
    };
    welcome(&layout, &cluster, start)?;
    let prefixes = clusters(&cluster.nodes).map(|nodes| nodes[0].plan.cluster_prefix());
    let monitors = prefixes.zip(cluster.leaders.into_iter().map(LeaderMonitor::new)).collect();
    supervise(&layout, &mut cluster.nodes, &mut signals, monitors, start).await?;
    note("ending the nodes");
    end_all(&mut cluster.nodes, &mut signals).await;
    Ok(Exit::Done)
}

/// Makes the directory ready for the nodes, and locks it.
fn prepare(layout: &mut DevClusterLayout, has_tls: bool) -> anyhow::Result<DataDirLock> {
    layout.check_ports()?;
    layout.keep()?;
    let lock = DataDirLock::take(&layout.directory)?;
    layout.remove_dev_json()?;
    if has_tls {
        layout.certificates = Some(certificates(&layout.directory.join(layout::TLS_DIRECTORY))?);
    }
    Ok(lock)
}

/// The nodes after their start.
struct StartedCluster {
    nodes: Vec<NodeProcess>,
    /// The first leader of each cluster, if one was elected in time.
    leaders: Vec<Option<Leader>>,
    /// With two sites: how to lose the primary, if the pair was ready in time.
    invitation: Option<String>,
}

/// Starts all nodes and waits for them. After an error or a signal (`None`), they have ended.
async fn start_nodes(
    layout: &DevClusterLayout,
    credentials: Option<Credentials>,
    signals: &mut DevSignals,
) -> anyhow::Result<Option<StartedCluster>> {
    let start = |plan| NodeProcess::start(plan, layout, credentials.clone());
    let nodes = layout.remaining_nodes().map(start).collect::<anyhow::Result<_>>()?;
    let mut cluster = StartedCluster { nodes, leaders: Vec::new(), invitation: None };
    let started = tokio::select! {
        started = wait_until_up(layout, &mut cluster) => started.map(Some),
        _signal = signals.stop.next() => Ok(None),
    };
    if !matches!(started, Ok(Some(()))) {
        end_all(&mut cluster.nodes, signals).await;
    }
    Ok(started?.map(|()| cluster))
}

/// Makes the certificates of the nodes and of a client. The authority of an earlier run is kept, so
/// that clients go on trusting the cluster.
fn certificates(directory: &Path) -> anyhow::Result<Certificates> {
    let authority = Authority::open_or_create(directory)?;
    let NodeHosts { name, hosts } = NodeHosts::local("node");
    authority.issue_if_due(CLIENT_FILE, ROOT, &[])?;
    let node = authority.issue_if_due(&name, &name, &hosts)?;
    Ok(Certificates { authority: authority.certificate(), node })
}

/// Waits until every node responds and there is a leader, and writes `dev.json`.
async fn wait_until_up(
    layout: &DevClusterLayout,
    StartedCluster { nodes, leaders, invitation }: &mut StartedCluster,
) -> anyhow::Result<()> {
    let start = Instant::now();
    members::wait_for_responses(layout, nodes, start).await?;
    for cluster in nodes.chunk_by_mut(|one, other| one.plan.is_peer_of(&other.plan)) {
        let left = START_MAX.saturating_sub(start.elapsed());
        leaders.push(timeout(left, members::first_leader(cluster, layout)).await.ok());
    }
    while leaders.len() > 1 && invitation.is_none() && start.elapsed() < 2 * START_MAX {
        sleep(leader_monitor::POLL).await;
        *invitation = sites::invitation(nodes, layout).await;
    }
    // Written only now, so that scripts that wait for this file find a cluster that survives the
    // loss of any node.
    write_dev_json(layout, nodes)
}

/// Prints the nodes, and the first commands to try.
fn welcome(
    layout: &DevClusterLayout,
    StartedCluster { nodes, leaders, invitation }: &StartedCluster,
    start: Instant,
) -> anyhow::Result<()> {
    let nodes: Vec<_> = nodes.iter().filter(|node| node.is_member).map(|node| &node.plan).collect();
    let whole = count_irregular(nodes.len() as u64, "node is up", "nodes are up");
    let took = start.elapsed().as_millis();
    let leads = leaders.first().and_then(Option::as_ref).map_or_else(
        || "but no leader was elected yet; mainstay status says why".to_owned(),
        |leader| format!("{} leads", leader.name),
    );
    line(&format!("{whole} after {took} ms, {leads}"))?;
    line(&layout.welcome(&nodes))?;
    invitation.as_deref().map_or(Ok(()), line)
}

fn write_dev_json(layout: &DevClusterLayout, nodes: &[NodeProcess]) -> anyhow::Result<()> {
    let started =
        |node: &NodeProcess| StartedNode { id: node.id, pid: node.pid, plan: node.plan.clone() };
    layout.write_dev_json(&nodes.iter().map(started).collect::<Vec<_>>())
}

fn clusters(nodes: &[NodeProcess]) -> impl Iterator<Item = &[NodeProcess]> {
    nodes.chunk_by(|one, other| one.plan.is_peer_of(&other.plan))
}

/// Reports what happens to the nodes, until a signal arrives.
async fn supervise(
    layout: &DevClusterLayout,
    nodes: &mut Vec<NodeProcess>,
    signals: &mut DevSignals,
    mut monitors: BTreeMap<String, LeaderMonitor>,
    start: Instant,
) -> anyhow::Result<()> {
    let report = |text: &str| line(&format!("[{}] {text}", since(start)));
    let mut told_ms = BTreeMap::new();
    loop {
        let restarts = tokio::select! {
            _signal = signals.stop.next() => return Ok(()),
            _signal = signals.restart.next() => true,
            () = sleep(leader_monitor::POLL) => false,
        };
        let mut removed = Vec::new();
        for node in nodes.iter_mut() {
            if let Some(death) = node.new_death() {
                if mainstay_node::was_removed(&layout.data_dir(&node.plan)).await {
                    report(&format!(
                        "{} was removed from the cluster, and has exited",
                        node.name()
                    ))?;
                    removed.push(node.name().to_owned());
                    continue;
                }
                report(&death_later(node, &death, layout))?;
            }
            if restarts && node.restart_if_dead(layout)? {
                faults::forget_pause(&layout.directory, node.name())?;
                report(&format!("{} was started again", node.name()))?;
            }
        }
        nodes.retain(|node| !removed.contains(&node.plan.name));
        if restarts || !removed.is_empty() {
            write_dev_json(layout, nodes)?;
        }
        let mut news = sites::news(nodes, &mut told_ms).await;
        for cluster in clusters(nodes) {
            let prefix = cluster[0].plan.cluster_prefix();
            let Some(monitor) = monitors.get_mut(&prefix) else { continue };
            news.extend(monitor.poll(cluster).await.map(|text| prefix + &text));
        }
        news.iter().try_for_each(|text| report(text))?;
    }
}

/// Stops the nodes gracefully. Nodes that take too long are killed, as are all after a second
/// signal.
async fn end_all(nodes: &mut [NodeProcess], signals: &mut DevSignals) {
    for node in nodes.iter() {
        node.signal(Signal::Terminate);
        // A paused process would not see that.
        node.signal(Signal::Continue);
    }
    let all_ended = async {
        for node in nodes.iter_mut() {
            node.ended().await;
        }
    };
    let patient = timeout(END_MAX, all_ended);
    let in_order = tokio::select! {
        ended = patient => ended.is_ok(),
        _signal = signals.stop.next() => false,
    };
    if !in_order {
        for node in nodes.iter_mut() {
            node.signal(Signal::Kill);
            node.ended().await;
        }
    }
}

/// What has `happened` to the node, with the end of its log.
fn with_log(node: &NodeProcess, happened: &str, death: &NodeExit) -> String {
    format!("{} {happened}: it {}{}", node.name(), death.what, end_of_log(node, death))
}

fn death_later(node: &NodeProcess, death: &NodeExit, layout: &DevClusterLayout) -> String {
    let log = if death.was_killed { String::new() } else { end_of_log(node, death) };
    let restart = layout.command("restart");
    format!("{} died: it {}{log}\n  start it again: {restart}", node.name(), death.what)
}

fn end_of_log(node: &NodeProcess, death: &NodeExit) -> String {
    let lines: String = death.last_lines.iter().map(|line| format!("\n  | {line}")).collect();
    format!("{lines}\n  its log is {}", node.log.display())
}

/// The time since the start, for the beginning of a line.
fn since(start: Instant) -> String {
    format!("+{:.1}s", start.elapsed().as_secs_f64())
}

/// The signals that `dev` handles.
struct DevSignals {
    stop: Signals,
    /// SIGUSR1, which `dev restart` sends.
    restart: Signals,
}

impl DevSignals {
    fn new() -> anyhow::Result<Self> {
        Ok(Self {
            stop: Signals::stopping()?,
            restart: Signals::new(&[Signal::User1]).context("listen for SIGUSR1")?,
        })
    }
}
