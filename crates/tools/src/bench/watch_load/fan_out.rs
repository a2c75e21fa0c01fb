//! Very many watches through etcd's API: measures the time until one change has reached them.
//!
//! Equal watches are of all keys, and the change is a put. With a key for each watch, the change
//! deletes the keys of the first [`DELETED_MAX`] watches in one revision.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use mainstay_etcd_protocol::etcdserverpb::WatchResponse;
use mainstay_world::{Instant, sleep, timeout};
use serde_json::{Value, json};
use tonic::Streaming;

use crate::bench::{etcd::Connection, plan::LoadPlan, request::value};

/// The most keys that the change deletes; more would add much to the memory that is measured.
const DELETED_MAX: u64 = 100_000;
/// The puts of one transaction, as etcd allows by default.
const TXN_PUTS: u64 = 128;
/// The timeout for opening all watches, and that for the change to reach them.
const OPEN: Duration = Duration::from_secs(600);
const REACH: Duration = Duration::from_secs(120);

/// Opens the watches of `plan`, leaves them idle for its warm-up, and makes the change.
pub async fn measure_fan_out(plan: &LoadPlan) -> anyhow::Result<Value> {
    let (watches, is_distinct) = (plan.watches.count, plan.watches.one_key_each);
    let reached = if is_distinct { watches.min(DELETED_MAX) } else { watches };
    let mut writer = Connection::open(plan, 0).await.context("connect")?.kv();
    let mut written = 0;
    while is_distinct && written < reached {
        let keys = written..reached.min(written + TXN_PUTS);
        written = keys.end;
        let put = writer.put_all(keys, &Bytes::new()).await;
        put.context("write the watched keys")?;
    }

    let began = Instant::now();
    let opened = timeout(OPEN, Box::pin(open(plan, reached))).await.ok();
    let mut streams = opened.context("not every watch was opened in time")??;
    let open_ms = began.elapsed().as_secs_f64() * 1_000.0;
    sleep(plan.warm_up).await;

    let change = async {
        let changed = if is_distinct {
            writer.delete_all(0..reached).await
        } else {
            writer.put(0, value(plan.value_size).into()).await
        };
        changed.context("make the change")
    };
    let arrivals =
        try_join_all(streams.iter_mut().map(|(stream, events)| receive(stream, *events)));
    let began = Instant::now();
    let done = timeout(REACH, Box::pin(futures_util::future::try_join(change, arrivals))).await;
    done.ok().context("the change did not reach every watch in time")??;
    let reached_ms = began.elapsed().as_secs_f64() * 1_000.0;
    Ok(json!({
        "watches": watches,
        "streams": streams.len(),
        "open_ms": open_ms,
        "reached": reached,
        "reached_ms": reached_ms,
    }))
}

/// Spreads the watches over the streams; returns each with its share of the first `reached`.
async fn open(
    plan: &LoadPlan,
    reached: u64,
) -> anyhow::Result<Vec<(Streaming<WatchResponse>, usize)>> {
    let (options, mut connections, mut streams) = (plan.watches, Vec::new(), Vec::new());
    for (first, index) in (0..options.count).zip(0..options.streams) {
        if index < plan.connections {
            connections.push(Connection::open(plan, index).await.context("connect")?);
        }
        let numbers = |end| (first..end).step_by(options.streams);
        let keys = numbers(options.count).map(|number| options.one_key_each.then_some(number));
        let stream = connections[index % plan.connections].watch(keys.collect()).await;
        streams.push((stream.context("start a watch")?, numbers(reached).count()));
    }
    Ok(streams)
}

async fn receive(stream: &mut Streaming<WatchResponse>, events: usize) -> anyhow::Result<()> {
    let mut received = 0;
    while received < events {
        let response = stream.message().await?.context("a stream has ended")?;
        ensure!(!response.canceled, "a watch was cancelled: {}", response.cancel_reason);
        received += response.events.len();
    }
    Ok(())
}
