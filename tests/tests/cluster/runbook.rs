//! Tests the runbook: every command on every page is executed against a cluster in the described
//! state.

mod damaged_data;
mod new_addresses;
mod security;

use std::{collections::BTreeSet, fs};

use mainstay_tests::{
    BackgroundWriter, Client, RunbookPage, RunbookRunner, WriteHistory, pages, until,
};

use crate::PROGRAM;

/// The options of nodes that archive.
const ARCHIVED: &str = "archive = \"/var/lib/mainstay/archive\"\n";

/// The pages that are tested below, or with the sites.
const TESTED: [&str; 23] = [
    "archive-unreachable.md",
    "damaged-data.md",
    "deleted-keys.md",
    "failing-link.md",
    "fenced-site.md",
    "forked-cluster.md",
    "full-disk.md",
    "leaked-token.md",
    "lost-node.md",
    "lost-quorum.md",
    "lost-root-password.md",
    "lost-site.md",
    "lost-witness.md",
    "lost-writes.md",
    "new-addresses.md",
    "restored-cluster.md",
    "rolling-upgrade.md",
    "rotating-authority.md",
    "securing.md",
    "sites-without-archive.md",
    "slow-disk.md",
    "tuning.md",
    "wiped-node.md",
];

const SOME: usize = 100;

/// Reads a page and checks that it has all required sections.
pub(crate) fn page(name: &str) -> RunbookPage {
    let page = RunbookPage::read(name);
    assert_eq!(page.sections, ["Symptom", "Check", "Act", "Verify"], "{name}");
    for section in ["Check", "Act"] {
        assert!(page.steps.iter().any(|step| step.section == section), "{name}: {section}");
    }
    page
}

/// A page without the blocks that have any of these `words`, which are for another case or a later
/// time.
pub(crate) fn page_without(name: &str, words: &[&str]) -> RunbookPage {
    let mut page = page(name);
    page.steps.retain(|step| !words.iter().any(|word| step.commands.concat().contains(word)));
    page
}

