//! Writes all keys before a measurement, in transactions of many keys each.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::Context;
use bytes::Bytes;
use mainstay_client::{
    Client, TxnRequest,
    command::{Operation, Put, Txn},
};
use mainstay_world::{spawn, timeout};

use crate::bench::{
    etcd,
    load::progress_bar,
    plan::{LoadPlan, TargetApi},
    request::{key, value},
};

/// The number of keys in one transaction.
const BATCH: u64 = 100;
/// The number of concurrent transactions.
const WRITERS: usize = 8;
/// The size limit for the values of one transaction; it applies if the values are large.
const BATCH_BYTES: u64 = 1024 * 1024;
/// The number of attempts for a transaction. Applying one twice is harmless, because it writes the
/// same values.
const ATTEMPTS: u32 = 5;

/// Writes all keys of `plan`.
pub async fn preload(plan: &LoadPlan, client: &Client) -> anyhow::Result<()> {
    let bar = progress_bar(plan.keys, "loading [{bar:50}] {pos} of {len} keys");
    let next = Arc::new(AtomicU64::new(0));
    let value = Bytes::from(value(plan.value_size));
    let batch = (BATCH_BYTES / (plan.value_size as u64 + 1)).clamp(1, BATCH);
    let writers: Vec<_> = (0..WRITERS)
        .map(|index| {
            let client = client.only(plan.endpoint(index).clone());
            let (next, value, bar, plan) =
                (Arc::clone(&next), value.clone(), bar.clone(), plan.clone());
            spawn(async move {
                let mut kv = match plan.api {
                    TargetApi::Native | TargetApi::Rust => None,
                    TargetApi::Etcd => Some(etcd::Connection::open(&plan, index).await?.kv()),
                };
                loop {
                    let first = next.fetch_add(batch, Ordering::Relaxed);
                    if first >= plan.keys {
                        return anyhow::Ok(());
                    }
                    let end = (first + batch).min(plan.keys);
                    for attempt in 1..=ATTEMPTS {
                        match write(&plan, &client, kv.as_mut(), first..end, &value).await {
                            Ok(()) => break,
                            Err(error) if attempt == ATTEMPTS => return Err(error),
                            Err(_error) => {}
                        }
                    }
                    bar.inc(end - first);
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.context("wait for a writer")??;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Writes `keys` in one transaction, through `kv` if there is one.
async fn write(
    plan: &LoadPlan,
    client: &Client,
    kv: Option<&mut etcd::EtcdKvClient>,
    keys: Range<u64>,
    value: &Bytes,
) -> anyhow::Result<()> {
    if let Some(kv) = kv {
        let written = timeout(plan.timeout, kv.put_all(keys, value)).await;
        return Ok(written.ok().context("no response within --timeout")??);
    }
    let put = |number| {
        Operation::Put(Put {
            key: Bytes::from(key(number)),
            value: Some(value.clone()),
            lease: Some(0),
            want_previous: false,
        })
    };
    let txn = Txn { compares: Vec::new(), success: keys.map(put).collect(), failure: Vec::new() };
    client.txn(TxnRequest::new(txn)).await?;
    Ok(())
}
