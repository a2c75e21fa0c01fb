//! Tests `etcdctl snapshot save` with Mainstay, and restores a real etcd from the saved file.
//!
//! The file is checked by etcd's own programs: `snapshot status` opens it with bbolt and checks
//! every page, and an etcd that was restored from it is compared with the original cluster.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::{
    CompactionRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, RangeRequest,
};
use mainstay_tests::{Process, free_port, or_skip, temporary_directory};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Code;

use crate::conformance::{
    etcdctl::etcdctl,
    import::EtcdClient,
    system_under_test::{Etcd, SystemUnderTest},
};

/// `etcdctl` and a directory for its files.
struct SnapshotTool {
    etcdctl: PathBuf,
    directory: TempDir,
}

impl SnapshotTool {
    fn new(etcdctl: PathBuf) -> Self {
        Self { etcdctl, directory: temporary_directory() }
    }

    /// Runs `etcdctl`, which must succeed, and returns its output.
    async fn run(&self, args: &[&str]) -> String {
        // Each command needs its own files, because output is appended.
        let directory = temporary_directory();
        let (out, err) = (directory.path().join("out"), directory.path().join("err"));
        let args = args.iter().map(|word| (*word).to_owned());
        let mut process = Process::start(&self.etcdctl, args, &out, &err);
        let code = process.exit_code().await;
        assert_eq!(code, 0, "{}{}", process.stdout(), process.stderr());
        process.stdout()
    }

    /// Saves a snapshot of the node at `address`. Returns the file and the output of `snapshot
    /// status`.
    async fn save(&self, address: &str, name: &str) -> (PathBuf, Value) {
        let file = self.directory.path().join(name);
        let path = text(&file);
        self.run(&["--endpoints", address, "--dial-timeout=1m", "snapshot", "save", path]).await;
        let status = self.run(&["snapshot", "status", path, "--write-out", "json"]).await;
        (file.clone(), serde_json::from_str(&status).expect("is JSON"))
    }

    /// Starts an etcd restored from a file.
    async fn restore(&self, etcd: &Etcd, file: &Path) -> SystemUnderTest {
        let (directory, peer) = (temporary_directory(), free_port());
        let url = format!("http://127.0.0.1:{peer}");
        let data = directory.path().join("data");
        let cluster = format!("e1={url}");
        let args = ["snapshot", "restore", text(file), "--data-dir", text(&data)];
        let names = ["--name", "e1", "--initial-cluster", &cluster];
        let args = [&args[..], &names, &["--initial-advertise-peer-urls", &url]].concat();
        self.run(&args).await;
        SystemUnderTest::etcd_in(etcd, directory, peer).await
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the directories of tests are text")
}

/// Writes all kinds of data, with a compaction in between. Returns the compaction revision.
async fn fill(api: &mut EtcdClient) -> i64 {
    api.fill().await;
    let compacted = api.put("often", "4", 0).await - 1;
    let request = CompactionRequest { revision: compacted, physical: false };
    api.kv.compact(request).await.expect("is compacted");
    for number in 0..300 {
        api.put(format!("late/{}", number % 40), number.to_string(), 0).await;
    }
    api.delete("often").await;
    api.delete("many/00007").await;
    api.put("often", "anew", 0).await;
    compacted
}

/// The keys of a lease, sorted because etcd returns them in any order.
async fn keys_of(api: &mut EtcdClient, lease: i64) -> Vec<Bytes> {
    let request = LeaseTimeToLiveRequest { id: lease, keys: true };
    let shown = api.lease.lease_time_to_live(request).await.expect("is shown");
    let mut keys = shown.into_inner().keys;
    keys.sort_unstable();
    keys
}

async fn refused_at(api: &mut EtcdClient, revision: i64) -> (Code, String) {
    let key = Bytes::from_static(b"often");
    let request = RangeRequest { key, revision, ..RangeRequest::default() };
    let status = api.kv.range(request).await.expect_err("is compacted");
    (status.code(), status.message().to_owned())
}

/// Compares the data at a selection of the readable revisions, including the lowest and the newest
/// one, and the effect of further writes.
async fn compare(source: &mut EtcdClient, restored: &mut EtcdClient, compacted: i64) {
    let (now, revision) = source.all(0).await;
    assert_eq!(restored.all(0).await, (now, revision), "the present, field by field");
    for past in (compacted..=revision).rev().step_by(37).chain([compacted]) {
        let (wanted, _) = source.all(past).await;
        assert_eq!(restored.all(past).await.0, wanted, "revision {past}");
    }
    for past in [1, compacted - 1] {
        assert_eq!(refused_at(restored, past).await, refused_at(source, past).await);
    }
    assert_eq!(restored.leases().await, source.leases().await);
    let mut left = Vec::new();
    for api in [source, restored] {
        assert_eq!(keys_of(api, 0x1234).await, ["leased/a", "leased/b", "leased/c"]);
        assert_eq!(keys_of(api, 0x5678).await, Vec::<Bytes>::new());
        // Keys keep their history after further writes, and the end of a lease deletes its keys.
        api.put("often", "on", 0).await;
        api.lease.lease_revoke(LeaseRevokeRequest { id: 0x1234 }).await.expect("is revoked");
        let request = CompactionRequest { revision: revision + 1, physical: true };
        api.kv.compact(request).await.expect("is compacted");
        left.push(api.all(0).await);
    }
    assert_eq!(left[0], left[1]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_real_etcd_restored_from_a_snapshot_has_every_key_revision_and_lease() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let Some(etcdctl) = or_skip(etcdctl()) else { return };
    let source = SystemUnderTest::mainstay().await;
    let tool = SnapshotTool::new(etcdctl);
    let mut api = EtcdClient::of(&source.addresses[0]);

    // A nearly empty store fits into the root page as an inline bucket.
    let (_, revision) = api.all(0).await;
    let (_file, status) = tool.save(&source.addresses[0], "little").await;
    assert_eq!((&status["revision"], &status["totalSize"]), (&json!(revision), &json!(4 * 4_096)));

    let compacted = fill(&mut api).await;
    let (_, revision) = api.all(0).await;
    let mut files = Vec::new();
    for (at, address) in source.addresses.iter().enumerate() {
        // Each member creates its own snapshot. This linearizable read waits until the member has
        // applied all writes.
        EtcdClient::of(address).all(0).await;
        let (file, status) = tool.save(address, &format!("snapshot-{at}")).await;
        assert_eq!(status["revision"], revision, "{status}");
        let len = std::fs::metadata(&file).expect("was saved").len();
        assert_eq!(status["totalSize"], len - 32, "{status}");
        assert!(status["totalKey"].as_u64() > Some(5_300), "{status}");
        files.push(file);
    }
    let restored = tool.restore(&etcd, &files[1]).await;
    compare(&mut api, &mut EtcdClient::of(&restored.addresses[0]), compacted).await;
}
