//! Tests the metrics: their documentation, and those that alerts depend on.

use std::fs;

use mainstay_tests::{Client, Cluster, until};

use crate::PROGRAM;

#[tokio::test]
async fn every_metric_is_documented() {
    let cluster = Cluster::one(PROGRAM).await;
    let page = cluster[0].client().request("GET", "/metrics").response().await;
    let page = page.expect_status(200).text();
    let families: Vec<_> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert!(families.len() > 40, "{families:?}");
    let documented = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
    let documented = fs::read_to_string(documented).expect("it is there");
    let rows: Vec<_> = documented.lines().filter(|line| line.starts_with("- `")).collect();
    for family in families {
        let names =
            [format!("`{family}`"), format!("`{family}_total`"), format!("`{family}_info`")];
        let row = rows.iter().find(|row| names.iter().any(|name| row.contains(name)));
        assert!(row.is_some(), "{family} is not in docs/reference/metrics.md");
    }
}

/// The value of a metric, whose labels are part of `name`.
pub(crate) async fn metric(client: &Client, name: &str) -> f64 {
    let page = client.request("GET", "/metrics").response().await.expect_status(200).text();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map_or(0.0, |value| value.parse().unwrap_or_else(|error| panic!("{value}: {error}")))
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_leader_that_lost_its_quorum_reports_that_there_is_no_leader() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let client = cluster[leader].client().clone();
    let has_leader = async |wanted: f64| {
        until(&format!("etcd_server_has_leader = {wanted}"), async || {
            let value = metric(&client, "etcd_server_has_leader").await;
            ((value - wanted).abs() < f64::EPSILON).ok_or(value)
        })
        .await;
    };
    has_leader(1.0).await;
    for other in cluster.others(leader) {
        cluster[other].kill().await;
    }
    has_leader(0.0).await;
    assert!(metric(&client, "etcd_server_is_leader").await.abs() < f64::EPSILON);
}
