//! Writes keys through the Rust client, as applications do, and checks afterwards that each write
//! took effect exactly once.
//!
//! Every write uses a key of its own and belongs to the client's session, so the client may retry
//! it as often as necessary. At the end all keys are read: an acknowledged write whose key is
//! missing was lost, and a key with a version above 1 was written twice. The load can therefore run
//! while nodes are restarted, killed or moved, and shows the effect on applications.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use mainstay_checkers::ledger::{LedgerDifferences, StoredKey, WriteLedger, WriteOutcome};
use mainstay_client::{CallError, Client, PageRequest, PutRequest};
use mainstay_world::{Instant, random_u64, sleep, spawn};

use crate::bench::{
    failure::Failure,
    load::{LoadState, Pacer},
    plan::LoadPlan,
    report::{LostWriteCheck, Report},
    request::{PREFIX, value},
    sender::RETRY_DELAY,
};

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
    let mut ledger = WriteLedger::default();
    for writer in writers {
        ledger.append(writer.await.context("wait for a writer")?);
    }
    let found =
        compare_with_store(&ledger, client, &prefix).await.context("read what was written")?;
    report.checked = Some(LostWriteCheck {
        acknowledged: ledger.acknowledged().count() as u64,
        lost: found.lost.len() as u64,
        took_effect_twice: found.repeated.len() as u64,
    });
    Ok(report)
}

/// Writes until the load ends.
async fn write(
    shared: Arc<LoadState>,
    client: Client,
    index: usize,
    prefix: String,
) -> WriteLedger {
    let mut ledger = WriteLedger::default();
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
            Ok(written) => {
                let outcome = WriteOutcome::Acknowledged { revision: written.value.revision };
                ledger.record(key, value.clone(), outcome);
                if shared.counts(now) {
                    shared.counters().done(now.since(due));
                }
            }
            Err(error) => {
                ledger.record(key, value.clone(), WriteOutcome::Unknown);
                // Counted outside the measured time too, because no write may fail.
                shared.counters().failed(Failure::from(error).to_string());
                sleep(RETRY_DELAY).await;
            }
        }
    }
    ledger
}

/// Compares a ledger with the keys below `prefix`, without their values. Waits for a cluster that is
/// still recovering.
pub async fn compare_with_store(
    ledger: &WriteLedger,
    client: &Client,
    prefix: &str,
) -> Result<LedgerDifferences, CallError> {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let mut pages = client.pages(PageRequest { prefix, keys_only: true, ..PageRequest::default() });
    let (give_up, mut stored) = (Instant::now() + WAIT_MAX, Vec::new());
    loop {
        match pages.next().await {
            Ok(Some(page)) => stored.extend(page.pairs.into_iter().map(|pair| StoredKey {
                key: pair.key,
                value: None,
                mod_revision: pair.mod_revision,
                version: pair.version,
            })),
            Ok(None) => return Ok(ledger.compare(stored)),
            Err(error) if Instant::now() > give_up => return Err(error),
            Err(_unavailable) => sleep(RETRY_DELAY).await,
        }
    }
}
