//! Follows the guide to members: nodes are added, removed and moved.

use std::fs;

use mainstay_tests::{Client, RunbookRunner, find_program, or_skip, single_spaced, until};

use super::reader::{GuideReader, wait_for_output};
use crate::PROGRAM;

/// Waits until the cluster consists of `count` healthy voters, and returns the row of `name`.
async fn voter_among(runner: &RunbookRunner, name: &str, count: usize) -> String {
    until(&format!("{name} among {count} healthy voters"), async || {
        let list = runner.run("mainstay member list --output table").await.stdout;
        let rows: Vec<_> = list.lines().skip(1).map(single_spaced).collect();
        let are_ready = rows.len() == count && rows.iter().all(|row| row.contains(" yes yes "));
        rows.into_iter().find(|row| are_ready && row.starts_with(name)).ok_or(list)
    })
    .await
}

fn member_id(row: &str) -> &str {
    row.split(' ').nth(1).expect("the second column has the id")
}

async fn assert_has_the_data(address: &str) {
    let found = Client::new(&format!("http://{address}")).get("kept").until_available().await;
    assert_eq!(found.expect_status(200).text(), "yes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_members_adds_removes_and_moves_nodes_without_losing_data() {
    let Some(etcdctl) = or_skip(find_program("ETCDCTL", "etcdctl")) else { return };
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    runner.install("etcdctl", &etcdctl);
    let [fourth, _fourth_peer, moved, moved_peer] =
        ["10.0.0.4:2379", "10.0.0.4:2380", "10.0.1.3:2379", "10.0.1.3:2380"]
            .map(|address| runner.replace_address(address));
    let client = runner.client("n1");
    // The default of ten seconds before a promotion would make the test too long.
    client.configure(r#"{"learner_stable_ms":"100"}"#).await;
    client.put("kept", "yes").until_available().await.expect_status(200);
    let mut guide = GuideReader::open_sections(
        "operate/members.md",
        &["Adding a node", "Removing a node", "Moving a node"],
    );

    guide.run(&mut runner, "serve --name n4").await;
    voter_among(&runner, "n4", 4).await;
    assert_has_the_data(&fourth).await;

    wait_for_output(&runner, "mainstay member remove n4 --dry-run", "1 before, 1 after").await;
    let effect = ["would be removed; failures tolerated: 1 before, 1 after"];
    guide.run_and_see(&mut runner, "member remove", &effect).await;
    voter_among(&runner, "n4", 4).await;
    runner.succeeds("mainstay member remove n4").await;
    assert_eq!(runner.exit_code("n4").await, 0);

    let before_move = voter_among(&runner, "n3", 3).await;
    runner.stop("n3").await;
    guide.run(&mut runner, "10.0.1.3").await;
    wait_for_output(&runner, "mainstay member list", &moved_peer).await;
    assert_eq!(member_id(&voter_among(&runner, "n3", 3).await), member_id(&before_move));
    assert_has_the_data(&moved).await;

    fs::remove_dir_all(runner.data_dir("n4")).expect("is removed");
    guide.run(&mut runner, "etcdctl member add").await;
    guide.run(&mut runner, "etcdctl member promote").await;
    voter_among(&runner, "n4", 4).await;
    assert_has_the_data(&fourth).await;
}
