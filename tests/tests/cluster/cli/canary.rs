//! Tests that `mainstay canary` finds faults, and reports none where a cluster only fails.

mod faulty_proxy;

use std::fs;

use mainstay_tests::{Client, Cluster, CommandLine, Process, Signal, free_port, until};
use serde_json::{Value, json};

use self::faulty_proxy::{Fault, FaultyProxy};
use crate::{PROGRAM, cluster::security::users::enable_for_root_and_ann};

const SOUND: i32 = 0;
const VIOLATION: i32 = 1;
const REFUSED: i32 = 2;
const NOT_CHECKED: i32 = 4;

fn start(commands: &CommandLine, endpoints: &str, more: &[&str]) -> Process {
    let directory = commands.directory().join("histories").display().to_string();
    let words = ["canary", "--endpoints", endpoints, "--interval", "1s", "-o", "json"];
    commands.start(&[&words, &["--history-dir", &directory][..], more].concat())
}

/// The complete lines that the canary has printed.
fn documents(canary: &Process) -> Vec<Value> {
    let text = canary.stdout();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).expect("every line is JSON")).collect()
}

/// Waits for a round that is as `wanted`, after the first `skipped` ones.
async fn round(canary: &Process, skipped: usize, wanted: impl Fn(&Value) -> bool) -> Value {
    until("a round of the canary", async || {
        let found = documents(canary).into_iter().skip(skipped).find(&wanted);
        found.ok_or_else(|| canary.stdout() + &canary.stderr())
    })
    .await
}

async fn expect_exit(mut canary: Process, wanted: i32) -> Process {
    assert_eq!(canary.exit_code().await, wanted, "{}{}", canary.stdout(), canary.stderr());
    canary
}

async fn stop(canary: Process, wanted: i32) -> Process {
    canary.signal(Signal::Terminate);
    expect_exit(canary, wanted).await
}

#[tokio::test]
#[ignore = "second tier"]
async fn two_canaries_find_no_violation_while_others_write_and_compact_and_the_leader_dies() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let (dead, survivors) = (cluster[leader].plan.name.clone(), cluster.others(leader));
    let (commands, port) = (CommandLine::new(PROGRAM), free_port().to_string());
    // It knows only the node that will die.
    let canary = start(&commands, &cluster[leader].plan.url(), &["--metrics-listen", &port]);
    let second = start(&commands, &cluster.endpoints(), &[]);
    let client = cluster[survivors[0]].client().clone();
    let disturb = async || {
        if let Ok(written) = client.put("other", "x").send().await
            && written.status == 200
        {
            let _may_fail =
                client.post("/v1/compact", &json!({"revision": written.revision()})).send().await;
        }
    };
    for canary in [&canary, &second] {
        let passed = round(canary, 0, |round| round["result"] == "passed").await;
        assert_eq!(passed["nodes"].as_object().map(serde_json::Map::len), Some(3));
    }
    until("keys of a running round", async || {
        disturb().await;
        client.pairs("mainstay-canary/").await.pop().ok_or("none")
    })
    .await;
    cluster[leader].kill().await;
    disturb().await;

    let all = json!(["linearizability", "watches", "leases", "locks"]);
    let partial = round(&canary, documents(&canary).len(), |round| {
        survivors.iter().all(|at| round["nodes"][&cluster[*at].plan.name]["passed"] == all)
            && round["nodes"][&dead]["passed"] == json!([])
    })
    .await;
    assert_eq!(partial["result"], "partial");
    assert!(partial["reason"].as_str().is_some_and(|why| why.starts_with(&dead)), "{partial}");
    let metrics = Client::new(&format!("http://127.0.0.1:{port}"));
    let page = metrics.request("GET", "/metrics").response().await.text();
    assert!(page.contains("mainstay_canary_rounds_total{result=\"violated\"} 0"), "{page}");
    let errors = format!("mainstay_canary_errors_total{{node=\"{dead}\"}} ");
    assert!(page.contains(&errors) && !page.contains(&format!("{errors}0")), "{page}");
    for pair in client.pairs("mainstay-canary/").await {
        assert!(pair["lease"].as_str().is_some_and(|lease| lease != "0"), "{pair}");
    }
    stop(canary, SOUND).await;
    stop(second, SOUND).await;
    assert!(!commands.directory().join("histories").exists());
}

