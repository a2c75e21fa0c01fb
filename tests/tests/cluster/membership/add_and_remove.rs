//! Nodes join, are replaced and are removed while clients write: no acknowledged write is lost, and
//! impossible requests are refused with the reason.

use mainstay_tests::{BackgroundWriter, Cluster, CommandLine, CommandOutput, until};
use serde_json::Value;

use crate::{PROGRAM, cluster::cli::doctor::diagnosed};

const LOAD: usize = 12;
const SOME: usize = 50;

/// The status of the cluster according to node `at`.
async fn view(cluster: &Cluster, at: usize) -> Result<Value, String> {
    let response = cluster[at].client().cluster().await.map_err(|error| error.to_string())?;
    Ok(response.json())
}

/// The members according to node `at` in the format `name:role`, and the number of failures
/// tolerated.
async fn roles(cluster: &Cluster, at: usize) -> Result<(Vec<String>, i64), String> {
    let view = view(cluster, at).await?;
    let member = |member: &Value| {
        let text = |name: &str| member[name].as_str().unwrap_or_default().to_owned();
        let role = if member["voter"] == true { "voter" } else { "learner" };
        format!("{}:{role}", text("name"))
    };
    let mut members: Vec<_> =
        view["members"].as_array().into_iter().flatten().map(member).collect();
    members.sort_unstable();
    Ok((members, view["failures_tolerated"].as_i64().unwrap_or(i64::MIN)))
}

