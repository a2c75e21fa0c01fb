//! Damage to the directory of a real node: what it repairs by itself, and the page for the rest.

use std::{fs, os::unix::fs::FileExt as _, path::Path};

use mainstay_tests::{RunbookRunner, until};

use super::{page, written};
use crate::cluster::security::users::enable_for_root_and_ann;

fn flip(file: &Path, offset: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(file).expect("opens");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("reads");
    file.write_all_at(&[!byte[0]], offset).expect("writes");
}

/// Waits until n3 has recorded `step` so many times. `flags` are those of the command.
async fn has_recorded(runner: &RunbookRunner, flags: &str, step: &str, times: usize) {
    until(&format!("the step {step}, {times} times"), async || {
        let listed = runner.run(&format!("mainstay repairs --node n3 -o simple {flags}")).await;
        let count = listed.stdout.matches(&format!("\t{step}\t")).count();
        if count >= times { Ok(()) } else { Err(listed.stdout + &listed.stderr) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier: runbook"]
async fn a_node_that_has_given_up_after_three_repairs_is_replaced() {
    let (mut runner, history) = written("").await;
    for (step, times) in [("repaired", 1), ("repaired", 2), ("repaired", 3), ("gave_up", 1)] {
        flip(&runner.data_dir("n3").join("folder"), 20);
        runner.run("mainstay scrub").await;
        has_recorded(&runner, "", step, times).await;
    }
    let status = runner.run("mainstay status").await.stdout;
    assert!(status.contains("n3 has given up repairing itself"), "{status}");
    let events =
        runner.client("n1").request("GET", "/console/events?kind=repairs").response().await;
    assert!(events.text().contains("Repair of n3: gave up"), "{}", events.text());
    let metrics = runner.client("n3").request("GET", "/metrics").response().await.text();
    assert!(metrics.contains("mainstay_repair_phase{phase=\"gave_up\"} 1"), "{metrics}");
    runner.follow(&page("damaged-data.md")).await;
    assert!(runner.data_dir("n3.evidence").join("damaged-3-folder").exists());
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier: runbook"]
async fn a_node_without_its_record_rejoins_a_cluster_with_users_and_founds_no_other() {
    let (mut runner, history) = written("").await;
    enable_for_root_and_ann(&runner.client("n1")).await;
    runner.kill("n3").await;
    fs::remove_file(runner.data_dir("n3").join("folder")).expect("is removed");
    // With an empty directory, this list would found a cluster. The peers come from the history.
    let list = "sed -i 's|^bootstrap.*\\(\"n3=.*\"\\).*|bootstrap = [\\1]|' /etc/mainstay/n3.toml";
    runner.run(list).await.expect_exit(0);
    runner.start("n3");
    has_recorded(&runner, "--user root:top", "repaired", 1).await;
    runner.run("ls /var/lib/mainstay/n3/damaged-*-vote-*").await.expect_exit(0);
    until("a cluster of three without users", async || {
        let command = "mainstay status --user root:top | grep 'failures tolerated now: 1'
            mainstay auth disable --user root:top";
        let finished = runner.run(command).await;
        if finished.exit == 0 { Ok(()) } else { Err(finished.stderr) }
    })
    .await;
    history.assert_kept_by(&runner.client("n3")).await;
}
