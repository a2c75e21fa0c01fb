//! A client that reads old revisions of keys, around the compaction revision.

use std::time::Duration;

use bytes::Bytes;
use mainstay_world as world;

use crate::{
    history::{Call, Consistency},
    workload::{ClientControl, Workload, recording_client::RecordingClient},
};

/// Reads until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, workload: Workload, control: ClientControl) {
    while !control.is_stopped() {
        let ms = caller.rng.between(workload.history_pause_ms.clone());
        world::sleep(Duration::from_millis(ms)).await;
        let (compacted, newest) = {
            let record = caller.record.lock();
            (record.compacted(), record.newest_revision())
        };
        let revision = match caller.rng.below(4) {
            0 => compacted,
            1 => compacted.saturating_sub(1),
            2 => newest,
            _ => caller.rng.between(compacted.min(newest)..=newest),
        };
        if revision > 0 {
            let key = Bytes::from(format!("k/{}", caller.rng.below(workload.keys)));
            caller.call(Call::Get { key, consistency: Consistency::Past(revision) }).await;
        }
    }
    control.client_stopped();
}
