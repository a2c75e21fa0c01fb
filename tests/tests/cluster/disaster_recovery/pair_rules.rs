//! Tests that the rules of an archive and of a pair are stored, whatever options a node has.

use mainstay_tests::{Client, Cluster, CommandLine, Signal, until};
use serde_json::{Value, json};

use super::sites::{endpoints, is_refused, sites};
use crate::{PROGRAM, cluster::cli::doctor::diagnosed};

pub(super) async fn until_rule(client: &Client, rule: &str, wanted: Value) {
    until(&format!("{rule} = {wanted}"), async || {
        let response = client.request("GET", "/v1/dr/pair").send().await;
        let rules = response.map_err(|error| error.to_string())?.json();
        (rules[rule] == wanted).ok_or(rules.to_string())
    })
    .await;
}

async fn restart(cluster: &mut Cluster, at: usize, flags: &str) {
    cluster[at].signal(Signal::Terminate);
    assert_eq!(cluster[at].ended().await, 0);
    cluster[at].plan.extra = flags.split_whitespace().map(str::to_owned).collect();
    cluster.start(at);
    cluster[at].wait_until_started().await;
    cluster.leader().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_without_the_options_does_not_lead_and_a_rule_changes_when_all_voters_agree() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let archive = cluster.directory().join("archive");
    let flags =
        |days| format!("--archive {} --archive-ack after --archive-days {days}", archive.display());
    for at in 0..3 {
        cluster[at].plan.extra = flags(30).split_whitespace().map(str::to_owned).collect();
    }
    cluster.start_all();
    cluster.serves().await;
    let (client, commands) = (cluster[0].client().clone(), CommandLine::new(PROGRAM));
    until_rule(&client, "stored", json!(true)).await;

    restart(&mut cluster, 2, "").await;
    let (name, endpoints) = (cluster[2].plan.name.clone(), cluster.endpoints());
    diagnosed(&endpoints, "options_differ", &[&format!("{name} has no archive")]).await;
    until("a refused transfer", async || {
        let done = commands.run(&["leader", "transfer", &name, "--endpoints", &endpoints]).await;
        done.stderr.contains("options do not suffice").ok_or(done.stderr)
    })
    .await;

    for at in [2, 1] {
        restart(&mut cluster, at, &flags(3)).await;
    }
    diagnosed(&endpoints, "options_differ", &["archive_days = 3; in force is 30"]).await;
    restart(&mut cluster, 0, &flags(3)).await;
    until_rule(&client, "archive_days", json!(3)).await;

    // Without a standby, all voters and an operator together can give the archive up.
    for at in 0..3 {
        restart(&mut cluster, at, "").await;
    }
    diagnosed(&endpoints, "options_differ", &["No voter can use the archive"]).await;
    until("the end of the backups", async || {
        let done = commands.run(&["dr", "pair", "apply", "--endpoints", &endpoints]).await;
        (done.exit == 0).ok_or(done.stderr)
    })
    .await;
    until_rule(&client, "stored", json!(false)).await;
    cluster.serves().await;
}

