//! The limits that an operator sets, and the report of what is used.

use mainstay_api::Reliability;
use mainstay_tests::{base64, until};
use serde_json::{Value, json};

use super::{ANN, ROOT, Shared, assert_has, request_of};
use crate::cluster::security::users::log_in;

#[tokio::test]
#[ignore = "second tier"]
async fn a_blocked_role_stays_blocked_after_a_restart_and_keeps_its_leases_until_root_revokes_them()
{
    let mut shared = Shared::start(3, &[]).await;
    let lease =
        shared.run(ANN, "lease grant 1h --id-only").await.expect_exit(0).stdout.trim().to_owned();
    shared.run(ANN, &format!("put app/held v --lease {lease}")).await.expect_exit(0);
    shared.administer("role limit app requests=0 watches=7").await;
    shared.administer("protection client_rate=4321").await;
    shared.cluster.kill_all().await;
    shared.cluster.start_all();

    for client in shared.cluster.clients() {
        until("a node that has caught up", async || {
            let read = request_of(&client, ROOT, "GET", "/v1/kv/app/held").send().await;
            read.is_ok_and(|read| read.status == 200).ok_or("not yet")
        })
        .await;
        let refused = request_of(&client, ANN, "PUT", "/v1/kv/app/a").body("1").response().await;
        let detail = refused.expect_problem(429, "overloaded").detail;
        assert_has(&detail, &["\"app\"", "requests=0/s", "\"ann\" at 127.0.0.1", "retry after"]);
        let (token, range) =
            (log_in(&client, "ann", "secret").await, json!({"key": base64("app/a")}));
        let of_etcd =
            client.post("/v3/kv/range", &range).header("authorization", &token).response().await;
        assert_has(&of_etcd.text(), &["too many requests"]);
        let renewal = request_of(&client, ANN, "POST", &format!("/v1/leases/{lease}/keep-alive"));
        renewal.until_available().await.expect_status(200);
    }
    assert_has(&shared.administer("protection").await, &["client_rate\t4321\tn1 n2 n3\tyes"]);
    assert_has(&shared.administer("refusals --of-user ann").await, &["127.0.0.1:"]);
    assert_has(&shared.administer(&format!("lease show {lease}")).await, &["granted by ann"]);
    assert_has(&shared.administer("lease revoke --of-user ann").await, &["revoked 1 lease"]);
    shared.administer("role limit app requests=off").await;
    shared.run(ANN, "get app/held").await.expect_exit(3);
    assert_has(&shared.administer("role get app").await, &["watches 7"]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_limit_for_nobody_or_with_an_unknown_unit_is_rejected_whole() {
    let shared = Shared::start(1, &[]).await;
    for (command, why) in [
        ("role limit ap space=1MiB", "role"),
        ("role limit root space=1MiB", "root cannot have limits"),
        ("role limit app watches=1 space=1MB/h", "a size such as"),
        ("role limit app watches=1 spaces=1MiB", "spaces"),
        ("settings quota_warning_percent=90%", "quota_warning_percent"),
        ("protection client_rate=5 user_rate.anne=5", "there is no user"),
        ("lease revoke --of-user anne", "there is no user"),
    ] {
        let rejected = shared.run(ROOT, command).await;
        assert!(rejected.exit != 0 && rejected.stderr.contains(why), "{command}: {rejected:?}");
        assert!(!rejected.stderr.contains("JSON"), "{command}: {rejected:?}");
    }
    shared.run(ANN, "role limit app space=1GiB").await.expect_exit(1);
    assert_eq!(
        shared
            .run(ROOT, "role get app -o json")
            .await
            .json()
            .to_string()
            .matches("watches")
            .count(),
        0
    );
    assert_has(&shared.administer("protection").await, &["client_rate\toff"]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn writes_beyond_the_limits_of_a_role_spend_no_error_budget() {
    let shared = Shared::start(1, &["--health-check-interval-ms=500"]).await;
    shared.administer("role limit app space=1KiB").await;
    shared.run(ROOT, &format!("put app/large {}", "v".repeat(2_000))).await.expect_exit(0);
    for _write in 0..100 {
        let write = shared.request(ANN, "PUT", "/v1/kv/app/a").body("1");
        write.response().await.expect_problem(429, "overloaded");
    }
    let report = async || -> Reliability {
        let response = shared.request(ROOT, "GET", "/reliability").response().await;
        serde_json::from_value(response.expect_status(200).json()).expect("is a report")
    };
    // Requests are counted at each check, and one may have begun before the last request.
    let before = report().await.monitor.checks;
    let budget = until("two more checks", async || {
        let mut now = report().await;
        let is_counted = now.monitor.checks.get(1).is_some_and(|it| !before.contains(it));
        is_counted.then(|| now.error_budgets.remove(0)).ok_or("not yet")
    })
    .await;
    assert_eq!(budget.alert, None, "{budget:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_value_larger_than_the_byte_limit_is_written_and_then_the_team_waits() {
    let shared = Shared::start(1, &[]).await;
    shared.administer("role limit app bytes=1KiB/s").await;
    let write = || shared.request(ANN, "PUT", "/v1/kv/app/large").body(vec![b'v'; 100_000]);
    write().response().await.expect_status(200);
    assert_has(
        &write().response().await.expect_problem(429, "overloaded").detail,
        &["bytes=1.0 KiB/s"],
    );
    let refused = shared.run(ANN, "put app/a 2 --timeout 2s").await;
    assert_has(&refused.stderr, &["`mainstay top` shows what the role uses"]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn without_a_quorum_a_setting_changes_the_running_node_and_the_command_says_so() {
    let mut shared = Shared::start(2, &[]).await;
    shared.administer("protection").await;
    shared.cluster[1].kill().await;
    let changed = shared.run(ROOT, "protection user_rate.ann=0 --timeout 10s").await;
    assert_has(&changed.stderr, &["not stored in the cluster", "until it restarts"]);
    let read = shared.request(ANN, "GET", "/v1/kv/app/a?consistency=stale").response().await;
    assert_has(&read.expect_problem(429, "overloaded").detail, &["user_rate"]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn top_and_status_name_the_history_that_fills_the_store_and_a_limit_refuses_only_its_team() {
    let shared = Shared::start(1, &["--quota-bytes=16MiB"]).await;
    shared.administer("put other/key v").await;
    shared.administer("role limit app space=14MiB").await;
    let write = || shared.request(ANN, "PUT", "/v1/kv/app/state/1").body(vec![b'v'; 1 << 20]);
    for _version in 0..14 {
        write().until_available().await.expect_status(200);
    }
    assert_has(
        &write().response().await.expect_problem(429, "overloaded").detail,
        &["its limit space"],
    );
    shared.administer("put other/key w").await;

    let usage = async |user, query: &str| {
        shared.request(user, "GET", &format!("/v1/usage?text=true{query}")).response().await.json()
    };
    let prefixes = |usage: &Value| -> Vec<Value> {
        let rows = usage["space"].as_array().expect("is a list").iter();
        rows.filter(|row| row["kind"] == "prefix").map(|row| row["prefix_text"].clone()).collect()
    };
    let (all, own) = (usage(ROOT, "").await, usage(ANN, "").await);
    assert_eq!(
        (prefixes(&all), prefixes(&own)),
        (vec![json!("app/"), json!("other/"), json!("harness/")], vec![json!("app/")])
    );
    assert_eq!(prefixes(&usage(ROOT, "&prefix=app/").await), ["app/state/", "app/a"]);
    assert!(all["space"][0]["history_bytes"].as_u64() > Some(13 << 20), "{all}");
    assert!(
        own["clients"].as_array().expect("is a list").iter().all(|it| it["user"] == "ann"),
        "{own}"
    );
    let metrics = shared.request(ROOT, "GET", "/metrics").response().await.text();
    assert_has(
        &metrics,
        &[
            &format!("etcd_mvcc_db_total_size_in_bytes {}\n", all["total_bytes"]),
            "mainstay_role_used{role=\"app\",limit=\"space\"}",
        ],
    );
    until("the cause", async || {
        let status = shared.run(ROOT, "status -o table").await.stdout;
        status.contains("history of 'app/state/1'").ok_or(status)
    })
    .await;
    assert!(!shared.run(ANN, "status -o table").await.stdout.contains("app/state"));
    let page = shared.request(ROOT, "GET", "/console/usage?prefix=app/").response().await.text();
    assert_has(&page, &["app/state/", "One level up"]);

    shared.run(ANN, "del app/state/1").await.expect_exit(0);
    shared.administer("compact --current").await;
    until("room for the team", async || (write().status().await == 200).ok_or("is refused")).await;
}
