//! Tests the command line against a real cluster: its output and its exit codes.

use mainstay_tests::{Cluster, CommandLine, CommandOutput, Signal, base64, from_base64, until};
use serde_json::Value;

use crate::{PROGRAM, cluster::cli::doctor::diagnosed};

/// The documented exit codes.
const DONE: i32 = 0;
const FAILED: i32 = 1;
const USAGE: i32 = 2;
const NOT_HELD: i32 = 3;
const UNAVAILABLE: i32 = 4;
const UNKNOWN: i32 = 5;

/// A cluster, and the command line for it.
struct Shell {
    cluster: Cluster,
    commands: CommandLine,
    endpoints: String,
}

impl Shell {
    async fn of_one_node() -> Self {
        Self::of(Cluster::one(PROGRAM).await)
    }

    async fn of_three_nodes() -> Self {
        Self::of(Cluster::three(PROGRAM).await)
    }

    fn of(cluster: Cluster) -> Self {
        let endpoints = cluster.endpoints();
        Self { cluster, commands: CommandLine::new(PROGRAM), endpoints }
    }

    /// Runs a command with the endpoints of all nodes.
    async fn run(&self, words: &[&str]) -> CommandOutput {
        let common = ["--endpoints", &self.endpoints, "--timeout", "1m"];
        self.commands.run(&[words, &common].concat()).await
    }

    /// Runs a benchmark until it has counted each of `counts`, which a starved one may not do in its
    /// time. No run may have a failed request or a missing event.
    async fn bench(&self, line: &str, counts: &[&str]) -> Value {
        until(line, async || {
            let report = self.json(&line.split(' ').collect::<Vec<_>>()).await;
            assert_eq!(report["failed"], 0, "{line}: {report}");
            assert_eq!(report["missing"].as_u64().unwrap_or(0), 0, "{line}: {report}");
            let has_all = counts.iter().all(|name| report[name].as_u64() > Some(0));
            if has_all { Ok(report) } else { Err(report) }
        })
        .await
    }

    /// Runs a command that must succeed, and parses its output as JSON.
    async fn json(&self, words: &[&str]) -> Value {
        let finished = self.run(&[words, &["--output", "json"]].concat()).await;
        finished.expect_exit(DONE).json()
    }

    /// Runs a command that must fail, and parses its error message as JSON.
    async fn error_output(&self, words: &[&str], exit: i32) -> Value {
        let finished = self.run(&[words, &["--output", "json"]].concat()).await;
        finished.expect_exit(exit);
        serde_json::from_str(finished.stderr.trim())
            .unwrap_or_else(|error| panic!("no JSON ({error}): {}", finished.stderr))
    }
}

#[tokio::test]
async fn keys_are_put_read_and_deleted_and_exit_codes_report_the_outcome() {
    let shell = Shell::of_one_node().await;
    let put = shell.json(&["put", "k", "hello"]).await;
    assert_eq!(put["created"], true);
    let revision = put["revision"].as_str().expect("a decimal string").to_owned();

    let get = shell.run(&["get", "k"]).await;
    assert!(get.expect_exit(DONE).stdout.contains("hello"), "{}", get.stdout);
    let get = shell.json(&["get", "k"]).await;
    let pair = &get["pairs"][0];
    assert_eq!((&pair["key"], &pair["mod_revision"]), (&base64("k").into(), &put["revision"]));
    assert_eq!(from_base64(pair["value"].as_str().expect("base64")), b"hello");
    let table = shell.run(&["get", "k", "--output", "table"]).await;
    assert!(table.expect_exit(DONE).stdout.contains("hello"), "{}", table.stdout);
    for more in ["k1", "k2"] {
        shell.run(&["put", more, "v"]).await.expect_exit(DONE);
    }
    let all = shell.json(&["get", "k", "--prefix"]).await;
    assert_eq!(all["pairs"].as_array().map(Vec::len), Some(3), "{all}");

    // Conditions that do not hold, and missing keys.
    shell.run(&["get", "nobody"]).await.expect_exit(NOT_HELD);
    shell.error_output(&["put", "k", "x", "--create"], NOT_HELD).await;
    let refused = shell.error_output(&["put", "k", "x", "--if-match", "1"], NOT_HELD).await;
    assert_eq!(
        (&refused["code"], &refused["took_effect"]),
        (&"compare_failed".into(), &"no".into())
    );
    assert!(refused["error"].as_str().is_some_and(|text| !text.is_empty()), "{refused}");
    shell.run(&["put", "k", "x", "--if-match", &revision]).await.expect_exit(DONE);

    // Invalid requests and arguments.
    let long = "k".repeat(8 * 1024 + 1);
    shell.run(&["put", &long, "v"]).await.expect_exit(FAILED);
    shell.run(&["get", "k", "--revision", "999999999"]).await.expect_exit(FAILED);
    shell.run(&["get", "k", "--revison", "1"]).await.expect_exit(USAGE);
    shell.run(&["put"]).await.expect_exit(USAGE);
    shell.run(&["get", "k", "--output", "xml"]).await.expect_exit(USAGE);

    let deleted = shell.json(&["del", "k"]).await;
    assert_eq!(deleted["deleted"], "1");
    shell.run(&["get", "k"]).await.expect_exit(NOT_HELD);
    let compacted = shell.json(&["compact", deleted["revision"].as_str().expect("text")]).await;
    assert_eq!(compacted["compact_revision"], deleted["revision"]);
    shell.run(&["get", "k", "--revision", &revision]).await.expect_exit(FAILED);
}

