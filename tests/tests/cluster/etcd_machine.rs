//! A machine on which a real etcd and Mainstay use one data directory in turn.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_tests::{
    Client, CommandLine, CommandOutput, Process, Signal, base64, crc32c, find_program, free_port,
    or_skip, until,
};
use serde_json::{Value, json};

use crate::PROGRAM;

pub(super) struct Machine {
    etcd: PathBuf,
    pub(super) etcdctl: PathBuf,
    /// The program that restores a snapshot.
    etcdutl: PathBuf,
    name: String,
    pub(super) client: Client,
    /// The `host:port` for peers.
    pub(super) peer_address: String,
    /// The value of `--initial-cluster`.
    cluster: String,
    election_timeout_ms: u32,
    /// Further flags of etcd, which `mainstay etcd` gets too.
    pub(super) more_flags: String,
    /// Further options of `mainstay serve`.
    pub(super) serve_options: String,
    /// Its directory has the data, too.
    shell: CommandLine,
    process: Option<Process>,
    /// The number of processes so far; each has a log of its own.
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
        name: format!("e{number}"),
        cluster: cluster.clone(),
        election_timeout_ms,
        serve_options: String::new(),
        more_flags: String::new(),
        shell: CommandLine::new(PROGRAM),
        process: None,
        runs: 0,
    };
    Some(peers.iter().enumerate().map(machine).collect())
}

/// A call of etcd's JSON gateway that may fail.
pub(super) async fn try_call(client: &Client, method: &str, body: &Value) -> Result<Value, String> {
    let request = client.post(&format!("/v3/{method}"), body).within(Duration::from_secs(5));
    match request.send().await {
        Ok(response) if response.status == 200 => Ok(response.json()),
        Ok(response) => Err(response.text()),
        Err(error) => Err(error.to_string()),
    }
}

/// A number, which the gateway writes as a string, and not at all if it is 0.
pub(super) fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().expect("is a number"))
}

