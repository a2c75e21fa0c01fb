//! The stored examples of each replicated format, which hold what the data of the releases lacks.

use mainstay_tests::{
    Client, Cluster, CommandLine, Signal, base64, cluster_permit, free_port, probe_port, until,
};
use serde_json::json;

use super::{all_keys, format_at, unpack};
use crate::{PROGRAM, cluster::security::users::log_in};

/// An example of format 3: two sites of one node after a failover from a1 to b1, and their archive.
pub(crate) const FORMAT_3: &[u8] = include_bytes!("format-3.tar.gz");

/// An example of format 4: a node that follows an etcd, and its archive. The copy is at revision 3;
/// then come a put, a deletion, two more puts and a compaction to revision 4.
const FORMAT_4: &[u8] = include_bytes!("format-4.tar.gz");

/// An example of format 5: the primary of a pair, and its archive. Its snapshot has rules; its log
/// then changes a setting, and the address of the witness.
const FORMAT_5: &[u8] = include_bytes!("format-5.tar.gz");

/// Another one: n3 has two writes that its cluster has lost and recorded as lost. The three nodes
/// were then stopped, and given the peer ports [`MOVED_PEER_PORTS`] with `recover --new-addresses`.
const FORMAT_5_LOSS: &[u8] = include_bytes!("format-5-loss.tar.gz");
const MOVED_PEER_PORTS: [u16; 3] = [25_440, 25_450, 25_460];

/// An example of format 6: the primary of a pair, and its archive. It has taken a switchover back
/// between the puts of `before` and `after`.
const FORMAT_6: &[u8] = include_bytes!("format-6.tar.gz");

/// Another one, an archive: a user has taken a lock, whose lease was extended, and has put 128 keys
/// in one guarded transaction.
const FORMAT_6_LOCKS: &[u8] = include_bytes!("format-6-locks.tar.gz");

/// An example of format 7, as an archive and a saved snapshot. The users `supervisor` and `former` have
/// granted the leases 7 and 8, `worker` has attached a key to each, and `former` has lost its role.
const FORMAT_7: &[u8] = include_bytes!("format-7.tar.gz");

/// An example of format 8: an archive in which a cluster with the user `root` has put `k` twice. A second
/// cluster, whose directory is `n1`, was restored from the first put at revision 2, and has put `later`.
const FORMAT_8: &[u8] = include_bytes!("format-8.tar.gz");

