//! Follows the guides to routine operations, the read-only mode and the scrub.

use mainstay_tests::{RunbookRunner, find_curl, or_skip};

use super::reader::{GuideReader, wait_for_output};
use crate::PROGRAM;

#[tokio::test]
#[ignore = "second tier"]
async fn the_guides_check_a_cluster_change_its_quota_and_give_it_a_port_for_metrics() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    let mut guide = GuideReader::open_sections(
        "operate/monitoring.md",
        &["Status and doctor", "Probes", "Prometheus"],
    );
    // The verdict is not checked, because it warns when the machine of the test is overloaded.
    let healthy = "failures tolerated now: 1";
    wait_for_output(&runner, "mainstay status", healthy).await;
    guide.run_and_see(&mut runner, "mainstay status", &[healthy]).await;
    guide.run_and_see(&mut runner, "mainstay doctor", &["link n3", "disk n1"]).await;

    let quota = r#""quota_bytes":"8589934592""#;
    let mut settings = GuideReader::open_sections("operate/members.md", &["Cluster settings"]);
    settings.run_and_see(&mut runner, "mainstay settings", &["quota_bytes 8589934592"]).await;
    wait_for_output(&runner, "curl http://10.0.0.3:2379/v1/cluster/settings", quota).await;

    let metrics = runner.replace_address("0.0.0.0:2381");
    runner.replace("10.0.0.1:2381", &metrics);
    runner.set_options("n1", guide.block("toml", "metrics_addr"));
    runner.stop("n1").await;
    runner.start("n1");
    let samples = ["etcd_server_has_leader 1", "mainstay_failures_tolerated 1.0"];
    guide.run_and_see(&mut runner, "/metrics", &samples).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_the_read_only_mode_stops_writes_and_allows_them_again() {
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    let client = runner.client("n3");
    client.put("kept", "yes").until_available().await.expect_status(200);
    let mut guide = GuideReader::open_sections("operate/members.md", &["Read-only mode"]);

    guide.run_and_see(&mut runner, "read-only on", &["read-only: writes are refused"]).await;
    runner.run("mainstay put kept no").await.expect_exit(4);
    client.put("kept", "no").response().await.expect_problem(503, "read_only");
    assert_eq!(client.get("kept").until_available().await.text(), "yes");
    let status = wait_for_output(&runner, "mainstay status", "Read-only as planned").await;
    guide.assert_shown(&status, "an operator made the cluster read-only");

    guide.run(&mut runner, "read-only off").await;
    runner.succeeds("mainstay put kept no").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_example_of_a_scrub_finds_a_damaged_log_that_the_node_then_repairs() {
    let mut runner = RunbookRunner::for_dev(PROGRAM).await;
    runner.start_dev("").await;
    runner.succeeds("mainstay put kept yes").await;
    runner.succeeds("mainstay scrub n3").await;
    let mut guide = GuideReader::open("start/cluster.md");
    let scrub = guide.run(&mut runner, "mainstay scrub").await.remove(1);
    // The scrub in the background may have found the damage first.
    assert_eq!(scrub.exit == 1, scrub.stdout.contains("is damaged at byte"), "{scrub:?}");
    let repairs = wait_for_output(&runner, "mainstay repairs", "n3 repaired").await;
    guide.assert_shown(&repairs, "is damaged at byte");
    runner.succeeds("mainstay scrub n3").await;
}
