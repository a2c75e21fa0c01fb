//! Follows the guide to the archive, with a directory for the bucket.

use std::{assert_matches, fs};

use mainstay_tests::RunbookRunner;

use super::reader::{GuideReader, start_cluster, wait_for_output};
use crate::PROGRAM;

const GUIDE: &str = "operate/archive.md";
const BUCKET: &str = "s3://example-backups/mainstay";

/// Three nodes that have not been started yet, and a directory in place of the guide's bucket.
async fn machines_with_bucket() -> RunbookRunner {
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    fs::create_dir(runner.file("bucket")).expect("is created");
    runner.replace(BUCKET, &runner.file("bucket").display().to_string());
    runner
}

async fn put(runner: &RunbookRunner, key: &str, value: &str) -> u64 {
    runner.client("n1").put(key, value).until_available().await.revision()
}

/// Waits until the newest restorable point is `revision`, and returns the status of the archive.
async fn archived(runner: &RunbookRunner, revision: u64) -> String {
    let newest = format!("restorable_to revision {revision} of");
    wait_for_output(runner, "mainstay backup status", &newest).await
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_gives_a_running_cluster_an_archive_that_passes_a_drill() {
    let mut runner = machines_with_bucket().await;
    start_cluster(&mut runner).await;
    let mut guide = GuideReader::open_sections(GUIDE, &["An archive in S3", "Snapshot files"]);
    guide.configure_all_nodes(&runner, "archive =");
    guide.run(&mut runner, "systemctl restart").await;
    let status = ["restorable_to revision 2 of", "gaps 0", "keys clear"];
    guide.run_and_see(&mut runner, "backup status", &status).await;
    let drills = guide.run_and_see(&mut runner, "backup drills", &["hashes"]).await;
    assert!(!drills[1].stdout.contains("failed"), "{drills:?}");

    runner.replace("/backup/", &format!("{}/", runner.file("data").display()));
    guide.run(&mut runner, "snapshot save").await;
    let from_file = runner.run("mainstay restore --from /backup/today.snapshot --dry-run").await;
    assert!(from_file.expect_exit(0).stdout.contains("at revision 2,"), "{from_file:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_makes_an_encrypted_archive_that_only_its_key_restores() {
    let mut runner = machines_with_bucket().await;
    let mut guide = GuideReader::open_sections(GUIDE, &["Encryption"]);
    let made = guide.run_and_see(&mut runner, "key new", &["writes and reads"]).await;
    let (key_id, _use) = made[0].stdout.split_once('\t').expect("the id is the first column");
    runner.run("cp /etc/mainstay/archive.keys archive.keys").await.expect_exit(0);
    guide.configure_all_nodes(&runner, "archive_key_file");
    start_cluster(&mut runner).await;
    let revision = put(&runner, "secret", "hunter2").await;
    let status = archived(&runner, revision).await;
    assert!(status.trim_end().ends_with(key_id), "{status}");
    runner.run("grep -rq hunter2 bucket").await.expect_exit(1);

    let restored = guide.run(&mut runner, "mainstay restore").await;
    assert!(restored[0].stdout.contains(&format!("at revision {revision},")), "{restored:?}");
    let without_key = runner.run(&format!("mainstay restore --from {BUCKET} --dry-run")).await;
    guide.assert_shown(&without_key.expect_exit(1).stderr, "no key file was given");
    assert!(without_key.stderr.contains(key_id), "{without_key:?}");

    let added = guide.run(&mut runner, "key add").await;
    let keys: Vec<_> = added[0].stdout.lines().filter_map(|line| line.split_once('\t')).collect();
    assert_matches!(keys[..], [(old, "writes and reads"), (_, "reads")] if old == key_id);
}
