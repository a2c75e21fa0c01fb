//! A client that repeatedly acquires a lock with a lease, and then releases it or lets the lease
//! expire.

use std::time::Duration;

use bytes::Bytes;
use mainstay_world as world;

use crate::{
    history::{Call, CasExpectation, Outcome, Response, WriteIdentity},
    workload::{ClientControl, recording_client::RecordingClient},
};

const LOCK: &[u8] = b"k/lock";

/// Competes for the lock until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, control: ClientControl) {
    let mut taken = 0;
    while !control.is_stopped() {
        pause(&mut caller, 200, 800).await;
        let ttl_ms = caller.rng.between(1_000..=3_000);
        let Outcome::Ok { response: Response::LeaseGranted { lease, .. }, .. } =
            caller.call(Call::LeaseGrant { ttl_ms }).await
        else {
            continue;
        };
        taken += 1;
        let call = Call::CompareAndSet {
            key: Bytes::from_static(LOCK),
            expected: CasExpectation::Absent,
            value: Bytes::from(format!("holder {} {taken}", caller.number)),
            lease,
            origin: WriteIdentity::Unnumbered,
        };
        let locked = matches!(
            caller.call(call).await,
            Outcome::Ok { response: Response::Compared { succeeded: true }, .. }
        );
        if locked {
            hold(&mut caller, lease, ttl_ms, &control).await;
        }
        // If the lease is not revoked, it expires.
        if caller.rng.percent(60) {
            caller.call(Call::LeaseRevoke { lease }).await;
            if caller.is_over_etcd() {
                query_revoked(&mut caller, lease).await;
            }
        }
    }
    control.client_stopped();
}

async fn hold(caller: &mut RecordingClient, lease: u64, ttl_ms: u64, control: &ClientControl) {
    for _renewal in 0..caller.rng.below(5) {
        pause(caller, ttl_ms / 4, ttl_ms / 2).await;
        if caller.is_over_etcd() && caller.rng.percent(40) {
            caller.call(Call::LeaseTimeToLive { lease }).await;
        }
        let kept = caller.call(Call::LeaseKeepAlive { lease }).await;
        let ended =
            matches!(kept, Outcome::Ok { response: Response::LeaseKeptAlive { ttl_ms: None }, .. });
        if ended || control.is_stopped() {
            return;
        }
    }
}

/// Renews a revoked lease and requests its remaining time to live.
async fn query_revoked(caller: &mut RecordingClient, lease: u64) {
    if caller.rng.percent(60) {
        caller.switch_node();
        caller.call(Call::LeaseKeepAlive { lease }).await;
        caller.call(Call::LeaseTimeToLive { lease }).await;
    }
}

async fn pause(caller: &mut RecordingClient, ms_min: u64, ms_max: u64) {
    let ms = caller.rng.between(ms_min..=ms_max);
    world::sleep(Duration::from_millis(ms)).await;
}
