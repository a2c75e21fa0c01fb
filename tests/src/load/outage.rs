//! Measures for how long each node refuses writes after a fault.
//!
//! A client that changes to another endpoint after an error would hide a node that refuses all
//! writes. So every node has its own client, and all clients run concurrently.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::{
    client::Client,
    wait::{WAIT_TIMEOUT, pause},
};

/// The number of successive acknowledged writes that counts as recovered.
const IN_A_ROW: usize = 10;

/// The timeout of a write.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The time from `fault` until the last of the nodes accepts writes again.
///
/// # Panics
/// If a node does not recover.
pub async fn outage(clients: &[Client], fault: Instant) -> Duration {
    let mut nodes = JoinSet::new();
    for client in clients {
        nodes.spawn(takes_writes(client.clone()));
    }
    let since = nodes.join_all().await;
    since.into_iter().max().expect("there are nodes").saturating_duration_since(fault)
}

/// Writes until `IN_A_ROW` successive writes were acknowledged. Returns the time of the first of
/// them.
async fn takes_writes(client: Client) -> Instant {
    let started = Instant::now();
    let mut acknowledged = Vec::new();
    while acknowledged.len() < IN_A_ROW {
        let timeout_ms = u64::try_from(RESPONSE_TIMEOUT.as_millis()).expect("is short");
        let put = client.put("outage", "over").timeout_ms(timeout_ms).within(RESPONSE_TIMEOUT);
        let instead = match put.send().await {
            Ok(response) if response.status == 200 => {
                acknowledged.push(Instant::now());
                continue;
            }
            Ok(response) => response.text(),
            Err(error) => error.to_string(),
        };
        assert!(started.elapsed() < WAIT_TIMEOUT, "{} takes no writes: {instead}", client.url());
        acknowledged.clear();
        pause().await;
    }
    acknowledged[0]
}
