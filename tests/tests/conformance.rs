//! The conformance suite: runs the same cases against Mainstay and a real etcd, and compares the
//! responses.
//!
//! etcd is found through the variable `ETCD` or in the path. Without it, the responses are only
//! compared with the expected ones in the cases. The requests to Mainstay are distributed over
//! three nodes, including followers. etcd has only one node, because all its nodes return the same
//! responses.
//!
//! A difference fails the test unless `differences` lists it, and a listed difference that does not
//! occur fails it, too. `case_format` describes the format of the cases.

mod case_format;
mod case_runner;
mod closed_ports;
mod comparison;
mod differences;
mod etcdctl;
mod grpc_client;
mod http_calls;
mod import;
mod import_follow;
mod message_text;
mod patroni;
mod random_histories;
mod snapshots;
mod system_under_test;

use comparison::Comparison;
use mainstay_tests::{find_program, or_skip};
use system_under_test::{Etcd, SystemUnderTest};

macro_rules! files {
    ($($(#[$tier:meta])? $name:ident = $file:literal;)*) => {$(
        #[tokio::test]
        $(#[$tier])?
        async fn $name() {
            Comparison::start().await.check(include_str!(concat!("conformance/cases/", $file, ".txt"))).await;
        }
    )*};
}

files! {
    #[ignore = "second tier"]
    keys_are_put_and_deleted_as_in_etcd = "keys";
    #[ignore = "second tier"]
    ranges_are_read_as_in_etcd = "ranges";
    transactions_decide_as_in_etcd = "transactions";
    #[ignore = "second tier"]
    old_revisions_go_as_in_etcd = "compaction";
    #[ignore = "second tier"]
    leases_live_as_in_etcd = "leases";
    watches_send_what_etcds_send = "watches";
    #[ignore = "second tier"]
    locks_and_elections_wait_as_in_etcd = "queues";
    #[ignore = "second tier"]
    members_and_maintenance_respond_as_in_etcd = "members";
    #[ignore = "second tier"]
    the_json_gateway_responds_as_etcds = "gateway";
}

#[tokio::test]
#[ignore = "second tier"]
async fn etcdctl_prints_the_same_output_as_with_etcd() {
    let Some(_etcdctl) = or_skip(etcdctl::etcdctl()) else { return };
    Comparison::start().await.check(include_str!("conformance/cases/etcdctl.txt")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn users_have_the_same_permissions_as_in_etcd() {
    let Some(_etcdctl) = or_skip(etcdctl::etcdctl()) else { return };
    let comparison = Comparison::start().await;
    for system in comparison.systems() {
        system.wait_for_auth_format().await;
    }
    comparison.check(include_str!("conformance/cases/users.txt")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn with_authentication_the_responses_are_still_those_of_etcd() {
    let comparison = Comparison::start().await.with_authentication().await;
    // `members` is omitted, because it has the cases that need authentication to be disabled.
    for cases in [
        include_str!("conformance/cases/keys.txt"),
        include_str!("conformance/cases/ranges.txt"),
        include_str!("conformance/cases/transactions.txt"),
        include_str!("conformance/cases/compaction.txt"),
        include_str!("conformance/cases/leases.txt"),
        include_str!("conformance/cases/watches.txt"),
        include_str!("conformance/cases/queues.txt"),
    ] {
        comparison.check(cases).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn patronis_json_requests_work_as_on_etcd() {
    let Some(python) = or_skip(find_program("PYTHON", "python3")) else { return };
    patroni::check(&Comparison::start().await, &python).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn random_histories_are_the_same_as_in_etcd() {
    let Some(etcd) = or_skip(Etcd::find()) else { return };
    let (mainstay, etcd) = (SystemUnderTest::mainstay().await, SystemUnderTest::etcd(&etcd).await);
    for seed in 1..=12 {
        random_histories::check(&mainstay, &etcd, seed).await;
    }
}

#[test]
fn the_listed_differences_are_in_the_document() {
    differences::assert_documented();
}
