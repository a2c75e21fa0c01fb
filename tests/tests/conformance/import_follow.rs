//! Tests `mainstay import-etcd --follow` and `--switch` with a real etcd as the source.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mainstay_etcd_protocol::{
    etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest,
        RequestOp, SnapshotRequest, StatusRequest, TxnRequest, WatchCreateRequest, WatchRequest,
        WatchResponse, request_op::Request, watch_request::RequestUnion,
    },
    mvccpb::Event,
};
use mainstay_tests::{
    Cluster, CommandLine, CommandOutput, Process, Signal, WAIT_TIMEOUT, base64, free_port, or_skip,
    until,
};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::{
    PROGRAM,
    conformance::{
        import::{DONE, EtcdClient, FAILED, UNAVAILABLE, put},
        system_under_test::Etcd,
    },
};

/// An etcd and an empty cluster of the same size.
struct LiveMove {
    /// The process and the client address of each member of etcd.
    members: Vec<(Process, String)>,
    here: Cluster,
    commands: CommandLine,
}

impl LiveMove {
    async fn start(etcd: &Etcd, count: usize) -> Self {
        let mut here = Cluster::planned(PROGRAM, count).await;
        here.start_all();
        let peers: Vec<_> =
            (0..count).map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
        let founders: Vec<_> = (0..count).map(|at| format!("e{at}={}", peers[at])).collect();
        let start = |at: usize| {
            let address = format!("127.0.0.1:{}", free_port());
            let data = here.directory().join(format!("e{at}"));
            let args = [
                format!("--name=e{at}"),
                format!("--data-dir={}", data.display()),
                format!("--listen-client-urls=http://{address}"),
                format!("--advertise-client-urls=http://{address}"),
                format!("--listen-peer-urls={}", peers[at]),
                format!("--initial-advertise-peer-urls={}", peers[at]),
                format!("--initial-cluster={}", founders.join(",")),
            ];
            let log = data.with_extension("log");
            (Process::start(&etcd.program, args, &log, &log), address)
        };
        let members: Vec<_> = (0..count).map(start).collect();
        for at in 0..count {
            here[at].wait_until_started().await;
        }
        here.leader().await;
        let live = Self { members, here, commands: CommandLine::new(PROGRAM) };
        for at in 0..count {
            until("etcd to serve", async || revision(&mut live.source(at)).await).await;
        }
        live
    }

    fn source(&self, at: usize) -> EtcdClient {
        EtcdClient::of(&self.members[at].1)
    }

    fn here(&self, at: usize) -> EtcdClient {
        EtcdClient::of(&format!("127.0.0.1:{}", self.here[at].plan.client_port))
    }

    /// Starts `import-etcd` with all endpoints of both sides, in their order.
    fn command(&self, args: &[&str]) -> Process {
        let from: Vec<&str> = self.members.iter().map(|(_, address)| address.as_str()).collect();
        let (from, to) = (from.join(","), self.here.endpoints());
        let common = ["import-etcd", "--from", &from, "--endpoints", &to, "--output", "json"];
        self.commands.start(&[&common, args].concat())
    }

    async fn run(&self, args: &[&str]) -> CommandOutput {
        let mut process = self.command(args);
        let exit = process.exit_code().await;
        CommandOutput { exit, stdout: process.stdout(), stderr: process.stderr() }
    }

    /// Starts a follower, and waits until it has caught up.
    async fn follow(&self) -> Process {
        self.follow_with(&[]).await
    }

    async fn follow_with(&self, args: &[&str]) -> Process {
        let follower = self.command(&[&["--follow"], args].concat());
        until("a lag to be shown", async || {
            let shows_lag = |line: &str| {
                serde_json::from_str::<Value>(line).is_ok_and(|line| line["lag_ms"].is_u64())
            };
            if follower.stdout().lines().any(shows_lag) { Ok(()) } else { Err(follower.stderr()) }
        })
        .await;
        follower
    }

    /// Changes the users of etcd, as root with `password` unless that is empty.
    async fn change_users(&self, password: &str, calls: &[(&str, Value)]) {
        let gateway = mainstay_tests::Client::new(&format!("http://{}", self.members[0].1));
        let mut token = String::new();
        if !password.is_empty() {
            let login = json!({"name": "root", "password": password});
            let response = gateway.post("/v3/auth/authenticate", &login).response().await;
            token = response.json()["token"].as_str().expect("logs in").to_owned();
        }
        for (call, body) in calls {
            let request = gateway.post(&format!("/v3/auth/{call}"), body);
            let request =
                if token.is_empty() { request } else { request.header("authorization", &token) };
            request.response().await.expect_status(200);
        }
    }

