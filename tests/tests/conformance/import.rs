//! Tests `mainstay import-etcd` with a real etcd and with Mainstay, which serves the same API, as
//! the source.
//!
//! Each test fills a source with all kinds of data, imports it into an empty cluster, and compares
//! both through the etcd API: every key with its revisions, version and lease.

use bytes::Bytes;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use mainstay_etcd_protocol::{
    etcdserverpb::{
        DeleteRangeRequest, LeaseGrantRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest,
        PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest, kv_client::KvClient,
        lease_client::LeaseClient, maintenance_client::MaintenanceClient, request_op::Request,
        watch_client::WatchClient,
    },
    mvccpb::KeyValue,
};
use mainstay_tests::{Cluster, CommandLine, CommandOutput, base64, free_port, or_skip, until};
use serde_json::{Value, json};
use tonic::body::Body;

use crate::{
    PROGRAM,
    conformance::system_under_test::{Etcd, SystemUnderTest},
};

/// The documented exit codes.
pub(crate) const DONE: i32 = 0;
pub(crate) const FAILED: i32 = 1;
pub(crate) const UNAVAILABLE: i32 = 4;

type Channel = Client<HttpConnector, Body>;

/// The etcd API of one node.
#[derive(Clone)]
pub(crate) struct EtcdClient {
    pub(crate) kv: KvClient<Channel>,
    pub(crate) lease: LeaseClient<Channel>,
    pub(crate) maintenance: MaintenanceClient<Channel>,
    pub(crate) watch: WatchClient<Channel>,
}

/// A source, an empty cluster, and the command line for the import.
struct Migration {
    source: SystemUnderTest,
    here: Cluster,
    commands: CommandLine,
}

impl EtcdClient {
    pub(crate) fn of(address: &str) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let channel: Channel =
            Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        let origin: http::Uri = format!("http://{address}").parse().expect("is a URI");
        Self {
            kv: KvClient::with_origin(channel.clone(), origin.clone())
                .max_decoding_message_size(64 * 1024 * 1024),
            lease: LeaseClient::with_origin(channel.clone(), origin.clone()),
            watch: WatchClient::with_origin(channel.clone(), origin.clone()),
            maintenance: MaintenanceClient::with_origin(channel, origin),
        }
    }

    pub(crate) async fn put(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: i64,
    ) -> i64 {
        let request = put(key, value, lease);
        let written = self.kv.put(request).await.expect("is written").into_inner();
        written.header.expect("has a header").revision
    }

    pub(crate) async fn delete(&mut self, key: &'static str) {
        let key = Bytes::from_static(key.as_bytes());
        let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        self.kv.delete_range(request).await.expect("is deleted");
    }

    pub(crate) async fn grant(&mut self, id: i64, ttl: i64) {
        let request = LeaseGrantRequest { id, ttl };
        self.lease.lease_grant(request).await.expect("is granted");
    }

    /// Every key at `revision`, and the current revision.
    pub(crate) async fn all(&mut self, revision: i64) -> (Vec<KeyValue>, i64) {
        let everything = Bytes::from_static(b"\0");
        let (key, range_end) = (everything.clone(), everything);
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let read = self.kv.range(request).await.expect("is read").into_inner();
        (read.kvs, read.header.expect("has a header").revision)
    }

    /// The id and the granted time to live of every lease, ordered by id.
    pub(crate) async fn leases(&mut self) -> Vec<(i64, i64)> {
        let listed = self.lease.lease_leases(LeaseLeasesRequest {}).await.expect("are listed");
        let mut leases = Vec::new();
        for lease in listed.into_inner().leases {
            let request = LeaseTimeToLiveRequest { id: lease.id, keys: false };
            let shown = self.lease.lease_time_to_live(request).await.expect("is shown");
            leases.push((lease.id, shown.into_inner().granted_ttl));
        }
        leases.sort_unstable();
        leases
    }

    async fn cluster_id(&mut self) -> u64 {
        let status = self.maintenance.status(StatusRequest {}).await.expect("is shown");
        status.into_inner().header.expect("has a header").cluster_id
    }

    /// Writes all kinds of data.
    pub(crate) async fn fill(&mut self) {
        self.put("often", "1", 0).await;
        self.put("often", "2", 0).await;
        self.put("gone", "for good", 0).await;
        self.put("again", "old", 0).await;
        self.put("again", "old too", 0).await;
        self.delete("gone").await;
        self.delete("again").await;
        self.put("again", "new", 0).await;
        self.put("empty", "", 0).await;
        self.put([0, 255, 10, 0], [0, 1, 254, 255], 0).await;
        self.grant(0x1234, 600).await;
        self.grant(0x5678, 900).await;
        self.put("leased/a", "x", 0x1234).await;
        self.put("leased/b", "y", 0x1234).await;
        self.put("leased/c", "z", 0x1234).await;
        // This write detaches the key from its lease, and is its third version.
        self.put("often", "3", 0).await;
        for block in 0..50 {
            let success = (0..100).map(|number| {
                let key = format!("many/{:05}", (block * 100 + number) * 7919 % 5_000);
                let put = put(key, format!("value {block} {number}"), 0);
                RequestOp { request: Some(Request::RequestPut(put)) }
            });
            let request = TxnRequest { success: success.collect(), ..TxnRequest::default() };
            self.kv.txn(request).await.expect("is carried out");
        }
        self.put("large", vec![b'x'; 1_000_000], 0).await;
    }
}

