//! Executes the commands of the runbook on three simulated machines, which are directories.
//!
//! The commands run unchanged in a shell, except for machine-specific parts: addresses,
//! `/etc/mainstay` and `/var/lib/mainstay` are replaced, and `systemctl` starts and stops real
//! processes of the program under test.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use mainstay_test_support::temporary_directory;
use tempfile::TempDir;

use crate::{
    client::Client,
    cluster::{ClusterPermit, cluster_permit, print_end_of},
    command_line::{CommandLine, CommandOutput},
    free_ports::{free_port, free_port_range},
    process::{Process, Signal},
    runbook::page::{CommandBlock, RunbookPage},
    wait::until,
};

/// The node names in the runbook.
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The nodes of `mainstay dev --sites 2`.
const DEV_NODES: u16 = 9;

/// The variable that gives all nodes the timings with which a slow machine causes no elections.
const PROFILE: &str = "MAINSTAY_PROFILE=wan";

/// A directory with `etc`, `data`, and the program as `bin/mainstay`. curl fails there at an error
/// status, so that the pages need no flags for that.
fn working_directory(program: &str) -> TempDir {
    let directory = temporary_directory();
    let path = directory.path();
    for made in ["etc", "data", "bin"] {
        fs::create_dir(path.join(made)).expect("the directory is ours");
    }
    std::os::unix::fs::symlink(program, path.join("bin/mainstay")).expect("the directory is ours");
    let options = "fail-with-body\nsilent\nshow-error\nnoproxy = \"*\"\n";
    fs::write(path.join(".curlrc"), options).expect("the directory is ours");
    directory
}

/// Three machines with one node each.
pub struct RunbookRunner {
    program: PathBuf,
    directory: TempDir,
    shell: CommandLine,
    processes: BTreeMap<String, Process>,
    /// Replacements for texts in the pages.
    replacements: Vec<(String, String)>,
    ports: BTreeMap<String, u16>,
    /// The `export` commands of the present page so far.
    exports: String,
    /// The number of nodes that commands use as endpoints.
    endpoints: usize,
    _permit: ClusterPermit,
}

impl RunbookRunner {
    /// Starts a cluster of three nodes and waits until they serve requests. `options` is appended
    /// to each configuration file.
    ///
    /// # Panics
    /// If the nodes do not serve requests.
    pub async fn three(program: &str, options: &str) -> Self {
        let runner = Self::set_up(program, [options; 3], false).await;
        for name in NODES {
            let client = runner.client(name);
            until(&format!("a write through {name}"), async || {
                let written = client.put("operator/serves", "yes").send().await;
                written.map_err(|error| error.to_string()).and_then(|response| {
                    match response.status {
                        200 => Ok(()),
                        _ => Err(response.text()),
                    }
                })
            })
            .await;
        }
        runner
    }

    /// Starts three clusters of one node, each with its own options: two sites, which are the
    /// endpoints of commands, and a witness.
    pub async fn sites(program: &str, options: [&str; 3]) -> Self {
        Self::set_up(program, options, true).await
    }

    /// A machine without nodes, for pages that start their own on loopback. Its ports are replaced by
    /// free ones.
    pub async fn for_dev(program: &str) -> Self {
        let permit = cluster_permit().await;
        let base_port = free_port_range(DEV_NODES, 10);
        let offsets = (0..DEV_NODES).flat_map(|node| [10 * node, 10 * node + 1]);
        let address = |port: u16| format!("127.0.0.1:{port}");
        Self {
            program: PathBuf::from(program),
            directory: working_directory(program),
            shell: CommandLine::new("/bin/sh"),
            processes: BTreeMap::new(),
            replacements: offsets.map(|it| (address(2379 + it), address(base_port + it))).collect(),
            ports: BTreeMap::from([("dev".to_owned(), base_port)]),
            exports: String::new(),
            endpoints: 1,
            _permit: permit,
        }
    }

    /// The files of a cluster of three nodes that have never been started.
    pub async fn before_the_first_start(program: &str) -> Self {
        Self::write_files(program, [""; 3], false).await
    }

    async fn set_up(program: &str, options: [&str; 3], are_sites: bool) -> Self {
        let mut runner = Self::write_files(program, options, are_sites).await;
        for name in NODES {
            runner.start(name);
        }
        runner
    }