#[tokio::test]
async fn transactions_leases_and_watches_work_from_the_command_line() {
    let shell = Shell::of_one_node().await;
    let take = ["txn", "--if", "version(lock) = 0", "--then", "put lock me", "--else", "get lock"];
    let first = shell.json(&take).await;
    assert_eq!(first["succeeded"], true, "{first}");
    let file = shell.commands.directory().join("transaction.json");
    let put = serde_json::json!({"success": [{"put": {"key": base64("t"), "value": base64("1")}}]});
    std::fs::write(&file, put.to_string()).expect("written");
    let written = shell.json(&["txn", file.to_str().expect("a plain name")]).await;
    let revision = written["revision"].as_str().expect("a decimal string");

    let lease = shell.json(&["lease", "grant", "1h"]).await;
    let id = lease["id"].as_str().expect("an id").to_owned();
    shell.run(&["put", "held", "v", "--lease", &id]).await.expect_exit(DONE);
    let shown = shell.json(&["lease", "show", &id]).await;
    assert_eq!(shown["keys"], serde_json::json!([base64("held")]));
    shell.run(&["lease", "keep-alive", &id, "--once"]).await.expect_exit(DONE);
    let listed = shell.run(&["lease", "list"]).await;
    assert!(listed.expect_exit(DONE).stdout.contains(&id), "{}", listed.stdout);
    shell.run(&["lease", "revoke", &id]).await.expect_exit(DONE);
    shell.run(&["get", "held"]).await.expect_exit(NOT_HELD);
    shell.run(&["lease", "show", &id]).await.expect_exit(NOT_HELD);

    // The events since `revision`: the transaction, the key with a lease, and its deletion.
    let words = ["watch", "", "--prefix", "--from-revision", revision, "--limit", "3"];
    let watched = shell.run(&words).await;
    let lines: Vec<_> = watched.expect_exit(DONE).stdout.lines().collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for (line, words) in lines.iter().zip([["put", "t"], ["put", "held"], ["delete", "held"]]) {
        assert!(words.iter().all(|word| line.contains(word)), "{line}");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lease_is_named_in_decimal_or_as_etcdctl_prints_it_and_never_mistaken_for_another() {
    let shell = Shell::of_one_node().await;
    let id = shell.run(&["lease", "grant", "1h", "--id-only"]).await.stdout;
    let id: u64 = id.trim_end().parse().expect("the id alone");
    shell.run(&["lease", "revoke", &id.to_string()]).await.expect_exit(DONE);

    let hex = "694d77aa9e38260f";
    let granted = shell.json(&["lease", "grant", "1h", "--id", hex]).await;
    assert_eq!(granted["id"], 0x694d_77aa_9e38_260f_u64.to_string());
    shell.json(&["put", "a", "1", "--lease", hex]).await;
    shell
        .json(&["txn", "--if", &format!("lease(a) = {hex}"), "--then", &format!("put b 2 {hex}")])
        .await;
    shell.json(&["lease", "keep-alive", hex, "--once"]).await;
    assert_eq!(shell.json(&["lease", "show", hex]).await["id"], granted["id"]);
    assert_eq!(shell.json(&["lease", "revoke", hex]).await["deleted"], "2");

    // Digits that are valid both ways.
    let (digits, padded) = ("1234567890123456", "0000000000000010");
    for id in [digits, "0x1234567890123456", "10", "16"] {
        shell.json(&["lease", "grant", "1h", "--id", id]).await;
    }
    shell.json(&["lease", "revoke", digits]).await;
    let again = shell.run(&["lease", "revoke", digits]).await;
    assert!(again.expect_exit(NOT_HELD).stderr.contains("write 0x12345"), "{}", again.stderr);
    shell.run(&["lease", "revoke", padded]).await.expect_exit(USAGE);
    shell.run(&["put", "a", "1", "--lease", padded]).await.expect_exit(USAGE);
    shell.run(&["txn", "--then", &format!("put a 1 {padded}")]).await.expect_exit(USAGE);
    let left = format!("10\n16\n{}\n", 0x1234_5678_9012_3456_u64);
    assert_eq!(shell.run(&["lease", "list"]).await.stdout, left);
}

#[tokio::test]
async fn status_health_and_completion_print_the_expected_output() {
    let mut shell = Shell::of_three_nodes().await;
    // The nodes may not have received heartbeats from each other yet.
    let status = until("three healthy nodes", async || {
        let status = shell.json(&["status"]).await;
        if status["failures_tolerated"] == 1 { Ok(status) } else { Err(status) }
    })
    .await;
    assert_eq!(status["members"].as_array().map(Vec::len), Some(3), "{status}");
    until("the names and roles", async || {
        let shown = shell.run(&["status"]).await.expect_exit(DONE).stdout.clone();
        let words = ["n1", "n2", "n3", "leader", "follower"];
        words.iter().all(|word| shown.contains(word)).ok_or(shown)
    })
    .await;
    let health = until("the health of all nodes", async || {
        let done = shell.run(&["health", "--output", "json"]).await;
        if done.exit == DONE { Ok(done.json()) } else { Err(done.stdout + &done.stderr) }
    })
    .await;
    assert_eq!([0, 1, 2].map(|at| &health[at]["health"]), ["true"; 3], "{health}");
    shell.cluster[2].kill().await;
    // The runbook relies on this number, even before the peers have noticed.
    let status = shell.run(&["status"]).await.stdout;
    assert!(status.contains("failures tolerated now: 0"), "{status}");
    let sick = shell.run(&["health"]).await;
    assert!(sick.expect_exit(UNAVAILABLE).stdout.contains("unreachable"), "{}", sick.stdout);
    // A cluster with two of three nodes serves requests, whichever endpoint comes first.
    shell.run(&["put", "k", "v"]).await.expect_exit(DONE);

    for name in ["bash", "zsh", "fish"] {
        let script = shell.commands.run(&["completion", name]).await;
        assert!(script.expect_exit(DONE).stdout.contains("mainstay"), "{name}");
    }
    shell.commands.run(&["completion", "cobol"]).await.expect_exit(USAGE);
    let help = shell.commands.run(&["--help"]).await;
    assert!(help.expect_exit(DONE).stdout.contains("bench"), "{}", help.stdout);
}

#[tokio::test]
#[ignore = "second tier"]
async fn leaders_are_changed_by_name_and_every_change_is_explained() {
    let shell = Shell::of_three_nodes().await;
    let name = |at: usize| shell.cluster[at].plan.name.clone();
    // A target that is still catching up is refused, and one with a slow disk may lose its election.
    let (leader, other, printed) = until("a transfer", async || {
        let leader = shell.cluster.leader().await;
        let other = shell.cluster.others(leader)[0];
        let finished = shell.run(&["leader", "transfer", &name(other)]).await;
        if finished.exit == FAILED || finished.stdout.contains("did not take over") {
            return Err(finished.stdout + &finished.stderr);
        }
        Ok((leader, other, finished))
    })
    .await;
    let sentence = &printed.expect_exit(DONE).stdout;
    let (begin, end) =
        (format!("{} leads since term ", name(other)), format!("; it was {}\n", name(leader)));
    assert!(sentence.starts_with(&begin) && sentence.ends_with(&end), "{sentence}");
    until("a transfer to the leader", async || {
        let again = shell.run(&["leader", "transfer", &name(other)]).await;
        let leads = again.exit == DONE && again.stdout.contains("leads already");
        leads.ok_or(again.stdout + &again.stderr)
    })
    .await;
    let refused = shell.error_output(&["leader", "transfer", "n9"], FAILED).await;
    assert_eq!(
        (&refused["code"], &refused["took_effect"]),
        (&"unknown_member".into(), &"no".into())
    );
    shell.run(&["leader", "transfer", "n1", "n2"]).await.expect_exit(USAGE);

    let reported = until("the reason", async || {
        let reported = shell.json(&["detector"]).await;
        if reported["elections"][0]["cause"] == "operator" { Ok(reported) } else { Err(reported) }
    })
    .await;
    assert_eq!(reported["peers"].as_array().map(Vec::len), Some(2), "{reported}");
    assert_eq!(reported["elections"][0]["leader_name"], name(other));
    let simple = shell.run(&["detector"]).await;
    let lines: Vec<_> = simple.expect_exit(DONE).stdout.lines().collect();
    assert!(lines[0].starts_with("node\t") && lines[1].starts_with("peer\t"), "{lines:?}");
    assert!(lines[3].starts_with("election\t") && lines[3].contains("cause=operator"), "{lines:?}");
    let table = shell.run(&["detector", "--output", "table", "--limit", "1"]).await;
    let table = &table.expect_exit(DONE).stdout;
    assert!(table.contains("alive") && table.contains("operator"), "{table}");
    assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_unreachable_endpoint_exits_as_unavailable_and_a_lost_response_as_unknown() {
    let mut shell = Shell::of_three_nodes().await;
    let nobody = format!("http://127.0.0.1:{}", mainstay_tests::free_port());
    let words = ["put", "k", "v", "--endpoints", &nobody, "--timeout", "1s"];
    let finished = shell.commands.run(&words).await;
    let printed = &finished.expect_exit(UNAVAILABLE).stderr;
    assert!(printed.contains("error: ") && printed.contains("--endpoints"), "{printed}");

    // If its followers are paused, the leader accepts the write but cannot commit it. A write that
    // comes after the end of the leader's lease is refused instead.
    let finished = until("a write that the leader has accepted", async || {
        shell.cluster.serves().await;
        let leader = shell.cluster.leader().await;
        let (followers, url) = (shell.cluster.others(leader), shell.cluster[leader].plan.url());
        for at in &followers {
            shell.cluster[*at].signal(Signal::Stop);
        }
        let words = ["put", "k", "v", "--endpoints", &url, "--timeout", "2s", "--output", "json"];
        let finished = shell.commands.run(&words).await;
        let words = ["get", "k", "--endpoints", &url, "--timeout", "1s"];
        shell.commands.run(&words).await.expect_exit(UNAVAILABLE);
        for at in &followers {
            shell.cluster[*at].signal(Signal::Continue);
        }
        if finished.exit == UNAVAILABLE { Err(finished.stderr) } else { Ok(finished) }
    })
    .await;
    let printed = &finished.expect_exit(UNKNOWN).stderr;
    let error_output: Value = serde_json::from_str(printed.trim()).expect("the complaint is JSON");
    assert_eq!(error_output["took_effect"], "unknown", "{error_output}");

    shell.cluster.serves().await;
    shell.run(&["put", "k", "w"]).await.expect_exit(DONE);
}

/// Uses `/dev/full`, on which every write fails as on a full disk.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "second tier"]
async fn a_write_whose_result_cannot_be_printed_is_reported_as_having_taken_effect() {
    use std::path::Path;

    use mainstay_tests::Process;

    let shell = Shell::of_one_node().await;
    let unseen = async |words: &[&str]| {
        let words = [words, &["--endpoints", &shell.endpoints, "--output", "json"]].concat();
        let stderr = shell.commands.directory().join("complaint");
        let _earlier = std::fs::remove_file(&stderr);
        let mut process =
            Process::start(Path::new(PROGRAM), words, Path::new("/dev/full"), &stderr);
        let exit = process.exit_code().await;
        let error_output: Value =
            serde_json::from_str(process.stderr().trim()).expect("the complaint is JSON");
        (exit, error_output)
    };
    for words in [&["put", "k", "v"][..], &["txn", "--then", "put k w"], &["lease", "grant", "60s"]]
    {
        let (exit, error_output) = unseen(words).await;
        assert_eq!(
            (exit, &error_output["took_effect"]),
            (UNKNOWN, &"yes".into()),
            "{error_output}"
        );
    }
    let read = shell.run(&["get", "k"]).await;
    assert_eq!(read.expect_exit(DONE).stdout, "w\n");
    // Commands that only read have no effect that could be denied.
    for words in [&["get", "k"][..], &["status"], &["member", "list"], &["read-only"]] {
        assert_eq!(unseen(words).await.0, FAILED, "{words:?}");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn bench_measures_in_every_mode() {
    let shell = Shell::of_three_nodes().await;
    for mode in ["put", "get", "stale-get", "mixed", "cas", "watch"] {
        let size = "--clients 4 --keys 50 --value-size 64 --seconds 1 --warm-up 0 --rate 500";
        shell.bench(&format!("bench --preload --mode {mode} {size}"), &["operations"]).await;
    }
}

#[tokio::test]
async fn bench_runs_a_load_like_that_of_kubernetes() {
    let shell = Shell::of_three_nodes().await;
    let common = "bench --api etcd --mode kubernetes --warm-up 0 --clients 2";
    let bench = async |line: &str| {
        let line = format!("{common} {line}");
        shell.run(&line.split(' ').collect::<Vec<_>>()).await
    };
    let first = bench("--keys 30 --preload --seconds 0").await;
    let warns = first.expect_exit(DONE).stderr.contains("this binary is not optimised");
    // The profiles with debug assertions are those that leave the command line unoptimised.
    assert_eq!(warns, cfg!(debug_assertions), "{}", first.stderr);
    bench("--keys 60 --preload --seconds 0").await.expect_exit(DONE);
    let pods = shell.run(&["get", "bench/pods/", "--prefix", "--count-only"]).await;
    assert_eq!(pods.expect_exit(DONE).stdout.trim(), "60");

    shell.run(&["del", "harness/serves"]).await.expect_exit(DONE);
    let load = format!("{common} --keys 60 --seconds 2 --rate 100 --compact-every 500ms");
    let report = shell.bench(&load, &["operations", "renewals", "pages", "compactions"]).await;
    assert_eq!(report["missing"], 0, "{report}");
    for key in ["app/colour", "users/ann"] {
        shell.run(&["put", key, "1"]).await.expect_exit(DONE);
        let refused = bench("--keys 60 --seconds 2 --compact-every 500ms").await;
        assert!(refused.expect_exit(1).stderr.contains(key), "{}", refused.stderr);
        shell.run(&["del", key]).await.expect_exit(DONE);
    }
    for refused in ["--mode=kubernetes", "--incompressible"] {
        assert!(shell.run(&["bench", refused]).await.expect_exit(2).stderr.contains("need"));
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn bench_measures_through_the_etcd_api() {
    let shell = Shell::of_three_nodes().await;
    let common = "bench --api etcd --clients 4 --seconds 1 --warm-up 0";
    for load in [
        "--mode get --keys 150 --preload",
        "--mode mixed --keys 150 --connections 2",
        "--mode watch --keys 150 --writers 2",
        "--mode watch --streams 2 --one-key-each --deaf 1 --rate 100",
    ] {
        let report = shell.bench(&format!("{common} {load}"), &["operations"]).await;
        assert_eq!(report["missing"].as_u64(), load.contains("watch").then_some(0), "{report}");
    }
    let keys = shell.run(&["get", "bench/", "--prefix", "--count-only"]).await;
    assert_eq!(keys.expect_exit(DONE).stdout.trim(), "150");
    for refused in [["bench", "--api=etcd", "--mode=cas"], ["bench", "--deaf=1", "--mode=watch"]] {
        assert!(shell.run(&refused).await.expect_exit(2).stderr.contains("--api"));
    }
}

#[tokio::test]
async fn an_operator_makes_the_cluster_read_only_and_ends_it_again() {
    let shell = Shell::of_three_nodes().await;
    shell.run(&["put", "k", "before"]).await.expect_exit(DONE);
    let on = shell.run(&["read-only", "on"]).await;
    assert!(on.expect_exit(DONE).stdout.starts_with("read-only:"), "{}", on.stdout);
    for at in 0..3 {
        // Each node refuses writes as soon as it has applied the setting.
        let client = shell.cluster[at].client();
        let refused = until("a refused write", async || {
            let response = client.put("k", "during").response().await;
            if response.status == 503 { Ok(response) } else { Err(response.text()) }
        })
        .await;
        refused.expect_problem(503, "read_only");
        assert_eq!(refused.json()["reason"], "operator");
    }
    let refused = shell.run(&["put", "k", "during"]).await;
    refused.expect_exit(UNAVAILABLE);
    assert!(refused.stderr.contains("mainstay read-only off"), "{}", refused.stderr);
    let read = shell.run(&["get", "k"]).await;
    assert!(read.expect_exit(DONE).stdout.contains("before"), "{}", read.stdout);
    let doctor = shell.run(&["doctor"]).await;
    assert!(doctor.stdout.contains("an operator made the cluster read-only"), "{}", doctor.stdout);
    let advice = ["Read-only as planned", "notice", "mainstay read-only off"];
    diagnosed(&shell.cluster.endpoints(), "read_only", &advice).await;
    assert_eq!(shell.json(&["read-only"]).await["read_only"], true);

    assert_eq!(shell.json(&["read-only", "off"]).await["read_only"], false);
    until("a write that is taken again", async || {
        let put = shell.run(&["put", "k", "after"]).await;
        if put.exit == DONE { Ok(()) } else { Err(put.stderr) }
    })
    .await;
    shell.run(&["read-only", "sideways"]).await.expect_exit(USAGE);
}
