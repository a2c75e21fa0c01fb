//! A client that compacts at the newest revision, slightly below it, or exactly at a deletion.

use std::time::Duration;

use mainstay_world as world;

use crate::{
    history::Call,
    workload::{ClientControl, recording_client::RecordingClient},
};

/// Compacts until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, control: ClientControl) {
    while !control.is_stopped() {
        let ms = caller.rng.between(200..=1_500);
        world::sleep(Duration::from_millis(ms)).await;
        let (newest, deletion) = {
            let record = caller.record.lock();
            (record.newest_revision(), record.newest_deletion())
        };
        let revision = match caller.rng.below(3) {
            0 => newest,
            1 => newest.saturating_sub(caller.rng.below(20)),
            _ => deletion,
        };
        if revision > 1 {
            caller.call(Call::Compact { revision }).await;
        }
    }
    control.client_stopped();
}
