//! Tests a primary and a standby site of one node each, as real processes.

use std::fs;

use mainstay_tests::{
    BackgroundWriter, Client, CommandLine, Response, RunbookRunner, Signal, cluster_permit,
    free_port_range, send, until,
};
use serde_json::Value;

use crate::{
    PROGRAM,
    cluster::cli::{dev::start_dev, doctor::diagnosed},
};

pub(super) const PRIMARY: &str = "archive = \"/var/lib/mainstay/archive\"\n";
pub(super) const STANDBY: &str = "standby_of = \"/var/lib/mainstay/archive\"\n";
const WITNESS: &str = "witness = [\"10.0.0.3:2379\"]\n";

/// A primary (n1), its standby (n2) and their witness (n3), ready for a switchover.
pub(super) async fn sites(options: &str) -> RunbookRunner {
    sites_with([options; 2]).await
}

/// As [`sites`], with other options at each site.
pub(super) async fn sites_with([of_primary, of_standby]: [&str; 2]) -> RunbookRunner {
    let primary = format!("{PRIMARY}{WITNESS}{of_primary}");
    let standby = format!("{STANDBY}{WITNESS}{of_standby}");
    let runner = RunbookRunner::sites(PROGRAM, [&primary, &standby, ""]).await;
    runner.succeeds("mainstay dr switchover --dry-run").await;
    // A switchover is possible before the rules are stored.
    for site in ["n1", "n2"] {
        until("the stored rules with both sites", async || {
            let rules = runner.client(site).request("GET", "/v1/dr/pair").response().await.json();
            (rules["stored"] == true && rules["sites"][1].is_object()).ok_or(rules.to_string())
        })
        .await;
    }
    runner.succeeds("mainstay dr switchover --dry-run").await;
    runner
}

/// The endpoints of both sites.
pub(super) async fn endpoints(runner: &RunbookRunner) -> String {
    runner.succeeds("echo $MAINSTAY_ENDPOINTS").await.trim().to_owned()
}