    async fn write_files(program: &str, options: [&str; 3], are_sites: bool) -> Self {
        let permit = cluster_permit().await;
        let directory = working_directory(program);
        let (etc, data) = (directory.path().join("etc"), directory.path().join("data"));
        let mut replacements = vec![
            ("/etc/mainstay".to_owned(), etc.display().to_string()),
            ("/var/lib/mainstay".to_owned(), data.display().to_string()),
        ];
        let mut ports = BTreeMap::new();
        let mut bootstrap = Vec::new();
        for (at, name) in NODES.iter().enumerate() {
            let (client, peer) = (free_port(), free_port());
            for (port, here) in [(2379, client), (2380, peer)] {
                replacements
                    .push((format!("10.0.0.{}:{port}", at + 1), format!("127.0.0.1:{here}")));
            }
            ports.insert((*name).to_owned(), client);
            bootstrap.push(format!("\"{name}=127.0.0.1:{peer}\""));
            let file = format!(
                "name = \"{name}\"\ndata_dir = \"{}\"\nclient_addr = \"127.0.0.1:{client}\"\n\
                 peer_addr = \"127.0.0.1:{peer}\"\nlog = \"info,openraft=warn\"\n",
                data.join(name).display(),
            );
            fs::write(etc.join(format!("{name}.toml")), file).expect("the directory is ours");
        }
        for (at, name) in NODES.iter().enumerate() {
            let options = replacements
                .iter()
                .fold(options[at].to_owned(), |text, (there, here)| text.replace(there, here));
            let founders = if are_sites { &bootstrap[at..=at] } else { &bootstrap };
            let file = etc.join(format!("{name}.toml"));
            let text = fs::read_to_string(&file).expect("it was written");
            let list = format!("bootstrap = [{}]\n{text}{options}", founders.join(", "));
            fs::write(&file, list).expect("the directory is ours");
        }
        Self {
            program: PathBuf::from(program),
            shell: CommandLine::new("/bin/sh"),
            processes: BTreeMap::new(),
            replacements,
            ports,
            exports: String::new(),
            endpoints: NODES.len() - usize::from(are_sites),
            directory,
            _permit: permit,
        }
    }

    /// Creates a client for a node.
    ///
    /// # Panics
    /// If the node does not exist.
    #[must_use]
    pub fn client(&self, name: &str) -> Client {
        Client::new(&format!("http://127.0.0.1:{}", self.ports[name]))
    }

    /// Replaces the placeholder `there` in the commands of the pages with `here`.
    pub fn replace(&mut self, there: &str, here: &str) {
        self.replacements.push((there.to_owned(), here.to_owned()));
    }

