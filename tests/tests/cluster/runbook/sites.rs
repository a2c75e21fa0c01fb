//! The pages about two sites, on the nine nodes of the guide for them.

use mainstay_tests::{RunbookPage, RunbookRunner};

use super::{
    deployment::{SITE_A, SITE_B, WITNESS, destroy, two_sites},
    page, page_for, page_without,
};

const STRICT_RULES: &str =
    "mainstay dr pair set archive_ack=after archive_days=90 failover=observe";

/// Only the procedure for a lost majority has these words.
const MOVES_DIRECTORIES: &str = ".lost-";

/// Makes a failover lossless and manual, and waits until the standby knows that.
async fn set_strict_rules(runner: &RunbookRunner) {
    runner.succeeds(STRICT_RULES).await;
    runner.succeeds("mainstay dr status | grep 'failover to b loses no acknowledged write'").await;
}

/// Follows a page that makes a new cluster at site a, and the page for a fenced site where it says so.
async fn replace_the_primary(runner: &mut RunbookRunner, name: &str) {
    let mut first_node = page(name);
    let joining = first_node.steps.iter().position(|step| step.commands[0].contains("n2"));
    let mut other_nodes = page(name);
    other_nodes.steps = first_node.steps.split_off(joining.expect("the others join"));
    runner.follow(&first_node).await;
    runner.succeeds("mainstay dr status | grep 'is fenced'").await;
    runner.follow(&page("fenced-site.md")).await;
    runner.follow(&other_nodes).await;
    let rules = runner.succeeds(&format!("{STRICT_RULES} --dry-run")).await;
    assert!(rules.contains("the rules have these values already"), "{rules}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lost_site_is_rebuilt_and_then_restored_with_its_unchanged_files_and_keeps_the_rules() {
    let Some((mut runner, history)) = two_sites().await else { return };
    set_strict_rules(&runner).await;
    destroy(&mut runner, &SITE_A).await;
    runner.succeeds("mainstay status | grep 'Run `mainstay dr failover`'").await;
    // A site that was started empty has no lost writes to list.
    runner.follow(&page_without("lost-site.md", &[MOVES_DIRECTORIES, "lost-writes"])).await;
    history.assert_newest_kept_by(&runner.client("n1")).await;
    let repeated = runner.succeeds("mainstay dr failback --to a").await;
    assert!(repeated.contains("site a is the primary already"), "{repeated}");
    let refusal = runner.run("mainstay dr failback").await;
    assert!(refusal.expect_exit(1).stderr.contains("is the primary already"), "{refusal:?}");

    replace_the_primary(&mut runner, "restored-cluster.md").await;
    runner.succeeds("mainstay dr switchover --to b | grep 'site b'").await;
    history.assert_newest_kept_by(&runner.client("b2")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn any_one_node_shows_a_lost_witness_voter_and_then_the_takeover_after_a_lost_majority() {
    let Some((mut runner, history)) = two_sites().await else { return };
    let shows = async |runner: &RunbookRunner, address: &str, words: &str| {
        let status = format!("mainstay status --endpoints https://{address}:2379 | grep '{words}'");
        runner.succeeds(&status).await
    };
    shows(&runner, "10.0.2.3", "Healthy: site a takes writes and site b stands by").await;
    runner.kill("w3").await;
    let found =
        shows(&runner, "10.0.0.2", "Writes succeed at site a. The witness has lost w3").await;
    assert!(found.contains("would lose its quorum with site a"), "{found}");
    runner.start("w3");
    shows(&runner, "10.0.0.2", "Healthy").await;

    destroy(&mut runner, &["n2", "n3"]).await;
    let headline = "Writes succeed at site b. Failover: site b took over, and site a has no quorum";
    for address in ["10.0.0.1", "10.0.2.2"] {
        let found = shows(&runner, address, headline).await;
        assert!(found.contains("Do not recover site a"), "{found}");
    }
    runner.start("n2");
    shows(&runner, "10.0.0.2", headline).await;
    runner
        .succeeds("mainstay dr status --endpoints https://10.0.0.1:2379 | grep 'no quorum'")
        .await;
    runner.succeeds("mainstay put acknowledged 'at site b'").await;
    let mut refill = page("lost-site.md");
    refill.steps.retain(|step| {
        let commands = step.commands.concat();
        step.section == "Verify"
            || commands.contains(MOVES_DIRECTORIES)
            || commands.contains("systemctl")
    });
    runner.follow(&refill).await;
    runner.succeeds("mainstay get acknowledged | grep 'at site b'").await;
    history.assert_newest_kept_by(&runner.client("b1")).await;
}

mod long_run {
    use super::*;

    #[tokio::test]
    #[ignore = "long run"]
    async fn a_lost_site_returns_with_its_data_and_a_lost_quorum_is_recovered_beside_the_standby() {
        let Some((mut runner, history)) = two_sites().await else { return };
        set_strict_rules(&runner).await;
        for name in SITE_A {
            runner.kill(name).await;
        }
        runner.follow(&page_without("lost-site.md", &[MOVES_DIRECTORIES])).await;
        runner.succeeds("mainstay dr history | grep deposed").await;

        destroy(&mut runner, &["n2", "n3"]).await;
        replace_the_primary(&mut runner, "lost-quorum.md").await;
        history.assert_newest_kept_by(&runner.client("n3")).await;
    }

    #[tokio::test]
    #[ignore = "long run"]
    async fn a_lost_witness_is_rebuilt_during_a_pause_and_is_then_moved() {
        let Some((mut runner, _history)) = two_sites().await else { return };
        runner.succeeds("mainstay dr pause 1h").await;
        runner.succeeds("mainstay dr status | grep -c paused | grep 3").await;
        destroy(&mut runner, &WITNESS).await;
        runner.follow(&page_without("lost-witness.md", &["move-witness"])).await;
        runner.succeeds("mainstay dr status | grep 'failover = paused'").await;
        runner.succeeds("mainstay dr resume").await;

        let guide = RunbookPage::text_of("operate/second-site.md").replace("10.0.3.", "10.0.4.");
        runner.succeeds("mainstay config init --remove w1,w2,w3").await;
        let guide = ["1", "2", "3"]
            .iter()
            .fold(guide, |text, number| text.replace(&format!("w{number}"), &format!("v{number}")));
        let mut new_witness = RunbookPage::parse("the guide, for another witness", &guide);
        new_witness.steps.retain(|step| step.section.starts_with(['1', '2']));
        runner.follow(&new_witness).await;
        runner.follow(&page_without("lost-witness.md", &["has no permit", "systemctl"])).await;
        for name in WITNESS {
            runner.kill(name).await;
        }
        runner.succeeds("mainstay dr switchover --to b").await;
    }

    #[tokio::test]
    #[ignore = "long run"]
    async fn the_archive_of_both_sites_is_brought_back_and_then_replaced() {
        let Some((mut runner, _history)) = two_sites().await else { return };
        let take_away = "cd /var/lib/mainstay && mv -T archive archive.moved && touch archive";
        runner.run(take_away).await.expect_exit(0);
        assert_ne!(runner.run("mainstay put first late").await.exit, 0, "it is not archived");
        runner
            .succeeds("mainstay dr status | grep -e 'will not take over' -e 'cannot change roles'")
            .await;
        runner
            .follow(&page_for("archive-unreachable.md", &["The archive can be brought back"]))
            .await;
        runner.succeeds("mainstay dr switchover --dry-run").await;
        runner.succeeds("mainstay put first late").await;

        runner.run("cd /var/lib/mainstay && rm archive && touch archive").await.expect_exit(0);
        runner.succeeds("mainstay dr pair set archive_ack=before").await;
        runner.succeeds("mainstay put second late").await;
        runner.succeeds("! mainstay backup status --endpoints https://10.0.0.1:2379").await;
        let cases = ["The archive is lost for good", "The standby uses another archive"];
        runner.follow(&page_for("archive-unreachable.md", &cases)).await;
        runner
            .succeeds("mainstay get second --consistency stale --endpoints https://10.0.2.1:2379")
            .await;
    }

    #[tokio::test]
    #[ignore = "long run"]
    async fn a_primary_whose_disks_are_put_back_is_replaced_by_the_standby() {
        let Some((mut runner, _history)) = two_sites().await else { return };
        set_strict_rules(&runner).await;
        for change in ["cp -a $node $node.snapshot", "rm -r $node && mv $node.snapshot $node"] {
            runner.succeeds("mainstay put kept yes && mainstay dr switchover --dry-run").await;
            for name in SITE_A {
                runner.kill(name).await;
            }
            let command =
                format!("cd /var/lib/mainstay && for node in n1 n2 n3; do {change}; done");
            runner.run(&command).await.expect_exit(0);
            SITE_A.iter().for_each(|name| runner.start(name));
        }
        runner.follow(&page("forked-cluster.md")).await;
        let kept = runner.client(SITE_B[0]).get("kept").until_available().await;
        assert!(kept.expect_status(200).number("Mainstay-Version") >= 2);
    }
}
