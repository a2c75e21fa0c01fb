//! Writes keys through the Rust client, as applications do, and checks afterwards that each write
//! took effect exactly once.
//!
//! Every write uses a key of its own and belongs to the client's session, so the client may retry
//! it as often as necessary. At the end all keys are read: an acknowledged write whose key is
//! missing was lost, and a key with a version above 1 was written twice. The load can therefore run
//! while nodes are restarted, killed or moved, and shows the effect on applications.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use mainstay_client::{CallError, Client, PageRequest, PutRequest};
use mainstay_world::{Instant, random_u64, sleep, sleep_until, spawn};

use crate::{
    load::{LoadState, Pacer},
    plan::LoadPlan,
    report::{LostWriteCheck, Report},
    request::{PREFIX, value},
};

/// The pause of a writer after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long the final check waits for a cluster that is still recovering.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Runs the load of `plan` and checks it.
pub(crate) async fn run(plan: &LoadPlan, client: &Client) -> anyhow::Result<Report> {
    let shared = LoadState::new(plan);
    let prefix = format!("{PREFIX}checked/{:016x}/", random_u64());
    let writers: Vec<_> = (0..plan.clients)
        .map(|index| {
            let prefix = format!("{prefix}{index}/");
            spawn(write(Arc::clone(&shared), client.clone(), index, prefix))
        })
        .collect();
    let cpu = shared.show_progress().await;
    let mut report = shared.report(cpu);
    let mut acknowledged = BTreeSet::new();
    for writer in writers {
        acknowledged.extend(writer.await.context("wait for a writer")?);
    }
    report.checked = Some(check(client, &prefix, acknowledged).await?);
    Ok(report)
}

/// Writes until the load ends. Returns the keys of the acknowledged writes.
async fn write(shared: Arc<LoadState>, client: Client, index: usize, prefix: String) -> Vec<Bytes> {
    let mut acknowledged = Vec::new();
    let value = Bytes::from(value(shared.plan.value_size));
    let mut pace = Pacer::new(shared.plan.rate, index, shared.plan.clients, shared.start);
    for number in 0_u64.. {
        let due = pace.next().await;
        if shared.is_over() {
            break;
        }
        let key = Bytes::from(format!("{prefix}{number}"));
        let written = client.put(PutRequest::new(key.clone(), value.clone())).await;
        let now = Instant::now();
        match written {
            Ok(_written) => {
                acknowledged.push(key);
                if shared.counts(now) {
                    shared.counters().done(now.since(due));
                }
            }
            Err(error) => {
                // Counted outside the measured time too, because no write may fail.
                shared.counters().failed(describe(&error));
                sleep(RETRY_DELAY).await;
            }
        }
    }
    acknowledged
}

/// Compares the acknowledged writes with the content of the store.
async fn check(
    client: &Client,
    prefix: &str,
    acknowledged: BTreeSet<Bytes>,
) -> anyhow::Result<LostWriteCheck> {
    let mut checked =
        LostWriteCheck { acknowledged: acknowledged.len() as u64, lost: 0, took_effect_twice: 0 };
    let mut missing = acknowledged;
    let request = PageRequest {
        prefix: Bytes::copy_from_slice(prefix.as_bytes()),
        keys_only: true,
        ..PageRequest::default()
    };
    let mut pages = client.pages(request);
    let give_up = Instant::now() + WAIT_MAX;
    loop {
        match pages.next().await {
            Ok(Some(page)) => {
                for pair in page.pairs {
                    checked.took_effect_twice += u64::from(pair.version > 1);
                    missing.remove(&pair.key);
                }
            }
            Ok(None) => break,
            Err(error) if Instant::now() > give_up => {
                return Err(error).context("read what was written");
            }
            Err(_error) => sleep_until(Instant::now() + RETRY_DELAY).await,
        }
    }
    checked.lost = missing.len() as u64;
    Ok(checked)
}

/// A short text for the error.
fn describe(error: &CallError) -> String {
    match error.code() {
        Some(code) => code.to_owned(),
        None => error.failure.to_string(),
    }
}