/// Starts a cluster of three nodes and writes data that all nodes have. Returns the history of the
/// writes.
async fn written(options: &str) -> (RunbookRunner, WriteHistory) {
    let runner = RunbookRunner::three(PROGRAM, options).await;
    let clients = ["n1", "n2", "n3"].map(|name| runner.client(name));
    // The default of ten seconds before a promotion would make the tests too long.
    clients[0].configure(r#"{"learner_stable_ms":"100"}"#).await;
    let writer = BackgroundWriter::start(&clients, "load", 8);
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;
    for client in &clients {
        // After a linearizable read, the node has all acknowledged writes.
        client.get("operator/serves").until_available().await.expect_status(200);
    }
    (runner, history)
}

#[test]
fn every_page_with_commands_has_a_test_and_every_page_is_on_the_list() {
    let found: BTreeSet<_> = pages().into_iter().filter(|name| name != "README.md").collect();
    let with_commands = found.iter().filter(|name| !RunbookPage::read(name).steps.is_empty());
    assert_eq!(with_commands.collect::<Vec<_>>(), TESTED);
    let list =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbook/README.md"));
    let list = list.expect("the runbook has a list");
    for name in found {
        assert!(list.contains(&format!("({name})")), "{name} is not on the list");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_is_down_is_brought_back() {
    let (mut runner, history) = written("").await;
    runner.kill("n3").await;
    runner.follow(&page("lost-node.md")).await;
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_whose_data_is_lost_rejoins_the_cluster() {
    let (mut runner, history) = written("").await;
    runner.kill("n3").await;
    runner.follow(&page("wiped-node.md")).await;
    assert!(runner.data_dir("n3.lost").exists());
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_store_at_its_quota_takes_writes_again_when_old_keys_are_gone() {
    let (mut runner, history) = written("quota_bytes = 16777216\n").await;
    let client = runner.client("n1");
    let mut written = 0;
    loop {
        let value = vec![b'x'; 1024 * 1024];
        let response = client.put(&format!("old/{written}"), value).response().await;
        if response.status == 503 {
            response.expect_problem(503, "read_only");
            break;
        }
        response.expect_status(200);
        written += 1;
        assert!(written < 20, "the quota of 16 MiB takes {written} values of 1 MiB");
    }
    runner.follow(&page("full-disk.md")).await;
    // The page compacts old revisions.
    history.assert_newest_kept_by(&client).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lost_majority_is_recovered() {
    let (mut runner, history) = written("").await;
    for name in ["n2", "n3"] {
        runner.kill(name).await;
        fs::remove_dir_all(runner.data_dir(name)).expect("is removed");
    }
    runner.follow(&page("lost-quorum.md")).await;
    history.assert_newest_kept_by(&runner.client("n1")).await;
    assert!(runner.data_dir("n1.lost").exists(), "what was left is kept");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_is_measured_and_a_directory_is_moved_to_another_disk() {
    let (mut runner, history) = written("").await;
    runner.follow(&page("tuning.md")).await;
    runner.follow(&page("failing-link.md")).await;
    runner.follow(&page("slow-disk.md")).await;
    history.assert_kept_by(&runner.client("n1")).await;
    assert!(!runner.data_dir("n1").exists());
}

#[tokio::test]
#[ignore = "second tier"]
async fn all_nodes_are_restarted_one_after_the_other_while_clients_write() {
    let (mut runner, before) = written("").await;
    let clients = ["n1", "n2", "n3"].map(|name| runner.client(name));
    let writer = BackgroundWriter::start(&clients, "upgrade", 8);
    runner.follow(&page("rolling-upgrade.md")).await;
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;
    for client in &clients {
        history.assert_kept_by(client).await;
        before.assert_kept_by(client).await;
    }
}

/// Waits until the archive has everything that was written before.
async fn archived(client: &Client) {
    let revision = client.put("last", "1").response().await.revision();
    until("the archive of the last write", async || {
        let state = client.request("GET", "/v1/backup").response().await.json();
        let newest = state["newest"]["revision"].as_str().and_then(|text| text.parse().ok());
        if newest.is_some_and(|newest: u64| newest >= revision) { Ok(()) } else { Err(state) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn keys_that_were_deleted_by_mistake_are_put_back_from_the_archive() {
    let (mut runner, _history) = written(ARCHIVED).await;
    let client = runner.client("n1");
    for number in 0..10 {
        client.put(&format!("config/{number}"), "good").response().await.expect_status(200);
    }
    archived(&client).await;
    let good = client.get("config/9").response().await.number("Mainstay-Revision");
    for number in 0..5 {
        client.delete(&format!("config/{number}")).response().await.expect_status(200);
    }
    let compact = serde_json::json!({ "revision": (good + 1).to_string() });
    client.post("/v1/compact", &compact).response().await.expect_status(200);
    runner.replace("4711", &good.to_string());
    runner.follow(&page("deleted-keys.md")).await;
    assert_eq!(client.pairs("config/").await.len(), 10);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_whole_cluster_is_restored_from_its_archive() {
    let (mut runner, history) = written(ARCHIVED).await;
    archived(&runner.client("n1")).await;
    runner.follow(&page("restored-cluster.md")).await;
    for name in ["n1", "n2", "n3"] {
        history.assert_newest_kept_by(&runner.client(name)).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_archive_that_stays_unavailable_is_replaced_by_another() {
    let (mut runner, history) = written(ARCHIVED).await;
    let client = runner.client("n1");
    archived(&client).await;
    let archive = runner.data_dir("archive");
    fs::rename(&archive, runner.data_dir("archive-away")).expect("is moved");
    fs::write(&archive, "in the way").expect("is written");
    until("the failure in the state of every node", async || {
        for name in ["n1", "n2", "n3"] {
            let client = runner.client(name);
            client.put("more", "1").response().await.expect_status(200);
            let state = client.request("GET", "/v1/backup").response().await.json();
            if state["trouble"].is_null() {
                return Err(state);
            }
        }
        Ok(())
    })
    .await;
    runner.follow(&page("archive-unreachable.md")).await;
    history.assert_kept_by(&client).await;
}
