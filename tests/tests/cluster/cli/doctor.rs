//! Tests `mainstay doctor`: each problem is found and reported with a remedy, and nothing is
//! changed.

use std::fs;

use mainstay_tests::{Cluster, CommandLine, Signal, base64, free_port, until};
use serde_json::{Value, json};

use crate::{
    PROGRAM,
    cluster::cli::refused_starts::{content, files_of_kind},
};

const DONE: i32 = 0;
const FAILED: i32 = 1;

/// The findings of one check.
fn of_check<'a>(report: &'a Value, check: &str) -> Vec<&'a Value> {
    let findings = report["findings"].as_array().expect("a report has findings");
    findings.iter().filter(|finding| finding["check"] == check).collect()
}

/// The findings about nodes that were not reached.
fn silent_nodes(report: &Value) -> Vec<&Value> {
    of_check(report, "reach").into_iter().filter(|finding| finding["status"] == "fail").collect()
}

/// Requires this status for all findings of these checks.
#[track_caller]
fn assert_status(report: &Value, checks: &[&str], status: &str) {
    for check in checks {
        let findings = of_check(report, check);
        assert!(!findings.is_empty(), "{check} is missing in {report}");
        assert!(findings.iter().all(|finding| finding["status"] == status), "{check}: {report}");
    }
}

/// Waits until `mainstay doctor` finds exactly one condition, in this state and with these words.
///
/// A loaded machine may fail the checks of disk and processor. Those conditions are ignored, and one
/// of them takes the place of a diagnosis that everything is well.
pub(crate) async fn diagnosed(endpoints: &str, state: &str, words: &[&str]) {
    let commands = CommandLine::new(PROGRAM);
    until(&format!("the diagnosis {state}"), async || {
        let report = commands.run(&["doctor", "--endpoints", endpoints, "-o", "json"]).await.json();
        let all = report["diagnosis"].as_array().expect("a report has a diagnosis");
        let found: Vec<_> = all.iter().filter(|it| it["state"] != "check_failed").collect();
        let is_it = match found[..] {
            [] => ["healthy", "standby"].contains(&state),
            [one] => one["state"] == state && words.iter().all(|it| one.to_string().contains(it)),
            _ => false,
        };
        is_it.ok_or_else(|| report["diagnosis"].to_string())
    })
    .await;
}

