//! Builds the deployments that the runbook is written for, by following the guides.

use mainstay_tests::{
    BackgroundWriter, Client, RunbookPage, RunbookRunner, WriteHistory, find_curl, or_skip, until,
};

use crate::{PROGRAM, cluster::manual::guide};

pub(super) const SITE_A: [&str; 3] = ["n1", "n2", "n3"];
pub(super) const SITE_B: [&str; 3] = ["b1", "b2", "b3"];
pub(super) const WITNESS: [&str; 3] = ["w1", "w2", "w3"];

/// Adds the user of the runbook's examples, which the guide leaves to the reader.
const ADD_APPLICATION: &str = "export MAINSTAY_TIMEOUT=1m
    echo secret > shop.password; mainstay role add shop
    mainstay role grant-permission shop readwrite shop/ --prefix
    mainstay user add shop < shop.password; mainstay user grant-role shop shop";

/// Enough writes for every logical client to have made several.
pub(super) const SOME: usize = 100;

/// The cluster of the production guide, and the history of some writes that all its nodes have. `None` if
/// the test is skipped.
pub(super) async fn production() -> Option<(RunbookRunner, WriteHistory)> {
    let runner = follow_production_guide().await?;
    let history = write_some(&runner, SITE_A).await;
    Some((runner, history))
}

/// That cluster as the primary of the guide for two sites.
pub(super) async fn two_sites() -> Option<(RunbookRunner, WriteHistory)> {
    let mut runner = follow_production_guide().await?;
    let history = write_some(&runner, SITE_A).await;
    runner.follow(&RunbookPage::read("operate/second-site.md")).await;
    runner.succeeds("mainstay dr switchover --dry-run").await;
    Some((runner, history))
}

async fn follow_production_guide() -> Option<RunbookRunner> {
    or_skip(find_curl())?;
    let mut runner = or_skip(RunbookRunner::with_empty_machines(PROGRAM).await)?;
    runner.follow(&guide("operate/production.md")).await;
    runner.follow(&RunbookPage::read("runbook/README.md")).await;
    runner.keep_exports();
    runner.run(ADD_APPLICATION).await.expect_exit(0);
    assert_eq!(runner.run("mainstay get shop/stock").await.stdout, "9\n");
    // The default of ten seconds before a promotion would make the tests too long.
    runner.client("n1").configure(r#"{"learner_stable_ms":"100"}"#).await;
    Some(runner)
}

/// Writes data that all `nodes` have afterwards, and returns the history of the writes.
async fn write_some(runner: &RunbookRunner, nodes: [&str; 3]) -> WriteHistory {
    let clients = nodes.map(|name| runner.client(name));
    let writer = BackgroundWriter::start(&clients, "load", 8);
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;
    for client in &clients {
        // After a linearizable read, the node has all acknowledged writes.
        client.get("shop/stock").until_available().await.expect_status(200);
    }
    history
}

/// Waits until the archive has everything that was written before.
pub(super) async fn archived(client: &Client) {
    let revision = client.put("last", "1").until_available().await.revision();
    until("the archive of the last write", async || {
        let state = client.request("GET", "/v1/backup").response().await.json();
        let newest = state["newest"]["revision"].as_str().and_then(|text| text.parse().ok());
        if newest.is_some_and(|newest: u64| newest >= revision) { Ok(()) } else { Err(state) }
    })
    .await;
}

/// Kills these nodes, and deletes their data directories.
pub(super) async fn destroy(runner: &mut RunbookRunner, nodes: &[&str]) {
    for name in nodes {
        runner.kill(name).await;
        std::fs::remove_dir_all(runner.data_dir(name)).expect("is removed");
    }
}
