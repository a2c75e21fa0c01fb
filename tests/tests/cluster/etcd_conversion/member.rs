//! A member of a cluster whose data directory is used by a real etcd and by Mainstay in turn.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_tests::{
    Client, CommandLine, Process, Signal, base64, crc32c, find_program, free_port, or_skip,
    temporary_directory, until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::PROGRAM;

/// The programs of etcd.
#[derive(Clone)]
pub(super) struct Etcd {
    server: PathBuf,
    etcdctl: PathBuf,
}

pub(super) struct Member {
    etcd: Etcd,
    pub(super) name: String,
    pub(super) client: Client,
    pub(super) peer_address: String,
    /// The value of `--initial-cluster`.
    cluster: String,
    directory: TempDir,
    process: Option<Process>,
    /// The number of processes so far; each has a log of its own.
    runs: usize,
    /// Further options of Mainstay.
    pub(super) options: Vec<String>,
}

/// Starts a cluster of etcd, unless that is not installed.
pub(super) async fn etcd_cluster(size: usize) -> Option<Vec<Member>> {
    let server = or_skip(find_program("ETCD", "etcd"))?;
    let etcd = Etcd { server, etcdctl: or_skip(find_program("ETCDCTL", "etcdctl"))? };
    let member = |number| Member {
        etcd: etcd.clone(),
        name: format!("e{number}"),
        client: Client::new(&format!("http://127.0.0.1:{}", free_port())),
        peer_address: format!("127.0.0.1:{}", free_port()),
        cluster: String::new(),
        directory: temporary_directory(),
        process: None,
        runs: 0,
        options: Vec::new(),
    };
    let mut members: Vec<Member> = (1..=size).map(member).collect();
    let cluster = members.iter().map(|it| format!("{}=http://{}", it.name, it.peer_address));
    let cluster = cluster.collect::<Vec<_>>().join(",");
    for member in &mut members {
        member.cluster.clone_from(&cluster);
        member.start_etcd(&[]);
    }
    for member in &mut members {
        member.serves().await;
    }
    Some(members)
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

impl Member {
    pub(super) fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// A path beside the data directory.
    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn run(&mut self, program: &Path, arguments: &[&str]) -> Process {
        self.runs += 1;
        let log = PathBuf::from(self.path(&format!("log-{}", self.runs)));
        Process::start(program, arguments, &log, &log)
    }

    pub(super) fn start_etcd(&mut self, more: &[&str]) {
        let (client, peer) = (self.client.url(), format!("http://{}", self.peer_address));
        let flags = format!(
            "--name {} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {} \
             --snapshot-count 25",
            self.name, self.cluster,
        );
        let (program, data_dir) = (self.etcd.server.clone(), self.path("data"));
        let flags: Vec<&str> = flags.split(' ').chain(["--data-dir", &data_dir]).collect();
        self.process = Some(self.run(&program, &[&flags, more].concat()));
    }

    /// Its list of members names only itself, as on the first node of kubeadm.
    fn run_mainstay(&mut self, etcd_data: &str) -> Process {
        let Self { name, peer_address, .. } = self;
        let client = self.client.url().trim_start_matches("http://");
        let flags = format!(
            "serve --name {name} --client-addr {client} --peer-addr {peer_address} \
             --bootstrap {name}={peer_address} --etcd-data {etcd_data} --profile wan"
        );
        let (data_dir, options) = (self.path("data"), self.options.clone());
        let mut flags: Vec<&str> = flags.split(' ').chain(["--data-dir", &data_dir]).collect();
        flags.extend(options.iter().map(String::as_str));
        self.run(Path::new(PROGRAM), &flags)
    }

    pub(super) fn start_mainstay(&mut self) {
        self.process = Some(self.run_mainstay("convert"));
    }

    /// Checks that Mainstay does not start, and says `words`.
    pub(super) async fn assert_refused(&mut self, etcd_data: &str, words: &str) {
        let mut process = self.run_mainstay(etcd_data);
        let code = process.exit_code().await;
        assert!(code == 1 && process.stderr().contains(words), "{code}: {}", process.stderr());
    }

    pub(super) async fn stop(&mut self, signal: Signal) {
        let mut process = self.process.take().expect("runs");
        process.signal(signal);
        process.end().await;
    }

    /// Waits until the log of the present process has `words`.
    pub(super) async fn logs(&self, words: &str) {
        let process = self.process.as_ref().expect("runs");
        until(words, async || {
            Some(process.stderr()).filter(|log| !log.contains(words)).map_or(Ok(()), Err)
        })
        .await;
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

    /// A call that must succeed.
    pub(super) async fn call(&self, method: &str, body: Value) -> Value {
        let response = self.client.post(&format!("/v3/{method}"), &body).response().await;
        response.expect_status(200).json()
    }

    /// Returns the revision.
    pub(super) async fn put(&self, key: &str, value: &str) -> u64 {
        let put = json!({ "key": base64(key), "value": base64(value) });
        number(&self.call("kv/put", put).await["header"]["revision"])
    }

    /// All pairs at a revision, 0 for the present.
    pub(super) async fn pairs(&self, revision: u64) -> Value {
        let all = json!({ "key": base64("\0"), "range_end": base64("\0"), "revision": revision });
        self.call("kv/range", all).await["kvs"].take()
    }

    /// The id of the cluster and of this member, and all members by id.
    pub(super) async fn identity(&self) -> (u64, u64, BTreeMap<u64, Value>) {
        let list = self.call("cluster/member/list", json!({})).await;
        let members = list["members"].as_array().expect("has members").iter();
        let members = members.map(|member| (number(&member["ID"]), member.clone())).collect();
        (number(&list["header"]["cluster_id"]), number(&list["header"]["member_id"]), members)
    }

    /// Runs `etcdctl` with this member as its endpoint. Returns its output, or its error.
    pub(super) async fn etcdctl(&mut self, words: &str) -> Result<String, String> {
        let (program, endpoint) = (self.etcd.etcdctl.clone(), self.client.url().to_owned());
        let flags = ["--endpoints", &endpoint, "--dial-timeout=30s", "--command-timeout=30s"];
        let words: Vec<&str> = flags.into_iter().chain(words.split(' ')).collect();
        let mut process = self.run(&program, &words);
        if process.exit_code().await == 0 { Ok(process.stdout()) } else { Err(process.stderr()) }
    }

    /// Replaces the data directory by one that etcd restores from `file`.
    pub(super) async fn restore(&mut self, file: &str) {
        fs::remove_dir_all(self.data_dir()).expect("is removed");
        let Self { name, cluster, peer_address, .. } = &*self;
        let words = format!(
            "snapshot restore {file} --data-dir {} --name {name} --initial-cluster {cluster} \
             --initial-advertise-peer-urls http://{peer_address} --initial-cluster-token restored",
            self.path("data"),
        );
        self.etcdctl(&words).await.expect("restores");
    }

    /// Length, time of change and the checksum of the beginning of each of etcd's files.
    pub(super) fn etcd_files(&self) -> BTreeMap<PathBuf, String> {
        let list = |part| fs::read_dir(self.data_dir().join(part)).expect("lists");
        let describe = |path: PathBuf| {
            let (bytes, changed) = (fs::read(&path), path.metadata().and_then(|it| it.modified()));
            let bytes = bytes.expect("is read");
            let checksum = crc32c(&bytes[..bytes.len().min(64 * 1024)]);
            (path, format!("{} {:?} {checksum}", bytes.len(), changed.expect("has a time")))
        };
        let entries = list("member/snap").chain(list("member/wal"));
        entries.map(|entry| describe(entry.expect("is there").path())).collect()
    }

    /// Gives etcd its files back.
    pub(super) async fn discard_later_writes(&self) {
        let words = ["revert-etcd", "--later-writes", "discard", "--data-dir", &self.path("data")];
        CommandLine::new(PROGRAM).run(&words).await.expect_exit(0);
    }
}