impl Machine {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.shell.directory().join(name)
    }

    pub(super) fn flags(&self) -> String {
        let Self { name, peer_address, cluster, election_timeout_ms, more_flags, .. } = self;
        let client = self.client.url();
        format!(
            "--name {name} --listen-peer-urls http://{peer_address} \
             --initial-advertise-peer-urls http://{peer_address} --initial-cluster {cluster} \
             --heartbeat-interval 30 --election-timeout {election_timeout_ms} \
             --listen-client-urls {client} --advertise-client-urls {client} --data-dir {} {more_flags}",
            self.path("data").display(),
        )
    }

    fn run(&mut self, program: &Path, words: &str) -> Process {
        self.runs += 1;
        let log = self.path(&format!("log-{}", self.runs));
        Process::start(program, words.split_whitespace(), &log, &log)
    }

    pub(super) fn start_etcd(&mut self) {
        self.start_etcd_with("");
    }

    pub(super) fn start_etcd_with(&mut self, flags: &str) {
        self.process = Some(self.run(&self.etcd.clone(), &format!("{} {flags}", self.flags())));
    }

    /// Starts `mainstay etcd` with the flags of etcd.
    pub(super) fn start_mainstay(&mut self) {
        self.process = Some(self.run(Path::new(PROGRAM), &format!("etcd {}", self.flags())));
    }

    /// Starts `mainstay serve`, which converts the data of etcd.
    pub(super) fn start_serve(&mut self) {
        self.process = Some(self.run_serve("convert"));
    }

    /// Its list of members names only itself, as on the first node of kubeadm.
    fn run_serve(&mut self, etcd_data: &str) -> Process {
        let Self { name, peer_address, serve_options, .. } = &*self;
        let client = self.client.url().trim_start_matches("http://");
        let words = format!(
            "serve --name {name} --client-addr {client} --peer-addr {peer_address} \
             --bootstrap {name}={peer_address} --etcd-data {etcd_data} --profile wan \
             --data-dir {} {serve_options}",
            self.path("data").display(),
        );
        self.run(Path::new(PROGRAM), &words)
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

    /// Checks that `mainstay serve` does not start, and says `words`. A running server stays.
    pub(super) async fn assert_serve_refused(&mut self, etcd_data: &str, words: &str) {
        let mut process = self.run_serve(etcd_data);
        let code = process.exit_code().await;
        assert!(code == 1 && process.stderr().contains(words), "{code}: {}", process.stderr());
    }

    /// Checks that `mainstay etcd` does not start, and says `words`.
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
            let response = try_call(&self.client, method, &body).await;
            response.map_err(|error| format!("{error}\n{}", process.stderr()))
        })
        .await
    }

    /// Writes the key that [`Self::value`] reads.
    pub(super) async fn put(&self, value: &str) {
        self.call("kv/put", json!({ "key": base64("k"), "value": base64(value) })).await;
    }

    pub(super) async fn value(&self) -> String {
        let found = self.call("kv/range", json!({ "key": base64("k") })).await;
        let value = STANDARD.decode(found["kvs"][0]["value"].as_str().unwrap_or_default());
        String::from_utf8(value.expect("is base64")).expect("is text")
    }

    pub(super) async fn serves(&mut self) {
        let process = self.process.as_mut().expect("runs");
        until(&format!("{} to serve", self.name), async || {
            assert!(process.ended().is_none(), "it has ended: {}", process.stderr());
            match try_call(&self.client, "kv/range", &json!({ "key": base64("a") })).await {
                Err(error) if !error.contains("user name is empty") => {
                    Err(format!("{error}\n{}", process.stderr()))
                }
                _served => Ok(()),
            }
        })
        .await;
    }

    /// A call that must succeed at the first attempt.
    pub(super) async fn call_once(&self, method: &str, body: Value) -> Value {
        let response = self.client.post(&format!("/v3/{method}"), &body).response().await;
        response.expect_status(200).json()
    }

    /// Returns the revision.
    pub(super) async fn put_once(&self, key: &str, value: &str) -> u64 {
        let put = json!({ "key": base64(key), "value": base64(value) });
        number(&self.call_once("kv/put", put).await["header"]["revision"])
    }

    /// All pairs at a revision, 0 for the present.
    pub(super) async fn pairs(&self, revision: u64) -> Value {
        let all = json!({ "key": base64("\0"), "range_end": base64("\0"), "revision": revision });
        self.call_once("kv/range", all).await["kvs"].take()
    }

    /// The id of the cluster and of this member, and all members by id.
    pub(super) async fn identity(&self) -> (u64, u64, BTreeMap<u64, Value>) {
        let list = self.call_once("cluster/member/list", json!({})).await;
        let members = list["members"].as_array().expect("has members").iter();
        let members = members.map(|member| (number(&member["ID"]), member.clone())).collect();
        (number(&list["header"]["cluster_id"]), number(&list["header"]["member_id"]), members)
    }

    /// Runs `etcdctl` with this machine as its endpoint. Returns its output, or its error.
    pub(super) async fn etcdctl(&mut self, words: &str) -> Result<String, String> {
        let endpoint = self.client.url();
        let words =
            format!("--endpoints {endpoint} --dial-timeout=30s --command-timeout=30s {words}");
        let mut process = self.run(&self.etcdctl.clone(), &words);
        if process.exit_code().await == 0 { Ok(process.stdout()) } else { Err(process.stderr()) }
    }

    /// Replaces the data directory by one that etcd restores from `file`.
    pub(super) async fn restore(&mut self, file: &str) {
        fs::remove_dir_all(self.path("data")).expect("is removed");
        let Self { name, cluster, peer_address, .. } = &*self;
        let words = format!(
            "snapshot restore {file} --data-dir {} --name {name} --initial-cluster {cluster} \
             --initial-advertise-peer-urls http://{peer_address} --initial-cluster-token restored",
            self.path("data").display(),
        );
        self.etcdctl(&words).await.expect("restores");
    }

    /// Length, time of change and the checksum of the beginning of each of etcd's files.
    pub(super) fn etcd_files(&self) -> BTreeMap<PathBuf, String> {
        let list = |part| fs::read_dir(self.path("data").join(part)).expect("lists");
        let describe = |path: PathBuf| {
            let (bytes, changed) = (fs::read(&path), path.metadata().and_then(|it| it.modified()));
            let bytes = bytes.expect("is read");
            let checksum = crc32c(&bytes[..bytes.len().min(64 * 1024)]);
            (path, format!("{} {:?} {checksum}", bytes.len(), changed.expect("has a time")))
        };
        let entries = list("member/snap").chain(list("member/wal"));
        entries.map(|entry| describe(entry.expect("is there").path())).collect()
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