impl Migration {
    /// Creates an empty cluster, with another Mainstay cluster as the source.
    async fn from_mainstay() -> Self {
        Self::new(SystemUnderTest::mainstay().await).await
    }

    async fn new(source: SystemUnderTest) -> Self {
        let mut here = Cluster::planned(PROGRAM, 3).await;
        here.start_all();
        for at in 0..here.len() {
            here[at].wait_until_started().await;
        }
        here.leader().await;
        Self { source, here, commands: CommandLine::new(PROGRAM) }
    }

    fn source(&self) -> EtcdClient {
        EtcdClient::of(&self.source.addresses[0])
    }

    fn here(&self) -> EtcdClient {
        EtcdClient::of(&format!("127.0.0.1:{}", self.here[1].plan.client_port))
    }

    async fn run(&self, args: &[&str]) -> CommandOutput {
        let endpoints = self.here.endpoints();
        let command = ["import-etcd", "--endpoints", &endpoints];
        self.commands.run(&[&command, args].concat()).await
    }

    /// Runs an import that must succeed, and returns its report.
    async fn import(&self, args: &[&str]) -> Value {
        let from = self.source.addresses.join(",");
        let args = [&["--from", &from, "--output", "json"], args].concat();
        self.run(&args).await.expect_exit(DONE).json()
    }

    /// Runs an import that must fail, and returns its error message.
    async fn refused(&self, args: &[&str], exit: i32) -> String {
        let from = self.source.addresses.join(",");
        let finished = self.run(&[&["--from", &from], args].concat()).await;
        finished.expect_exit(exit).stderr.clone()
    }

    /// Executes a single step of an import through the API.
    async fn step(&self, step: Value) -> Value {
        let response = self.here[0].client().post("/v1/cluster/import", &step).response().await;
        response.expect_status(200).json()
    }

    /// Compares the cluster with the source at the imported revision.
    async fn compare(&self, report: &Value) {
        let revision: i64 = text(&report["source"]["revision"]).parse().expect("a number");
        let (source, _) = self.source().all(revision).await;
        let (here, _) = self.here().all(0).await;
        assert_eq!(here.len(), source.len());
        for (here, source) in here.iter().zip(&source) {
            assert_eq!(here, source);
        }
        assert_eq!(report["verified"], true, "{report}");
        assert_eq!(text(&report["here"]["keys"]), source.len().to_string());
    }
}

