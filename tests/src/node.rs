//! A node: its fixed parameters, and its current process.

use std::path::{Path, PathBuf};

use crate::{
    client::Client,
    process::{Process, Signal},
    wait::until,
};

/// The parameters of a node, which stay the same across restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePlan {
    /// Its name.
    pub name: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The port for clients.
    pub client_port: u16,
    /// The port for peers.
    pub peer_port: u16,
    /// The log file.
    pub log: PathBuf,
    /// The value of `--bootstrap`; empty for none.
    pub bootstrap: String,
    /// Additional arguments.
    pub extra: Vec<String>,
    /// A shell command to run before the program, such as `ulimit -n 256`; empty to start the
    /// program without a shell.
    pub prelude: String,
}

impl NodePlan {
    /// The client URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.client_port)
    }

    /// The peer address.
    #[must_use]
    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.peer_port)
    }

    /// The arguments of the command line.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        let client_addr = format!("127.0.0.1:{}", self.client_port);
        let (data_dir, peer_addr) = (self.data_dir.display().to_string(), self.peer_address());
        let mut args = vec!["serve".to_owned()];
        let mut option = |flag: &str, value: &str| {
            args.extend([flag.to_owned(), value.to_owned()]);
        };
        option("--name", &self.name);
        option("--data-dir", &data_dir);
        for (flag, address, list) in [
            ("--client-addr", &client_addr, "--listen-client-urls"),
            ("--peer-addr", &peer_addr, "--listen-peer-urls"),
        ] {
            if !self.extra.iter().any(|word| word == list) {
                option(flag, address);
            }
        }
        if !self.bootstrap.is_empty() {
            option("--bootstrap", &self.bootstrap);
        }
        // With the times of `lan`, a starved process or a slow sync causes elections.
        if !self.extra.iter().any(|word| word == "--profile") {
            option("--profile", "wan");
        }
        args.extend(self.extra.iter().cloned());
        args
    }

    /// Starts `program` with these parameters.
    fn start(&self, program: &Path) -> Process {
        if self.prelude.is_empty() {
            return Process::start(program, self.words(), &self.log, &self.log);
        }
        let script = format!("{} && exec \"$0\" \"$@\"", self.prelude);
        let mut args = vec!["-c".to_owned(), script, program.display().to_string()];
        args.extend(self.words());
        Process::start(Path::new("/bin/sh"), args, &self.log, &self.log)
    }
}

/// A node with its process, if it is running.
#[derive(Debug)]
pub struct Node {
    /// The parameters.
    pub plan: NodePlan,
    client: Client,
    process: Option<Process>,
}

impl Node {
    /// Creates a node without starting it.
    #[must_use]
    pub fn new(plan: NodePlan) -> Self {
        let client = Client::new(&plan.url());
        Self { plan, client, process: None }
    }

    /// The client for this node.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// From the next start on, the node joins through the node at `url` instead of founding a
    /// cluster.
    pub fn joins_through(&mut self, url: &str) {
        self.plan.bootstrap = String::new();
        self.plan.extra.extend(["--join".to_owned(), url.to_owned()]);
    }

    /// Starts the process without waiting.
    ///
    /// # Panics
    /// If it is already running.
    pub fn start(&mut self, program: &Path) {
        assert!(self.process.is_none(), "{} runs already", self.plan.name);
        self.process = Some(self.plan.start(program));
    }

    /// Whether the node has a process, including a paused one.
    #[must_use]
    pub const fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// The process.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn process(&mut self) -> &mut Process {
        let name = &self.plan.name;
        self.process.as_mut().unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// Sends a signal to the process, as [`Process::signal`] does.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Kills the process, as `kill -9` does.
    ///
    /// # Panics
    /// If the node is not running.
    pub async fn kill(&mut self) {
        self.process().signal(Signal::Kill);
        self.ended().await;
    }

    /// Waits for the end of the process and returns the exit code.
    ///
    /// # Panics
    /// If the node is not running, or its process does not end.
    pub async fn ended(&mut self) -> i32 {
        let code = self.process().exit_code().await;
        self.process = None;
        code
    }

    /// Waits until the node has started; before, it serves only probes of its liveness.
    ///
    /// # Panics
    /// If it does not, or its process ends.
    pub async fn wait_until_started(&mut self) {
        let client = self.client.clone();
        let process = self.process();
        let probe = async || {
            if let Some(status) = process.ended() {
                panic!("the node ended with {status}: {}", process.stderr());
            }
            match client.request("GET", "/version").send().await {
                Ok(response) if response.status == 503 => Err(response.text()),
                responded => responded.map(|_response| ()).map_err(|error| error.to_string()),
            }
        };
        until(&format!("a response of {}", client.url()), probe).await;
    }

    /// The log of all its processes.
    ///
    /// # Panics
    /// If there is no log file.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = std::fs::read(&self.plan.log)
            .unwrap_or_else(|error| panic!("{}: {error}", self.plan.log.display()));
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Removes the data directory.
    ///
    /// # Panics
    /// If the node is running, or the directory cannot be removed.
    pub fn wipe(&self) {
        assert!(!self.runs(), "{} runs on its directory", self.plan.name);
        std::fs::remove_dir_all(&self.plan.data_dir)
            .unwrap_or_else(|error| panic!("{}: {error}", self.plan.data_dir.display()));
    }
}
