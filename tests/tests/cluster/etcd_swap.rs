//! What surrounds the conversion, beside a real etcd: the check before, the fence, the
//! habits of etcd's operators, and the way back.
//!
//! The crashes at each step of the fence and of the way back are tested in `etcd-migration`.

mod check;
mod member_directory;
mod peer_urls;

use std::fs;

use mainstay_tests::{Signal, cluster_permit};

use super::etcd_machine::{Machine, machine, machines};

#[tokio::test]
#[ignore = "second tier"]
async fn etcd_and_copies_of_its_database_fail_until_one_command_gives_it_the_old_data() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    machine.start_etcd();
    machine.put("before").await;
    machine.stop(Signal::Terminate).await;
    machine.start_mainstay();
    machine.put("after").await;
    machine.stop(Signal::Kill).await;
    machine.assert_etcd_fails().await;
    let database = machine.path("data/member/snap/db");
    assert!(fs::copy(&database, machine.path("backup")).is_err());
    let restore = format!("restore --dry-run --from {}", database.display());
    assert!(machine.command(&restore).await.expect_exit(1).stderr.contains("is no backup"));

    // As after a crash within the fence.
    let snap = machine.path("data/member/snap");
    fs::remove_file(&snap).expect("is removed");
    fs::write(machine.path("data/proxy"), "").expect("is written");
    machine.assert_etcd_fails().await;
    machine.start_mainstay();
    assert_eq!(machine.value().await, "after");
    assert!(machine.revert("discard").await.expect_exit(1).stderr.contains("is in use"));
    machine.stop(Signal::Kill).await;
    machine.assert_etcd_fails().await;

    machine.revert("discard --dry-run").await.expect_exit(0);
    assert!(snap.is_file());
    machine.revert("discard").await.expect_exit(0);
    machine.start_etcd();
    assert_eq!(machine.value().await, "before");
    machine.put("again").await;
    assert!(machine.revert("keep").await.expect_exit(1).stderr.contains("a running etcd"));
    machine.stop(Signal::Terminate).await;
    machine.start_mainstay();
    assert_eq!(machine.value().await, "again");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_separate_log_is_fenced_too_and_is_replaced_on_the_way_back_with_the_later_writes() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    machine.more_flags = format!("--wal-dir {}", machine.path("wal").display());
    machine.start_etcd();
    machine.put("before").await;
    machine.stop(Signal::Terminate).await;
    machine.start_mainstay();
    machine.put("after").await;
    machine.stop(Signal::Kill).await;
    machine.assert_etcd_fails().await;

    let failed =
        machine.command_in_data_dir("revert-etcd --later-writes keep --etcdutl false").await;
    assert!(failed.expect_exit(1).stderr.contains("still the node's"), "{}", failed.stderr);
    machine.revert("keep").await.expect_exit(0);
    machine.start_etcd();
    assert_eq!(machine.value().await, "after");
    machine.stop(Signal::Terminate).await;

    // A wrong data directory beside that log must not become a second cluster.
    fs::rename(machine.path("data"), machine.path("moved")).expect("is moved");
    machine.start_mainstay();
    assert!(machine.failure().await.contains("has a log of etcd"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn etcd_founds_no_empty_cluster_where_a_node_began_without_its_data() {
    let _permit = cluster_permit().await;
    let Some(mut machine) = machine() else { return };
    machine.start_mainstay();
    machine.put("only").await;
    machine.stop(Signal::Terminate).await;
    machine.assert_etcd_fails().await;
    assert!(machine.revert("discard").await.expect_exit(1).stderr.contains("no data of etcd"));
    machine.revert("keep").await.expect_exit(0);
    machine.start_etcd();
    assert_eq!(machine.value().await, "only");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_waiting_member_returns_to_etcd_and_three_members_take_their_later_writes_back() {
    let _permit = cluster_permit().await;
    let Some(mut machines) = machines(3) else { return };
    machines.iter_mut().for_each(Machine::start_etcd);
    machines[0].put("before").await;
    machines[0].stop(Signal::Terminate).await;
    machines[0].start_mainstay();
    machines[0].logs("it is still an etcd").await;
    assert!(machines[0].revert("discard").await.expect_exit(1).stderr.contains("is in use"));
    machines[0].stop(Signal::Kill).await;
    machines[0].start_etcd();
    assert_eq!(machines[0].value().await, "before");

    for machine in &mut machines {
        machine.stop(Signal::Terminate).await;
        machine.start_mainstay();
    }
    machines[0].put("after").await;
    for machine in &mut machines {
        assert_eq!(machine.value().await, "after");
    }
    let mut states = Vec::new();
    for machine in &mut machines {
        machine.stop(Signal::Kill).await;
    }
    for machine in &mut machines {
        machine.assert_etcd_fails().await;
        let result = machine.revert("keep -ojson").await.expect_exit(0).json();
        states.push((result["revision"].clone(), result["digest"].clone()));
    }
    assert!(states.iter().all(|state| *state == states[0] && state.1.is_string()), "{states:?}");
    machines.iter_mut().for_each(Machine::start_etcd);
    for machine in &mut machines {
        assert_eq!(machine.value().await, "after");
    }
}
