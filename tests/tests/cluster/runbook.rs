//! Tests the runbook: every command on every page is executed on the deployment of the production guide,
//! in the state that the page describes.

mod damaged_data;
mod deployment;
mod new_addresses;
mod secure_cluster;
mod security;
mod sites;

use std::{collections::BTreeSet, fs};

use mainstay_tests::{BackgroundWriter, RunbookPage, pages, until};

use self::deployment::{SITE_A, SOME, archived, destroy, production};

/// The pages that are tested here and in the modules.
const TESTED: [&str; 19] = [
    "archive-unreachable.md",
    "certificates.md",
    "damaged-data.md",
    "deleted-keys.md",
    "failing-link.md",
    "fenced-site.md",
    "flooding-client.md",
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
    "slow-disk.md",
];

/// Reads a page and checks that it has all required sections.
fn page(name: &str) -> RunbookPage {
    let page = RunbookPage::read(&format!("runbook/{name}"));
    assert_eq!(page.sections, ["Symptom", "Check", "Act", "Verify"], "{name}");
    for section in ["Check", "Act"] {
        assert!(page.steps.iter().any(|step| step.section == section), "{name}: {section}");
    }
    page
}

/// A page with several cases, without the subsections of those that do not apply.
fn page_for(name: &str, cases: &[&str]) -> RunbookPage {
    let mut page = page(name);
    for case in cases {
        assert!(page.steps.iter().any(|step| step.subsection == *case), "{name} lacks {case:?}");
    }
    page.steps
        .retain(|step| step.subsection.is_empty() || cases.contains(&step.subsection.as_str()));
    page
}

/// A page without the blocks that have any of these `words`, which are for another case or a later
/// time.
fn page_without(name: &str, words: &[&str]) -> RunbookPage {
    let mut page = page(name);
    page.steps.retain(|step| !words.iter().any(|word| step.commands.concat().contains(word)));
    page
}

#[test]
fn every_page_with_commands_has_a_test_and_every_page_is_on_the_list() {
    let found: BTreeSet<_> = pages("runbook").into_iter().filter(|it| it != "README.md").collect();
    let has_commands =
        |name: &&String| !RunbookPage::read(&format!("runbook/{name}")).steps.is_empty();
    assert_eq!(found.iter().filter(has_commands).collect::<Vec<_>>(), TESTED);
    let list = RunbookPage::text_of("runbook/README.md");
    for name in found {
        assert!(list.contains(&format!("({name})")), "{name} is not on the list");
    }
}

