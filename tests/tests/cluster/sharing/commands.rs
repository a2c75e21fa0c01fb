//! Who has changed what, and the commands that keep an operator from mistakes.

use std::fs;

use mainstay_tests::{Cluster, until};

use super::{ANN, ROOT, Shared, assert_has};
use crate::PROGRAM;

#[tokio::test]
#[ignore = "second tier"]
async fn explain_and_the_audit_log_name_who_has_deleted_a_key_and_nobody_else() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let audit = cluster.directory().join("audit");
    cluster[0]
        .plan
        .extra
        .extend([format!("--audit-log={}", audit.display()), "--audit-detail=writes".to_owned()]);
    let shared = Shared::of(cluster).await;
    shared.administer("put app/db first").await;
    shared.run(ROOT, "del app/db --if-match 1").await.expect_exit(3);
    let deleted = shared.run(ANN, "del app/ --prefix -o json").await.expect_exit(0).json();
    let revision = deleted["revision"].as_str().expect("is a revision");

    let of_ann = shared.run(ANN, "explain app/db").await;
    assert_has(&of_ann.expect_exit(3).stderr, &["whether it was deleted is unknown", "root"]);
    let of_key = shared.run(ROOT, "explain app/db").await;
    assert_has(&of_key.expect_exit(3).stdout, &["(deleted)", "ann", "first", "root"]);
    assert_has(
        &shared.administer("explain app/ --prefix").await,
        &["deleted 2 keys", "ann", "wrote app/db"],
    );
    let lines = [
        "condition failed operation=\"txn\" user=\"root\"".to_owned(),
        format!("revision={revision} written=0 deleted=2"),
    ];
    until("both outcomes", async || {
        let text = fs::read_to_string(&audit).unwrap_or_default();
        lines.iter().all(|line| text.contains(line)).ok_or(text)
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_dry_run_shows_its_result_and_changes_nothing() {
    let shared = Shared::start(1, &[]).await;
    let txn = shared.commands.directory().join("txn.json");
    fs::write(&txn, r#"{"success": [{"delete": {"key_text": "app/a"}}]}"#).expect("is written");
    let state = async || {
        (
            shared.administer("get app/ --prefix -o json --text").await,
            shared.administer("settings").await,
        )
    };
    let before = state().await;
    assert_has(&before.0, &["\"key_text\":\"app/a\""]);
    for (command, result) in [
        ("put app/a 1", "would be replaced"),
        ("put app/b 1", "would be created"),
        ("del app/ --prefix", "1 key would be deleted"),
        (&format!("txn {}", txn.display()), "dry run"),
        ("settings quota_bytes=1GiB", "1073741824"),
    ] {
        assert_has(&shared.administer(&format!("{command} --dry-run")).await, &[result]);
    }
    for mistake in ["compact", "settings quota=1GiB", "settings autopilot=true autopilot=false"] {
        shared.run(ROOT, mistake).await.expect_exit(2);
    }
    assert_eq!(state().await, before);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lock_with_hold_for_outlasts_its_command_and_shows_its_user() {
    let shared = Shared::start(1, &[]).await;
    let line = format!(
        "--user {ANN} --endpoints {} lock app/job --hold-for 1h echo done",
        shared.cluster.endpoints()
    );
    let mut first = shared.commands.start(&line.split(' ').collect::<Vec<_>>());
    until("the end of the command", async || first.stdout().contains("done").ok_or("it runs"))
        .await;
    shared.run(ANN, "lock app/job --wait 0s true").await.expect_exit(3);
    assert_has(&shared.administer("lock --list app/").await, &["\tann\n"]);
    first.signal(mainstay_tests::Signal::Terminate);
    assert_eq!(first.exit_code().await, 0);
    shared.run(ANN, "lock app/job --wait 0s true").await.expect_exit(0);
}

#[tokio::test]
#[ignore = "second tier"]
async fn hold_for_ends_with_a_signal_to_the_command_and_reports_a_lost_lock() {
    let shared = Shared::start(1, &[]).await;
    let start = async |script: &str| {
        let endpoints = shared.cluster.endpoints();
        let line =
            format!("--user {ANN} --endpoints {endpoints} lock app/job --hold-for 1h -- sh -c");
        let holder = shared.commands.start(&line.split(' ').chain([script]).collect::<Vec<_>>());
        until("the command", async || holder.stdout().contains("runs").ok_or("not yet")).await;
        holder
    };
    let mut stopped = start("echo runs; exec sleep 3600").await;
    stopped.signal(mainstay_tests::Signal::Terminate);
    assert_eq!(stopped.exit_code().await, 143);

    let mut revoked = start("echo runs").await;
    shared.administer("lease revoke --of-user ann").await;
    revoked.exit_code().await;
    assert_has(&revoked.stderr(), &["another"]);
}
