//! A machine on which etcd and `mainstay etcd` run in turn, with the same flags.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_tests::{
    Client, CommandLine, CommandOutput, Process, Signal, base64, find_program, free_port, or_skip,
    until,
};
use serde_json::{Value, json};

use crate::PROGRAM;

pub(super) struct Machine {
    etcd: PathBuf,
    pub(super) etcdctl: PathBuf,
    /// The program that restores a snapshot.
    etcdutl: PathBuf,
    pub(super) client: Client,
    /// The `host:port` for peers.
    pub(super) peer_address: String,
    /// The flags for the name and the members.
    member_flags: String,
    pub(super) more_flags: String,
    /// Its directory has the data, too.
    shell: CommandLine,
    process: Option<Process>,
    /// The number of servers so far; each has a log of its own.
    runs: usize,
}

/// The only machine of a cluster.
pub(super) fn machine() -> Option<Machine> {
    machines(1)?.pop()
}

/// The machines of one cluster, unless etcd is not installed. Nothing runs yet.
pub(super) fn machines(count: usize) -> Option<Vec<Machine>> {
    let etcd = or_skip(find_program("ETCD", "etcd"))?;
    let etcdctl = or_skip(find_program("ETCDCTL", "etcdctl"))?;
    let etcdutl = Some(etcdctl.with_file_name("etcdutl")).filter(|it| it.exists());
    let url = |_number| format!("http://127.0.0.1:{}", free_port());
    let peers: Vec<_> = (0..count).map(url).collect();
    let cluster = peers.iter().enumerate().map(|(number, peer)| format!("e{number}={peer}"));
    let cluster = cluster.collect::<Vec<_>>().join(",");
    // A sole member starts sooner with a short timeout; a long one selects the profile `wan`.
    let election_timeout_ms = if count == 1 { 300 } else { 1_500 };
    let machine = |(number, peer): (usize, &String)| Machine {
        etcd: etcd.clone(),
        etcdctl: etcdctl.clone(),
        etcdutl: etcdutl.clone().unwrap_or_else(|| etcdctl.clone()),
        client: Client::new(&url(number)),
        peer_address: peer.trim_start_matches("http://").to_owned(),
        member_flags: format!(
            "--name e{number} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
             --initial-cluster {cluster} --heartbeat-interval 30 \
             --election-timeout {election_timeout_ms}"
        ),
        more_flags: String::new(),
        shell: CommandLine::new(PROGRAM),
        process: None,
        runs: 0,
    };
    Some(peers.iter().enumerate().map(machine).collect())
}

impl Machine {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.shell.directory().join(name)
    }

    pub(super) fn flags(&self) -> String {
        let (client, data_dir) = (self.client.url(), self.path("data"));
        format!(
            "{} --listen-client-urls {client} --advertise-client-urls {client} --data-dir {} {}",
            self.member_flags,
            data_dir.display(),
            self.more_flags
        )
    }

    fn start(&mut self, program: &Path, words: &str) {
        self.runs += 1;
        let log = self.path(&format!("log-{}", self.runs));
        self.process = Some(Process::start(program, words.split_whitespace(), &log, &log));
    }

    pub(super) fn start_etcd(&mut self) {
        self.start(&self.etcd.clone(), &self.flags());
    }

    pub(super) fn start_mainstay(&mut self) {
        self.start(Path::new(PROGRAM), &format!("etcd {}", self.flags()));
    }

    pub(super) async fn stop(&mut self, signal: Signal) {
        let mut process = self.process.take().expect("runs");
        process.signal(signal);
        process.end().await;
    }

    /// Waits for the server to end with an error, and returns its log.
    pub(super) async fn failure(&mut self) -> String {
        let mut process = self.process.take().expect("runs");
        assert_ne!(process.exit_code().await, 0, "{}", process.stderr());
        process.stderr()
    }

    pub(super) async fn assert_etcd_fails(&mut self) {
        self.start_etcd();
        let log = self.failure().await;
        assert!(log.contains("not a directory") || log.contains("proxy"), "{log}");
    }

    /// Checks that Mainstay does not start, and says `words`.
    pub(super) async fn assert_refused(&mut self, words: &str) {
        self.start_mainstay();
        let log = self.failure().await;
        assert!(log.contains(words), "{log}");
    }

    /// Runs a line of an operator's script in the directory around `data`.
    pub(super) fn script(&self, line: &str) {
        let mut shell = Command::new("sh");
        let line = line.replace("etcdutl", &self.etcdutl.display().to_string());
        let output = shell.args(["-ec", &line]).current_dir(self.path("")).output().expect("runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Waits until the log of the server has `words`.
    pub(super) async fn logs(&self, words: &str) {
        let process = self.process.as_ref().expect("runs");
        let missing = || Some(process.stderr()).filter(|log| !log.contains(words));
        until(words, async || missing().map_or(Ok(()), Err)).await;
    }

    /// Repeats a call of etcd's gateway until it succeeds.
    pub(super) async fn call(&self, method: &str, body: Value) -> Value {
        let process = self.process.as_ref().expect("runs");
        until(method, async || {
            let request = self.client.post(&format!("/v3/{method}"), &body);
            match request.within(Duration::from_secs(5)).send().await {
                Ok(response) if response.status == 200 => Ok(response.json()),
                Ok(response) => Err(format!("{}\n{}", response.text(), process.stderr())),
                Err(error) => Err(format!("{error}\n{}", process.stderr())),
            }
        })
        .await
    }

    /// Writes the one key of these tests.
    pub(super) async fn put(&self, value: &str) {
        self.call("kv/put", json!({ "key": base64("k"), "value": base64(value) })).await;
    }

    pub(super) async fn value(&self) -> String {
        let found = self.call("kv/range", json!({ "key": base64("k") })).await;
        let value = STANDARD.decode(found["kvs"][0]["value"].as_str().unwrap_or_default());
        String::from_utf8(value.expect("is base64")).expect("is text")
    }

    pub(super) async fn command(&self, words: &str) -> CommandOutput {
        self.shell.run(&words.split_whitespace().collect::<Vec<_>>()).await
    }

    pub(super) async fn command_in_data_dir(&self, words: &str) -> CommandOutput {
        self.command(&format!("{words} --data-dir {}", self.path("data").display())).await
    }

    /// `words` begin with the choice about the later writes.
    pub(super) async fn revert(&self, words: &str) -> CommandOutput {
        let etcdutl = self.etcdutl.display();
        self.command_in_data_dir(&format!("revert-etcd --etcdutl {etcdutl} --later-writes {words}"))
            .await
    }
}
