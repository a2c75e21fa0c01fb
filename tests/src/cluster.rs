//! A cluster of real processes.
//!
//! Only a few tests may run clusters at the same time, regardless of the number of test threads,
//! because each cluster has three busy processes. If a test fails, the end of every node's log is
//! printed. `MAINSTAY_TEST_LOG=1` keeps the directory.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    ops::{Index, IndexMut},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use mainstay_world::test_support::temporary_directory;
use tempfile::TempDir;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    client::{Client, NoResponse, Response},
    free_ports::free_port,
    node::{Node, NodePlan},
    process::Signal,
    wait::until,
};

/// The maximum number of tests with running clusters.
const PERMITS: usize = 12;

/// The number of log lines printed for each node after a failure.
const LAST_LINES: usize = 60;

static FREE_PERMITS: Semaphore = Semaphore::const_new(PERMITS);

thread_local! {
    /// The permit of the test on this thread.
    static HELD: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// Permits a test to run clusters. All clusters of a test share one permit: with one for each
/// cluster, two tests with two clusters each could deadlock.
#[derive(Debug)]
pub struct ClusterPermit {
    _permit: Arc<SemaphorePermit<'static>>,
}

/// The nodes of a cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    program: PathBuf,
    directory: TempDir,
    _permit: ClusterPermit,
}

impl Cluster {
    /// Starts three nodes and waits until they serve requests in the newest format.
    ///
    /// # Panics
    /// If they do not.
    pub async fn three(program: &str) -> Self {
        Self::started(program, 3).await
    }

    /// Starts a cluster of one node and waits until it serves requests in the newest format.
    ///
    /// # Panics
    /// If it does not.
    pub async fn one(program: &str) -> Self {
        Self::started(program, 1).await
    }

    async fn started(program: &str, count: usize) -> Self {
        let mut cluster = Self::planned(program, count).await;
        cluster.start_all();
        cluster.serves().await;
        for node in cluster.running() {
            node.client().wait_for_newest_format().await;
        }
        cluster
    }

    /// Plans `count` nodes without starting them, with data directories in a temporary directory.
    ///
    /// # Panics
    /// If the temporary directory or the ports are not available.
    pub async fn planned(program: &str, count: usize) -> Self {
        let directory = temporary_directory();
        let data = directory.path().to_owned();
        Self::planned_in(program, count, directory, &data).await
    }

    /// Plans `count` nodes without starting them, with data directories below `data`.
    ///
    /// # Panics
    /// If the ports are not available.
    pub async fn planned_in(program: &str, count: usize, directory: TempDir, data: &Path) -> Self {
        let permit = cluster_permit().await;
        let names: Vec<_> = (1..=count).map(|number| format!("n{number}")).collect();
        let ports: Vec<_> = names.iter().map(|_name| (free_port(), free_port())).collect();
        let peers =
            names.iter().zip(&ports).map(|(name, (_, peer))| format!("{name}=127.0.0.1:{peer}"));
        let bootstrap = peers.collect::<Vec<_>>().join(",");
        let node = |(name, (client_port, peer_port)): (String, (u16, u16))| {
            Node::new(NodePlan {
                data_dir: data.join(&name),
                log: directory.path().join(format!("{name}.log")),
                name,
                client_port,
                peer_port,
                bootstrap: bootstrap.clone(),
                // At the level info, openraft logs several lines for each entry.
                extra: vec!["--log".to_owned(), "info,openraft=warn".to_owned()],
                prelude: String::new(),
            })
        };
        let nodes = names.into_iter().zip(ports).map(node).collect();
        Self { nodes, program: PathBuf::from(program), directory, _permit: permit }
    }

    /// The number of nodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there are no nodes, which is never the case.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The directory of the cluster, also for files of the test.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Clients for all nodes.
    #[must_use]
    pub fn clients(&self) -> Vec<Client> {
        self.nodes.iter().map(|node| node.client().clone()).collect()
    }

    /// All endpoints in the format of the command line.
    #[must_use]
    pub fn endpoints(&self) -> String {
        self.nodes.iter().map(|node| node.plan.url()).collect::<Vec<_>>().join(",")
    }

    /// Plans another node called `name`, which joins through node `through` when it is started.
    /// Returns its index.
    pub fn plan_joining(&mut self, name: &str, through: usize) -> usize {
        let plan = NodePlan {
            name: name.to_owned(),
            data_dir: self.directory.path().join(format!("{name}-{}", self.len())),
            client_port: free_port(),
            peer_port: free_port(),
            log: self.directory.path().join(format!("{name}-{}.log", self.len())),
            bootstrap: String::new(),
            extra: ["--log", "info,openraft=warn", "--join", &self[through].plan.url()]
                .map(str::to_owned)
                .to_vec(),
            prelude: String::new(),
        };
        self.nodes.push(Node::new(plan));
        self.len() - 1
    }

    /// Starts node `at` without waiting.
    pub fn start(&mut self, at: usize) {
        let program = self.program.clone();
        self[at].start(&program);
    }