    /// Waits until the new cluster responds with `status` to a read of `app/a` with this login.
    async fn read_gives(&self, login: &str, status: u16) {
        until(&format!("{status} for {login}"), async || {
            let request = self.here[0].client().get("app/a");
            let response = request
                .header("authorization", &format!("Basic {}", base64(login)))
                .response()
                .await;
            (response.status == status).ok_or(response.text())
        })
        .await;
    }

    /// The member of etcd that leads.
    async fn etcd_leader(&self) -> usize {
        until("etcd to have a leader", async || {
            for at in 0..self.members.len() {
                let status = self.source(at).maintenance.status(StatusRequest {}).await;
                let status = status.map_err(|status| status.to_string())?.into_inner();
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok(at);
                }
            }
            Err("no member leads".to_owned())
        })
        .await
    }
}

fn root_and_enable() -> [(&'static str, Value); 3] {
    [
        ("user/add", json!({"name": "root", "password": "top"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ]
}

async fn revision(server: &mut EtcdClient) -> Result<i64, Status> {
    let request = RangeRequest { key: Bytes::from_static(b"none"), ..RangeRequest::default() };
    Ok(server.kv.range(request).await?.into_inner().header.unwrap_or_default().revision)
}

/// Waits until `server` has reached `wanted`.
async fn reaches(server: &mut EtcdClient, wanted: i64) {
    until("a revision", async || match revision(server).await {
        Ok(found) if found >= wanted => Ok(()),
        other => Err(format!("{other:?}, not {wanted}")),
    })
    .await;
}

/// Waits until `here` has some revisions that `source` has not written yet.
async fn keeps_up(source: &mut EtcdClient, here: &mut EtcdClient) {
    let present = until("etcd to serve", async || revision(source).await).await;
    reaches(here, present + 30).await;
}

async fn watch(server: &mut EtcdClient, start_revision: i64) -> Streaming<WatchResponse> {
    let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
    let create = WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let opened = server.watch.watch(stream::iter([request]).chain(stream::pending())).await;
    let mut responses = opened.expect("is opened").into_inner();
    assert!(next(&mut responses).await.created);
    responses
}

async fn next(responses: &mut Streaming<WatchResponse>) -> WatchResponse {
    let response = timeout(WAIT_TIMEOUT, responses.message()).await.expect("arrives in time");
    response.expect("the watch is sound").expect("the watch goes on")
}

/// The events of a watch up to the revision `last`.
async fn events(mut responses: Streaming<WatchResponse>, last: i64) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    while events.last().and_then(|event| event.kv.as_ref()).is_none_or(|it| it.mod_revision < last)
    {
        let response = next(&mut responses).await;
        assert!(!response.canceled, "{response:?}");
        events.extend(response.events);
    }
    events
}

/// Writes transactions, deletes and leases for ever, also while etcd fails or refuses them.
async fn write(mut etcd: EtcdClient) {
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    for number in 1..i64::MAX {
        pace.tick().await;
        let key = |name: &str, number: i64| Bytes::from(format!("{name}/{}", number % 7));
        let (first, range_end) = (key("txn", number + 2), Bytes::from_static(b"txn0"));
        let success = [
            Request::RequestPut(put(key("z", number), number.to_string(), 0)),
            Request::RequestDeleteRange(DeleteRangeRequest {
                key: first,
                range_end,
                prev_kv: false,
            }),
            Request::RequestPut(put(key("a", number), "", 0)),
        ];
        let success = success.map(|request| RequestOp { request: Some(request) }).into();
        let round = async {
            etcd.kv.put(put(key("txn", number), "x", 0)).await?;
            etcd.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
            etcd.lease.lease_grant(LeaseGrantRequest { id: number, ttl: 600 + number }).await?;
            if number % 3 != 0 {
                etcd.kv.put(put(key("leased", number), "y", number)).await?;
            }
            // Some leases are gone before the follower can ask for them.
            let id = if number % 4 == 0 { number } else { number - 5 };
            etcd.lease.lease_revoke(LeaseRevokeRequest { id }).await
        };
        let _may_fail = timeout(Duration::from_secs(5), round).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_move_under_writes_has_every_event_and_lease_despite_a_restart_and_elections() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let mut live = LiveMove::start(&etcd, 3).await;
    // The follower reads from the member that is going to be killed.
    let leader = live.etcd_leader().await;
    live.members.swap(0, leader);
    let leader = live.here.leader().await;
    let (mut source, mut here) = (live.source(1), live.here(live.here.others(leader)[0]));
    source.put("before", "the copy", 0).await;
    let writer = tokio::spawn(write(source.clone()));
    reaches(&mut source, 30).await;

    let mut follower = live.follow().await;
    let first = revision(&mut here).await.expect("is read") + 1;
    let during = watch(&mut here, first).await;
    keeps_up(&mut source, &mut here).await;
    follower.signal(Signal::Kill);
    follower.end().await;
    let mut follower = live.follow().await;
    live.members[0].0.signal(Signal::Kill);
    keeps_up(&mut source, &mut here).await;
    live.here[leader].kill().await;
    keeps_up(&mut source, &mut here).await;
    here.kv.put(put("early", "x", 0)).await.expect_err("the cluster takes no writes yet");

    let report = live.run(&["--switch"]).await.expect_exit(DONE).json();
    assert_eq!(follower.exit_code().await, DONE, "{}", follower.stderr());
    assert!(!follower.stderr().contains("copying"), "{}", follower.stderr());
    source.kv.put(put("late", "x", 0)).await.expect_err("etcd is fenced");
    writer.abort();
    let (pairs, last) = source.all(0).await;
    assert_eq!(report["revision"], last.to_string());
    assert_eq!(here.all(0).await, (pairs, last));
    assert_eq!(here.leases().await, source.leases().await);

    let wanted = events(watch(&mut source, first).await, last).await;
    assert_eq!(events(during, last).await, wanted);
    assert_eq!(events(watch(&mut here, first).await, last).await, wanted);
    let resumed = watch(&mut here, last + 1).await;
    assert_eq!(here.put("after", "the switch", 0).await, last + 1);
    assert_eq!(events(resumed, last + 1).await.len(), 1);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_follower_that_etcd_has_compacted_away_copies_again_and_ends_the_watches() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let live = LiveMove::start(&etcd, 1).await;
    let (mut source, mut here) = (live.source(0), live.here(0));
    let compact = async |revision| {
        let request = CompactionRequest { revision, physical: false };
        live.source(0).kv.compact(request).await.expect("is compacted");
    };
    let refused = live.run(&["--switch"]).await;
    assert!(refused.expect_exit(FAILED).stderr.contains("no import is going on"));
    let mut follower = live.follow().await;
    for key in ["kept", "gone", "gone", "changed", "changed"] {
        source.put(key, "1", 0).await;
    }
    reaches(&mut here, 6).await;
    compact(3).await;
    until("the compaction to be followed", async || {
        let request = RangeRequest { key: "kept".into(), revision: 2, ..RangeRequest::default() };
        here.kv.range(request).await.err().ok_or("revision 2 is readable")
    })
    .await;
    assert_eq!(here.all(3).await, source.all(3).await);

    follower.signal(Signal::Terminate);
    assert_eq!(follower.exit_code().await, FAILED);
    let mut behind = watch(&mut here, 7).await;
    source.delete("gone").await;
    compact(source.put("changed", "2", 0).await).await;
    let refused = live.run(&["--switch", "--fence"]).await;
    assert!(refused.expect_exit(FAILED).stderr.contains("compacted"), "{}", refused.stderr);
    let _follower = live.follow().await;
    assert_eq!(next(&mut behind).await.compact_revision, 8);
    reaches(&mut here, source.put("new", "3", 0).await).await;
    assert_eq!(here.all(0).await, source.all(0).await);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_failed_switch_releases_etcd_and_a_quiet_one_brings_users_and_leases() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let live = LiveMove::start(&etcd, 1).await;
    let mut source = live.source(0);
    source.put("key", "1", 0).await;
    let mut follower = live.follow().await;
    let client = live.here[0].client();
    let set_read_only = async |on: bool| {
        let request = client.request("PUT", "/v1/cluster/settings").json(&json!({"read_only": on}));
        request.response().await.expect_status(200);
    };
    set_read_only(true).await;
    let failed = live.run(&["--switch", "--fence"]).await;
    assert!(failed.expect_exit(UNAVAILABLE).stderr.contains("etcd takes writes again"));
    set_read_only(false).await;

    // The same id is granted again, with another time to live.
    source.grant(7, 600).await;
    source.put("key", "2", 7).await;
    reaches(&mut live.here(0), 3).await;
    source.lease.lease_revoke(LeaseRevokeRequest { id: 7 }).await.expect("is revoked");
    source.grant(7, 900).await;
    source.put("key", "3", 7).await;
    follower.signal(Signal::Terminate);
    follower.end().await;
    live.change_users("", &root_and_enable()).await;
    let switched = live.run(&["--switch", "--quiet-for", "200ms", "--from-user", "root:top"]).await;
    let report = switched.expect_exit(DONE).json();
    assert_eq!((&report["revision"], &report["authentication"]), (&json!("5"), &json!(true)));
    assert_eq!(report["fenced"], true);
    let endpoints = live.here.endpoints();
    let lease = ["lease", "show", "7", "--output", "json", "--endpoints", &endpoints];
    live.commands.run(&lease).await.expect_exit(FAILED);
    let shown = live.commands.run(&[&lease[..], &["--user", "root:top"]].concat()).await;
    assert_eq!(shown.expect_exit(DONE).json()["ttl_ms"], 900_000);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_following_cluster_admits_only_those_whom_etcd_admits() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let live = LiveMove::start(&etcd, 1).await;
    live.source(0).put("app/a", "1", 0).await;
    let perm = json!({"permType": "READ", "key": base64("app/"), "range_end": base64("app0")});
    let role = [
        ("role/add", json!({"name": "app"})),
        ("role/grant", json!({"name": "app", "perm": perm})),
    ];
    live.change_users("", &role).await;
    for name in ["ann", "bob", "eve"] {
        let add = ("user/add", json!({"name": name, "password": "old"}));
        live.change_users("", &[add, ("user/grant", json!({"user": name, "role": "app"}))]).await;
    }
    live.change_users("", &root_and_enable()).await;

    let client = live.here[0].client();
    let mut follower = live.follow_with(&["--from-user", "root:top"]).await;
    for path in
        ["/v1/kv/app/a", "/v1/kv/app/a?consistency=stale", "/v1/watch?key=app/a", "/v1/snapshot"]
    {
        client.request("GET", path).response().await.expect_problem(401, "no_user");
    }
    let mut here = live.here(0);
    revision(&mut here).await.expect_err("it needs a user");
    here.maintenance.snapshot(SnapshotRequest {}).await.expect_err("it needs a user");
    live.read_gives("bob:old", 200).await;
    live.change_users("top", &[("user/delete", json!({"name": "bob"}))]).await;
    live.read_gives("bob:old", 401).await;

    // What changes while no command runs arrives with the switch, even the password that it uses.
    follower.signal(Signal::Terminate);
    follower.end().await;
    let changes = [
        ("user/revoke", json!({"name": "eve", "role": "app"})),
        ("user/changepw", json!({"name": "ann", "password": "new"})),
        ("user/changepw", json!({"name": "root", "password": "new"})),
    ];
    live.change_users("top", &changes).await;
    let switched = live.run(&["--switch", "--from-user", "root:new", "--user", "root:top"]).await;
    assert_eq!(switched.expect_exit(DONE).json()["not_kept"], json!([]));
    for (login, status) in [("ann:new", 200), ("ann:old", 401), ("eve:old", 403), ("root:top", 401)]
    {
        live.read_gives(login, status).await;
    }
    let roles = ["role", "list", "--user", "root:new", "--endpoints", client.url()];
    assert_eq!(
        live.commands.run(&roles).await.expect_exit(DONE).stdout,
        "app\n  read [app/, app0)\n"
    );
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_import_does_not_lock_itself_out_and_its_follower_fails_if_it_is_abandoned() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let live = LiveMove::start(&etcd, 1).await;
    live.source(0).put("app/a", "1", 0).await;
    live.change_users("", &root_and_enable()).await;
    let client = live.here[0].client();
    let root = client.request("PUT", "/v1/auth/users/root").json(&json!({"password": "own"}));
    root.until_available().await.expect_status(200);
    let refused = live.run(&["--follow", "--from-user", "root:top"]).await;
    assert!(refused.expect_exit(FAILED).stderr.contains("could then not log in"));
    client.get("app/a").response().await.expect_status(404);

    client.request("PUT", "/v1/auth/users/root/roles/root").response().await.expect_status(200);
    client.request("POST", "/v1/auth/enable").response().await.expect_status(200);
    let mut follower = live.follow_with(&["--from-user", "root:top", "--user", "root:own"]).await;
    live.read_gives("root:own", 200).await;
    let abandon = ["import-etcd", "--abandon", "--user", "root:own", "--endpoints", client.url()];
    live.commands.run(&abandon).await.expect_exit(DONE);
    assert_eq!(follower.exit_code().await, FAILED, "{}", follower.stderr());
}
