//! A leader fails between the two entries of a change of voters. The old and the new voters decide
//! together until the next leader completes the change, which it does in any configuration.
//!
//! The leader is cut off by proxies in front of the other nodes, which stop its log right after the
//! first entry of the change. The program contains no support for this test.

use mainstay_tests::{BackgroundWriter, Cluster, CommandLine, PeerProxy, until};
use serde_json::Value;

use crate::PROGRAM;

const LOAD: usize = 6;
const SOME: usize = 100;

/// The zone of the fourth node. Every membership entry that includes this node contains it.
const MARK: &str = "marked-zone";

/// What a leader logs when it has completed the change without an error.
const COMPLETED: &str =
    r#"autopilot what="complete" name="" why="a former leader left a change of voters half done""#;

/// The exit code for an unknown outcome.
const UNKNOWN: i32 = 5;

/// Starts three nodes whose peers reach them through proxies of the test.
async fn three_with_routes() -> (Cluster, Vec<PeerProxy>) {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let mut routes = Vec::new();
    let mut list = Vec::new();
    for at in 0..3 {
        let route = PeerProxy::to(cluster[at].plan.peer_address()).await;
        list.push(format!("{}={}", cluster[at].plan.name, route.address()));
        routes.push(route);
    }
    for at in 0..3 {
        cluster[at].plan.bootstrap = list.join(",");
        advertise(&mut cluster, at, &routes[at]);
    }
    cluster.start_all();
    cluster.serves().await;
    (cluster, routes)
}

fn advertise(cluster: &mut Cluster, at: usize, route: &PeerProxy) {
    cluster[at].plan.extra.extend(["--advertise-peer-addr".to_owned(), route.address()]);
}

/// The status of the cluster according to node `at`.
async fn view(cluster: &Cluster, at: usize) -> Result<Value, String> {
    let response = cluster[at].client().cluster().await.map_err(|error| error.to_string())?;
    Ok(response.json())
}

/// The names of all members, the names of the voters, and the number of failures tolerated.
fn members(view: &Value) -> (Vec<String>, Vec<String>, i64) {
    let members = view["members"].as_array().into_iter().flatten();
    let name = |member: &Value| member["name"].as_str().unwrap_or_default().to_owned();
    let mut all: Vec<_> = members.clone().map(name).collect();
    let mut voters: Vec<_> = members.filter(|member| member["voter"] == true).map(name).collect();
    all.sort_unstable();
    voters.sort_unstable();
    (all, voters, view["failures_tolerated"].as_i64().unwrap_or(i64::MIN))
}

