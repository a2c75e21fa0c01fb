//! Damage to the directory of a real node: what it repairs by itself, and the page for the rest.

use std::{fs, os::unix::fs::FileExt as _, path::Path};

use mainstay_tests::{RunbookRunner, until};

use super::{deployment::production, page};

fn flip(file: &Path, offset: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(file).expect("opens");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("reads");
    file.write_all_at(&[!byte[0]], offset).expect("writes");
}

/// Waits until n3 has recorded `step` so many times.
async fn has_recorded(runner: &RunbookRunner, step: &str, times: usize) {
    until(&format!("the step {step}, {times} times"), async || {
        let listed = runner.run("mainstay repairs --node n3 -o simple").await;
        let count = listed.stdout.matches(&format!("\t{step}\t")).count();
        if count >= times { Ok(()) } else { Err(listed.stdout + &listed.stderr) }
    })
    .await;
}

/// The holder names the loss as the phase of its repair, and the other members as a fact.
async fn reports_lost_writes(runner: &RunbookRunner, name: &str) {
    let client = runner.client(name);
    until(&format!("the loss in the report of {name}"), async || {
        let report = client.request("GET", "/v1/node/report").send().await;
        let report = report.map_err(|error| error.to_string())?.text();
        if report.contains(r#""lost_writes""#) { Ok(()) } else { Err(report) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_has_given_up_after_three_failed_repairs_is_replaced() {
    let Some((mut runner, history)) = production().await else { return };
    let record = runner.data_dir("n3").join("folder");
    for times in 1..=4 {
        flip(&record, 20);
        runner.run("mainstay scrub").await;
        has_recorded(&runner, "repaired", times).await;
    }
    until("the kept files in the status", async || {
        let status = runner.run("mainstay status").await.stdout;
        if status.contains("n3 keeps 4 damaged files") { Ok(()) } else { Err(status) }
    })
    .await;
    // The new record is written under this name first.
    fs::create_dir(record.with_extension("tmp")).expect("is created");
    flip(&record, 20);
    runner.run("mainstay scrub").await;
    for (step, times) in [("failed", 1), ("failed", 2), ("failed", 3), ("gave_up", 1)] {
        has_recorded(&runner, step, times).await;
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
#[ignore = "second tier"]
async fn a_node_without_its_vote_rejoins_a_cluster_with_users_and_founds_no_other() {
    let Some((mut runner, history)) = production().await else { return };
    runner.kill("n3").await;
    runner.run("rm /var/lib/mainstay/n3/vote-*").await.expect_exit(0);
    // With an empty directory, this list would found a cluster. The peers come from the history.
    let list = "sed -i '/^join/d; s|^bootstrap.*\\(\"n3=.*\"\\).*|bootstrap = [\\1]|' /etc/mainstay/n3.toml";
    runner.run(list).await.expect_exit(0);
    runner.start("n3");
    has_recorded(&runner, "repaired", 1).await;
    runner.run("ls /var/lib/mainstay/n3/damaged-*-folder").await.expect_exit(0);
    runner.succeeds("mainstay status | grep 'failures tolerated now: 1'").await;
    history.assert_kept_by(&runner.client("n3")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn writes_that_were_lost_with_a_directory_are_reported_kept_and_listed() {
    let Some((mut runner, history)) = production().await else { return };
    let (client, directory) = (runner.client("n3"), "/var/lib/mainstay/n2");
    runner.kill("n1").await;
    runner.kill("n2").await;
    runner.run(&format!("cp -a {directory} {directory}.copy")).await.expect_exit(0);
    runner.start("n2");
    // A node stores that a write is committed with its next batch; until then it proves nothing.
    for key in ["only/here", "only/next"] {
        until("a write at two nodes", async || {
            let status = client.put(key, "kept").send().await.map(|it| it.status);
            if matches!(status, Ok(200)) { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await;
    }
    runner.kill("n2").await;
    let term_of = |cluster: serde_json::Value| -> u64 {
        cluster["term"].as_str().and_then(|term| term.parse().ok()).expect("there is a term")
    };
    let term_of_holder = term_of(client.request("GET", "/v1/cluster").response().await.json());
    runner.kill("n3").await;
    runner
        .run(&format!("rm -r {directory} && mv {directory}.copy {directory}"))
        .await
        .expect_exit(0);
    runner.start("n1");
    runner.start("n2");
    // With the later term n3 would be elected, and the other two would have the lost write.
    until("a later term than that of n3", async || {
        runner.run("mainstay leader transfer").await;
        let view = runner.client("n1").request("GET", "/v1/cluster").until_available().await;
        let term = term_of(view.json());
        if term > term_of_holder { Ok(()) } else { Err(format!("term {term}")) }
    })
    .await;
    until("a write without n3", async || {
        let finished = runner.run("mainstay put later yes").await;
        if finished.exit == 0 { Ok(()) } else { Err(finished.stderr) }
    })
    .await;
    for _start in 1..=2 {
        runner.start("n3");
        reports_lost_writes(&runner, "n3").await;
        has_recorded(&runner, "gave_up", 1).await;
        client.get("only/here").response().await.expect_problem(503, "not_ready");
        reports_lost_writes(&runner, "n1").await;
        runner.kill("n3").await;
    }
    let without_holder = runner.run("mainstay status").await.stdout;
    assert!(without_holder.contains("Acknowledged writes are lost, and n3"), "{without_holder}");
    runner.start("n3");
    runner.follow(&page("lost-writes.md")).await;
    let listed = runner.run("mainstay lost-writes --data-dir /var/lib/mainstay/n3.kept").await;
    let listed = &listed.expect_exit(0).stdout;
    assert!(listed.contains(r#"put "only/here" "kept""#), "{listed}");
    history.assert_kept_by(&client).await;
}
