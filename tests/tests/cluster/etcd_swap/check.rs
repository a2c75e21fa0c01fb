//! `mainstay check-etcd` beside a running etcd.

use std::{cell::Cell, fs};

use mainstay_tests::{Signal, base64, cluster_permit, free_port};
use serde_json::{Value, json};

use crate::cluster::etcd_machine::{Machine, machine};

/// The result with these options before etcd's flags, and those flags after them.
pub(super) async fn check(machine: &Machine, options: &str, flags: &str, exit: i32) -> Value {
    let words = format!("check-etcd -ojson {options} -- {} {flags}", machine.flags());
    machine.command(&words).await.expect_exit(exit).json()
}

#[track_caller]
pub(super) fn assert_finds(result: &Value, status: &str, check: &str, words: &str) {
    let mut findings = result["findings"].as_array().expect("has findings").iter();
    let is_it = |finding: &Value| {
        (&finding["status"], &finding["check"]) == (&json!(status), &json!(check))
            && finding["found"].as_str().expect("is text").contains(words)
    };
    assert!(findings.any(is_it), "no {status} {check} with {words:?} in {result:#}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_check_counts_the_data_under_load_and_names_what_does_not_fit() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    machine.start_etcd();
    // Several pieces of the reader.
    for batch in 0..4 {
        let put = |number| {
            let (key, value) = (base64(format!("{batch}/{number}")), base64("v".repeat(5_000)));
            json!({ "request_put": { "key": key, "value": value } })
        };
        machine.call("kv/txn", json!({ "success": (0..100).map(put).collect::<Vec<_>>() })).await;
    }
    let revision = machine.call("kv/range", json!({ "key": base64("k") })).await;
    let revision: u64 = revision["header"]["revision"].as_str().expect("is").parse().expect("is");
    // A stop commits the database.
    machine.stop(Signal::Terminate).await;
    let stopped = check(&machine, "", "", 5).await;
    assert_finds(&stopped, "ok", "data", &format!(" {} versions", (revision - 1) * 100));
    assert_finds(&stopped, "unknown", "memory", "its process is not found");

    machine.start_etcd();
    machine.put("first").await;
    let is_over = Cell::new(false);
    let load = async {
        while !is_over.get() {
            machine.put("load").await;
        }
    };
    let checked = async {
        let result = check(&machine, "", "", 0).await;
        is_over.set(true);
        result
    };
    let ((), result) = tokio::join!(Box::pin(load), Box::pin(checked));
    assert_finds(&result, "ok", "memory", "a node needs a limit of");
    assert_finds(&result, "ok", "pause", "This is an estimate");
    assert!(result["pause_ms"].is_string());
    let names = fs::read_dir(machine.path("data")).expect("lists").count();
    assert_eq!(names, 1, "only `member` is there");

    let refused = check(&machine, "", "--discovery https://discovery.invalid", 1).await;
    assert_finds(&refused, "fail", "flags", "discovery");
    assert_finds(&refused, "unknown", "data", "not checked");
    let elsewhere = format!("--wal-dir {}", machine.path("none").display());
    assert_finds(&check(&machine, "", &elsewhere, 1).await, "fail", "data", "no log of etcd");

    let absent = format!("127.0.0.1:{}", free_port());
    let member = json!({ "peerURLs": [format!("http://{absent}")], "isLearner": true });
    machine.call("cluster/member/add", member).await;
    machine.put("committed").await;
    machine.stop(Signal::Terminate).await;
    assert_finds(&check(&machine, "", "", 1).await, "fail", "members", &absent);
    machine.start_etcd();
    machine.call("kv/put", json!({ "key": base64("k".repeat(70_000)) })).await;
    machine.stop(Signal::Terminate).await;
    assert_finds(&check(&machine, "", "", 1).await, "fail", "data", "has 70000 bytes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_check_tries_the_certificates_of_peers_and_of_a_client() {
    let Some(machine) = machine() else { return };
    let (ours, others) = (machine.path("tls"), machine.path("other"));
    let (ours, others) = (ours.display(), others.display());
    for directory in [&ours, &others] {
        let init = format!("tls init --dir {directory} e0=127.0.0.1 --client app");
        machine.command(&init).await.expect_exit(0);
    }
    let flags = |peer_authority| {
        let [peer, client] = [(); 2].map(|()| format!("https://127.0.0.1:{}", free_port()));
        format!(
            "--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
             --initial-cluster e0={peer} --peer-cert-file {ours}/e0.crt \
             --peer-key-file {ours}/e0.key --peer-trusted-ca-file {peer_authority}/ca.crt \
             --listen-client-urls {client} --advertise-client-urls {client} \
             --cert-file {ours}/e0.crt --key-file {ours}/e0.key --trusted-ca-file {ours}/ca.crt"
        )
    };
    let client = |of| format!("--cert {of}/client.crt --key {of}/client.key");
    // There is no data, so each check fails.
    let sound = check(&machine, &client(&ours), &flags(&ours), 1).await;
    assert_finds(&sound, "ok", "certificates", "between peers");
    assert_finds(&sound, "ok", "certificates", "a handshake of the client");
    assert_finds(&sound, "fail", "data", "no database of etcd");
    let foreign = check(&machine, &client(&others), &flags(&others), 1).await;
    assert_finds(&foreign, "fail", "certificates", "between peers");
    assert_finds(&foreign, "fail", "certificates", "a handshake of the client");
    let untried = check(&machine, "", &flags(&ours), 1).await;
    assert_finds(&untried, "unknown", "certificates", "none was tried");
}