pub(super) async fn is_refused(runner: &RunbookRunner, command: &str, words: &str) {
    // A command reports only its last attempt, which may have had too little time for a response.
    let done = until(command, async || {
        let done = runner.run(command).await;
        let is_late = done.exit != 0 && done.stderr.contains("did not answer within");
        if is_late && !done.stderr.contains(words) { Err(done.stderr) } else { Ok(done) }
    })
    .await;
    assert!(done.exit != 0 && done.stderr.contains(words), "{command}: {done:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_lost_site_is_replaced_and_comes_back_and_archived_writes_are_all_there() {
    let mut runner = sites("archive_ack = \"after\"\n").await;
    is_refused(&runner, "mainstay dr failover", "mainstay dr switchover").await;
    is_refused(&runner, "mainstay dr failback", "is the primary already").await;
    is_refused(&runner, "echo no | mainstay dr failover --force", "they are lost").await;
    for command in ["put a b", "get a", "compact 1"] {
        let at_standby = format!("mainstay {command} --endpoints 10.0.0.2:2379");
        is_refused(&runner, &at_standby, "disaster_recovery").await;
    }
    let (both, standby) = (endpoints(&runner).await, runner.client("n2").url().to_owned());
    diagnosed(&both, "healthy", &["failover is manual", "takes writes and", "stands by"]).await;
    diagnosed(&standby, "healthy", &["failover is manual", "takes writes and", "stands by"]).await;
    is_refused(&runner, "mainstay health --endpoints 10.0.0.2:2379", "writes fail at 1 of 1").await;
    let writer = BackgroundWriter::start(&[runner.client("n1")], "load", 8);
    writer.acknowledges(100).await;
    runner.kill("n1").await;
    let history = writer.stop().await;
    diagnosed(&standby, "primary_lost", &["is lost", "mainstay dr failover", "lost-site.md"]).await;
    runner.succeeds("mainstay dr history | grep would_fail_over").await;
    runner.succeeds("mainstay dr failover && mainstay put after failover").await;
    diagnosed(&both, "failed_over", &["took over", "has no standby", "lost-site.md"]).await;
    history.assert_newest_kept_by(&runner.client("n2")).await;
    is_refused(&runner, "mainstay watch load --prefix --from-revision 2", "compacted").await;
    runner.start("n1");
    runner.succeeds("mainstay dr history | grep deposed").await;
    runner.succeeds("mainstay dr failback").await;
    history.assert_newest_kept_by(&runner.client("n1")).await;
    runner
        .succeeds("mainstay restore --from /var/lib/mainstay/archive --revision 50 --dry-run")
        .await;
    runner.succeeds("mainstay backup verify").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_primary_takes_writes_without_its_witness_or_its_archive() {
    let mut runner = sites("").await;
    let both = endpoints(&runner).await;
    runner.kill("n3").await;
    diagnosed(&both, "witness_away", &["The witness cannot be used", "lost-witness.md"]).await;
    runner.succeeds("mainstay dr status | grep 'has no permit' && mainstay put witness away").await;
    runner.start("n3");
    runner.succeeds("mainstay dr switchover --dry-run").await;
    take_the_archive_away(&runner).await;
    diagnosed(&both, "archive_away", &["do not force", "archive-unreachable.md"]).await;
    runner.succeeds("ln -sfT archive.moved /var/lib/mainstay/archive").await;
    runner.succeeds("mainstay dr switchover --dry-run").await;
    runner.succeeds("mainstay get late --consistency stale --endpoints 10.0.0.2:2379").await;
}

/// Returns when the primary has acknowledged the key `late`, which it cannot archive.
pub(super) async fn take_the_archive_away(runner: &RunbookRunner) {
    runner.succeeds("mainstay put early write").await;
    runner.succeeds("mainstay get early --consistency stale --endpoints 10.0.0.2:2379").await;
    let archive = runner.data_dir("archive");
    fs::rename(&archive, archive.with_extension("moved")).expect("the directory is ours");
    fs::write(&archive, "").expect("nothing was left to archive");
    runner.succeeds("mainstay put late write").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn writes_that_a_forced_failover_gives_up_are_listed_when_the_primary_is_back() {
    let mut runner = sites("").await;
    take_the_archive_away(&runner).await;
    runner.kill("n1").await;
    runner.succeeds("cd /var/lib/mainstay && rm archive && mv archive.moved archive").await;
    runner.succeeds("mainstay dr failover --force --yes").await;
    runner.start("n1");
    runner.succeeds("mainstay dr history | grep 'lost writes: '").await;
    let report = runner.succeeds("cat /var/lib/mainstay/archive/*/lost-writes/*").await;
    assert!(report.contains(r#"put "late" "write""#), "{report}");
    runner.succeeds("mainstay dr failback").await;
    assert_eq!(runner.succeeds("mainstay get late --prefix --count-only").await.trim(), "0");
}

/// Makes a new cluster at n1 with `command`, and lets it replace the primary. The standby has taken over
/// meanwhile, or is still the standby.
async fn replace_the_primary(command: &str, options: &str) {
    let mut runner = sites(options).await;
    runner.succeeds("mainstay put kept 1").await;
    runner.succeeds("mainstay get kept --consistency stale --endpoints 10.0.0.2:2379").await;
    runner.kill("n1").await;
    runner.run(&format!("{command} --config /etc/mainstay/n1.toml --yes")).await.expect_exit(0);
    runner.start("n1");
    runner.succeeds("mainstay dr status | grep 'is fenced'").await;
    is_refused(&runner, "mainstay put a b --endpoints 10.0.0.1:2379", "disaster_recovery").await;
    is_refused(&runner, "mainstay dr failover --force --yes", "Name only the endpoints").await;
    if !options.is_empty() {
        runner.succeeds("mainstay put lost 1 --endpoints 10.0.0.2:2379").await;
    }
    runner.succeeds("(mainstay doctor; true) | grep 'is fenced.*fenced-site.md'").await;
    runner.succeeds("mainstay dr failover --force --yes --endpoints 10.0.0.1:2379").await;
    runner.succeeds("mainstay dr switchover").await;
    let keys = runner.succeeds("mainstay get '' --prefix --endpoints 10.0.0.2:2379").await;
    assert!(keys.contains("kept") && !keys.contains("lost"), "{keys}");
    runner
        .succeeds("mainstay backup status --endpoints 10.0.0.2:2379 | grep also_restorable")
        .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_that_is_restored_beside_a_standby_is_fenced_until_it_replaces_the_primary() {
    replace_the_primary("mainstay restore", "failover = \"on\"\n").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_restored_cluster_replaces_the_primary_after_both_sites_and_the_witness_were_lost() {
    let mut runner = sites("archive_ack = \"after\"\n").await;
    runner.succeeds("mainstay put kept 1").await;
    for name in ["n1", "n2", "n3"] {
        runner.kill(name).await;
    }
    runner.succeeds("cd /var/lib/mainstay && rm -r n1 n2 n3").await;
    runner.start("n3");
    runner.succeeds("mainstay health --endpoints 10.0.0.3:2379").await;
    runner.run("mainstay restore --config /etc/mainstay/n1.toml --yes").await.expect_exit(0);
    runner.start("n1");
    runner.succeeds("mainstay dr failover --force --yes --endpoints 10.0.0.1:2379").await;
    runner.start("n2");
    runner.succeeds("mainstay dr switchover").await;
    runner.succeeds("mainstay get kept --endpoints 10.0.0.2:2379").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_that_is_recovered_beside_a_standby_is_fenced_until_it_replaces_the_primary() {
    // One node is a majority here, which `recover` otherwise refuses.
    replace_the_primary("mainstay recover --force", "").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_primary_whose_disk_is_put_back_closes_and_the_standby_has_every_write() {
    let mut runner = sites("archive_ack = \"after\"\n").await;
    runner.kill("n1").await;
    runner.succeeds("cd /var/lib/mainstay && cp -a n1 snapshot").await;
    runner.start("n1");
    let writer = BackgroundWriter::start(&[runner.client("n1")], "load", 2);
    writer.acknowledges(20).await;
    let history = writer.stop().await;
    runner.succeeds("mainstay dr switchover --dry-run").await;
    runner.kill("n1").await;
    runner.succeeds("cd /var/lib/mainstay && rm -r n1 && mv snapshot n1").await;
    runner.start("n1");
    runner.succeeds("(mainstay doctor; true) | grep 'has lost entries.*forked-cluster.md'").await;
    runner.succeeds("mainstay dr failover").await;
    runner.succeeds("mainstay dr switchover --dry-run").await;
    history.assert_newest_kept_by(&runner.client("n2")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_standby_that_reads_another_archive_does_not_take_over() {
    let mut runner = sites("archive_ack = \"after\"\n").await;
    runner.kill("n1").await;
    runner.succeeds("sed -i '/^archive =/s|archive\"|archive-2\"|' /etc/mainstay/n1.toml").await;
    runner.start("n1");
    runner.succeeds("mainstay put moved 1").await;
    until("the primary's report of that write", async || {
        let site =
            async |name| runner.client(name).request("GET", "/v1/dr").response().await.json();
        let (primary, standby) = (site("n1").await, site("n2").await);
        (standby["other"]["revision"] == primary["revision"]).ok_or(standby.to_string())
    })
    .await;
    runner.succeeds("mainstay dr status | grep 'give both sites the same archive'").await;
    runner.kill("n1").await;
    runner.succeeds("mainstay dr failover 2>&1 | grep 'use the same archive'").await;
    runner.succeeds("mainstay dr status | grep 'may lose all later ones'").await;
    runner.start("n1");
    runner.succeeds("mainstay dr status | grep 'will not take over'").await;
    runner.kill("n2").await;
    runner.succeeds("sed -i '/^standby_of/s|archive\"|archive-2\"|' /etc/mainstay/n2.toml").await;
    runner.start("n2");
    runner.succeeds("mainstay dr switchover --dry-run").await;
    runner.succeeds("mainstay get moved --consistency stale --endpoints 10.0.0.2:2379").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn drills_lose_nothing_and_watches_go_on_through_them() {
    let runner = sites("").await;
    let commands = CommandLine::new(PROGRAM);
    let endpoints = endpoints(&runner).await;
    let watch = commands.start(&["watch", "k", "--from-revision", "1", "--endpoints", &endpoints]);
    for command in ["put k first", "dr drill", "put k second", "dr switchover", "put k third"] {
        runner.succeeds(&format!("mainstay {command}")).await;
    }
    until("all three events", async || {
        let seen = watch.stdout();
        ["first", "second", "third"].iter().all(|value| seen.contains(value)).ok_or(seen)
    })
    .await;
    let authors = async |site: &str| {
        let client = runner.client(site);
        client.request("GET", "/v1/key-use?key=k").response().await.json()["authors"].take()
    };
    until("the same three authors at both sites", async || {
        let (first, second) = (authors("n1").await, authors("n2").await);
        (first == second && first[2].is_object()).ok_or(format!("{first} {second}"))
    })
    .await;
    runner
        .succeeds("mainstay dr history | cut -f 3,5,6 | grep 'switchover_drill.[0-9]* ms.0 ms$'")
        .await;
    runner.succeeds("mainstay backup drills --start --endpoints 10.0.0.1:2379; mainstay dr history | grep promotion_drill").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_witness_inside_a_site_and_a_standby_with_data_are_refused() {
    let primary = format!("{PRIMARY}{WITNESS}site = \"a\"\n");
    let mut runner = RunbookRunner::sites(PROGRAM, [&primary, "", "site = \"a\"\n"]).await;
    runner.succeeds("mainstay dr status | grep 'voters are in the site a'").await;
    runner.succeeds("mainstay put own data --endpoints 10.0.0.2:2379").await;
    runner.kill("n2").await;
    runner.succeeds(&format!("echo '{STANDBY}' >> /etc/mainstay/n2.toml")).await;
    runner.start("n2");
    runner.succeeds("mainstay dr status | grep 'has data of its own'").await;
}

#[tokio::test]
async fn the_second_site_of_dev_takes_over_by_itself() {
    let _place = cluster_permit().await;
    let commands = CommandLine::new(PROGRAM);
    let (directory, port) = (commands.directory().join("data"), free_port_range(9, 10).to_string());
    let dev = start_dev(commands.directory(), &["--sites", "2", "--base-port", &port]);
    let expect_output = async |words: &str| {
        until(words, async || dev.stdout().contains(words).ok_or(dev.stdout() + &dev.stderr()))
            .await;
    };
    expect_output("Site a is the primary").await;
    let json: Value =
        serde_json::from_slice(&fs::read(directory.join("dev.json")).expect("is there"))
            .expect("is JSON");
    let nodes = json["nodes"].as_array().expect("a list");
    let urls = nodes
        .iter()
        .filter(|node| node["role"] == "node")
        .filter_map(|node| node["client_url"].as_str());
    let endpoints = urls.collect::<Vec<_>>().join(",");
    for node in nodes.iter().filter(|node| node["site"] == "a") {
        send(
            node["pid"].as_u64().and_then(|pid| pid.try_into().ok()).expect("a number"),
            Signal::Kill,
        );
    }
    let standby = Client::new(endpoints.rsplit(',').next().expect("there are nodes"));
    until("site b to take writes", async || {
        let site = standby.request("GET", "/v1/dr").response().await.json();
        (site["open"] == true).ok_or(site)
    })
    .await;
    expect_output("site b: took over").await;
    commands
        .run(&["put", "a", "b", "--endpoints", &endpoints, "--timeout", "1m"])
        .await
        .expect_exit(0);
    let failover = until("the failover in the history", async || {
        let words = ["dr", "history", "--endpoints", &endpoints, "--output", "json"];
        let printed = commands.run(&words).await.stdout;
        let history: Value = serde_json::from_str(&printed).unwrap_or_default();
        let mut events = history["events"].as_array().into_iter().flatten();
        events.find(|event| event["event"] == "failover").cloned().ok_or(printed)
    })
    .await;
    let [kept, detail] = ["revision", "detail"].map(|it| failover[it].as_str().expect("is text"));
    assert!(detail.contains(&format!("all writes up to revision {kept}:")), "{failover}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_role_change_that_is_retried_at_either_site_changes_the_roles_once() {
    let mut runner = sites("").await;
    let clients = ["n1", "n2"].map(|name| runner.client(name));
    for (path, first, retries) in [
        ("/v1/dr/drill", 0, &[1, 0][..]),
        ("/v1/dr/switchover", 0, &[1, 0]),
        ("/v1/dr/failback", 1, &[0, 1]),
        ("/v1/dr/failover?force=true", 1, &[1]),
    ] {
        let done = retry_with_one_key(&clients[first], path).await;
        assert_eq!(done.header("mainstay-repeated"), "", "{path}");
        for site in retries {
            let retry = retry_with_one_key(&clients[*site], path).await;
            assert_eq!(retry.header("mainstay-repeated"), "true", "{path} at {site}");
            assert_eq!(retry.json()["epoch"], done.json()["epoch"], "{path} at {site}");
        }
    }
    // A restart forgets the response, but not the mark.
    runner.kill("n2").await;
    runner.start("n2");
    let retry = retry_with_one_key(&clients[1], "/v1/dr/failover?force=true").await;
    assert_eq!(retry.header("mainstay-repeated"), "true");
}

#[tokio::test]
#[ignore = "second tier"]
async fn copies_of_a_role_change_that_race_at_both_sites_change_the_roles_once() {
    let runner = sites("").await;
    let [n1, n2] = ["n1", "n2"].map(|name| runner.client(name));
    // In the middle of a drill, the standby is the primary and could begin a drill of its own.
    for (path, epoch) in
        [("/v1/dr/drill", "3"), ("/v1/dr/switchover", "4"), ("/v1/dr/failback", "5")]
    {
        let copies = tokio::join!(retry_with_one_key(&n1, path), retry_with_one_key(&n2, path));
        let copies = <[Response; 2]>::from(copies);
        assert_eq!(
            copies.each_ref().map(|copy| copy.json()["epoch"].clone()),
            [epoch; 2],
            "{path}"
        );
        let retries = copies.iter().filter(|copy| copy.header("mainstay-repeated") == "true");
        assert_eq!(retries.count(), 1, "{path}");
    }
}

/// Sends a command with the same idempotency key until it succeeds.
async fn retry_with_one_key(client: &Client, path: &str) -> Response {
    until(path, async || {
        let sent = client.request("POST", path).key("same").send().await;
        let response = sent.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response) } else { Err(response.text()) }
    })
    .await
}
