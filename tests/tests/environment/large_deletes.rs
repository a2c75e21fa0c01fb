//! A command with a very large effect must neither block other requests of its node nor cause an
//! election. The simulator's scenario `large-work` charges a fixed time for each key; this test
//! measures the real one, and needs processors that nothing else keeps busy.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use mainstay_tests::{Client, Cluster, Request, Response, base64};
use serde_json::{Value, json};
use tokio::{task::JoinHandle, task::JoinSet};

use crate::PROGRAM;

/// The number of keys for the delete, and for the lease.
const KEYS: usize = 150_000;

/// The number of keys in one transaction.
const AT_ONCE: usize = 125;

/// By how much another write may take longer than the command itself.
const WRITE_MORE_MAX: Duration = Duration::from_millis(500);

/// Writes `KEYS` keys below `prefix`. `more` is added to each put.
async fn fill(client: &Client, prefix: &str, more: &Value) {
    let mut writers = JoinSet::new();
    for writer in 0..8 {
        let (client, prefix, more) = (client.clone(), prefix.to_owned(), more.clone());
        writers.spawn(async move {
            for first in (writer * AT_ONCE..KEYS).step_by(8 * AT_ONCE) {
                let puts = (first..first + AT_ONCE).map(|number| {
                    let mut put = more.clone();
                    put["key"] = base64(format!("{prefix}{number:07}")).into();
                    put["value"] = base64("v").into();
                    json!({ "put": put })
                });
                let txn = json!({ "success": puts.collect::<Vec<_>>() });
                client.post("/v1/txn", &txn).response().await.expect_status(200);
            }
        });
    }
    writers.join_all().await;
}

/// A client that sends one request at a time and measures the longest duration.
struct LatencyProbe {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Duration>,
}

impl LatencyProbe {
    fn start(request: impl Fn() -> Request + Send + 'static) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            while !stopped.load(Ordering::Relaxed) {
                let began = Instant::now();
                request().response().await.expect_status(200);
                longest = longest.max(began.elapsed());
            }
            longest
        });
        Self { stop, task }
    }

    async fn waited_at_most(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("it is answered")
    }
}

/// Sends `command` to the node of `client` while other clients write and request the health of the
/// node. Writes may have to wait for the command. Requests that do not need the store, and
/// heartbeats, are processed in between. How long they take depends on the machine, as does the
/// duration of the command.
async fn beside_others(client: &Client, command: Request) -> Response {
    let other = client.clone();
    let writer = LatencyProbe::start(move || other.put("other", "v"));
    let other = client.clone();
    let prober = LatencyProbe::start(move || other.request("GET", "/health/live"));
    let began = Instant::now();
    let response = command.response().await;
    let took = began.elapsed();
    let (write, probe) = (writer.waited_at_most().await, prober.waited_at_most().await);
    assert!(probe < took * 4 / 5, "nothing was answered for {probe:?} of {took:?}");
    assert!(write < took + WRITE_MORE_MAX, "a write took {write:?}, the command {took:?}");
    response.expect_status(200).clone()
}

mod long_run {
    use super::*;

    #[tokio::test]
    #[ignore = "long run"]
    async fn a_delete_and_a_lease_of_very_many_keys_keep_no_node_from_responding() {
        // The last step of a deletion is atomic, and must end within the leader lease of `lan`.
        let mut cluster = Cluster::planned(PROGRAM, 3).await;
        (0..3)
            .for_each(|at| cluster[at].plan.extra.extend(["--profile", "lan"].map(str::to_owned)));
        cluster.start_all();
        cluster.serves().await;
        let leader = cluster.leader().await;
        let client = cluster[leader].client();
        let term = client.get("none").response().await.number("Mainstay-Term");
        let lease = client.grant_lease(3_600_000).await;
        fill(client, "deleted/", &json!({})).await;
        fill(client, "leased/", &json!({ "lease": lease })).await;

        let delete = json!({"success": [{"delete": {"prefix": base64("deleted/")}}]});
        let deleted = beside_others(client, client.post("/v1/txn", &delete)).await.json();
        assert_eq!(deleted["operations"][0]["delete"]["deleted"], KEYS.to_string());
        beside_others(client, client.request("DELETE", &format!("/v1/leases/{lease}"))).await;
        assert!(client.pairs("leased/").await.is_empty(), "keys outlive their lease");
        let now = client.get("none").response().await.number("Mainstay-Term");
        assert_eq!(now, term, "the deletions caused an election");
    }
}