    /// Starts all nodes that are not running.
    pub fn start_all(&mut self) {
        for at in 0..self.len() {
            if !self[at].runs() {
                self.start(at);
            }
        }
    }

    /// Kills all running nodes at once.
    ///
    /// # Panics
    /// If a process does not end.
    pub async fn kill_all(&mut self) {
        for node in &self.nodes {
            node.signal(Signal::Kill);
        }
        for node in &mut self.nodes {
            if node.runs() {
                node.ended().await;
            }
        }
    }

    /// Waits until a write succeeds, every running node responds a linearizable read, and all of
    /// them report the same leader.
    ///
    /// # Panics
    /// If this does not happen, or a node ends.
    pub async fn serves(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.runs()) {
            node.wait_until_started().await;
        }
        let client = self.running().next().expect("a node runs").client().clone();
        // Refused writes would spend the error budget and the rate of the audit log; probes do not.
        until("readiness", async || succeeded(client.request("GET", "/readyz").send().await)).await;
        until("a write", async || succeeded(client.put("harness/serves", "yes").send().await))
            .await;
        for node in self.running() {
            let probe = async || succeeded(node.client().get("harness/serves").send().await);
            until(&format!("a read at {}", node.plan.name), probe).await;
        }
        self.leader().await;
    }

    /// Waits until all running nodes report the same leader and term. Returns the leader.
    ///
    /// # Panics
    /// If they do not.
    pub async fn leader(&self) -> usize {
        let running: Vec<_> = (0..self.len()).filter(|at| self[*at].runs()).collect();
        self.leader_of(&running).await
    }

    /// Waits until all nodes in `among` report one of them as the leader, in the same term. Returns
    /// the leader.
    ///
    /// # Panics
    /// If they do not.
    pub async fn leader_of(&self, among: &[usize]) -> usize {
        until("one leader", async || {
            let mut opinions = BTreeSet::new();
            let mut own_ids = Vec::new();
            for at in among {
                let response = match self[*at].client().cluster().await {
                    Ok(response) => response,
                    Err(error) => return Err(error.to_string()),
                };
                let document = response.json();
                let leader = document["leader"].as_str().map(str::to_owned);
                let term = document["term"].as_str().map(str::to_owned);
                own_ids.push((*at, response.header("Mainstay-Member-Id").to_owned()));
                opinions.insert((leader, term));
            }
            let leads = |id: &str| own_ids.iter().find(|(_at, own)| own == id);
            match opinions.iter().collect::<Vec<_>>().as_slice() {
                [(Some(leader), _term)] => match leads(leader) {
                    Some((at, _id)) => Ok(*at),
                    None => Err(format!("{leader} leads, which is none of {own_ids:?}")),
                },
                opinions => Err(format!("leaders and terms: {opinions:?}")),
            }
        })
        .await
    }

    /// All nodes except `at`.
    #[must_use]
    pub fn others(&self, at: usize) -> Vec<usize> {
        (0..self.len()).filter(|other| *other != at).collect()
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.runs())
    }
}

impl Index<usize> for Cluster {
    type Output = Node;

    fn index(&self, at: usize) -> &Node {
        &self.nodes[at]
    }
}

impl IndexMut<usize> for Cluster {
    fn index_mut(&mut self, at: usize) -> &mut Node {
        &mut self.nodes[at]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                print_end_of(&node.plan.log);
            }
        }
        if std::env::var_os("MAINSTAY_TEST_LOG").is_some_and(|value| value == "1") {
            self.directory.disable_cleanup(true);
            say(&format!("the cluster's directory is kept: {}", self.directory.path().display()));
        }
    }
}

/// Waits for the permit to run clusters, for tests that start them without a [`Cluster`]. The
/// permit is assigned to the thread of the test.
pub async fn cluster_permit() -> ClusterPermit {
    if let Some(permit) = HELD.with_borrow(Weak::upgrade) {
        return ClusterPermit { _permit: permit };
    }
    let permit = FREE_PERMITS.acquire().await.expect("the semaphore is never closed");
    let permit = Arc::new(permit);
    HELD.set(Arc::downgrade(&permit));
    ClusterPermit { _permit: permit }
}

/// The error describes anything but a response with the status 200.
fn succeeded(outcome: Result<Response, NoResponse>) -> Result<(), String> {
    let response = outcome.map_err(|error| error.to_string())?;
    if response.status == 200 { Ok(()) } else { Err(response.text()) }
}

/// Prints the last lines of a node's log. Pipes are skipped, because they keep no data and reading
/// one might never end.
pub(crate) fn print_end_of(log: &Path) {
    let text = if log.is_file() { std::fs::read(log).unwrap_or_default() } else { Vec::new() };
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    let from = lines.len().saturating_sub(LAST_LINES);
    say(&format!("--- the end of {}", log.display()));
    for line in &lines[from..] {
        say(line);
    }
}

#[expect(clippy::print_stderr, reason = "the test runner shows it beside the failure")]
fn say(text: &str) {
    eprintln!("{text}");
}
