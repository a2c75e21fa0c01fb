//! Every kind of damage to every kind of file, where the copy matters most: no acknowledged write
//! is lost in silence, and a running node loses nothing that it has in memory.
//!
//! A test runs every seventh case. With `MAINSTAY_ALL_DAMAGE=1` it runs all, and prints their verdicts.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use mainstay_tests::{Client, Cluster, CommandLine, Node, Signal, until};

use crate::PROGRAM;

const KEYS: usize = 40;

const FILES: [&str; 5] = ["log-", "snapshot-", "vote-", "folder", "secret"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    Deleted,
    Truncated,
    Emptied,
    ZeroedToEnd,
    FlippedBit,
    OlderVersion,
}

/// The files whose names begin with a prefix, and what happens to them.
type Case = (&'static str, Damage);

/// The content of files, by path.
type Files = BTreeMap<PathBuf, Vec<u8>>;

fn cases(first: usize) -> impl Iterator<Item = Case> {
    use Damage::{Deleted, Emptied, FlippedBit, OlderVersion, Truncated, ZeroedToEnd};
    let kinds = [Deleted, Truncated, Emptied, ZeroedToEnd, FlippedBit, OlderVersion];
    let all = FILES.into_iter().flat_map(move |prefix| kinds.map(|damage| (prefix, damage)));
    // The other files do not change, or nobody can know that they are older.
    let all = all.filter(|(prefix, damage)| *damage != OlderVersion || *prefix == "log-");
    let are_all = std::env::var_os("MAINSTAY_ALL_DAMAGE").is_some();
    all.enumerate().filter(move |(at, _case)| are_all || at % 7 == first).map(|(_at, case)| case)
}

fn read_files(directory: &Path, prefix: &str) -> Files {
    let entries = fs::read_dir(directory).expect("lists").map(|entry| entry.expect("lists"));
    let entries = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    entries.filter_map(|entry| Some((entry.path(), fs::read(entry.path()).ok()?))).collect()
}

fn strike(directory: &Path, (prefix, damage): Case, older: &Files) {
    for (path, mut content) in read_files(directory, prefix) {
        let middle = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2;
        match damage {
            Damage::Deleted => {
                fs::remove_file(path).expect("is removed");
                continue;
            }
            Damage::Truncated => content.truncate(middle),
            Damage::Emptied => content.clear(),
            Damage::ZeroedToEnd => content[middle..].fill(0),
            Damage::FlippedBit => content[middle] ^= 1,
            Damage::OlderVersion => content = older.get(&path).cloned().unwrap_or(content),
        }
        fs::write(path, content).expect("is written");
    }
}

/// Waits until the node has a file of every kind, and returns its log as it is then.
async fn older_log(node: &Node) -> Files {
    until("all kinds of files", async || {
        let is_missing = |prefix: &&&str| {
            let files = read_files(&node.plan.data_dir, prefix);
            files.keys().all(|path| path.extension().is_some())
        };
        FILES.iter().find(is_missing).map_or(Ok(()), Err)
    })
    .await;
    read_files(&node.plan.data_dir, "log-")
}

async fn write_keys(client: &Client) {
    for number in 0..KEYS {
        client.put(&format!("k/{number}"), "kept").response().await.expect_status(200);
    }
}

async fn assert_keys(cluster: &mut Cluster, at: usize, case: Case) {
    cluster.serves().await;
    assert_eq!(cluster[at].client().pairs("k/").await.len(), KEYS, "{case:?}");
}

async fn stop(node: &mut Node) {
    node.signal(Signal::Terminate);
    node.ended().await;
}

/// Waits until the node has started, has ended, or waits for other members; true if it has started.
async fn starts(node: &mut Node) -> bool {
    until("the outcome of the start", async || {
        let version = node.client().request("GET", "/version").send().await;
        if version.is_ok_and(|response| response.status == 200) {
            return Ok(true);
        }
        let is_stuck = node.process().ended().is_some() || node.log().contains("step=\"waiting\"");
        if is_stuck { Ok(false) } else { Err(node.log()) }
    })
    .await
}

#[tokio::test]
async fn a_running_sole_member_writes_its_damaged_files_again() {
    for case in cases(0) {
        let mut cluster = Cluster::one(PROGRAM).await;
        let (older, client) = (older_log(&cluster[0]).await, cluster[0].client().clone());
        write_keys(&client).await;
        strike(&cluster[0].plan.data_dir, case, &older);
        let (commands, scrub) = (CommandLine::new(PROGRAM), ["scrub", "--endpoints", client.url()]);
        until(&format!("the repair of {case:?}"), async || {
            let scrubbed = commands.run(&scrub).await;
            if scrubbed.exit == 0 { Ok(()) } else { Err(scrubbed.stderr) }
        })
        .await;
        cluster[0].kill().await;
        cluster.start(0);
        assert_keys(&mut cluster, 0, case).await;
    }
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "the verdicts are the result of the whole matrix")]
async fn a_stopped_sole_member_starts_with_all_writes_or_not_at_all() {
    for case in cases(1) {
        let mut cluster = Cluster::one(PROGRAM).await;
        let older = older_log(&cluster[0]).await;
        write_keys(cluster[0].client()).await;
        stop(&mut cluster[0]).await;
        strike(&cluster[0].plan.data_dir, case, &older);
        cluster.start(0);
        if starts(&mut cluster[0]).await {
            assert_keys(&mut cluster, 0, case).await;
            println!("{case:?}: right");
        } else {
            cluster[0].ended().await;
            assert!(["log-", "snapshot-"].contains(&case.0), "{case:?} can be derived");
            assert!(cluster[0].log().contains("damaged-data.md"), "{}", cluster[0].log());
            println!("{case:?}: refused");
        }
    }
}

#[tokio::test]
async fn one_of_two_holders_of_a_write_never_helps_to_elect_a_leader_without_it() {
    for case in cases(3) {
        let mut cluster = Cluster::three(PROGRAM).await;
        let other = cluster.leader().await;
        let (victim, behind) = (cluster.others(other)[0], cluster.others(other)[1]);
        let older = older_log(&cluster[victim]).await;
        cluster[behind].kill().await;
        write_keys(cluster[other].client()).await;
        stop(&mut cluster[victim]).await;
        cluster[other].kill().await;
        strike(&cluster[victim].plan.data_dir, case, &older);
        cluster.start(behind);
        cluster.start(victim);
        // Without the secret it is turned away, until a leader sends that again.
        if starts(&mut cluster[victim]).await && case.0 != "secret" {
            assert_keys(&mut cluster, behind, case).await;
        }
        cluster.start(other);
        assert_keys(&mut cluster, victim, case).await;
    }
}