#[tokio::test]
async fn a_healthy_cluster_passes_and_a_lost_node_is_reported_with_a_remedy() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let endpoints = cluster.endpoints();
    cluster.start(0);
    let third = format!("n3 does not respond at {}", cluster[2].plan.peer_address());
    diagnosed(&endpoints, "founding", &["waiting for n2 and n3", &third, "Start n2 and n3"]).await;
    cluster.start(1);
    cluster.start(2);
    cluster.serves().await;
    diagnosed(&endpoints, "healthy", &["Healthy: all 3 members are up"]).await;
    let words = ["doctor", "--endpoints", &endpoints, "-o", "json"];
    // The doctor leaves out what a slow node does not tell in time.
    let well = until("a complete report", async || {
        let well = commands.run(&words).await;
        let report = well.json();
        let counts = ["sync", "link"].map(|check| of_check(&report, check).len());
        if counts == [3, 6] && silent_nodes(&report).is_empty() { Ok(well) } else { Err(report) }
    })
    .await;
    let report = well.json();
    // The speed of disk and processor depends on the machine, so those checks are excluded.
    assert_status(&report, &["reach", "cluster", "quorum", "version", "serving", "quota"], "ok");
    assert_eq!(of_check(&report, "reach").len(), 3, "{report}");
    // Ids must have the same format everywhere, so that they can be searched for.
    let status = commands.run(&["status", "--endpoints", &endpoints, "-o", "json"]).await.json();
    let id = status["cluster_id"].as_str().expect("a decimal string");
    let found = of_check(&report, "cluster")[0]["found"].as_str().expect("text").to_owned();
    assert!(found.contains(id), "{found} has not {id}");
    let log = fs::read_to_string(&cluster[0].plan.log).expect("a log");
    assert!(log.contains(&format!("cluster={id}")), "{id} is not in {log}");
    assert_eq!(well.exit == FAILED, report["status"] == "fail", "{report}");

    // The other nodes are found through a single endpoint, including those that are down.
    cluster[2].kill().await;
    let url = cluster[0].plan.url();
    diagnosed(&url, "member_down", &["n3 is down", "start the node", "lost-node.md"]).await;
    let report = until("a report with one silent node", async || {
        let lost = commands.run(&["doctor", "--endpoints", &url, "-o", "json"]).await;
        let report = lost.expect_exit(FAILED).json();
        if silent_nodes(&report).len() == 1 { Ok(report) } else { Err(report) }
    })
    .await;
    let silent = silent_nodes(&report)[0];
    assert_eq!(silent["node"], cluster[2].plan.name, "{report}");
    assert!(silent["remedy"].as_str().is_some_and(|remedy| remedy.contains("start the node")));
    for check in ["quorum", "link", "serving"] {
        let mentions = |finding: &&Value| finding["found"].to_string().contains("n3");
        assert!(!of_check(&report, check).iter().any(mentions), "one finding is enough: {report}");
    }
    let table = commands.run(&["doctor", "--endpoints", &url, "-o", "table"]).await;
    table.expect_exit(FAILED);
    assert!(table.stdout.contains("What to do:"), "{}", table.stdout);

    // Without a majority there is no quorum.
    cluster[1].kill().await;
    let advice = ["No quorum: n2 and n3 are down", "Start n2 and n3", "lost-quorum.md"];
    diagnosed(&endpoints, "no_quorum", &advice).await;
    let report = commands.run(&words).await.expect_exit(FAILED).json();
    assert_status(&report, &["quorum"], "fail");
    assert!(!report.to_string().contains("#the-data-is-lost"), "{report}");
    for command in ["status", "health"] {
        until(&format!("the same headline from {command}"), async || {
            let done = commands.run(&[command, "--endpoints", &url]).await;
            let printed = done.stdout + &done.stderr;
            printed.contains(advice[0]).ok_or(printed)
        })
        .await;
    }
    for command in [&["put", "k", "v"][..], &["get", "k"]] {
        until("the advice to read stale data", async || {
            let options = ["--endpoints", &url, "--timeout", "1s"];
            let printed = commands.run(&[command, &options].concat()).await.stderr;
            assert!(!printed.contains("safe, reads go on"), "{printed}");
            printed.contains("--consistency stale").ok_or(printed)
        })
        .await;
    }
}

#[tokio::test]
async fn a_cluster_that_cannot_be_reached_is_a_finding() {
    let commands = CommandLine::new(PROGRAM);
    let url = format!("http://127.0.0.1:{}", free_port());
    let report = commands.run(&["doctor", "--endpoints", &url]).await;
    report.expect_exit(FAILED);
    let columns: Vec<_> = report.stdout.trim_end().split('\t').collect();
    let [status, check, node, found, remedy] = columns[..] else { panic!("{columns:?}") };
    assert_eq!((status, check, node), ("fail", "reach", &url[..]));
    assert!(found.contains("does not answer") && remedy.contains("start the node"));
}

