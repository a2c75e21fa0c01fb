//! Nodes that start with a flipped bit in their logs.

use std::{fs, path::PathBuf};

use mainstay_tests::{Cluster, until};

use crate::PROGRAM;

fn value(number: usize) -> String {
    format!("the value with the number {number}")
}

/// The segment of a node that has `text`, and its offset there.
fn place_of(cluster: &Cluster, at: usize, text: &str) -> Option<(PathBuf, usize)> {
    let files = fs::read_dir(&cluster[at].plan.data_dir).ok()?.flatten();
    files.filter(|file| file.file_name().to_string_lossy().starts_with("log-")).find_map(|file| {
        // Everything is in the first MiB.
        let bytes = fs::read(file.path()).ok()?;
        let mut windows = bytes.windows(text.len()).take(1 << 20);
        Some((file.path(), windows.position(|window| window == text.as_bytes())?))
    })
}

/// Writes four values that no snapshot covers, each in a batch of its own on every node, and kills
/// all nodes. Returns the revisions.
async fn write_and_kill(cluster: &mut Cluster) -> Vec<u64> {
    let mut revisions = Vec::new();
    for number in 0..4 {
        let put = cluster[0].client().put(&format!("key{number}"), value(number));
        revisions.push(put.response().await.expect_status(200).revision());
        for at in 0..cluster.len() {
            let written =
                async || place_of(cluster, at, &value(number)).ok_or_else(|| "not yet".to_owned());
            until("the value in the log", written).await;
        }
    }
    cluster.kill_all().await;
    revisions
}

/// Flips a bit of a value; returns the name and the content of the file.
fn flip_bit(cluster: &Cluster, at: usize, number: usize) -> (String, Vec<u8>) {
    let (path, offset) = place_of(cluster, at, &value(number)).expect("the log has the value");
    let mut bytes = fs::read(&path).expect("it can be read");
    bytes[offset] ^= 1;
    fs::write(&path, &bytes).expect("written");
    (path.file_name().expect("it is a file").to_string_lossy().into_owned(), bytes)
}

#[tokio::test]
async fn three_nodes_with_damage_at_different_entries_start_by_themselves() {
    let mut cluster = Cluster::three(PROGRAM).await;
    write_and_kill(&mut cluster).await;
    let damaged: Vec<_> = (0..3).map(|at| flip_bit(&cluster, at, at)).collect();

    cluster.start(0);
    let says_why = async || {
        let response = cluster[0].client().request("GET", "/readyz").send().await;
        let text = response.map_err(|error| error.to_string())?.text();
        if text.contains(&cluster[1].plan.peer_address()) { Ok(()) } else { Err(text) }
    };
    until("a probe that names the awaited peer", says_why).await;
    cluster.start(1);
    cluster.start(2);
    cluster.serves().await;
    for (at, (name, content)) in damaged.iter().enumerate() {
        for number in 0..4 {
            let response =
                cluster[at].client().get(&format!("key{number}")).until_available().await;
            assert_eq!(response.expect_status(200).text(), value(number));
        }
        let kept = cluster[at].plan.data_dir.join(format!("damaged-1-{name}"));
        assert!(fs::read(kept).is_ok_and(|kept| kept == *content), "{}", cluster[at].log());
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_sole_member_names_the_last_intact_revision_and_keeps_its_log() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let revisions = write_and_kill(&mut cluster).await;
    let (name, content) = flip_bit(&cluster, 0, 2);
    cluster.start(0);
    assert_eq!(cluster[0].ended().await, 1);
    let log = cluster[0].log();
    let intact = format!("Revisions up to {} are intact", revisions[2] - 1);
    for part in [&format!("{name} is damaged from byte"), &intact, "damaged-data.md"] {
        assert!(log.contains(part), "{part:?} is not in: {log}");
    }
    let left = fs::read(cluster[0].plan.data_dir.join(name)).expect("it is there");
    assert!(left == content, "the log was changed");
}
