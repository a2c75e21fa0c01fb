//! Administration with HTTP alone, where it takes several nodes, an archive or the command line.

use std::path::Path;

use mainstay_tests::{Client, Cluster, CommandLine, until};
use serde_json::{Value, json};

use crate::{
    PROGRAM,
    disaster_recovery::archive::{archived, wait_until_archived},
};

async fn ask(client: &Client, method: &str, path: &str) -> Value {
    client.request(method, path).response().await.json()
}

#[tokio::test]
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
    assert_eq!(cluster.leader().await, leader);
    cluster[other].kill().await;
    predicts(&cluster, "code", "not_healthy").await;
}

#[tokio::test]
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

/// The subcommands in the help of a command.
async fn subcommands(shell: &CommandLine, command: &[&str]) -> Vec<String> {
    let help = shell.run(&[command, &["--help"]].concat()).await.stdout;
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = listed.take_while(|line| !line.is_empty()).filter_map(|line| {
        line.strip_prefix("  ")?.split(' ').next().filter(|name| !["", "help"].contains(name))
    });
    names.map(str::to_owned).collect()
}

#[tokio::test]
async fn the_reference_names_the_route_of_every_command() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/http-api.md");
    let page = std::fs::read_to_string(page).expect("the page is there");
    let section = page.split("\n## ").find(|it| it.starts_with("Commands and their routes"));
    let section = section.expect("the page has that section");
    let shell = CommandLine::new(PROGRAM);
    let commands = subcommands(&shell, &[]).await;
    assert!(commands.len() > 30, "{commands:?}");
    for command in commands {
        let below = subcommands(&shell, &[&command]).await;
        let mut wanted: Vec<_> = below.iter().map(|name| format!("`{command} {name}`")).collect();
        wanted.extend(below.is_empty().then(|| format!("`{command}`")));
        assert!(wanted.iter().all(|name| section.contains(name)), "one of {wanted:?} is missing");
    }
    let document = mainstay_api::openapi();
    for request in section.split('`').filter_map(|code| code.split_once(" /")) {
        let (method, path) = (request.0.to_lowercase(), request.1.split('?').next().unwrap_or(""));
        let is_known = document["paths"][format!("/{path}")][method].is_object();
        assert!(is_known || path.starts_with("v3/"), "{request:?} is no route");
    }
}
