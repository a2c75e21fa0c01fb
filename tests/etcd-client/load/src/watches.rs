//! Watches of all keys, each on a stream of its own, while clients put keys.
//!
//! The watchers share one connection to a node, as the clones of one client do.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use etcd_client::{Error, WatchOptions, WatchStream};

use crate::{arguments::Arguments, connect, requests::Work, stats::Clock};

/// How long to wait for events after the last write.
const DRAIN: Duration = Duration::from_secs(10);

pub(crate) async fn measure(arguments: &Arguments) -> Result<String, Error> {
    let nodes = arguments.endpoints.len();
    let watching = connect(&arguments.endpoints, nodes).await?;
    let events = Arc::new(AtomicU64::new(0));
    for client in watching.iter().cycle().take(arguments.watchers) {
        let all = WatchOptions::new().with_prefix();
        let stream = client.clone().watch("bench/", Some(all)).await?;
        tokio::spawn(count(stream, Arc::clone(&events)));
    }
    let writing = connect(&arguments.endpoints, arguments.connections).await?;
    let clock = Clock::start()?;
    let mut written = Work::of(arguments).run(&writing, arguments.clients).await;
    let wanted = written.operations() * arguments.watchers as u64;
    let drained = Instant::now() + DRAIN;
    while events.load(Ordering::Relaxed) < wanted && Instant::now() < drained {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let came = events.load(Ordering::Relaxed);
    written.missing = wanted.saturating_sub(came);
    written.report(&clock, came)
}

/// Counts the events of a stream until it ends.
async fn count(mut stream: WatchStream, events: Arc<AtomicU64>) {
    while let Ok(Some(told)) = stream.message().await {
        events.fetch_add(told.events().len() as u64, Ordering::Relaxed);
    }
}