/// Waits until node `at` reports these members and this number of failures tolerated.
async fn wait_for_view(cluster: &Cluster, at: usize, members: &[&str], tolerated: i64) {
    until(&format!("{members:?} as node {at} sees it"), async || {
        let seen = roles(cluster, at).await?;
        let wanted = (members.iter().map(|member| (*member).to_owned()).collect(), tolerated);
        if seen == wanted { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

/// Runs `mainstay member` with the endpoint of node `at`.
async fn member(cluster: &Cluster, at: usize, words: &[&str]) -> CommandOutput {
    member_within("60s", cluster, at, words).await
}

async fn member_within(time: &str, cluster: &Cluster, at: usize, words: &[&str]) -> CommandOutput {
    let commands = CommandLine::new(PROGRAM);
    let url = cluster[at].plan.url();
    commands.run(&[&["member"], words, &["--endpoints", &url, "--timeout", time]].concat()).await
}

fn id(view: &Value, name: &str) -> String {
    let members = view["members"].as_array().into_iter().flatten();
    let named = members.clone().find(|member| member["name"] == name);
    let named = named.unwrap_or_else(|| panic!("no {name} in {view}"));
    named["id"].as_str().expect("an id is a string").to_owned()
}

#[tokio::test]
async fn a_fourth_node_joins_holds_every_key_gets_a_vote_by_itself_and_is_removed_again() {
    let mut cluster = Cluster::three(PROGRAM).await;
    // The node stays a learner until the test has seen that, however slow the machine is.
    cluster[0].client().configure(r#"{"learner_stable_ms":"600000"}"#).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;
    let leader = cluster.leader().await;
    let through = cluster.others(leader)[0];
    let fourth = cluster.plan_joining("n4", through);
    cluster.start(fourth);
    cluster[fourth].wait_until_started().await;
    wait_for_view(&cluster, leader, &["n1:voter", "n2:voter", "n3:voter", "n4:learner"], 1).await;
    until("the leader to say what it waits for", async || {
        let request = cluster[through].client().request("GET", "/v1/cluster/autopilot");
        let state = request.response().await.expect_status(200).json();
        let why = state["advice"][0]["why"].as_str().unwrap_or_default();
        let waits = state["advice"][0]["action"] == "wait" && why.contains("kept up for");
        if waits { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
    let status = CommandLine::new(PROGRAM);
    let status = status.run(&["status", "--endpoints", &cluster[through].plan.url()]).await;
    assert!(status.expect_exit(0).stdout.contains("autopilot: wait n4"), "{}", status.stdout);
    cluster[0].client().configure(r#"{"learner_stable_ms":"100"}"#).await;
    wait_for_view(&cluster, fourth, &["n1:voter", "n2:voter", "n3:voter", "n4:voter"], 1).await;
    writer.acknowledges(SOME).await;

    // The reason for the promotion is recorded.
    let request = cluster[fourth].client().request("GET", "/v1/cluster/autopilot?limit=1");
    let state = request.response().await.expect_status(200).json();
    let decision = &state["decisions"][0];
    assert_eq!((&decision["action"], &decision["name"]), (&"promote".into(), &"n4".into()));
    assert!(decision["why"].as_str().is_some_and(|why| why.contains("keeps up")), "{decision}");

    // All nodes report its advertised client URL.
    let seen = until("a view", async || view(&cluster, leader).await).await;
    let urls = |view: &Value| {
        let members = view["members"].as_array().into_iter().flatten();
        let fourth = members.clone().find(|member| member["name"] == "n4").cloned();
        fourth.expect("it is a member")["client_urls"][0].clone()
    };
    assert_eq!(urls(&seen), cluster[fourth].plan.url().as_str());

    // A dry run changes nothing. A voter that is not needed can be removed, and its process ends.
    let dry = member(&cluster, through, &["remove", "n4", "--dry-run"]).await;
    assert!(dry.expect_exit(0).stdout.starts_with("dry run: n4"), "{}", dry.stdout);
    wait_for_view(&cluster, leader, &["n1:voter", "n2:voter", "n3:voter", "n4:voter"], 1).await;
    let fourth_id = id(&seen, "n4");
    let removed = member(&cluster, through, &["remove", "n4"]).await;
    assert!(removed.expect_exit(0).stdout.contains("1 before, 1 after"), "{}", removed.stdout);
    wait_for_view(&cluster, leader, &["n1:voter", "n2:voter", "n3:voter"], 1).await;
    assert_eq!(cluster[fourth].ended().await, 0, "a removed node ends in good order");
    let mentions = |log: String| log.matches("was removed from its cluster").count();
    let before = mentions(cluster[fourth].log());
    assert!(before > 0, "and says why");

    // A second removal is refused, and the removed node cannot be started again.
    let twice = member(&cluster, leader, &["remove", &fourth_id]).await;
    assert!(twice.expect_exit(1).stderr.contains("was removed already"), "{}", twice.stderr);
    cluster.start(fourth);
    assert_eq!(cluster[fourth].ended().await, 1);
    assert!(mentions(cluster[fourth].log()) > before, "it says so again");

    let history = writer.stop().await;
    for at in 0..3 {
        history.assert_kept_by(cluster[at].client()).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_wiped_node_replaces_its_old_member_with_one_command_and_no_write_is_lost() {
    let mut cluster = Cluster::three(PROGRAM).await;
    cluster[0].client().configure(r#"{"learner_stable_ms":"100"}"#).await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    writer.acknowledges(SOME).await;
    let leader = cluster.leader().await;
    let lost = cluster.others(leader)[0];
    let name = cluster[lost].plan.name.clone();
    let before = id(&until("a view", async || view(&cluster, leader).await).await, &name);

    // While a member responds, no other node can take its name.
    let namesake = cluster.plan_joining(&name, leader);
    cluster.start(namesake);
    assert_eq!(cluster[namesake].ended().await, 1);
    let log = cluster[namesake].log();
    assert!(log.contains("is a member already") && log.contains("--name"), "{log}");

    cluster[lost].kill().await;
    cluster[lost].wipe();
    let url = cluster[leader].plan.url();
    cluster[lost].joins_through(&url);
    cluster[leader].client().configure(r#"{"autopilot":false}"#).await;
    cluster.start(lost);
    cluster[lost].wait_until_started().await;
    let (headline, old) = (format!("{name} is being replaced"), format!("The old node {before} "));
    diagnosed(&url, "replacing", &[&headline, &old, "mainstay member promote"]).await;
    let ambiguous = member(&cluster, leader, &["remove", &name, "--dry-run"]).await.stderr;
    assert!(ambiguous.contains(&format!("the old node {before} ")), "{ambiguous}");
    cluster[leader].client().configure(r#"{"autopilot":true}"#).await;
    wait_for_view(&cluster, lost, &["n1:voter", "n2:voter", "n3:voter"], 1).await;
    let after = id(&until("a view", async || view(&cluster, leader).await).await, &name);
    assert_ne!(before, after, "a directory is a node");
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;
    for at in 0..3 {
        history.assert_kept_by(cluster[at].client()).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn unsafe_or_invalid_membership_changes_are_refused_with_a_remedy() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let [one, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let [leader_name, one_name, other_name] =
        [leader, one, other].map(|at| cluster[at].plan.name.clone());

    let lowered = member(&cluster, one, &["remove", &one_name]).await;
    let text = &lowered.expect_exit(1).stderr;
    assert!(text.contains("failures tolerated: 1 now") && text.contains("--force"), "{text}");
    let unknown = member(&cluster, one, &["remove", "nobody"]).await;
    assert!(unknown.expect_exit(1).stderr.contains("no member nobody"), "{}", unknown.stderr);
    let unreachable = member(&cluster, one, &["add", "127.0.0.1:1"]).await;
    let text = &unreachable.expect_exit(1).stderr;
    assert!(text.contains("no node answers at the peer address 127.0.0.1:1"), "{text}");
    let itself = member(&cluster, one, &["add", &cluster[one].plan.peer_address()]).await;
    assert!(itself.expect_exit(0).stdout.contains("nothing to do"), "{}", itself.stdout);

    // A node of another cluster is refused, through the API as well as on the command line.
    let mut stranger = Cluster::one(PROGRAM).await;
    let refused = member(&cluster, one, &["add", &stranger[0].plan.peer_address()]).await;
    assert!(refused.expect_exit(1).stderr.contains("is in cluster"), "{}", refused.stderr);
    let url = cluster[one].plan.url();
    stranger[0].kill().await;
    stranger[0].joins_through(&url);
    stranger.start(0);
    assert_eq!(stranger[0].ended().await, 1);
    let log = stranger[0].log();
    assert!(log.contains("start this node without --join"), "{log}");

    // One voter can be removed by force, after which the other one is needed. The last voter can
    // never be removed.
    let forced = member(&cluster, leader, &["remove", &one_name, "--force"]).await;
    assert!(forced.expect_exit(0).stdout.contains("1 before, 0 after"), "{}", forced.stdout);
    cluster[other].kill().await;
    until("the death of a voter to be noticed", async || {
        let (_members, tolerated) = roles(&cluster, leader).await?;
        if tolerated == -1 { Ok(()) } else { Err(tolerated.to_string()) }
    })
    .await;
    let words = ["remove", &other_name, "--force"];
    let hopeless = member_within("2s", &cluster, leader, &words).await;
    assert!(!hopeless.expect_exit(4).stderr.is_empty());
    cluster.start(other);
    cluster.leader_of(&[leader, other]).await;
    let two_left = member(&cluster, leader, &["remove", &other_name]).await;
    assert!(two_left.expect_exit(0).stdout.contains("0 before, 0 after"), "{}", two_left.stdout);
    let last = member(&cluster, leader, &["remove", &leader_name, "--force"]).await;
    assert!(last.expect_exit(1).stderr.contains("is the last voter"), "{}", last.stderr);
}