#[test]
fn no_page_edits_a_file_with_sed() {
    for name in pages("runbook") {
        assert!(!RunbookPage::text_of(&format!("runbook/{name}")).contains("sed -i"), "{name}");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_is_down_is_brought_back_and_one_whose_data_is_lost_rejoins() {
    let Some((mut runner, history)) = production().await else { return };
    runner.kill("n3").await;
    runner.run("mainstay doctor --data-dir /var/lib/mainstay/n3").await.expect_exit(0);
    runner.follow(&page_for("lost-node.md", &["The data is intact"])).await;
    history.assert_kept_by(&runner.client("n3")).await;

    runner.kill("n3").await;
    runner.follow(&page_for("lost-node.md", &["The data is lost"])).await;
    runner.run("ls /var/lib/mainstay/n3.lost-*/folder").await.expect_exit(0);
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_store_at_its_quota_takes_writes_again_when_old_keys_are_gone() {
    let Some((mut runner, history)) = production().await else { return };
    let client = runner.client("n1");
    client.configure(r#"{"quota_bytes":"16777216"}"#).await;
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
    runner.run("mainstay health").await.expect_exit(4);
    runner.follow(&page("full-disk.md")).await;
    // The page compacts old revisions.
    history.assert_newest_kept_by(&client).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_flooding_user_is_blocked_and_loses_its_leases_until_the_block_is_removed() {
    let Some((mut runner, _history)) = production().await else { return };
    let as_shop = "mainstay --user shop:secret";
    runner.succeeds(&format!("{as_shop} lease grant 1h")).await;
    let mut page = page("flooding-client.md");
    let removal = page.steps.iter().position(|step| step.commands[0].ends_with("=default"));
    let steps = page.steps.split_off(removal.expect("the page removes the block"));
    runner.follow(&page).await;
    let write = format!("{as_shop} put shop/flood 1");
    let refused = runner.run(&write).await;
    assert!(refused.expect_exit(4).stderr.contains("user_rate"), "{refused:?}");
    assert_eq!(runner.succeeds("mainstay lease list --of-user shop").await, "");
    runner.follow(&RunbookPage { steps, ..page }).await;
    runner.succeeds(&write).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lost_majority_is_recovered_and_then_restored_with_its_rules_and_rising_revisions() {
    let Some((mut runner, history)) = production().await else { return };
    runner.succeeds("mainstay dr pair set archive_ack=after archive_days=90").await;
    let has_rules =
        "mainstay dr pair | tr -d ' \\t' | grep -c 'archive_ackafter\\|archive_days90' | grep 2";
    destroy(&mut runner, &["n2", "n3"]).await;
    runner.follow(&page("lost-quorum.md")).await;
    history.assert_newest_kept_by(&runner.client("n3")).await;
    runner.run("ls /var/lib/mainstay/n1/before-forced-1/folder").await.expect_exit(0);
    runner.succeeds(has_rules).await;

    // n1 misses a write that the archive has, and then the other two are lost.
    runner.kill("n1").await;
    let recovered_revision =
        runner.client("n2").put("late", "1").until_available().await.revision();
    destroy(&mut runner, &["n2", "n3"]).await;
    let plan = runner.run("mainstay recover --config /etc/mainstay/n1.toml --dry-run").await;
    for words in ["and more, so it is used instead", "archive_ack=after"] {
        assert!(plan.expect_exit(0).stdout.contains(words), "{}", plan.stdout);
    }
    let restore = "mainstay restore --config /etc/mainstay/n1.toml";
    let before_recovery = runner.run(&format!("{restore} --revision 5 --dry-run")).await;
    assert!(
        before_recovery.expect_exit(0).stdout.contains("at revision 5,"),
        "{before_recovery:?}"
    );
    runner.follow(&page("restored-cluster.md")).await;
    history.assert_newest_kept_by(&runner.client("n2")).await;
    let late = runner.client("n3").get("late").until_available().await;
    assert!(late.expect_status(200).number("Mainstay-Revision") > recovered_revision);
    runner.succeeds(has_rules).await;

    runner.kill("n1").await;
    let too_early = runner.run(&format!("{restore} --yes")).await;
    assert!(too_early.expect_exit(1).stderr.contains("still running: n2"), "{too_early:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_directory_that_root_has_taken_over_is_refused_with_its_owner_and_the_remedy() {
    let Some((mut runner, history)) = production().await else { return };
    runner.kill("n3").await;
    let start = "sudo -u mainstay mainstay serve --config /etc/mainstay/n3.toml";
    for taken in ["n3/folder", "n3"] {
        runner.run(&format!("chown root /var/lib/mainstay/{taken}")).await.expect_exit(0);
        let refusal = runner.run(start).await.expect_exit(1).stderr.clone();
        assert!(refusal.contains("belongs to root") && !refusal.contains("etcd"), "{refusal}");
        let (_cause, remedy) = refusal.split_once("As root, run ").expect("it names the remedy");
        runner.run(remedy.lines().next().expect("a command")).await.expect_exit(0);
    }
    runner.start("n3");
    runner.succeeds("mainstay health").await;
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_is_measured_upgraded_under_load_and_a_directory_is_moved_to_another_disk() {
    let Some((mut runner, before)) = production().await else { return };
    runner.follow(&page("failing-link.md")).await;

    let clients = SITE_A.map(|name| runner.client(name));
    let writer = BackgroundWriter::start(&clients, "upgrade", 8);
    runner.follow(&RunbookPage::read_section("operate/members.md", "Restarts and upgrades")).await;
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;

    fs::create_dir(runner.data_dir("fast")).expect("is made");
    runner.follow(&page("slow-disk.md")).await;
    assert!(!runner.data_dir("n1").exists());
    for client in &clients {
        history.assert_kept_by(client).await;
        before.assert_kept_by(client).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn deleted_keys_are_put_back_from_the_archive_and_a_lost_archive_is_replaced() {
    let Some((mut runner, history)) = production().await else { return };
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
    runner.replace("--revision 4711", &format!("--revision {good}"));
    runner.follow(&page("deleted-keys.md")).await;
    assert_eq!(client.pairs("config/").await.len(), 10);

    archived(&client).await;
    let archive = runner.data_dir("archive");
    fs::rename(&archive, runner.data_dir("archive-away")).expect("is moved");
    fs::write(&archive, "in the way").expect("is written");
    until("the failure in the state of every node", async || {
        for name in SITE_A {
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
    runner.run("mainstay backup status").await.expect_exit(1);
    runner.follow(&page_for("archive-unreachable.md", &["The archive is lost for good"])).await;
    history.assert_newest_kept_by(&client).await;
}
