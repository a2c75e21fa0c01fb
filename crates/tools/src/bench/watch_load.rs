//! Writers and many watchers: measures events per second and the latency of an event.
//!
//! The value of each write begins with the time at which it was sent, so that every watcher can
//! compute the latency of an event by itself. Events that have not arrived ten seconds after the
//! last write are reported as missing.

pub(crate) mod fan_out;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use mainstay_client::{Client, WatchMessage, WatchRequest};
use mainstay_world::{Instant, Rng, random_u64, sleep, spawn, timeout};

use crate::bench::{
    etcd::{self, EtcdKvClient},
    failure::Failure,
    load::{LoadState, Pacer},
    plan::{LoadPlan, TargetApi},
    report::Report,
    request::{PREFIX, value},
    sender::{Operation, OperationSender, RETRY_DELAY},
};

/// The number of digits of the timestamp at the beginning of a value: microseconds since the start.
const STAMP_DIGITS: usize = 16;
/// The timeout for opening all watches.
const OPEN: Duration = Duration::from_secs(60);

/// The messages of a watch, each as the timestamps of its events.
type Events = BoxStream<'static, Result<Vec<u64>, Failure>>;

pub(crate) async fn run(plan: &LoadPlan, client: &Client) -> anyhow::Result<Report> {
    let opening = async {
        match plan.api {
            TargetApi::Native | TargetApi::Rust => {
                Ok((open_native(plan, client).await?, Vec::new()))
            }
            TargetApi::Etcd => anyhow::Ok((open_etcd(plan).await?, open_unread(plan).await?)),
        }
    };
    let opened = timeout(OPEN, Box::pin(opening)).await.ok();
    let opened = opened.context("not every watch was opened within a minute")?;
    let (watches, _deaf) = opened.context("start a watch")?;
    // As client libraries do, writers use other connections than watches.
    let connections = etcd::shared_connections(plan, 0..plan.connections).await;

    let (shared, arrived) = (LoadState::new(plan), Arc::new(AtomicU64::new(0)));
    let observe = |events| spawn(observe(events, Arc::clone(&shared), Arc::clone(&arrived)));
    let watchers: Vec<_> = watches.into_iter().map(observe).collect();
    let mut connections = connections.into_iter().cycle();
    let write = |index| spawn(write(Arc::clone(&shared), index, connections.next()));
    let writers: Vec<_> = (0..plan.watches.writers).map(write).collect();
    let cpu = shared.show_progress().await;
    let mut report = shared.report(cpu);

    let events_of_write = if plan.watches.one_key_each { 1 } else { plan.clients as u64 };
    let mut expected = 0;
    for writer in writers {
        expected += events_of_write * writer.await.context("wait for a writer")?;
    }
    report.missing = shared.missing_events(expected, &arrived).await;
    watchers.iter().for_each(|watcher| watcher.abort());
    Ok(report)
}

async fn open_native(plan: &LoadPlan, client: &Client) -> anyhow::Result<Vec<Events>> {
    let mut watches = Vec::new();
    for index in 0..plan.clients {
        let only = client.only(plan.endpoint(index).clone());
        let watch = only.watch(WatchRequest::prefix(PREFIX)).await?;
        let events = stream::unfold(watch, async |mut watch| {
            let stamps = match watch.next().await {
                Ok(WatchMessage::Change(change)) => {
                    Ok(change.events.iter().filter_map(|event| stamp(&event.pair.value)).collect())
                }
                Ok(WatchMessage::Progress { .. }) => Ok(Vec::new()),
                Err(error) => Err(Failure::Watch(Box::new(error))),
            };
            Some((stamps, watch))
        });
        watches.push(events.boxed());
    }
    Ok(watches)
}

/// Spreads the watches over the streams, and the streams over the connections.
async fn open_etcd(plan: &LoadPlan) -> anyhow::Result<Vec<Events>> {
    let (streams, mut connections, mut watches) = (plan.watches.streams, Vec::new(), Vec::new());
    for index in 0..streams {
        if index < plan.connections {
            connections.push(etcd::Connection::open(plan, index).await?);
        }
        let watchers = (index..plan.clients).step_by(streams);
        let keys = watchers.map(|watcher| plan.watches.one_key_each.then_some(watcher as u64));
        let responses = connections[index % plan.connections].watch(keys.collect()).await?;
        let events = responses.map(|response| {
            Ok(response?
                .events
                .iter()
                .filter_map(|event| stamp(&event.kv.as_ref()?.value))
                .collect())
        });
        watches.push(events.boxed());
    }
    Ok(watches)
}

/// Opens the watches that are never read. Each has a connection of its own, because its full
/// flow-control window would otherwise block the other watchers.
async fn open_unread(plan: &LoadPlan) -> anyhow::Result<Vec<impl Sized + use<>>> {
    let mut deaf = Vec::new();
    for index in 0..plan.watches.deaf {
        let connection = etcd::Connection::open(plan, index).await?;
        deaf.push((connection.watch(vec![None]).await?, connection));
    }
    Ok(deaf)
}

async fn observe(mut events: Events, shared: Arc<LoadState>, arrived: Arc<AtomicU64>) {
    while let Some(stamps) = events.next().await {
        let stamps = match stamps {
            Ok(stamps) => stamps,
            Err(why) => return shared.counters().failed(why.to_string()),
        };
        arrived.fetch_add(stamps.len() as u64, Ordering::Relaxed);
        let now = Instant::now();
        if shared.counts(now) {
            let mut counters = shared.counters();
            for sent_us in stamps {
                counters.done(now.since(shared.start + Duration::from_micros(sent_us)));
            }
        }
    }
}

/// The timestamp at the beginning of a value. `None` if the benchmark did not write the value.
fn stamp(value: &[u8]) -> Option<u64> {
    str::from_utf8(value.get(..STAMP_DIGITS)?).ok()?.parse().ok()
}

/// Writes until the load ends. Returns the number of acknowledged writes.
async fn write(shared: Arc<LoadState>, index: usize, connection: Option<EtcdKvClient>) -> u64 {
    let plan = &shared.plan;
    let (mut sender, mut random) =
        (OperationSender::new(plan, index, connection), Rng::new(random_u64()));
    let mut pace = Pacer::new(plan.rate, index, plan.watches.writers, shared.start);
    let mut content = value(plan.value_size.max(STAMP_DIGITS));
    let mut written = 0;
    while !shared.is_over() {
        let sent_us = pace.next().await.since(shared.start).as_micros();
        content[..STAMP_DIGITS].copy_from_slice(format!("{sent_us:0STAMP_DIGITS$}").as_bytes());
        sender.set_value(content.clone().into());
        match sender.send(plan, Operation::Put, random.below(plan.keys), plan.timeout).await {
            Ok(_done) => written += 1,
            Err(why) => {
                shared.counters().failed(format!("write: {why}"));
                sleep(RETRY_DELAY).await;
            }
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_write_is_read_from_its_value() {
        assert_eq!(stamp(b"0000000000012345xyz"), Some(12_345));
        assert_eq!(stamp(b"hello"), None);
        assert_eq!(stamp(b"something that is no number"), None);
    }
}