    /// A file below the directory in which the commands run; `etc` there is `/etc/mainstay`.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The initial data directory of a node.
    #[must_use]
    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.directory.path().join("data").join(name)
    }

    /// Kills a node, as `kill -9` does.
    ///
    /// # Panics
    /// If the node is not running.
    pub async fn kill(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("the node runs");
        process.signal(Signal::Kill);
        process.end().await;
    }

    /// Executes all steps of the page in order, in a new shell.
    ///
    /// # Panics
    /// If a command does not end with the expected exit code.
    pub async fn follow(&mut self, page: &RunbookPage) {
        self.exports.clear();
        for (name, text) in &page.files {
            fs::write(self.file(name), self.replaced(text)).expect("the directory is ours");
        }
        for step in &page.steps {
            self.take(page, step).await;
        }
    }

    async fn take(&mut self, page: &RunbookPage, step: &CommandBlock) {
        for command in &step.commands {
            let what = format!("{}, line {}: {command}", page.name, step.line);
            let is_right = |finished: &CommandOutput| {
                step.exits.contains(&finished.exit)
                    && (step.commands.last() != Some(command)
                        || step.is_printed_in(&finished.stdout))
            };
            if let Some(args) = command.strip_prefix("systemctl ") {
                self.systemctl(&what, args).await;
            } else if let Some(flags) = command.strip_prefix("mainstay dev --sites") {
                self.start_dev(flags.trim()).await;
            } else if let Some((program, pid_file)) = command.split_once(" & echo $! > ") {
                self.start_in_background(program, pid_file);
            } else if command.starts_with("export ") {
                self.exports += &format!("{command}\n");
            } else if step.until {
                until(&what, async || {
                    let finished = self.run(command).await;
                    if is_right(&finished) {
                        return Ok(());
                    }
                    Err(format!("{}: {}{}", finished.exit, finished.stdout, finished.stderr))
                })
                .await;
            } else {
                // Only a command that is meant to fail may run into its timeout.
                let timeout = if step.exits == [0] { "export MAINSTAY_TIMEOUT=1m\n" } else { "" };
                let finished = self.run(&format!("{timeout}{command}")).await;
                let CommandOutput { exit, stdout, stderr } = &finished;
                let CommandBlock { exits, prints, .. } = step;
                assert!(
                    is_right(&finished),
                    "{what}\nended with {exit}; wanted are {exits:?} and {prints:?}\n{stdout}\n{stderr}"
                );
            }
        }
    }

    /// Runs a command in a shell after the replacements.
    pub async fn run(&self, command: &str) -> CommandOutput {
        self.shell.run(&["-euc", &self.script(command)]).await
    }

    fn replaced(&self, text: &str) -> String {
        let replacements = self.replacements.iter();
        replacements.fold(text.to_owned(), |text, (there, here)| text.replace(there, here))
    }

    /// The script that runs `command` in the directory and with the variables of the page.
    fn script(&self, command: &str) -> String {
        let command = self.replaced(&format!("{}{command}", self.exports));
        let endpoints: Vec<_> = self
            .ports
            .values()
            .take(self.endpoints)
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        format!(
            "cd '{}'\nexport {PROFILE} CURL_HOME=. PATH='{}':\"$PATH\" MAINSTAY_ENDPOINTS={}\n{command}",
            self.directory.path().display(),
            self.directory.path().join("bin").display(),
            endpoints.join(",")
        )
    }

    /// Does what `PROGRAM & echo $! > FILE` does, with a process that ends with the test.
    fn start_in_background(&mut self, program: &str, pid_file: &str) {
        let process = self.shell.start(&["-euc", &self.script(&format!("exec {program}"))]);
        fs::write(self.file(pid_file), format!("{}\n", process.id()))
            .expect("the directory is ours");
        self.processes.insert(pid_file.trim_end_matches(".pid").to_owned(), process);
    }

    /// Starts `mainstay dev` in the background, and waits until it invites the user to go on.
    async fn start_dev(&mut self, sites: &str) {
        let data = self.file("mainstay-dev").display().to_string();
        let port = self.ports["dev"].to_string();
        let args = ["dev", "--sites", sites, "--base-port", &port, "--data-dir", &data];
        let process = self.start_program("dev", &args);
        until("the start of dev", async || {
            let output = process.stdout();
            if output.contains("Ctrl-C ends the cluster") { Ok(()) } else { Err(output) }
        })
        .await;
        self.processes.insert("dev".to_owned(), process);
    }

    async fn systemctl(&mut self, what: &str, args: &str) {
        let args: Vec<_> = args.split_whitespace().collect();
        let [verb, unit] = args[..] else { panic!("{what}: a verb and a unit") };
        let name = unit.strip_prefix("mainstay@").unwrap_or_else(|| panic!("{what}: which unit?"));
        assert!(NODES.contains(&name), "{what}: there is no node {name}");
        match verb {
            "start" => self.start(name),
            "stop" => self.stop(name).await,
            "restart" => {
                self.stop(name).await;
                self.start(name);
            }
            other => panic!("{what}: systemctl {other}"),
        }
    }

    /// Starts a node.
    ///
    /// # Panics
    /// If it is running.
    pub fn start(&mut self, name: &str) {
        let file = self.directory.path().join("etc").join(format!("{name}.toml"));
        let process = self.start_program(name, &["serve", "--config", &file.display().to_string()]);
        let before = self.processes.insert(name.to_owned(), process);
        assert!(before.is_none(), "{name} runs already");
    }

    /// Starts the program with the log of `name`.
    fn start_program(&self, name: &str, args: &[&str]) -> Process {
        let (program, log) = (self.program.display().to_string(), self.log(name));
        Process::start(Path::new("env"), [&[PROFILE, &program], args].concat(), &log, &log)
    }

    async fn stop(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("a unit that is stopped runs");
        process.signal(Signal::Terminate);
        process.end().await;
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.log"))
    }
}

impl Drop for RunbookRunner {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in BTreeSet::from_iter(self.ports.keys().chain(self.processes.keys())) {
                print_end_of(&self.log(name));
            }
        }
    }
}
