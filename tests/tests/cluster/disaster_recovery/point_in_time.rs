//! Tests restores from an archive with real processes: a cluster restored to any point responds as
//! the original did at that point, and drills restore the archive automatically.

use std::{fs, path::Path};

use mainstay_tests::{Cluster, CommandLine, until};
use serde_json::Value;

use crate::{
    PROGRAM,
    cluster::{
        cli::refused_starts::assert_refused,
        disaster_recovery::archive::{archived, wait_until_archived},
        released::{formats::FORMAT_3, unpack},
    },
};

const FAILED: i32 = 1;

/// The points that are compared.
const POINTS: usize = 20;

/// The writes between two of them.
const STEP: u64 = 17;

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary directories have plain names")
}

/// A state of the store: its revision, the time after it was written, and all pairs.
struct RecordedState {
    revision: u64,
    pairs: Vec<Value>,
}

/// Writes, overwrites and deletes keys, and records the state now and then.
async fn record(cluster: &Cluster) -> Vec<RecordedState> {
    let client = cluster[0].client();
    let mut recorded = Vec::new();
    for step in 1..=(POINTS as u64 * STEP) {
        // A prime multiplier scatters the writes over the keys.
        let key = format!("key/{}", step * 7_919 % 61);
        let written = if step % 5 == 0 {
            client.delete(&key).response().await
        } else {
            client.put(&key, format!("{step}").repeat(20)).response().await
        };
        let revision = written.expect_status(200).revision();
        if step % STEP == 0 {
            recorded.push(RecordedState { revision, pairs: client.pairs("").await });
        }
        if step == 100 {
            let base = client.request("POST", "/v1/backup/base").response().await;
            base.expect_status(200);
        }
    }
    recorded
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_printed_time_restores_its_own_revision_in_any_time_zone() {
    let mut cluster = archived(1, |directory| text(&directory.join("archive")).to_owned()).await;
    let archive = cluster.directory().join("archive");
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    let client = cluster[0].client();
    let revision = client.put("a", "1").response().await.expect_status(200).revision().to_string();
    client.request("POST", "/v1/backup/base").response().await.expect_status(200);
    client.put("a", "2").response().await.expect_status(200);
    wait_until_archived(&cluster).await;

    let commands = CommandLine::new("env");
    for zone in ["TZ=CET-1", "TZ=EST5"] {
        let run = async |words: &[&str]| {
            commands.run(&[&[zone, PROGRAM], words, &["--from", text(&archive)]].concat()).await
        };
        let list = run(&["backup", "list"]).await;
        let mut bases = list.expect_exit(0).stdout.lines().map(|line| line.split('\t'));
        let time =
            bases.find_map(|mut base| base.next().filter(|it| *it == revision).and(base.next()));
        let time = time.expect(&list.stdout);
        let plan = run(&["restore", "--time", time, "--dry-run", "-o", "json"]).await;
        assert_eq!(plan.expect_exit(0).json()["revision"], revision, "{zone} {time}");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn twenty_points_of_an_archive_respond_byte_for_byte_as_the_cluster_did() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = archived(1, |directory| text(&directory.join("archive")).to_owned()).await;
    let archive = cluster.directory().join("archive");
    cluster.start_all();
    cluster.serves().await;
    // Points before the first base cannot be restored.
    wait_until_archived(&cluster).await;
    let recorded = record(&cluster).await;
    wait_until_archived(&cluster).await;
    let newest = recorded.last().expect("there are some").revision;
    let verified =
        commands.run(&["backup", "verify", "--from", text(&archive), "-o", "json"]).await;
    assert_eq!(verified.expect_exit(0).json()["problems"], serde_json::json!([]));
    cluster.kill_all().await;
    cluster[0].plan.bootstrap = String::new();
    cluster[0].plan.extra.clear();
    for (at, RecordedState { revision, pairs }) in recorded.iter().enumerate() {
        let into = commands.directory().join(format!("point-{at}"));
        let revision = revision.to_string();
        let restore = ["restore", "--from", text(&archive), "--revision", &revision];
        let into_directory = ["--into", text(&into), "--name", "n1", "--yes", "-o", "json"];
        let restore = [&restore[..], &into_directory].concat();
        let done = commands.run(&restore).await.expect_exit(0).json();
        assert_eq!(done["revision"], revision, "{done}");
        cluster[0].plan.data_dir = into;
        cluster.start(0);
        cluster[0].wait_until_started().await;
        let client = cluster[0].client().clone();
        let found = until("the restored keys", async || {
            let listed = client.request("GET", "/v1/kv").response().await;
            if listed.status == 200 { Ok(listed) } else { Err(listed.text()) }
        })
        .await;
        assert_eq!(found.json()["pairs"].as_array(), Some(pairs), "revision {revision}");
        assert!(found.number("Mainstay-Revision") > newest, "the revision does not go back");
        cluster.kill_all().await;
    }

    let late = (newest + 1_000).to_string();
    let into = commands.directory().join("never");
    let words = ["restore", "--from", text(&archive), "--revision", &late, "--yes", "--into"];
    let refused = commands.run(&[&words[..], &[text(&into)]].concat()).await;
    assert_refused(&refused, FAILED, &["lies after everything", "the nearest point", "revision"]);
    assert!(!into.exists());
}

#[tokio::test]
#[ignore = "second tier"]
async fn keys_are_not_put_back_to_a_time_that_the_archive_has_not_reached() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = archived(1, |directory| text(&directory.join("archive")).to_owned()).await;
    cluster[0].plan.extra.extend(["--archive-interval-ms".to_owned(), "60000".to_owned()]);
    cluster.start_all();
    cluster.serves().await;
    let (endpoints, archive) = (cluster.endpoints(), cluster.directory().join("archive"));
    commands.run(&["backup", "status", "--endpoints", &endpoints]).await.expect_exit(0);
    let client = cluster[0].client().clone();
    client.put("config/a", "wanted").response().await.expect_status(200);
    let words = ["restore-keys", "--prefix", "config/", "--time", "1ms ago", "--yes"];
    let words = [&words[..], &["--endpoints", &endpoints]].concat();
    for from in [&[][..], &["--from", text(&archive)]] {
        let refused = commands.run(&[&words[..], from].concat()).await;
        assert_refused(
            &refused,
            FAILED,
            &["is not known yet", "nothing was changed", "--revision"],
        );
    }
    assert_eq!(client.get("config/a").response().await.text(), "wanted");

    // The archive now ends where the cluster is.
    commands.run(&["backup", "now", "--endpoints", &endpoints]).await.expect_exit(0);
    let done = commands.run(&words).await;
    assert!(done.expect_exit(0).stdout.contains("0 to write, 0 to delete, 1 as"), "{done:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_drill_restores_the_archive_and_its_result_survives_a_restart() {
    let mut cluster = archived(1, |directory| text(&directory.join("archive")).to_owned()).await;
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    let client = cluster[0].client().clone();
    let started = client.request("POST", "/v1/backup/drills").response().await;
    assert_eq!(started.expect_status(200).json()["started"], true);
    let drills = async || {
        let listed = client.request("GET", "/v1/backup/drills").response().await;
        listed.expect_status(200).json()["drills"].as_array().cloned().unwrap_or_default()
    };
    let drill = until("the first drill", async || {
        drills().await.pop().ok_or_else(|| "there is none yet".to_owned())
    })
    .await;
    assert_eq!((&drill["point"], &drill["error"]), (&"newest".into(), &Value::Null), "{drill}");
    assert!(drill["restore_ms"].as_u64().is_some_and(|took| took > 0), "{drill}");
    until("a clean directory", async || {
        let left = cluster[0].plan.data_dir.join("drill").exists();
        if left { Err("the restored state is still there") } else { Ok(()) }
    })
    .await;
    // The history is written in the background, and a crash may lose its last records.
    until("the drill on disk", async || {
        let database = fs::read(cluster[0].plan.data_dir.join("history/sled-1/db"));
        let has_drill =
            String::from_utf8_lossy(&database.unwrap_or_default()).contains("restore_ms");
        if has_drill { Ok(()) } else { Err("it is only in memory") }
    })
    .await;
    cluster[0].kill().await;
    cluster.start(0);
    cluster.serves().await;
    assert_eq!(drills().await.last(), Some(&drill), "it survives a restart");
    let metrics = client.request("GET", "/metrics").response().await.text();
    assert!(metrics.contains("mainstay_restore_drill_duration_seconds"), "{metrics}");
}

#[tokio::test]
async fn list_and_verify_cover_the_chain_from_before_a_failover() {
    let commands = CommandLine::new(PROGRAM);
    unpack(FORMAT_3, commands.directory());
    let archive = commands.directory().join("archive");
    let backup = async |words: &[&str]| {
        commands.run(&[&["backup"], words, &["--from", text(&archive), "-ojson"]].concat()).await
    };
    let verified = backup(&["verify"]).await.expect_exit(0).json();
    let [first, second] = [0, 1].map(|at| verified["chains"][at].as_str().expect("a chain"));
    let listed = backup(&["list"]).await.stdout;
    assert!(listed.contains(first) && listed.contains(second), "{listed}");

    fs::write(archive.join(first).join("segments/00000000/0001"), "damaged").expect("is written");
    let problems = backup(&["verify"]).await.expect_exit(FAILED).json()["problems"].to_string();
    assert!(problems.contains(&format!("{first}/segments/00000000/0001")), "{problems}");
    backup(&["verify", "--cluster", second]).await.expect_exit(0);

    // The last segment leads on to the second chain.
    let segments = fs::read_dir(archive.join(first).join("segments/00000000")).expect("lists");
    let end = segments.map(|entry| entry.expect("is there").path()).max().expect("has segments");
    fs::write(end, "damaged").expect("is written");
    for command in ["list", "lost-writes"] {
        let listed = backup(&[command, "--cluster", first]).await;
        assert!(listed.expect_exit(FAILED).stderr.contains("may lack later chains"), "{listed:?}");
    }
}