/// Another one, an archive and a saved snapshot: the role `app` of the user `ann` has `leases=1`
/// and a limit on space, `client_rate` is stored, and `ann` has one lease after root has revoked an
/// earlier one.
const FORMAT_8_LIMITS: &[u8] = include_bytes!("format-8-limits.tar.gz");

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_3_opens_with_its_users_sites_and_archive() {
    let _place = cluster_permit().await;
    let commands = CommandLine::new(PROGRAM);
    unpack(FORMAT_3, commands.directory());
    let path = |name: &str| commands.directory().join(name).display().to_string();
    let archive = path("archive");
    for point in [&["--revision", "2"][..], &[]] {
        commands
            .run(&[&["restore", "--from", &archive, "--dry-run"], point].concat())
            .await
            .expect_exit(0);
    }
    for (name, request, wanted) in
        [("a1", "/v1/kv/colour?consistency=stale", "red"), ("b1", "/v1/auth/users/ann", "app")]
    {
        let [address, peer] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
        let own = ["serve", "--name", name, "--data-dir", &path(name), "--archive", &archive];
        let node = commands
            .start(&[&own[..], &["--client-addr", &address, "--peer-addr", &peer]].concat());
        let client = Client::new(&format!("http://{address}"));
        for (request, wanted) in [(request, wanted), ("/v1/dr", "took over")] {
            until(request, async || match client.request("GET", request).send().await {
                Ok(answer) if answer.status == 200 && answer.text().contains(wanted) => Ok(()),
                _other => Err(node.stderr()),
            })
            .await;
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_standby_keeps_format_3_until_it_takes_over_and_the_old_primary_then_follows_it() {
    let _place = cluster_permit().await;
    let commands = CommandLine::new(PROGRAM);
    unpack(FORMAT_3, commands.directory());
    let path = |name: &str| commands.directory().join(name).display().to_string();
    let start = |name: &str| {
        let [address, peer] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
        let (data_dir, archive) = (path(name), path("archive"));
        let own = ["serve", "--name", name, "--data-dir", &data_dir, "--archive", &archive];
        let words = [&own[..], &["--client-addr", &address, "--peer-addr", &peer]].concat();
        (commands.start(&words), Client::new(&format!("http://{address}")))
    };
    let shows = async |client: &Client, path: &str, words: &str| {
        until(words, async || {
            let response = client.request("GET", path).send().await;
            let text = response.map_err(|error| error.to_string())?.text();
            if text.contains(words) { Ok(()) } else { Err(text) }
        })
        .await;
    };

    let (_process, standby) = start("a1");
    shows(&standby, "/v1/kv/colour?consistency=stale", "red").await;
    shows(&standby, "/health/ready", "ok").await;
    assert_eq!(format_at(&standby).await, "3");
    commands
        .run(&["--endpoints", standby.url(), "dr", "failover", "--force", "--yes"])
        .await
        .expect_exit(0);
    standby.put("colour", "green").until_available().await.expect_status(200);
    assert_eq!(format_at(&standby).await, "7");

    let (_process, former_primary) = start("b1");
    shows(&former_primary, "/v1/kv/colour?consistency=stale", "green").await;
    commands.run(&["backup", "verify", "--from", &path("archive")]).await.expect_exit(0);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_4_opens_with_the_history_that_it_followed() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_4, cluster.directory());
    let archive = cluster.directory().join("archive").display().to_string();
    // A restore compares the state hashes that were recorded with the entries.
    let restore = ["restore", "--from", &archive, "--dry-run", "--output", "json"];
    let restored = CommandLine::new(PROGRAM).run(&restore).await.expect_exit(0).json();
    assert_eq!([&restored["revision"], &restored["keys"], &restored["leases"]], ["7", "2", "1"]);

    cluster[0].plan.bootstrap = String::new();
    cluster.start_all();
    cluster[0].wait_until_started().await;
    cluster.leader().await;
    let client = cluster[0].client();
    for (revision, keys) in [("4", "2"), ("5", "1"), ("7", "2")] {
        assert_eq!(all_keys(client, &json!(revision)).await["count"], keys, "at {revision}");
    }
    let compacted = json!({ "key": "AA==", "revision": "3" });
    client.post("/v3/kv/range", &compacted).response().await.expect_status(400);
    client.put("mine", "v").response().await.expect_problem(503, "read_only");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_6_opens_as_the_primary_that_has_taken_a_switchover_back() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_6, cluster.directory());
    let archive = cluster.directory().join("archive").display().to_string();
    let commands = CommandLine::new(PROGRAM);
    for (revision, keys) in [("3", "2"), ("5", "4")] {
        let restore = [
            "restore",
            "--from",
            &archive,
            "--revision",
            revision,
            "--dry-run",
            "--output",
            "json",
        ];
        assert_eq!(commands.run(&restore).await.expect_exit(0).json()["keys"], keys);
    }

    commands.run(&["backup", "verify", "--from", &archive]).await.expect_exit(0);

    cluster[0].plan.bootstrap = String::new();
    cluster[0].plan.extra = vec!["--archive".to_owned(), archive];
    cluster.start_all();
    cluster[0].wait_until_started().await;
    until("the end of the log", async || {
        let response = cluster[0].client().request("GET", "/v1/dr").send().await;
        let site = response.map_err(|error| error.to_string())?.json();
        let found = [&site["role"], &site["revision"], &site["history"][0]["event"]];
        (found == ["primary", "5", "switchover_abandoned"]).ok_or(site.to_string())
    })
    .await;
    // The other site is not running, so it holds up any newer format.
    until("format 7", async || {
        let format = format_at(cluster[0].client()).await;
        (format == "7").ok_or(format)
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_lock_of_format_6_is_replayed_to_the_same_hashes() {
    let commands = CommandLine::new(PROGRAM);
    unpack(FORMAT_6_LOCKS, commands.directory());
    let archive = commands.directory().join("archive").display().to_string();
    let restored =
        commands.run(&["restore", "--from", &archive, "--dry-run", "--output", "json"]).await;
    let restored = restored.expect_exit(0).json();
    assert_eq!(
        [&restored["keys"], &restored["leases"], &restored["hashes_compared"]],
        ["129", "1", "5"]
    );
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_7_restores_the_owners_of_leases_and_their_lost_rights() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_7, cluster.directory());
    for source in ["archive", "saved.snapshot"] {
        let from = cluster.directory().join(source).display().to_string();
        let into = format!("{from}-restored");
        let words = ["restore", "--from", &from, "--into", &into, "--name", "n1", "--yes"];
        CommandLine::new(PROGRAM).run(&words).await.expect_exit(0);
        (cluster[0].plan.data_dir, cluster[0].plan.bootstrap) = (into.into(), String::new());
        cluster.start(0);
        cluster[0].wait_until_started().await;
        for (user, lease, status) in
            [("supervisor", 7, 200), ("supervisor", 8, 403), ("former", 8, 403)]
        {
            let renewal =
                cluster[0].client().request("POST", &format!("/v1/leases/{lease}/keep-alive"));
            let credentials = format!("Basic {}", base64(format!("{user}:{user}")));
            renewal
                .header("Authorization", &credentials)
                .until_available()
                .await
                .expect_status(status);
        }
        cluster.kill_all().await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_8_restores_its_limits() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_8_LIMITS, cluster.directory());
    for source in ["archive", "saved.snapshot"] {
        let from = cluster.directory().join(source).display().to_string();
        let into = format!("{from}-restored");
        let words = ["restore", "--from", &from, "--into", &into, "--name", "n1", "--yes"];
        CommandLine::new(PROGRAM).run(&words).await.expect_exit(0);
        (cluster[0].plan.data_dir, cluster[0].plan.bootstrap) = (into.into(), String::new());
        cluster.start(0);
        cluster[0].wait_until_started().await;
        let token = log_in(cluster[0].client(), "root", "root").await;
        for (path, stored) in [
            ("/v1/auth/roles/app", r#""limit":"leases","max":1,"used":1"#),
            ("/v1/protection", r#""stored":["client_rate"]"#),
        ] {
            let request = cluster[0].client().request("GET", path).header("Authorization", &token);
            let text = request.until_available().await.text();
            assert!(text.contains(stored), "{text}");
        }
        cluster.kill_all().await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_8_opens_with_its_time_line_and_its_users() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_8, cluster.directory());
    let archive = cluster.directory().join("archive").display().to_string();
    let commands = CommandLine::new(PROGRAM);
    for (point, keys) in [(&["--revision", "3"][..], "1"), (&[], "2")] {
        let restore = ["restore", "--from", &archive, "--dry-run", "--output", "json"];
        let restored = commands.run(&[&restore, point].concat()).await.expect_exit(0).json();
        assert_eq!(restored["keys"], keys);
    }
    let lost = commands.run(&["backup", "lost-writes", "--from", &archive]).await;
    assert!(lost.expect_exit(0).stdout.contains(r#"put "k" "second""#), "{lost:?}");

    cluster[0].plan.bootstrap = String::new();
    cluster.start(0);
    cluster[0].wait_until_started().await;
    let token = log_in(cluster[0].client(), "root", "root").await;
    let read = cluster[0].client().get("k").header("Authorization", &token);
    assert_eq!(read.until_available().await.expect_status(200).text(), "first");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_format_5_opens_with_the_rules_of_its_pair() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    unpack(FORMAT_5, cluster.directory());
    let archive = cluster.directory().join("archive").display().to_string();
    let restore = ["restore", "--from", &archive, "--dry-run", "--output", "json"];
    let restored = CommandLine::new(PROGRAM).run(&restore).await.expect_exit(0).json();
    assert_eq!([&restored["revision"], &restored["keys"]], ["3", "2"]);

    cluster[0].plan.bootstrap = String::new();
    cluster.start_all();
    cluster[0].wait_until_started().await;
    let client = cluster[0].client();
    until("the end of the log", async || {
        let response = client.request("GET", "/v1/dr/pair").send().await;
        let rules = response.map_err(|error| error.to_string())?.json();
        let found = ["witness", "archive_ack", "archive_days"].map(|rule| rules[rule].clone());
        let wanted = [json!(["http://localhost:13020"]), json!("after"), json!(30)];
        (found == wanted).ok_or(rules.to_string())
    })
    .await;
    let status = client.request("GET", "/v1/cluster").response().await.json();
    assert_eq!(status["settings"]["txn_operations_max"], "77");
    client.wait_for_newest_format().await;
    client.put("mine", "v").response().await.expect_problem(503, "read_only");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_stored_example_of_a_loss_opens_at_its_new_addresses_with_its_alarm() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    unpack(FORMAT_5_LOSS, cluster.directory());
    let holder = cluster[2].plan.data_dir.display().to_string();
    let listed = CommandLine::new(PROGRAM).run(&["lost-writes", "--data-dir", &holder]).await;
    assert!(listed.expect_exit(0).stdout.contains(r#"put "only/here" "kept""#), "{listed:?}");

    for (at, port) in MOVED_PEER_PORTS.into_iter().enumerate() {
        until("a port of then", async || probe_port(port)).await;
        (cluster[at].plan.peer_port, cluster[at].plan.bootstrap) = (port, String::new());
    }
    // The other two know of the loss without its holder, and the holder without them.
    for running in [&[0, 1][..], &[2]] {
        for at in running {
            cluster.start(*at);
        }
        let client = cluster[running[0]].client();
        let expect_text = async |path: &str, words: &str| {
            until(words, async || {
                let response = client.request("GET", path).send().await;
                let text = response.map_err(|error| error.to_string())?.text();
                if text.contains(words) { Ok(()) } else { Err(text) }
            })
            .await;
        };
        expect_text("/v1/node/report", r#""lost_writes""#).await;
        let is_holder = running == [2];
        expect_text("/v1/kv/later", if is_holder { "revisions 3 to 4" } else { "yes" }).await;
        for at in running {
            cluster[*at].signal(Signal::Terminate);
        }
        for at in running {
            assert_eq!(cluster[*at].ended().await, 0);
        }
    }
}
