//! What etcd's operators do with `member`: they copy, restore and remove it.

use mainstay_tests::{Signal, cluster_permit};

use crate::cluster::{
    etcd_machine::{Machine, machine},
    released::unpack,
};

/// The directory `data` of the member `e0`, with the value `before` from etcd 3.4.23 and then `after`
/// from the release that converted it.
const CONVERTED_BY_94AEB1F: &[u8] = include_bytes!("../released/etcd/converted-by-94aeb1f.tar.gz");

/// The same with the node's files in `member`.
const IN_MEMBER: &[u8] = include_bytes!("../released/etcd/in-member.tar.gz");

const INCOMPLETE: &str = "lacks its log, vote and snapshot in `member/mainstay`";

/// Runs `script`, and returns the value that Mainstay serves afterwards.
async fn value_after(machine: &mut Machine, script: &str) -> String {
    machine.script(script);
    machine.start_mainstay();
    let value = machine.value().await;
    machine.stop(Signal::Terminate).await;
    value
}

#[tokio::test]
#[ignore = "second tier"]
async fn copying_restoring_and_removing_member_have_the_effect_that_they_have_under_etcd() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    machine.start_etcd();
    machine.put("of etcd").await;
    machine.stop(Signal::Terminate).await;
    machine.script("cp -a data/member of-etcd");
    machine.start_mainstay();
    machine.put("saved").await;
    let save = format!("snapshot save saved.db --endpoints {}", machine.client.url());
    machine.script(&format!("{} {save}", machine.etcdctl.display()));
    machine.put("copied").await;
    machine.stop(Signal::Kill).await;
    machine.script("test $(ls -A data) = member; cp -a data/member copy");
    for directory in ["data", "copy"] {
        let path = machine.path(directory);
        machine.command(&format!("doctor --data-dir {}", path.display())).await.expect_exit(0);
    }

    machine.script("mv data/member moved");
    machine.start_mainstay();
    assert_eq!(machine.value().await, "");
    machine.put("of a new node").await;
    machine.stop(Signal::Terminate).await;
    let to_another_disk = "mv data old; mkdir data; cp -a old/member data";
    assert_eq!(value_after(&mut machine, to_another_disk).await, "of a new node");
    assert_eq!(
        value_after(&mut machine, "rm -r data/member; mv moved data/member").await,
        "copied"
    );
    machine.script("cp -a data/member later");
    let before_the_swap = "rm -r data/member; cp -a of-etcd data/member";
    assert_eq!(value_after(&mut machine, before_the_swap).await, "of etcd");
    let peer = format!("http://{}", machine.peer_address);
    let from_a_snapshot = format!(
        "etcdutl snapshot restore saved.db --data-dir restored --name e0 --initial-cluster e0={peer} \
         --initial-advertise-peer-urls {peer}; rm -r data/member; mv restored/member data"
    );
    assert_eq!(value_after(&mut machine, &from_a_snapshot).await, "saved");

    for (script, refusal) in [
        ("mv copy/mainstay node; cp -a copy data/member; mv node copy/mainstay", INCOMPLETE),
        ("mkdir data/member; cp -a copy/snap copy/wal data/member", INCOMPLETE),
        ("cp -a copy/. data", "is a copy of `member`"),
        ("cp -a copy/mainstay data/member", "is a data directory itself"),
        (
            "cp -a copy data/member; cd data/member/mainstay; rm vote-* $(ls log-* | tail -n 1)",
            "recover",
        ),
        ("cp -a later data/member; cp -a copy/. data/member", "was laid over"),
        (
            "cp -a copy data/member; rm data/member/snap; cp -a of-etcd/snap data/member",
            "two databases",
        ),
        (
            "cp -a copy data/member; rm -r data/member/snap*; cp -a of-etcd/snap data/member",
            "a backup was copied",
        ),
    ] {
        machine.script(&format!("rm -r data; mkdir data; {script}"));
        machine.assert_refused(refusal).await;
    }
    assert_eq!(value_after(&mut machine, "mv data/member/snap unwanted").await, "copied");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_files_of_earlier_releases_move_into_member_and_their_copies_of_it_are_refused() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    let without_fence = "rm data/member/snap; mv data/member/snap.fenced data/member/snap";
    let never_an_etcd = "rm -r data/etcd-conversion data/member/snap.fenced data/member/wal";
    for (example, change) in [
        (IN_MEMBER, ""),
        (CONVERTED_BY_94AEB1F, never_an_etcd),
        // As 3b38199 left it.
        (CONVERTED_BY_94AEB1F, without_fence),
        (CONVERTED_BY_94AEB1F, "mkdir old; cp -a data/member old"),
    ] {
        machine.script("rm -rf data");
        unpack(example, &machine.path(""));
        assert_eq!(value_after(&mut machine, change).await, "after", "{change}");
        machine.script("test $(ls -A data) = member");
        assert_eq!(value_after(&mut machine, "").await, "after", "{change}");
        machine.assert_etcd_fails().await;
    }

    machine.script("rm -r data; mv old data");
    machine.assert_refused(INCOMPLETE).await;
    machine.revert("discard").await.expect_exit(0);
    assert_eq!(value_after(&mut machine, "").await, "before");
}
