//! The `EventSource` of a real browser keeps a correct view, with the code that the manual shows.

use std::collections::BTreeMap;

use mainstay_tests::{Browser, Cluster, CommandLine, RunbookPage, Signal, or_skip, until};
use serde_json::{Value, json};

use crate::PROGRAM;

/// A browser that keeps a view of the keys below `services/`.
struct Viewer {
    browser: Browser,
}

impl Viewer {
    async fn open(browser: Browser, url: &str) -> Self {
        let guide = RunbookPage::text_of("programs/clients.md");
        let (_before, section) = guide.split_once("## In a browser").expect("is there");
        let (_before, rest) = section.split_once("```js\n").expect("has code");
        let (code, _after) = rest.split_once("```").expect("it ends");
        // A page of the node's own origin, without the policy of the console.
        browser.go(&format!("{url}/livez")).await;
        let show = "function show(view) { window.shown = Object.fromEntries(view); }";
        browser.value(&format!("(() => {{ {show}\n{code} }})()")).await;
        Self { browser }
    }

    /// Waits until the view has the keys that the node `at` lists.
    async fn catches_up(&self, cluster: &Cluster, at: usize, what: &str) {
        let listing =
            cluster[at].client().request("GET", "/v1/kv?prefix=services/&limit=10000&text");
        let pairs = listing.until_available().await.json()["pairs"].take();
        let pairs = pairs.as_array().expect("is a list").iter();
        let wanted: BTreeMap<&str, &Value> = pairs
            .map(|pair| (pair["key_text"].as_str().expect("is text"), &pair["value_text"]))
            .collect();
        until(what, async || {
            let shown = self.browser.value("window.shown ?? null").await;
            if shown == json!(wanted) { Ok(()) } else { Err(shown.to_string()) }
        })
        .await;
    }
}

/// Writes the key `services/NEW`, and deletes `services/OLD`; returns the revision.
async fn replace(cluster: &Cluster, at: usize, old: &str, new: &str) -> u64 {
    let operations = json!({"success": [
        {"delete": {"key_text": format!("services/{old}")}},
        {"put": {"key_text": format!("services/{new}"), "value_text": new}},
    ]});
    let written = cluster[at].client().post("/v1/txn", &operations).until_available().await;
    written.expect_status(200).revision()
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_view_stays_correct_through_an_election_an_outage_and_a_compaction() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let mut cluster = Cluster::three(PROGRAM).await;
    let watched = cluster.leader().await;
    let [second, third] = cluster.others(watched)[..] else { panic!("three nodes") };
    // The state has several parts.
    for name in ["a", "b", "c"] {
        let put = cluster[watched].client().put(&format!("services/{name}"), "x".repeat(200_000));
        put.until_available().await.expect_status(200);
    }
    let viewer = Viewer::open(browser, &cluster[watched].plan.url()).await;
    viewer.catches_up(&cluster, watched, "the first state").await;

    cluster[watched].signal(Signal::Terminate);
    cluster[watched].ended().await;
    let revision = replace(&cluster, second, "a", "written-while-away").await;
    let revision = revision.max(replace(&cluster, second, "b", "compacted").await);
    let compaction = cluster[second].client().post("/v1/compact", &json!({"revision": revision}));
    compaction.until_available().await.expect_status(200);
    cluster.start(watched);
    viewer.catches_up(&cluster, second, "the state after a compaction").await;

    cluster[second].kill().await;
    cluster[third].kill().await;
    let metrics =
        async || cluster[watched].client().request("GET", "/metrics").response().await.text();
    until("a watch that is turned away", async || {
        let is_turned_away =
            metrics().await.contains(r#"route="/v1/watch",method="GET",status="503""#);
        is_turned_away.ok_or("none yet")
    })
    .await;
    cluster.start(second);
    replace(&cluster, second, "c", "after-the-outage").await;
    viewer.catches_up(&cluster, second, "the changes after an outage").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_view_is_replaced_after_a_restore_and_in_a_wiped_cluster() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let (commands, mut cluster) = (CommandLine::new(PROGRAM), Cluster::one(PROGRAM).await);
    let url = cluster[0].plan.url();
    cluster[0].client().wait_for_newest_format().await;
    replace(&cluster, 0, "none", "saved").await;
    let snapshot = commands.directory().join("snapshot").display().to_string();
    commands.run(&["--endpoints", &url, "snapshot", "save", &snapshot]).await.expect_exit(0);
    let viewer = Viewer::open(browser, &url).await;
    replace(&cluster, 0, "saved", "lost").await;
    viewer.catches_up(&cluster, 0, "the first state").await;

    // The new cluster passes the revision of the view before the browser can reach it.
    cluster.kill_all().await;
    cluster[0].wipe();
    let port = std::mem::replace(&mut cluster[0].plan.client_port, mainstay_tests::free_port());
    let hidden = mainstay_tests::Client::new(&cluster[0].plan.url());
    cluster.start(0);
    for number in 0..10 {
        let put = || hidden.put(&format!("services/{number}"), "new").send();
        until("a write", async || match put().await {
            Ok(response) if response.status == 200 => Ok(()),
            _ => Err("it has failed"),
        })
        .await;
    }
    cluster.kill_all().await;
    cluster[0].plan.client_port = port;
    cluster.start(0);
    cluster.serves().await;
    viewer.catches_up(&cluster, 0, "the keys of the wiped cluster").await;

    cluster.kill_all().await;
    let into = commands.directory().join("restored");
    let words = ["restore", "--from", &snapshot, "--name", "n1", "--yes", "--into"];
    commands.run(&[&words[..], &[&into.display().to_string()]].concat()).await.expect_exit(0);
    (cluster[0].plan.data_dir, cluster[0].plan.bootstrap) = (into, String::new());
    cluster.start(0);
    cluster.serves().await;
    viewer.catches_up(&cluster, 0, "the restored keys").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_command_line_ends_a_watch_that_finds_another_cluster() {
    let (commands, mut cluster) = (CommandLine::new(PROGRAM), Cluster::one(PROGRAM).await);
    replace(&cluster, 0, "none", "old").await;
    let url = cluster[0].plan.url();
    let mut watch =
        commands.start(&["--endpoints", &url, "watch", "services/", "--prefix", "--initial"]);
    until("the state", async || watch.stdout().contains("old").ok_or("none")).await;
    cluster.kill_all().await;
    cluster[0].wipe();
    cluster.start(0);
    assert_eq!(watch.exit_code().await, 1);
    assert!(watch.stderr().contains("replaced by another cluster"), "{}", watch.stderr());
}