pub(crate) fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> PutRequest {
    let (key, value) =
        (Bytes::copy_from_slice(key.as_ref()), Bytes::copy_from_slice(value.as_ref()));
    PutRequest { key, value, lease, ..PutRequest::default() }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

/// Imports a source with all kinds of data and compares the result.
async fn assert_imports_everything(migration: &Migration) {
    let mut source = migration.source();
    source.fill().await;
    let dry = migration.import(&["--dry-run"]).await;
    assert_eq!((&dry["dry_run"], &dry["here"]), (&true.into(), &Value::Null));
    assert_eq!(migration.here().all(0).await, (vec![], 1), "a dry run writes nothing");

    let report = migration.import(&[]).await;
    migration.compare(&report).await;
    assert_eq!(report["source_moved_on"], false);
    let mut here = migration.here();
    let (pairs, revision) = here.all(0).await;
    assert_eq!(revision.to_string(), text(&report["source"]["revision"]));
    let often = pairs.iter().find(|pair| &pair.key[..] == b"often").expect("is there");
    assert_eq!((often.version, often.create_revision < often.mod_revision), (3, true));
    assert_eq!(here.leases().await, [(0x1234, 600), (0x5678, 900)]);
    assert_eq!(source.leases().await, here.leases().await);

    // New writes continue after the source's revision, and the end of a lease deletes its keys.
    let next = here.put("often", "4", 0).await;
    assert_eq!(next, revision + 1);
    let revoke = mainstay_etcd_protocol::etcdserverpb::LeaseRevokeRequest { id: 0x1234 };
    here.lease.lease_revoke(revoke).await.expect("is revoked");
    let (left, _) = here.all(0).await;
    assert_eq!(left.len(), pairs.len() - 3);
    // A second import is refused, because the cluster is not empty.
    let refused = migration.refused(&[], FAILED).await;
    assert!(refused.contains("needs an empty one") && refused.contains("nothing was done"));
}

#[tokio::test]
async fn all_data_of_mainstay_is_imported_with_its_revisions() {
    assert_imports_everything(&Migration::from_mainstay().await).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn all_data_of_etcd_is_imported_with_its_revisions() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    assert_imports_everything(&Migration::new(SystemUnderTest::etcd(&etcd).await).await).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn users_are_imported_with_their_passwords_and_permissions() {
    let source = match or_skip(Etcd::find().map_err(|reason| reason + "; the source was Mainstay"))
    {
        Some(etcd) => SystemUnderTest::etcd(&etcd).await,
        None => SystemUnderTest::mainstay().await,
    };
    let migration = Migration::new(source).await;
    migration.source.wait_for_auth_format().await;
    migration.source().put("app/a", "1", 0).await;
    let gateway = mainstay_tests::Client::new(&format!("http://{}", migration.source.addresses[0]));
    let perm = json!({"permType": "READ", "key": base64("app/"), "range_end": base64("app0")});
    for (call, request) in [
        ("role/add", json!({"name": "app"})),
        ("role/grant", json!({"name": "app", "perm": perm})),
        ("user/add", json!({"name": "ann", "password": "secret"})),
        ("user/grant", json!({"user": "ann", "role": "app"})),
        ("user/add", json!({"name": "bob", "options": {"no_password": true}})),
        ("user/grant", json!({"user": "bob", "role": "app"})),
        ("user/add", json!({"name": "root", "password": "top"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        gateway.post(&format!("/v3/auth/{call}"), &request).response().await.expect_status(200);
    }
    for (args, wanted) in [
        (&[][..], "--from-user"),
        (&["--from-user", "ann:secret"], "role root"),
        (&["--from-user", "root:wrong"], "authentication failed"),
    ] {
        let said = migration.refused(args, FAILED).await;
        assert!(said.contains(wanted), "{said}");
    }
    let without =
        migration.import(&["--from-user", "root:top", "--without-users", "--dry-run"]).await;
    assert_eq!((text(&without["users"]), &without["authentication"]), ("0", &json!(false)));
    let report = migration.import(&["--from-user", "root:top"]).await;
    assert_eq!((text(&report["users"]), &report["authentication"]), ("3", &json!(true)));
    for (command, exit) in [
        ("get app/a", FAILED),
        ("get app/a --user ann:secret", DONE),
        ("get app/a --user ann:", FAILED),
        ("get app/a --user bob:", FAILED),
        ("put app/a 2 --user ann:secret", FAILED),
        ("put app/a 2 --user root:top", DONE),
    ] {
        let command = format!("{command} --endpoints {}", migration.here.endpoints());
        migration.commands.run(&command.split(' ').collect::<Vec<_>>()).await.expect_exit(exit);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_import_during_writes_fails_or_on_request_is_a_consistent_snapshot_with_unused_revisions()
 {
    let migration = Migration::from_mainstay().await;
    migration.source().fill().await;
    let mut api = migration.source();
    let writing = tokio::spawn(async move {
        for number in 0..u64::MAX {
            api.put(format!("many/{:05}", number % 5_000), number.to_string(), 0).await;
        }
    });
    let refused = migration.refused(&[], FAILED).await;
    assert!(
        refused.contains("moved on") && refused.contains("--accept-missing-writes"),
        "{refused}"
    );
    migration.here().kv.put(put("early", "x", 0)).await.expect_err("the import stays open");
    let report = migration.import(&["--accept-missing-writes"]).await;
    writing.abort();
    migration.compare(&report).await;
    assert_eq!(report["source_moved_on"], true);
    // A watch that has seen the later writes is told to read again.
    let (_, used) = migration.source().all(0).await;
    let request = RangeRequest { key: "k".into(), revision: used, ..RangeRequest::default() };
    let refused = migration.here().kv.range(request).await.expect_err("is not readable");
    assert!(refused.message().contains("compacted"), "{refused}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_impossible_import_is_refused_before_anything_is_written() {
    let migration = Migration::from_mainstay().await;
    let mut source = migration.source();
    source.put("small", "x", 0).await;
    source.put("large", vec![b'x'; 5_000], 0).await;

    // An unreachable source, one without the TLS that is asked for, and the cluster itself.
    let nobody = format!("127.0.0.1:{}", free_port());
    let silent = migration.run(&["--from", &nobody]).await;
    assert!(silent.expect_exit(UNAVAILABLE).stderr.contains("no endpoint can be reached"));
    let plain = format!("https://{}", migration.source.addresses[0]);
    let plain = migration.run(&["--from", &plain]).await;
    assert!(plain.expect_exit(UNAVAILABLE).stderr.contains("it does not speak TLS"));
    let here = migration.here[0].plan.url();
    let same = migration.run(&["--from", &here]).await;
    assert!(same.expect_exit(FAILED).stderr.contains("are the same cluster"));

    // The error message names a value that is too large.
    let settings = json!({"value_bytes_max": "4999"});
    let client = migration.here[0].client();
    let request = client.request("PUT", "/v1/cluster/settings").json(&settings);
    request.response().await.expect_status(200);
    for args in [&["--dry-run"][..], &[]] {
        let refused = migration.refused(args, FAILED).await;
        assert!(refused.contains("large (a value of 5000 bytes)"), "{refused}");
        assert!(refused.contains("nothing was written"), "{refused}");
    }
    assert_eq!(migration.here().all(0).await, (vec![], 1));

    // The cluster is not empty any more.
    client.put("mine", "v").response().await.expect_status(200);
    let refused = migration.refused(&[], FAILED).await;
    assert!(refused.contains("keys: 1, leases: 0"), "{refused}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_interrupted_import_is_reported_and_resumes_with_the_sources_current_data() {
    let migration = Migration::from_mainstay().await;
    let mut source = migration.source();
    source.fill().await;
    source.put("later", "x", 0).await;
    // Simulates an import that was interrupted after its first steps.
    let (pairs, _) = source.all(0).await;
    let mut first: Vec<_> = pairs.iter().collect();
    first.sort_unstable_by_key(|pair| pair.mod_revision);
    let bound = first[20].mod_revision;
    let first = first.into_iter().filter(|pair| pair.mod_revision < bound).map(|pair| {
        json!({
            "key": base64(&pair.key),
            "value": base64(&pair.value),
            "create_revision": pair.create_revision.to_string(),
            "mod_revision": pair.mod_revision.to_string(),
            "version": pair.version.to_string(),
            "lease": pair.lease.to_string(),
        })
    });
    let first: Vec<Value> = first.collect();
    let id = source.cluster_id().await.to_string();
    // A new cluster needs a moment until it accepts imports.
    let begin = json!({"begin": {"source": id}});
    until("the import to begin", async || {
        let request = migration.here[0].client().post("/v1/cluster/import", &begin);
        let response = request.response().await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    let leases = [(0x1234, 600_000), (0x5678, 900_000), (9, 600_000)];
    let granted = leases.map(|(id, ttl_ms)| json!({"id": id.to_string(), "ttl_ms": ttl_ms}));
    migration.step(json!({"leases": {"granted": granted}})).await;
    migration.step(json!({"pairs": {"after_revision": "1", "pairs": first}})).await;

    // During the import all other writes are refused, with the reason.
    let client = migration.here[2].client().clone();
    let refused = client.put("mine", "v").response().await;
    let problem = refused.expect_problem(503, "read_only");
    assert!(problem.detail.contains("mainstay import-etcd"), "{problem:?}");
    until("all nodes to say so", async || {
        let cluster = client.cluster().await.map_err(|error| error.to_string())?.json();
        let reason = cluster["node"]["read_only"].clone();
        if reason == "import" { Ok(()) } else { Err(reason.to_string()) }
    })
    .await;

    // The source changes meanwhile: an imported key is deleted, another one overwritten, and a new
    // one created.
    source.delete("empty").await;
    source.put("again", "newer", 0).await;
    source.put("new", "x", 0).await;
    let report = migration.import(&[]).await;
    migration.compare(&report).await;
    assert_eq!(migration.here().leases().await, [(0x1234, 600), (0x5678, 900)]);
    client.put("mine", "v").response().await.expect_status(200);
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_import_that_is_given_up_leaves_a_cluster_that_takes_writes() {
    let migration = Migration::from_mainstay().await;
    let begin = json!({"begin": {"source": "77"}});
    until("the import to begin", async || {
        let request = migration.here[0].client().post("/v1/cluster/import", &begin);
        let response = request.response().await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    let refused = migration.refused(&[], FAILED).await;
    assert!(refused.contains("being filled from another one, 4d"), "{refused}");
    migration.run(&["--abandon"]).await.expect_exit(DONE);
    assert!(migration.here().all(0).await.1 > 1_000_000, "the source may use the next revisions");
    let nothing = migration.run(&["--abandon"]).await;
    assert!(nothing.expect_exit(FAILED).stderr.contains("no import is going on"));
    let client = migration.here[0].client();
    until("writes to be taken", async || {
        let response = client.put("k", "v").response().await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_source_that_requires_certificates_is_copied_to_an_open_cluster_only_on_request() {
    let commands = CommandLine::new(PROGRAM);
    let tls = commands.directory().join("tls").display().to_string();
    commands.run(&["tls", "init", "--dir", &tls, "n1=127.0.0.1"]).await.expect_exit(DONE);
    let mut clusters = Vec::new();
    for demands in ["true", "true", "optional"] {
        let mut cluster = Cluster::planned(PROGRAM, 1).await;
        cluster[0].plan.extra.extend([
            format!("--cert-file={tls}/n1.crt"),
            format!("--key-file={tls}/n1.key"),
            format!("--trusted-ca-file={tls}/ca.crt"),
            format!("--client-cert-auth={demands}"),
        ]);
        cluster.start_all();
        clusters.push((format!("https://127.0.0.1:{}", cluster[0].plan.client_port), cluster));
    }
    let files = |flag| {
        format!(
            "--{flag}cacert={tls}/ca.crt --{flag}cert={tls}/client.crt --{flag}key={tls}/client.key"
        )
    };
    let run = async |at: usize, line: &str| {
        let line = format!("{line} --endpoints {} {}", clusters[at].0, files(""));
        commands.run(&line.split(' ').collect::<Vec<_>>()).await
    };
    for at in 0..clusters.len() {
        until("a read", async || (run(at, "get k").await.exit == 3).ok_or("none")).await;
    }
    let import = format!("import-etcd --from {} {}", clusters[0].0, files("from-"));
    run(1, &import).await.expect_exit(DONE);
    assert!(run(2, &import).await.expect_exit(FAILED).stderr.contains("serves everybody"));
    run(2, &format!("{import} --without-users")).await.expect_exit(DONE);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_switch_makes_a_source_that_is_a_mainstay_read_only() {
    let migration = Migration::from_mainstay().await;
    assert_eq!(migration.import(&["--follow", "--switch"]).await["fenced"], true);
    let source = mainstay_tests::Client::new(&format!("http://{}", migration.source.addresses[0]));
    source.put("late", "x").response().await.expect_problem(503, "read_only");
}
