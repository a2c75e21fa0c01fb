//! A client that watches all keys from the first revision on, and records every message.

use std::time::Duration;

use bytes::Bytes;
use mainstay_client::WatchRequest;
use mainstay_tools::canary::calls::watch_message;
use mainstay_world as world;

use super::ClientControl;
use crate::{
    history::{ReceivedWatchMessage, WatchMessage},
    workload::{
        now_us,
        recording_client::{QUIET_POLL_INTERVAL, RecordingClient},
    },
};

/// The watched prefix: the keys of the workers and the lock.
const PREFIX: &[u8] = b"k/";

/// Watches until the clients are stopped.
pub(super) async fn run(caller: RecordingClient, control: ClientControl) {
    let watcher = caller.record.lock().history.watch_opened(Bytes::from_static(PREFIX), 1);
    let mut from_revision = 1;
    while !control.is_stopped() {
        if caller.avoids_stale_data() {
            world::sleep(QUIET_POLL_INTERVAL).await;
            continue;
        }
        let request = WatchRequest {
            from_revision: Some(from_revision),
            ..WatchRequest::prefix(Bytes::from_static(PREFIX))
        };
        let Ok(mut watch) = caller.client().watch(request).await else {
            world::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let mut resumed_from = Some(from_revision);
        loop {
            let received = tokio::select! {
                biased;
                received = watch.next() => received,
                () = interrupted(&caller, &control) => break,
            };
            let Ok(message) = watch_message(received) else { break };
            from_revision = watch.next_revision();
            if let WatchMessage::Compacted { compact_revision } = &message {
                from_revision = *compact_revision;
            }
            let ended = matches!(message, WatchMessage::Compacted { .. });
            let node = 0;
            let at_us = now_us();
            let watched = ReceivedWatchMessage {
                watcher,
                node,
                at_us,
                resumed_from: resumed_from.take(),
                message,
            };
            caller.record.lock().history.watched(watched);
            if ended {
                break;
            }
        }
    }
    control.client_stopped();
}

async fn interrupted(caller: &RecordingClient, control: &ClientControl) {
    while !control.is_stopped() && !caller.avoids_stale_data() {
        world::sleep(Duration::from_millis(50)).await;
    }
}