/// Waits until node `at` reports these members, all as voters, and this number of failures
/// tolerated.
async fn wait_for_view(cluster: &Cluster, at: usize, names: &[&str], tolerated: i64) {
    until(&format!("{names:?} as node {at} sees it"), async || {
        let seen = members(&view(cluster, at).await?);
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        if seen == (names.clone(), names, tolerated) { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

/// The names and roles in the output of `mainstay member list` at node `at`.
async fn listed(cluster: &Cluster, at: usize) -> Vec<(String, String)> {
    let commands = CommandLine::new(PROGRAM);
    let url = cluster[at].plan.url();
    let list = commands.run(&["member", "list", "-o", "simple", "--endpoints", &url]).await;
    let line = |line: &str| {
        let words: Vec<_> = line.split('\t').collect();
        (words[0].to_owned(), words[2].to_owned())
    };
    list.expect_exit(0).stdout.lines().map(line).collect()
}

fn index(view: &Value, name: &str) -> u64 {
    let text = view["node"][name].as_str().unwrap_or_else(|| panic!("no {name} in {view}"));
    text.parse().expect("a decimal")
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_successor_completes_a_change_that_its_leader_left_half_done() {
    let (mut cluster, mut routes) = three_with_routes().await;
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    cluster[0].client().configure(r#"{"learner_stable_ms":"1"}"#).await;
    let fourth = cluster.plan_joining("n4", 0);
    routes.push(PeerProxy::to(cluster[fourth].plan.peer_address()).await);
    advertise(&mut cluster, fourth, &routes[fourth]);
    cluster[fourth].plan.extra.extend(["--zone".to_owned(), MARK.to_owned()]);
    cluster.start(fourth);
    cluster[fourth].wait_until_started().await;
    let four = ["n1", "n2", "n3", "n4"];
    for at in 0..4 {
        wait_for_view(&cluster, at, &four, 1).await;
    }
    // The next leader must complete the change even if autopilot is disabled.
    cluster[0].client().configure(r#"{"autopilot":false}"#).await;
    writer.acknowledges(SOME).await;
    let history = writer.stop().await;

    // Removes the fourth node. All nodes receive the first entry of the change, but nothing after
    // it.
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    let before = until("a view", async || view(&cluster, leader).await).await;
    for at in &others {
        routes[*at].close_after(MARK.as_bytes());
    }
    let commands = CommandLine::new(PROGRAM);
    let url = cluster[leader].plan.url();
    let words = ["member", "remove", "n4", "--timeout", "60s", "--endpoints", &url];
    let mut removing = commands.start(&words);
    until("the second entry of the change, at its leader alone", async || {
        let now = view(&cluster, leader).await?;
        let (committed, last) = (index(&now, "committed_index"), index(&now, "last_log_index"));
        let cut_off = others.iter().all(|at| routes[*at].is_closed());
        let committed_first = committed > index(&before, "committed_index") && last > committed;
        if cut_off && committed_first { Ok(()) } else { Err(format!("{cut_off}, {now}")) }
    })
    .await;
    cluster[leader].kill().await;
    // The command reports that the outcome is unknown.
    assert_eq!(removing.exit_code().await, UNKNOWN, "{}", removing.stderr());
    let reported = removing.stderr();
    assert!(reported.contains("mainstay member list"), "{reported}");

    // The new leader was elected by majorities of both sets of voters, and all nodes still report
    // the fourth one as a voter. No follower receives the new leader's first entry. After a few
    // seconds, only the leader therefore counts as a working voter, which is two fewer than a
    // quorum of the old voters. That state lasts until the proxies open.
    cluster.leader_of(&others).await;
    for at in &others {
        wait_for_view(&cluster, *at, &four, -2).await;
        let roles = listed(&cluster, *at).await;
        assert_eq!(roles.len(), 4, "{roles:?}");
        let fourth = roles.iter().find(|(name, _role)| name == "n4");
        assert!(fourth.is_some_and(|(_name, role)| role != "learner"), "{roles:?}");
    }

    for route in &routes {
        route.open();
    }
    let left: Vec<usize> = others.iter().copied().filter(|at| *at != fourth).collect();
    for at in &left {
        wait_for_view(&cluster, *at, &["n1", "n2", "n3"], 0).await;
    }
    assert_eq!(cluster[fourth].ended().await, 0, "the one that is out ends in good order");
    // The successor may be the fourth node, of which only the log is left.
    until("the decision that completed the change", async || {
        let logs: Vec<String> = others.iter().map(|at| cluster[*at].log()).collect();
        if logs.iter().any(|log| log.contains(COMPLETED)) { Ok(()) } else { Err(logs.join("\n")) }
    })
    .await;

    // The old leader returns and removes the entry that only it had. Another change succeeds.
    cluster.start(leader);
    wait_for_view(&cluster, leader, &["n1", "n2", "n3"], 1).await;
    cluster.leader_of(&[leader, left[0], left[1]]).await;
    let twice = CommandLine::new(PROGRAM);
    let url = cluster[leader].plan.url();
    let twice = twice.run(&["member", "remove", "n4", "--endpoints", &url]).await;
    assert!(twice.expect_exit(1).stderr.contains("no member n4"), "{}", twice.stderr);
    for at in [leader, left[0], left[1]] {
        history.assert_kept_by(cluster[at].client()).await;
    }
}
