//! Administration with HTTP alone, where it takes several nodes or an archive.

use mainstay_tests::{Client, Cluster, until};
use serde_json::{Value, json};

use crate::{
    PROGRAM,
    cluster::disaster_recovery::archive::{archived, wait_until_archived},
};

async fn ask(client: &Client, method: &str, path: &str) -> Value {
    client.request(method, path).response().await.json()
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_refused_removal_advises_the_parameter_that_forces_it() {
    let cluster = Cluster::three(PROGRAM).await;
    let follower = &cluster[cluster.others(cluster.leader().await)[0]];
    let path = format!("/v1/cluster/members/{}", follower.plan.name);
    let refused = ask(follower.client(), "DELETE", &path).await["detail"].to_string();
    assert!(refused.contains("?force=true") && !refused.contains("--force"), "{refused}");
    let forced = ask(follower.client(), "DELETE", &format!("{path}?force=true&dry_run")).await;
    assert_eq!((&forced["change"], &forced["dry_run"]), (&"removed".into(), &true.into()));
    let members = ask(follower.client(), "GET", "/v1/cluster/members").await;
    assert_eq!(members["members"].as_array().map(Vec::len), Some(3));
}

#[tokio::test]
#[ignore = "second tier"]
async fn leader_and_follower_check_a_transfer_in_a_dry_run() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let [follower, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let name = cluster[other].plan.name.clone();
    let predicts = async |cluster: &Cluster, field: &str, wanted: &str| {
        for at in [leader, follower] {
            until(wanted, async || {
                let path = "/v1/cluster/leader?dry_run=true";
                let said = cluster[at].client().post(path, &json!({"to": name})).response().await;
                if said.json()[field] == wanted { Ok(()) } else { Err(said.text()) }
            })
            .await;
        }
    };
    predicts(&cluster, "leader_name", &name).await;
    cluster.leader().await;
    for client in cluster.clients() {
        let reported = ask(&client, "GET", "/v1/failure-detector").await;
        let elections = reported["elections"].as_array().expect("a list");
        assert!(elections.iter().all(|election| election["cause"] != "operator"), "{reported}");
    }
    cluster[other].kill().await;
    predicts(&cluster, "code", "not_healthy").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn dry_runs_leave_the_archive_its_breaker_and_the_drills_alone() {
    let mut cluster =
        archived(1, |directory| format!("file://{}/archive", directory.display())).await;
    cluster.start_all();
    cluster.serves().await;
    wait_until_archived(&cluster).await;
    let client = cluster[0].client();
    client.post("/v1/backup/base", &json!({})).response().await.expect_status(200);
    let revision = client.put("later", "1").response().await.revision().to_string();

    assert_eq!(ask(client, "POST", "/v1/backup/base?dry_run").await["revision"], revision);
    let hold = "/reliability/circuit-breaker/archive/reset?hold=open&dry_run";
    assert_eq!(ask(client, "POST", hold).await["dry_run"], true);
    assert_eq!(ask(client, "POST", "/v1/backup/drills?dry_run").await["started"], true);

    // It would not be archived through an open breaker.
    wait_until_archived(&cluster).await;
    assert_ne!(ask(client, "GET", "/v1/backup").await["newest_base"]["revision"], revision);
    assert_eq!(ask(client, "GET", "/v1/backup/drills").await["drills"], json!([]));
    assert_eq!(ask(client, "POST", "/v1/backup/drills").await["started"], true);
}