#[tokio::test]
#[ignore = "second tier"]
async fn each_check_finds_its_fault_and_saves_the_history() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let proxy = FaultyProxy::to(cluster[0].plan.client_port).await;
    cluster[0].plan.extra.extend(["--advertise-client-urls".to_owned(), proxy.url()]);
    cluster.start_all();
    cluster.serves().await;
    let commands = CommandLine::new(PROGRAM);
    let finds = async |fault, check: &str, rule: &str| {
        let prefix = format!("{check}/");
        proxy.plant(&prefix, fault);
        let canary = start(&commands, &proxy.url(), &["--prefix", &prefix]);
        let violated = round(&canary, 0, |round| {
            let mut found = round["violations"].as_array().into_iter().flatten();
            found.any(|it| it["check"] == check && it["rule"] == rule && it["node"] == "n1")
        })
        .await;
        stop(canary, VIOLATION).await;
        let file = violated["history_file"].as_str().expect("a file");
        let history = fs::read_to_string(file).expect("reads");
        assert!(history.contains(rule) && history.contains("put /end"), "{history}");
    };
    let without_a_fault = async {
        let canary = start(&commands, &proxy.url(), &["--prefix", "sound/"]);
        round(&canary, 0, |round| round["result"] == "passed").await;
        stop(canary, SOUND).await;
    };
    let after_a_failover = async {
        proxy.plant("epoch/", Fault::NewEpoch);
        let canary = start(&commands, &proxy.url(), &["--prefix", "epoch/"]);
        let is_explained = |why: &str| why.contains("failed over");
        round(&canary, 0, |round| round["reason"].as_str().is_some_and(is_explained)).await;
        stop(canary, NOT_CHECKED).await;
    };
    tokio::join!(
        finds(Fault::StaleReads, "linearizability", "linearizable"),
        finds(Fault::DroppedDeletions, "watches", "watch-complete"),
        finds(Fault::EarlyLeaseEnd, "leases", "lease-too-short"),
        without_a_fault,
        after_a_failover,
    );
}

#[tokio::test]
async fn a_canary_needs_a_free_prefix_and_permission_for_it_and_claims_nothing_unchecked() {
    let cluster = Cluster::one(PROGRAM).await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let (commands, endpoints) = (CommandLine::new(PROGRAM), cluster.endpoints());
    let as_root = async |line: &str| {
        let words = ["--endpoints", &endpoints, "--user", "root:top", "--timeout", "1m"];
        let words: Vec<_> = words.into_iter().chain(line.split(' ')).collect();
        commands.run(&words).await.expect_exit(0);
    };
    as_root("role grant-permission app read shown/ --prefix").await;
    for (words, said) in [
        (&["--prefix", ""][..], "a prefix of its own"),
        (&["--prefix", "app/c/"], "needs a user"),
        (&["--prefix", "app/", "--user", "ann:secret"], "app/a"),
        (&["--prefix", "other/", "--user", "ann:secret"], "permission to read"),
        (&["--prefix", "shown/", "--user", "ann:secret"], "permission to write"),
    ] {
        let refused = expect_exit(start(&commands, &endpoints, words), REFUSED).await;
        assert!(refused.stderr().contains(said), "{words:?}: {}", refused.stderr());
    }

    as_root("read-only on").await;
    let permitted = ["--prefix", "app/c/", "--user", "ann:secret"];
    let once = start(&commands, &endpoints, &[&permitted[..], &["--for", "1s"]].concat());
    let printed = documents(&expect_exit(once, NOT_CHECKED).await);
    assert_eq!(printed[0]["result"], "not_checked");
    assert_eq!(printed[1]["summary"]["result"], "not_checked");

    as_root("read-only off").await;
    let canary = start(&commands, &endpoints, &permitted);
    round(&canary, 0, |round| round["result"] == "passed").await;
    stop(canary, SOUND).await;
}
