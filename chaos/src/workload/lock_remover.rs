//! A client that takes locks and places in their queues away: it deletes a key, or revokes its
//! lease.

use std::time::Duration;

use mainstay_client::{DeleteRequest, PageRequest};
use mainstay_world as world;

use crate::{
    history::{Call, LockRemoval, Outcome},
    workload::{
        ClientControl, now_us, queue_lock_holder::PREFIX, recording_client::RecordingClient,
    },
};

/// Removes a key every second or so, until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, control: ClientControl) {
    let request = PageRequest { prefix: PREFIX.into(), keys_only: true, ..PageRequest::default() };
    while !control.is_stopped() {
        world::sleep(Duration::from_millis(caller.rng.between(500..=2_500))).await;
        let page = caller.client().page(&request).await.map(|page| page.value.pairs);
        let Some(pairs) = page.ok().filter(|pairs| !pairs.is_empty()) else {
            caller.switch_node();
            continue;
        };
        let pair = caller.rng.pick(&pairs).clone();
        let mut removal = LockRemoval { key: pair.key.clone(), began_us: now_us(), done: None };
        caller.record.lock().history.lock_removals.push(removal.clone());
        let is_gone = if caller.rng.percent(50) {
            matches!(caller.call(Call::LeaseRevoke { lease: pair.lease }).await, Outcome::Ok { .. })
        } else {
            caller.client().delete(DeleteRequest::new(pair.key)).await.is_ok()
        };
        if is_gone {
            removal.done = Some((now_us(), pair.create_revision));
            caller.record.lock().history.lock_removals.push(removal);
        }
    }
    control.client_stopped();
}
