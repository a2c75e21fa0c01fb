//! A client that watches all keys over the etcd API and resumes after the last received revision.
//! It also requests progress notifications, and creates additional watchers at unusual revisions.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use mainstay_world::{self as world, Instant};
use tonic::Status;

use crate::workload::{
    ClientControl,
    etcd::{
        calls::note_status,
        watch_stream::{MainWatchUpdate, WatchOptions, WatchStream},
    },
    recording_client::{QUIET_POLL_INTERVAL, RecordingClient},
};

/// The watched prefix: the keys of the workers and the lock.
const PREFIX: &[u8] = b"k/";

/// After this time without a message the stream is considered dead.
const SILENCE_MAX: Duration = Duration::from_millis(2_000);

/// The timeout for opening a stream.
const OPEN_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The maximum number of additional watchers in a stream.
const OTHERS_MAX: usize = 4;

/// The state of the main watch.
struct WatchPosition {
    watcher: u32,
    next: u64,
    /// The duration of the occasional pauses in reading, in milliseconds.
    watcher_pause_ms: RangeInclusive<u64>,
}

/// Watches until the clients are stopped.
pub(super) async fn run(
    mut caller: RecordingClient,
    watcher_pause_ms: RangeInclusive<u64>,
    control: ClientControl,
) {
    let watcher = caller.record.lock().history.watch_opened(Bytes::from_static(PREFIX), 1);
    let mut position = WatchPosition { watcher, next: 1, watcher_pause_ms };
    while !control.is_stopped() {
        if caller.avoids_stale_data() {
            world::sleep(QUIET_POLL_INTERVAL).await;
            continue;
        }
        let ended = Box::pin(watch(&mut caller, &mut position, &control)).await;
        if let Err(status) = ended {
            note_status(&caller.record, caller.node(), &status);
            world::sleep(Duration::from_millis(50)).await;
        }
        caller.switch_node();
    }
    control.client_stopped();
}

/// Watches over one stream until it ends or the client abandons it.
async fn watch(
    caller: &mut RecordingClient,
    position: &mut WatchPosition,
    control: &ClientControl,
) -> Result<(), Status> {
    let (node, needs_leader) = (caller.node(), caller.rng.percent(50));
    let number = caller.record.lock().next_stream();
    let channel = caller.etcd().new_channel(node);
    let opened = WatchStream::open(channel, number, node, caller.record.clone(), needs_leader);
    let Ok(opened) = world::timeout(caller.record.timeout(OPEN_TIMEOUT), Box::pin(opened)).await
    else {
        return Ok(());
    };
    let mut stream = opened?;
    let watch_options = watch_options(caller);
    stream.resume(position.watcher, PREFIX, position.next, watch_options);
    let mut heard = Instant::now();
    while !control.is_stopped() && !caller.avoids_stale_data() {
        let ms = caller.rng.between(30..=300);
        let update = tokio::select! {
            biased;
            update = stream.next() => Some(update?),
            () = world::sleep(Duration::from_millis(ms)) => None,
        };
        match update {
            Some(update) => {
                heard = Instant::now();
                match update {
                    MainWatchUpdate::Nothing => {}
                    MainWatchUpdate::Below(next) => position.next = position.next.max(next),
                    MainWatchUpdate::Compacted(revision) => {
                        position.next = position.next.max(revision);
                        stream.resume(position.watcher, PREFIX, position.next, watch_options);
                    }
                    MainWatchUpdate::Gone => return Ok(()),
                }
            }
            None if heard.elapsed() > SILENCE_MAX => return Ok(()),
            None => {}
        }
        if caller.rng.percent(25) && !act(caller, &mut stream, position).await {
            return Ok(());
        }
    }
    Ok(())
}

/// Performs a random action. Returns whether the client keeps the stream.
async fn act(
    caller: &mut RecordingClient,
    stream: &mut WatchStream,
    position: &WatchPosition,
) -> bool {
    match caller.rng.below(100) {
        0..60 => stream.request_progress(),
        60..85 if stream.count() <= OTHERS_MAX => {
            let (compacted, newest) = {
                let record = caller.record.lock();
                (record.compacted(), record.newest_revision())
            };
            let from = match caller.rng.below(5) {
                0 => 0,
                // A future revision, possibly only from the point of view of this node.
                1 => newest + caller.rng.between(1..=12),
                2 => compacted.saturating_sub(1),
                3 => position.next,
                _ => compacted,
            };
            let watch_options = watch_options(caller);
            stream.add_watcher(PREFIX, from, watch_options);
        }
        85..92 => stream.cancel_one(),
        92..96 => {
            // The client stops reading for a while.
            let ms = caller.rng.between(position.watcher_pause_ms.clone());
            world::sleep(Duration::from_millis(ms)).await;
        }
        96..98 => return false,
        _ => {}
    }
    true
}

fn watch_options(caller: &mut RecordingClient) -> WatchOptions {
    WatchOptions { previous: caller.rng.percent(70), fragment: caller.rng.percent(50) }
}
