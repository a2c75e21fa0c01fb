//! Executes the commands of the runbook on simulated machines, which share one directory.
//!
//! The commands run unchanged in a shell, except for machine-specific parts: addresses,
//! `/etc/mainstay` and `/var/lib/mainstay` are replaced, and `systemctl` starts and stops real
//! processes of the program under test. Blocks of configuration are written as the page describes them.

use std::{
    collections::BTreeMap,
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
    runbook::{
        config_block::{ConfigBlock, RepeatedNode},
        page::{CommandBlock, RunbookPage},
        service_user::{self, NETWORK, SERVICE_ID},
    },
    wait::until,
};

/// The nodes of a runner that starts with its configuration files written.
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

/// Machines with one node each.
pub struct RunbookRunner {
    program: PathBuf,
    directory: TempDir,
    shell: CommandLine,
    processes: BTreeMap<String, Process>,
    /// Replacements for texts in the pages.
    replacements: Vec<(String, String)>,
    /// The first port of `mainstay dev`.
    dev_port: u16,
    /// The `export` commands with which every page begins.
    environment: String,
    /// Those of the present page so far.
    exports: String,
    /// The command that runs a node as the service user; empty if nodes run as the operator.
    as_service_user: Vec<String>,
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
        let mut runner = Self::without_nodes(program).await;
        let base_port = free_port_range(DEV_NODES, 10);
        let offsets = (0..DEV_NODES).flat_map(|node| [10 * node, 10 * node + 1]);
        let address = |port: u16| format!("127.0.0.1:{port}");
        runner.replacements =
            offsets.map(|it| (address(2379 + it), address(base_port + it))).collect();
        runner.dev_port = base_port;
        runner.environment = format!("export MAINSTAY_ENDPOINTS={}\n", address(base_port));
        runner
    }

    /// Machines on which only the package is installed. Each has an address of its own, so that
    /// certificates matter, and its node runs as a service user while the commands run as root.
    ///
    /// # Errors
    /// The reason to skip, if this machine cannot do that.
    pub async fn with_empty_machines(program: &str) -> Result<Self, String> {
        let mut runner = Self::without_nodes(program).await;
        let directory = runner.directory.path().to_owned();
        runner.as_service_user = service_user::command_prefix(&directory)?;
        runner.program =
            service_user::reachable_program(&runner.as_service_user, &runner.program, &directory);
        let as_service =
            format!("{} {}", runner.as_service_user.join(" "), runner.program.display());
        let port = free_port_range(2, 1);
        for (there, here) in [
            ("sudo -u mainstay mainstay", as_service),
            ("-o mainstay", format!("-o {SERVICE_ID}")),
            ("-g mainstay", format!("-g {SERVICE_ID}")),
            ("10.0.", NETWORK.to_owned()),
            (":2379", format!(":{port}")),
            (":2380", format!(":{}", port + 1)),
        ] {
            runner.replace(there, &here);
        }
        runner.replace_directories();
        Ok(runner)
    }

    async fn without_nodes(program: &str) -> Self {
        Self {
            _permit: cluster_permit().await,
            program: PathBuf::from(program),
            directory: working_directory(program),
            shell: CommandLine::new("/bin/sh"),
            processes: BTreeMap::new(),
            replacements: Vec::new(),
            dev_port: 0,
            environment: String::new(),
            exports: String::new(),
            as_service_user: Vec::new(),
        }
    }

    fn replace_directories(&mut self) {
        for (there, here) in [("/etc/mainstay", "etc"), ("/var/lib/mainstay", "data")] {
            self.replace(there, &self.file(here).display().to_string());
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
        let mut runner = Self::without_nodes(program).await;
        runner.replace_directories();
        for host in 1..=NODES.len() {
            for port in [2379, 2380] {
                runner.replace(
                    &format!("10.0.0.{host}:{port}"),
                    &format!("127.0.0.1:{}", free_port()),
                );
            }
        }
        let founders = [1, 2, 3].map(|host| format!("\"n{host}=10.0.0.{host}:2380\""));
        for (at, name) in NODES.iter().enumerate() {
            let founders = if are_sites { &founders[at..=at] } else { &founders[..] };
            let file = format!(
                "bootstrap = [{}]\nname = \"{name}\"\ndata_dir = \"/var/lib/mainstay/{name}\"\n\
                 client_addr = \"10.0.0.{host}:2379\"\npeer_addr = \"10.0.0.{host}:2380\"\n\
                 log = \"info,openraft=warn\"\n{}",
                founders.join(", "),
                options[at],
                host = at + 1,
            );
            fs::write(runner.config_file(name), runner.replaced(&file))
                .expect("the directory is ours");
        }
        let hosts = 1..=NODES.len() - usize::from(are_sites);
        let endpoints: Vec<_> = hosts.map(|host| format!("10.0.0.{host}:2379")).collect();
        runner.environment = format!("export MAINSTAY_ENDPOINTS={}\n", endpoints.join(","));
        runner
    }

    /// Creates a client for a node. If its configuration has a certificate, the client uses TLS and the
    /// administrator's certificate in the directory `tls`.
    ///
    /// # Panics
    /// If the node does not exist.
    #[must_use]
    pub fn client(&self, name: &str) -> Client {
        let options = read_options(&self.config_file(name));
        let address = options["client_addr"].as_str().expect("an address is a string");
        #[cfg(feature = "programs")]
        if options.contains_key("cert_file") {
            return Client::with_certificate(&format!("https://{address}"), &self.file("tls"));
        }
        Client::new(&format!("http://{address}"))
    }

    fn config_file(&self, name: &str) -> PathBuf {
        self.file(&format!("etc/{name}.toml"))
    }

    /// Makes the variables that the last page has exported those of all later pages.
    pub fn keep_exports(&mut self) {
        self.environment += &std::mem::take(&mut self.exports);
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
        for step in &page.steps {
            step.configs.iter().for_each(|config| self.write_config(config));
            if !step.each {
                self.take(page, step).await;
                continue;
            }
            for node in RepeatedNode::all_after_first_in(&step.commands.join("\n")) {
                let commands = step.commands.iter().map(|command| node.adapt(command)).collect();
                self.take(page, &CommandBlock { commands, ..step.clone() }).await;
            }
        }
    }

    fn write_config(&self, config: &ConfigBlock) {
        for (path, options) in config.files() {
            let path = self.file(&self.replaced(&path));
            let mut all =
                if config.is_whole_file { toml::Table::new() } else { read_options(&path) };
            let options = self.replaced(&options.to_string());
            all.extend(options.parse::<toml::Table>().expect("a replacement keeps it valid"));
            fs::write(path, all.to_string()).expect("the directory is ours");
        }
    }

    async fn take(&mut self, page: &RunbookPage, step: &CommandBlock) {
        let prints = step.prints.iter().map(|words| self.replaced(words)).collect();
        let step = &CommandBlock { prints, ..step.clone() };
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

    /// Repeats a command until it succeeds, and returns its output.
    ///
    /// # Panics
    /// If it does not succeed.
    pub async fn succeeds(&self, command: &str) -> String {
        until(command, async || {
            let done = self.run(command).await;
            if done.exit == 0 { Ok(done.stdout) } else { Err(done.stdout + &done.stderr) }
        })
        .await
    }

    fn replaced(&self, text: &str) -> String {
        let replacements = self.replacements.iter();
        replacements.fold(text.to_owned(), |text, (there, here)| text.replace(there, here))
    }

    /// The script that runs `command` in the directory and with the variables of the page.
    fn script(&self, command: &str) -> String {
        // A node's own machine has none of the variables of the operator's.
        let environment = if command.contains("--config ") { "" } else { &self.environment };
        // The file `.curlrc` has an option with the same effect, and curl rejects both together.
        let command = command.replace("curl --fail ", "curl ");
        let command = self.replaced(&format!("{environment}{}{command}", self.exports));
        format!(
            "cd '{}'\nexport {PROFILE} CURL_HOME=. PATH='{}':\"$PATH\"\n{command}",
            self.directory.path().display(),
            self.directory.path().join("bin").display(),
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
        let port = self.dev_port.to_string();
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
        assert!(self.config_file(name).exists(), "{what}: there is no node {name}");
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
        let file = self.config_file(name);
        let process = self.start_program(name, &["serve", "--config", &file.display().to_string()]);
        let before = self.processes.insert(name.to_owned(), process);
        assert!(before.is_none(), "{name} runs already");
    }

    /// Starts the program with the log of `name`.
    fn start_program(&self, name: &str, args: &[&str]) -> Process {
        let (program, log) = (self.program.display().to_string(), self.log(name));
        let as_user: Vec<&str> = self.as_service_user.iter().map(String::as_str).collect();
        let words = [&[PROFILE], &as_user[..], &[&program], args].concat();
        Process::start(Path::new("env"), words, &log, &log)
    }

    async fn stop(&mut self, name: &str) {
        let Some(mut process) = self.processes.remove(name) else { return };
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
            let files = fs::read_dir(self.directory.path()).into_iter().flatten().flatten();
            let mut logs: Vec<PathBuf> = files.map(|entry| entry.path()).collect();
            logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
            logs.sort();
            logs.iter().for_each(|log| print_end_of(log));
        }
    }
}

fn read_options(file: &Path) -> toml::Table {
    let text =
        fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