#[tokio::test]
async fn a_lost_option_neither_shortens_the_retention_nor_ends_the_backups() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let archive = format!("--archive={}", cluster.directory().join("archive").display());
    cluster[0].plan.extra = vec![archive.clone(), "--archive-days=365".to_owned()];
    cluster.start_all();
    cluster.serves().await;
    let (client, endpoints) = (cluster[0].client().clone(), cluster.endpoints());
    until_rule(&client, "stored", json!(true)).await;

    // The new option shows when the leader has considered the options of this start.
    restart(&mut cluster, 0, &format!("{archive} --archive-daily-days=400")).await;
    until_rule(&client, "archive_daily_days", json!(400)).await;
    let rules = client.request("GET", "/v1/dr/pair").response().await.json();
    assert_eq!(rules["archive_days"], 365);

    restart(&mut cluster, 0, "").await;
    client.put("not", "archived").until_available().await.expect_status(200);
    diagnosed(&endpoints, "options_differ", &["has no archive", "mainstay dr pair apply"]).await;
    let (commands, apply) =
        (CommandLine::new(PROGRAM), ["dr", "pair", "apply", "--endpoints", &endpoints]);
    let plan = commands.run(&[&apply[..], &["--dry-run"]].concat()).await;
    assert!(plan.expect_exit(0).stdout.contains("backups end"), "{plan:?}");
    until_rule(&client, "archive_days", json!(365)).await;
    commands.run(&apply).await.expect_exit(0);
    until_rule(&client, "stored", json!(false)).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_primary_that_restarts_without_its_options_takes_no_writes_until_it_leaves_the_pair() {
    let mut runner = sites("").await;
    until_rule(&runner.client("n2"), "stored", json!(true)).await;
    runner.kill("n1").await;
    runner.succeeds("sed -i '/^archive =/d;/^witness =/d' /etc/mainstay/n1.toml").await;
    runner.start("n1");
    diagnosed(runner.client("n1").url(), "options_differ", &["No voter can use the archive"]).await;
    is_refused(&runner, "mainstay put a b --endpoints 10.0.0.1:2379", "disaster_recovery").await;
    assert_eq!(runner.client("n1").request("GET", "/readyz/primary").status().await, 503);
    is_refused(&runner, "mainstay dr pair leave --yes", "stop it for good").await;
    runner.kill("n2").await;
    runner.succeeds("mainstay dr pair leave --force --yes").await;
    runner.succeeds("mainstay put a b --endpoints 10.0.0.1:2379").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_standby_with_other_options_keeps_the_rules_as_the_primary_until_they_are_applied() {
    let mut runner = sites("archive_ack = \"after\"\narchive_days = 30\n").await;
    runner.kill("n2").await;
    runner.succeeds("sed -i '/^archive_ack/d;/^witness/d;s/^archive_days.*/archive_days = 2/' /etc/mainstay/n2.toml").await;
    runner.start("n2");
    let said = ["archive_days = 2; in force is 30", "has no witness"];
    diagnosed(&endpoints(&runner).await, "options_differ", &said).await;
    runner.succeeds("mainstay dr switchover").await;
    runner.succeeds("mainstay dr status | grep 'loses no acknowledged write'").await;
    runner
        .succeeds("mainstay dr pair apply --dry-run | grep 'archive_days changes from 30 to 2'")
        .await;
    until_rule(&runner.client("n2"), "archive_days", json!(30)).await;
    runner.succeeds("mainstay dr pair apply").await;
    until_rule(&runner.client("n1"), "archive_days", json!(2)).await;
    until_rule(&runner.client("n1"), "archive_ack", json!("after")).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_standby_follows_a_moved_witness_and_does_not_take_over_from_a_primary_that_has_left() {
    let mut runner = sites("failover = \"on\"\n").await;
    let witness = Cluster::one(PROGRAM).await;
    runner.replace("http://10.0.1.3:2379", witness[0].client().url());
    is_refused(&runner, "mainstay dr pair move-witness 10.0.0.1:2379", "one of the sites").await;
    runner.succeeds("mainstay dr pair move-witness http://10.0.1.3:2379").await;
    runner.kill("n3").await;
    runner
        .succeeds("mainstay dr switchover --dry-run && mainstay dr status | grep 'loses no'")
        .await;
    runner.kill("n1").await;
    runner.succeeds("mainstay put after failover").await;
    runner.start("n1");
    runner.succeeds("mainstay dr failback").await;

    runner.succeeds("mainstay dr pair leave --yes").await;
    until("the end of the permit", async || {
        let keys = witness[0].client().pairs("mainstay/sites/").await;
        (keys.len() == 2).ok_or(format!("{keys:?}"))
    })
    .await;
    until_rule(&runner.client("n2"), "witness", json!([])).await;
    runner.succeeds("mainstay put alone 1 --endpoints 10.0.0.1:2379").await;
    is_refused(&runner, "mainstay put alone 2 --endpoints 10.0.0.2:2379", "disaster_recovery")
        .await;

    runner.succeeds("mainstay dr status | grep 'form a pair again'").await;
    runner.succeeds("mainstay dr pair move-witness http://10.0.1.3:2379").await;
    runner.succeeds("mainstay dr switchover").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_rule_is_set_by_a_command_and_one_that_protects_less_than_all_options_is_an_alarm() {
    let mut runner = sites("archive_ack = \"after\"\nfailover = \"on\"\n").await;
    is_refused(&runner, "mainstay dr pair set archive_ack=never", "one of before, bounded, after")
        .await;
    is_refused(&runner, "mainstay dr pair set permit_ttl_ms=1", "3000 to 20000").await;
    runner.succeeds("mainstay dr pair set archive_days=2 --dry-run | grep 'from 7 to 2'").await;
    runner.succeeds("mainstay dr pair set archive_ack=before permit_ttl_ms=3000").await;
    until_rule(&runner.client("n2"), "archive_ack", json!("before")).await;
    until_rule(&runner.client("n2"), "archive_days", json!(7)).await;
    runner.succeeds("mainstay dr status | grep 'archive_ack=after, and the rules in force'").await;

    runner.succeeds("mainstay dr pause 10m").await;
    runner.succeeds("mainstay dr status | grep 'failover = paused'").await;
    runner.kill("n1").await;
    runner.succeeds("mainstay dr history | grep would_fail_over").await;
    runner.succeeds("mainstay dr resume && mainstay put after pause").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_witness_that_is_named_by_one_node_is_known_by_all_and_a_restored_cluster_asks_it() {
    let mut runner = sites("permit_ttl_ms = 3000\n").await;
    let witness = Cluster::three(PROGRAM).await;
    runner.succeeds(&format!("mainstay dr pair move-witness {}", witness[0].client().url())).await;
    let mut urls: Vec<String> = witness.clients().iter().map(|it| it.url().to_owned()).collect();
    urls.sort();
    until_rule(&runner.client("n2"), "witness", json!(urls)).await;

    runner.kill("n1").await;
    let restore = "cd /var/lib/mainstay && rm -rf n1 && mainstay restore --from archive --into n1 --name n1 --yes";
    runner.succeeds(restore).await;
    runner.start("n1");
    runner.succeeds("mainstay dr failover --force --yes --endpoints 10.0.0.1:2379").await;
    let claim = format!("mainstay get mainstay/sites/ --prefix --endpoints {}", urls[0]);
    runner.succeeds(&format!(r#"{claim} | grep '"epoch":3'"#)).await;
}
