//! Who can use and join the clusters that `mainstay config init` has written.

use mainstay_tests::{RunbookPage, RunbookRunner, find_curl, or_skip};

use super::deployment::{WITNESS, destroy, production, two_sites};
use crate::{PROGRAM, cluster::manual::guide};

/// A request with these flags of curl, which prints the status.
fn request(host: &str, flags: &str) -> String {
    format!(
        "curl --no-fail-with-body --cacert admin/tls/ca.crt -o /dev/null -w '%{{http_code}}' {flags} \
         https://{host}:2379/v1/kv/shop/stock"
    )
}

async fn has_status(runner: &RunbookRunner, host: &str, flags: &str, status: u16) {
    runner.succeeds(&format!("{} | grep {status}", request(host, flags))).await;
}

/// Runs n3 with an empty directory and further flags until it gives up, and returns why.
async fn failed_join(runner: &RunbookRunner, flags: &str) -> String {
    let serve =
        "mainstay serve --config /etc/mainstay/n3.toml --data-dir stranger --join-timeout-ms 1s";
    let ended = runner.run(&format!("rm -rf stranger; exec {serve} {flags}")).await;
    assert_ne!(ended.exit, 0, "{ended:?}");
    ended.stderr
}

#[test]
fn the_guides_need_few_commands() {
    let count = |name, machines| {
        let steps = guide(name).steps;
        steps
            .iter()
            .map(|step| step.commands.len() * if step.each { machines } else { 1 })
            .sum::<usize>()
    };
    assert!(count("operate/production.md", 3) <= 15);
    assert!(count("operate/second-site.md", 1) <= 10);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_founder_serves_nobody_but_root_before_its_cluster_exists() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(mut runner) = or_skip(RunbookRunner::with_empty_machines(PROGRAM).await) else {
        return;
    };
    let mut first_step = guide("operate/production.md");
    first_step.steps.truncate(1);
    runner.follow(&first_step).await;
    runner.succeeds("install -D -g mainstay -m 640 -t /etc/mainstay n1/*").await;
    runner.start("n1");
    let node = |flags| request("10.0.0.1", flags).replace("kv/shop/stock", "node");
    runner.succeeds(&format!("{} | grep 401", node(""))).await;
    assert_eq!(runner.run(&node("--user shop:secret")).await.stdout, "503");
    runner.succeeds(". admin/env; mainstay status 2>&1 | grep 'waiting for n2 and n3'").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_requires_users_serves_no_anonymous_read_while_authentication_is_disabled() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(mut runner) = or_skip(RunbookRunner::with_empty_machines(PROGRAM).await) else {
        return;
    };
    let mut guide = guide("operate/production.md");
    guide.steps.truncate(2);
    let start = guide.steps.split_off(1);
    runner.follow(&guide).await;
    // Only a leader enables authentication, so it stays disabled while n3 alone has the option.
    runner.succeeds("sed -i /require_users/d n1/n1.toml n2/n2.toml").await;
    guide.steps = start;
    runner.follow(&guide).await;
    runner
        .succeeds(". admin/env; mainstay put shop/stock 9; mainstay auth status | grep disabled")
        .await;
    has_status(&runner, "10.0.0.1", "", 200).await;
    let root = "--cert admin/tls/client.crt --key admin/tls/client.key";
    has_status(&runner, "10.0.0.3", root, 200).await;
    for query in ["", "-G -d consistency=stale"] {
        assert_eq!(runner.run(&request("10.0.0.3", query)).await.stdout, "401");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_joins_under_the_name_in_its_peer_certificate_and_nobody_else_does() {
    let Some((mut runner, history)) = production().await else { return };
    has_status(&runner, "10.0.0.1", "", 401).await;
    assert!(!runner.succeeds("mainstay status").await.contains("task_failed"));
    let refusal = runner.run("mainstay auth disable").await;
    assert!(refusal.expect_exit(1).stderr.contains("require_users"), "{refusal:?}");

    destroy(&mut runner, &["n3"]).await;
    let as_other =
        failed_join(&runner, "--peer-cert-file n2/n2-peer.crt --peer-key-file n2/n2-peer.key")
            .await;
    assert!(as_other.contains("is that of n2, so it cannot join as n3"), "{as_other}");
    runner.succeeds("mainstay tls issue --dir admin/tls app=10.0.0.3").await;
    let of_application =
        "--name app --peer-cert-file admin/tls/app.crt --peer-key-file admin/tls/app.key";
    let as_client = failed_join(&runner, of_application).await;
    assert!(as_client.contains("an authority that it does not trust"), "{as_client}");
    let shared = failed_join(&runner, "--peer-trusted-ca-file n3/ca.crt").await;
    assert!(shared.contains("also signs for clients"), "{shared}");
    assert_eq!(runner.succeeds("mainstay member list | grep -c 'n3\\|app'").await, "1\n");
    runner.start("n3");

    let add = "```sh\nmainstay config init n4=10.0.0.4:2379\n\
               install -D -g mainstay -m 640 -t /etc/mainstay n4/*\nsystemctl start mainstay@n4\n```";
    runner.follow(&RunbookPage::parse("a fourth node", add)).await;
    runner.succeeds("mainstay member list | grep -c 'follower\\|leader' | grep 4").await;
    runner.succeeds("mainstay health").await;
    history.assert_kept_by(&runner.client("n4")).await;

    runner.succeeds("mainstay member remove n4").await;
    runner.exit_code("n4").await;
    runner.succeeds("mainstay config init --remove n4").await;
    runner.succeeds("install -g mainstay -m 640 -t /etc/mainstay n1/*.pem").await;
    let revoked = "--cert n4/n4.crt --key n4/n4.key";
    runner.succeeds(&format!("{} 2>&1 | grep revoked", request("10.0.0.1", revoked))).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_witness_serves_root_and_the_sites_and_no_application() {
    let Some((mut runner, _history)) = two_sites().await else { return };
    runner.succeeds("mainstay tls issue --dir admin/tls --client shop").await;
    let certificate = "--cert admin/tls/shop.crt --key admin/tls/shop.key";
    for _before_and_after_a_rebuild in 0..2 {
        has_status(&runner, "10.0.0.1", certificate, 200).await;
        has_status(&runner, "10.0.3.1", certificate, 403).await;
        has_status(&runner, "10.0.3.1", "", 401).await;
        runner.succeeds("mainstay get mainstay/sites/ --prefix --endpoints https://10.0.3.1:2379 | grep primary").await;
        destroy(&mut runner, &WITNESS).await;
        WITNESS.iter().for_each(|name| runner.start(name));
    }
}