#[tokio::test]
async fn a_missing_directory_is_not_taken_for_a_damaged_one() {
    let commands = CommandLine::new(PROGRAM);
    let missing = commands.directory().join("missing").display().to_string();
    let checked = commands.run(&["doctor", "--data-dir", &missing, "-o", "json"]).await;
    let report = checked.expect_exit(FAILED).json();
    let remedy = &of_check(&report, "directory")[0]["remedy"];
    assert!(remedy.as_str().is_some_and(|remedy| remedy.contains("lost-node.md")), "{report}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_directory_of_a_stopped_node_is_checked_to_the_last_frame() {
    let commands = CommandLine::new(PROGRAM);
    let mut cluster = Cluster::one(PROGRAM).await;
    let directory = cluster[0].plan.data_dir.clone();
    let data_dir = directory.to_str().expect("a plain name").to_owned();
    let words = ["doctor", "--data-dir", &data_dir, "-o", "json"];
    let client = cluster[0].client().clone();
    for number in 0..20 {
        client.put(&format!("k{number}"), "v").response().await.expect_status(200);
    }
    client.request("POST", "/v1/snapshot").response().await.expect_status(200);
    client.put("after", "v").response().await.expect_status(200);

    let report = commands.run(&words).await.expect_exit(FAILED).json();
    let [running] = of_check(&report, "directory")[..] else { panic!("{report}") };
    assert!(running["found"].as_str().is_some_and(|found| found.contains("in use")), "{report}");
    assert!(running["remedy"].as_str().is_some_and(|remedy| remedy.contains("stop the node")));

    cluster[0].signal(Signal::Terminate);
    cluster[0].ended().await;
    let before = content(&directory);
    let report = commands.run(&words).await.expect_exit(DONE).json();
    assert_status(&report, &["directory", "log", "snapshot", "store"], "ok");
    let store = of_check(&report, "store")[0]["found"].as_str().expect("a sentence");
    assert!(store.starts_with("22 keys"), "twenty, one after, and the harness's own: {store}");
    assert_eq!(content(&directory), before, "nothing is changed");

    for (kind, at) in [(b"WAL ", 700), (b"SNAP", 100), (b"FOLD", 66)] {
        let file = files_of_kind(&directory, kind).remove(0);
        let sound = fs::read(&file).expect("is read");
        let mut damaged = sound.clone();
        damaged[at] ^= 1;
        fs::write(&file, damaged).expect("is written");
        let report = commands.run(&words).await.expect_exit(FAILED).json();
        let [found] = of_check(&report, "directory")[..] else { panic!("{report}") };
        assert_eq!(found["status"], "fail");
        assert!(found["found"].as_str().is_some_and(|found| found.contains("damaged")), "{report}");
        fs::write(&file, sound).expect("is written");
    }
    commands.run(&words).await.expect_exit(DONE);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_preferred_zone_that_no_voter_has_is_reported() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.extend(["--zone", "b", "--preferred-zone", "a"].map(str::to_owned));
    cluster.start_all();
    let endpoints = cluster.endpoints();
    diagnosed(&endpoints, "preferred_zone", &["the preferred zone a", "n1 is in b"]).await;
    let commands = CommandLine::new(PROGRAM);
    let status = commands.run(&["status", "--endpoints", &endpoints, "-o", "json"]).await.json();
    let id = status["members"][0]["id"].as_str().expect("has a member");
    assert_eq!(status["warnings"][id]["preferred_zone"], "a", "{status}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn history_that_nothing_compacts_is_a_warning_in_a_cluster_that_stays_healthy() {
    let cluster = Cluster::one(PROGRAM).await;
    let (commands, client) = (CommandLine::new(PROGRAM), cluster[0].client());
    let history = async || {
        let words = ["doctor", "--endpoints", client.url(), "-o", "json"];
        until("a report", async || {
            let report = commands.run(&words).await.json();
            let found = of_check(&report, "history").first().map(|it| it["status"].clone());
            (!of_check(&report, "quota").is_empty()).then_some(found).ok_or(report)
        })
        .await
    };
    let put =
        |key: u32| json!({"put": {"key": base64(key.to_string()), "value": base64([0_u8; 2_000])}});
    let txn = json!({"success": (0..100).map(put).collect::<Vec<_>>()});
    let mut revision = 0;
    for _round in 0..11 {
        revision = client.post("/v1/txn", &txn).response().await.expect_status(200).revision();
    }
    assert_eq!(history().await, None, "the store is small");

    client.configure(r#"{"quota_bytes": 16777216}"#).await;
    assert_eq!(history().await, Some("warn".into()));
    diagnosed(client.url(), "healthy", &["history grows without compaction"]).await;

    client.configure(r#"{"compaction_age_ms": 3600000}"#).await;
    assert_eq!(history().await, None, "the cluster compacts by itself");
    client.configure(r#"{"compaction_age_ms": 0}"#).await;
    assert_eq!(history().await, Some("warn".into()));
    commands
        .run(&["compact", &revision.to_string(), "--endpoints", client.url()])
        .await
        .expect_exit(DONE);
    assert_eq!(history().await, None, "a client has compacted");
}
