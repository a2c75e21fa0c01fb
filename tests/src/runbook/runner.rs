//! Executes the commands of the runbook on simulated machines, which share one directory.
//!
//! The commands run unchanged in a shell, except for machine-specific parts: addresses,
//! `/etc/mainstay` and `/var/lib/mainstay` are replaced, and `systemctl` starts and stops real
//! processes of the program under test. Blocks of configuration are written as the page describes them.

mod processes;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use mainstay_world::test_support::temporary_directory;
use tempfile::TempDir;

use crate::{
    client::Client,
    cluster::{ClusterPermit, cluster_permit, print_end_of},
    command_line::{CommandLine, CommandOutput},
    free_ports::{free_port, free_port_range},
    process::Process,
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

/// The variables with which a slow machine causes no timeouts of commands.
const LONG_TIMEOUTS: &str =
    "export MAINSTAY_TIMEOUT=1m ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=1m\n";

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
    /// The commands that set the variables with which every page begins.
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
        // The package creates this directory.
        std::os::unix::fs::chown(runner.file("data"), Some(SERVICE_ID), Some(SERVICE_ID))
            .expect("root may");
        runner.program =
            service_user::reachable_program(&runner.as_service_user, &runner.program, &directory);
        let as_service =
            format!("{} {}", runner.as_service_user.join(" "), runner.program.display());
        let port = free_port_range(2, 1);
        for (there, here) in [
            ("sudo -u mainstay mainstay", as_service),
            // The machines share one directory. With `-C`, a file that is the same on all of them is
            // not replaced while a starting node reads it.
            ("install -D ", "install -C -D ".to_owned()),
            (
                "config init ",
                "config init --install-dir /etc/mainstay --data-root /var/lib/mainstay ".to_owned(),
            ),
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
                runner.replace_address(&format!("10.0.0.{host}:{port}"));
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
    /// administrator's certificate in the directory `admin/tls`, or else in `tls`.
    ///
    /// # Panics
    /// If the node does not exist.
    #[must_use]
    pub fn client(&self, name: &str) -> Client {
        let options = read_options(&self.config_file(name));
        let address = options["client_addr"].as_str().expect("an address is a string");
        #[cfg(feature = "programs")]
        if options.contains_key("cert_file") {
            let directory = if self.file("admin").exists() { "admin/tls" } else { "tls" };
            return Client::with_certificate(&format!("https://{address}"), &self.file(directory));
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

    /// Replaces an address in the pages with a free port on loopback, and returns that address.
    pub fn replace_address(&mut self, there: &str) -> String {
        let here = format!("127.0.0.1:{}", free_port());
        self.replace(there, &here);
        here
    }

    /// Makes `program` the one that the commands of the pages call `name`.
    ///
    /// # Panics
    /// If the name is taken.
    pub fn install(&self, name: &str, program: &Path) {
        let program = std::path::absolute(program).expect("there is a working directory");
        std::os::unix::fs::symlink(program, self.file("bin").join(name)).expect("the name is free");
    }

    /// Sets options in the file of a node, where they take effect at its next start.
    ///
    /// # Panics
    /// If the node does not exist, or `options` is not valid TOML.
    pub fn set_options(&self, name: &str, options: &str) {
        let path = self.config_file(name);
        self.write_options(&path, read_options(&path), options);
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

    /// Executes all steps of the page in order, in a new shell.
    ///
    /// # Panics
    /// If a command does not end with the expected exit code.
    pub async fn follow(&mut self, page: &RunbookPage) {
        self.exports.clear();
        for step in &page.steps {
            self.follow_step(&page.name, step).await;
        }
    }

    /// Executes one step of the page `name`, in the shell of the steps before it. Returns the
    /// output of the commands that it has waited for.
    ///
    /// # Panics
    /// As [`Self::follow`].
    pub async fn follow_step(&mut self, name: &str, step: &CommandBlock) -> Vec<CommandOutput> {
        step.configs.iter().for_each(|config| self.write_config(config));
        if !step.each {
            return self.take(name, step).await;
        }
        let mut outputs = Vec::new();
        for node in RepeatedNode::all_after_first_in(&step.commands.join("\n")) {
            let commands = step.commands.iter().map(|command| node.adapt(command)).collect();
            outputs.extend(self.take(name, &CommandBlock { commands, ..step.clone() }).await);
        }
        outputs
    }

    fn write_config(&self, config: &ConfigBlock) {
        for (path, options) in config.files() {
            let path = self.file(&self.replaced(&path));
            let kept = if config.is_whole_file { toml::Table::new() } else { read_options(&path) };
            self.write_options(&path, kept, &options.to_string());
        }
    }

    fn write_options(&self, path: &Path, mut kept: toml::Table, options: &str) {
        kept.extend(self.replaced(options).parse::<toml::Table>().expect("the options are TOML"));
        fs::write(path, kept.to_string()).expect("the directory is ours");
    }

    async fn take(&mut self, page: &str, step: &CommandBlock) -> Vec<CommandOutput> {
        let prints = step.prints.iter().map(|words| self.replaced(words)).collect();
        let step = &CommandBlock { prints, ..step.clone() };
        let mut outputs = Vec::new();
        for command in &step.commands {
            let what = format!("{page}, line {}: {command}", step.line);
            let is_last = step.commands.last() == Some(command);
            let is_right = |finished: &CommandOutput| {
                step.exits.contains(&finished.exit)
                    && (!is_last || step.is_printed_in(&finished.stdout))
            };
            if let Some(args) = command.strip_prefix("systemctl ") {
                self.systemctl(&what, args).await;
            } else if let Some(flags) = flags_of_dev_cluster(command) {
                self.start_dev(flags).await;
            } else if let Some(name) = step.running.as_ref().filter(|_name| is_last) {
                self.start_command(name, command);
            } else if command.starts_with("export ") || command.starts_with(". ") {
                self.exports += &format!("{command}\n");
            } else if step.until {
                let finished = until(&what, async || {
                    let finished = self.run(command).await;
                    if is_right(&finished) {
                        return Ok(finished);
                    }
                    Err(format!("{}: {}{}", finished.exit, finished.stdout, finished.stderr))
                });
                outputs.push(finished.await);
            } else {
                // Only a command that is meant to fail may run into its timeout.
                let timeouts = if step.exits == [0] { LONG_TIMEOUTS } else { "" };
                let finished = self.run(&format!("{timeouts}{command}")).await;
                let CommandOutput { exit, stdout, stderr } = &finished;
                let CommandBlock { exits, prints, .. } = step;
                assert!(
                    is_right(&finished),
                    "{what}\nended with {exit}; wanted are {exits:?} and {prints:?}\n{stdout}\n{stderr}"
                );
                outputs.push(finished);
            }
        }
        outputs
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

    /// A text of a page after the replacements.
    #[must_use]
    pub fn replaced(&self, text: &str) -> String {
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

/// The flags of a `mainstay dev` that starts a cluster and keeps running.
fn flags_of_dev_cluster(command: &str) -> Option<&str> {
    let flags = command.strip_prefix("mainstay dev")?;
    let starts = flags.is_empty() || flags.starts_with(" --") && !flags.contains("--scenario");
    starts.then_some(flags)
}

fn read_options(file: &Path) -> toml::Table {
    let text =
        fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
