//! Members whose peer URLs have different schemes, as during etcd's rolling move to TLS.

use mainstay_tests::{Signal, cluster_permit};
use serde_json::json;

use super::check::{assert_finds, check};
use crate::cluster::etcd_machine::{Machine, machines};

/// Gives `machine` the URL with `scheme` in the cluster of `other`, and stops it.
async fn update(machine: &mut Machine, other: &Machine, certificates: &str, scheme: &str) {
    let url = format!("{scheme}://{}", machine.peer_address);
    let id = machine.call("maintenance/status", json!({})).await["header"]["member_id"].take();
    other.call("cluster/member/update", json!({ "ID": id, "peerURLs": [url] })).await;
    machine.stop(Signal::Terminate).await;
    // As in etcd, the outdated `--initial-cluster` does not matter.
    machine.more_flags =
        format!("{certificates} --listen-peer-urls {url} --initial-advertise-peer-urls {url}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_move_to_tls_that_began_under_etcd_is_checked_swapped_completed_and_taken_back() {
    let _permit = cluster_permit().await;
    let Some(mut machines) = machines(3) else { return };
    let [ours, foreign] =
        ["ours", "foreign"].map(|name| machines[0].path(name).display().to_string());
    for directory in [&ours, &foreign] {
        machines[0]
            .command(&format!("tls init --dir {directory} e=127.0.0.1"))
            .await
            .expect_exit(0);
    }
    let [certificates, foreign] = [ours, foreign].map(|it| {
        format!("--peer-cert-file {it}/e.crt --peer-key-file {it}/e.key --peer-trusted-ca-file {it}/ca.crt")
    });
    for machine in &mut machines {
        machine.more_flags.clone_from(&certificates);
        machine.start_etcd();
    }
    let [first, second, third] = &mut machines[..] else { unreachable!("there are three") };
    update(first, second, &certificates, "https").await;
    // No write has followed the update.
    assert_finds(&check(second, "", "", 1).await, "fail", "members", "is not reached at https://");
    first.start_etcd();
    first.put("under etcd").await;
    assert_eq!(second.value().await, "under etcd");

    for machine in [&*first, &*second] {
        assert_finds(&check(machine, "", "", 0).await, "ok", "members", "all 3 are in reach");
    }
    let unreached = format!("is not reached at https://{}", first.peer_address);
    let untrusted =
        format!("{foreign} {}", &certificates[certificates.rfind("--").expect("has flags")..]);
    for flags in [&foreign, &untrusted, "--peer-trusted-ca-file="] {
        assert_finds(&check(second, "", flags, 1).await, "fail", "members", &unreached);
    }
    let plain = format!(
        "--listen-peer-urls http://{0} --initial-advertise-peer-urls http://{0}",
        first.peer_address
    );
    assert_finds(&check(first, "", &plain, 1).await, "fail", "members", "has another scheme");
    let forwarded = check(second, "", "--listen-peer-urls http://127.0.0.1:1", 0).await;
    assert_finds(&forwarded, "warn", "members", "must pass TCP on");

    for machine in [&mut *first, second, third] {
        machine.stop(Signal::Terminate).await;
        machine.start_mainstay();
    }
    for (moved, scheme) in [(1, "https"), (2, "https"), (0, "http")] {
        let [machine, other] = machines.get_disjoint_mut([moved, (moved + 1) % 3]).expect("differ");
        update(machine, other, &certificates, scheme).await;
        machine.start_mainstay();
        // It forwards to the leader, or leads.
        machine.put(&moved.to_string()).await;
        for machine in &machines {
            assert_eq!(machine.value().await, moved.to_string());
        }
    }
}
