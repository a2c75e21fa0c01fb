//! Restores every revision and second of a real pair of sites that switches over, fails over and has
//! its primary replaced.

use std::{
    fs,
    time::{SystemTime, UNIX_EPOCH},
};

use mainstay_tests::{RunbookRunner, until};
use serde_json::Value;

use crate::cluster::disaster_recovery::sites::sites;

const RESTORE: &str = "mainstay restore --from /var/lib/mainstay/archive --output json";

/// The write of a new key, and the times since 1970 between which it took effect.
struct Write {
    revision: u64,
    sent_ms: u128,
    acknowledged_ms: u128,
}

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis()
}

/// Writes three keys as soon as `node` takes writes.
async fn write(runner: &RunbookRunner, node: &str, writes: &mut Vec<Write>) {
    let client = runner.client(node);
    for _key in 0..3 {
        let (key, sent_ms) = (writes.len().to_string(), now_ms());
        let revision =
            until("a write", async || match client.put(&key, "").key(&key).send().await {
                Ok(response) if response.status == 200 => Ok(response.revision()),
                Ok(response) => Err(response.text()),
                Err(error) => Err(error.to_string()),
            })
            .await;
        writes.push(Write { revision, sent_ms, acknowledged_ms: now_ms() });
    }
}

/// The number of keys at a point.
async fn keys_at(runner: &RunbookRunner, point: &str) -> usize {
    let restored = runner.run(&format!("{RESTORE} --dry-run {point}")).await;
    assert_eq!(restored.exit, 0, "{point}: {}", restored.stderr);
    restored.json()["keys"].as_str().and_then(|keys| keys.parse().ok()).expect("is a number")
}

async fn assert_every_point_is_restored(runner: &RunbookRunner, writes: &[Write]) {
    for (keys, write) in (1..).zip(writes) {
        assert_eq!(keys_at(runner, &format!("--revision {}", write.revision)).await, keys);
    }
    let [first, .., last] = writes else { panic!("there are several writes") };
    for second in first.acknowledged_ms.div_ceil(1_000)..=last.acknowledged_ms / 1_000 {
        let by =
            |time: fn(&Write) -> u128| writes.iter().filter(move |it| time(it) <= second * 1_000);
        let possible =
            by(|write| write.acknowledged_ms).count()..=by(|write| write.sent_ms).count();
        let keys = keys_at(runner, &format!("--time $(date -ud @{second} +%FT%TZ)")).await;
        assert!(possible.contains(&keys), "{keys} keys at {second}, not {possible:?}");
    }
    assert_eq!(keys_at(runner, "").await, writes.len());
    runner.succeeds("mainstay backup verify --from /var/lib/mainstay/archive").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn every_point_is_restored_across_a_switchover_a_failover_and_a_replacement() {
    let mut runner = sites("failover = \"on\"\narchive_ack = \"after\"\n").await;
    let mut writes = Vec::new();
    write(&runner, "n1", &mut writes).await;
    tokio::join!(runner.succeeds("mainstay dr switchover"), write(&runner, "n2", &mut writes));
    runner.succeeds("mainstay dr switchover --dry-run").await;
    runner.kill("n2").await;
    write(&runner, "n1", &mut writes).await;

    runner.kill("n1").await;
    runner.succeeds("rm -r /var/lib/mainstay/n1; sed -i /^bootstrap/d /etc/mainstay/n1.toml").await;
    runner.succeeds(&format!("{RESTORE} --into /var/lib/mainstay/n1 --yes")).await;
    runner.start("n1");
    runner.succeeds("mainstay dr status --endpoints 10.0.0.1:2379 | grep 'is fenced'").await;
    let replace = "mainstay dr failover --force --yes --endpoints 10.0.0.1:2379";
    tokio::join!(runner.succeeds(replace), write(&runner, "n1", &mut writes));
    runner.succeeds("ls /var/lib/mainstay/archive/*/initial/bases/*").await;
    runner.succeeds("mainstay backup status --endpoints 10.0.0.1:2379").await;
    runner.kill("n1").await;
    assert_every_point_is_restored(&runner, &writes).await;

    // As if each new primary had been lost before its first base.
    let verify = "mainstay backup verify --from /var/lib/mainstay/archive --output json";
    let verified: Value = serde_json::from_str(&runner.succeeds(verify).await).expect("is JSON");
    let chains = verified["chains"].as_array().expect("is a list");
    assert_eq!(chains.len(), 4, "{verified}");
    for chain in chains[1..].iter().filter_map(Value::as_str) {
        let bases = runner.data_dir("archive").join(chain).join("bases");
        if bases.exists() {
            fs::remove_dir_all(bases).expect("the directory is ours");
        }
    }
    assert_every_point_is_restored(&runner, &writes).await;
}
