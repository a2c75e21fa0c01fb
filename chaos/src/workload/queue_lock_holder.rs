//! A client that queues for a lock or a semaphore, holds it for up to some seconds, writes under
//! it, and records that.
//!
//! It takes every way in by turns: the Rust client, in `session` the native routes and etcd's two
//! services, and in `impatient` the native routes as a careless program does. All share one queue.

mod calls;
mod impatient;
mod session;

use std::{sync::Arc, time::Duration};

use mainstay_client::{Lock, LockRequest, PutRequest};
use mainstay_world::{self as world, Net};

use self::{impatient::ImpatientClient, session::Session};
use crate::{
    checkers::Topology,
    history::LockHold,
    workload::{
        ClientControl, Workload,
        etcd::channel::Channel,
        now_us,
        recording_client::{QUIET_POLL_INTERVAL, RecordingClient},
    },
};

/// What the names of the locks begin with, and the key that they guard.
pub(super) const PREFIX: &str = "queue/";
const GUARDED_KEY: &str = "guarded";

/// For how long a client waits in the queue.
const PATIENCE: Duration = Duration::from_secs(8);

/// The time limit of a call that does not wait for the lock.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after a failed call.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The most calls for one acquisition.
const CALLS_MAX: u32 = 4;

/// The lock gets another name this often. Every failover renews all leases, so a key whose deletion
/// was lost may block a queue for as long as failovers are frequent.
const NAME_US: u64 = 40_000_000;

/// Where there are semaphores, one of them is used for the last of so many seconds.
const SEMAPHORE_PERIOD_S: u64 = 4;

/// The lock for which clients compete at present.
struct Turn {
    name: String,
    limit: u32,
}

impl Turn {
    fn now(has_semaphores: bool) -> Self {
        let is_semaphore =
            has_semaphores && (now_us() / 1_000_000 + 1).is_multiple_of(SEMAPHORE_PERIOD_S);
        let limit = if is_semaphore { 2 } else { 1 };
        Self { name: format!("{PREFIX}{}-of-{limit}", now_us() / NAME_US), limit }
    }
}

/// Competes for the locks until the clients are stopped.
pub(super) async fn run(
    mut caller: RecordingClient,
    net: Arc<dyn Net>,
    workload: Workload,
    control: ClientControl,
) {
    let (ttl_ms, has_semaphores) = (workload.lock_ttl_ms, workload.locks > 2);
    while !control.is_stopped() {
        // Only the Rust client logs in.
        if !workload.has_auth && caller.rng.percent(30) {
            let turn = Turn::now(has_semaphores);
            Box::pin(ImpatientClient::new(&mut caller, &net, &control, turn).run()).await;
        } else if workload.has_auth || caller.rng.percent(35) {
            Box::pin(lock_by_client(&mut caller, Turn::now(has_semaphores), ttl_ms, &control))
                .await;
        } else if let Some(session) = Session::open(&mut caller, &net, &control, ttl_ms).await {
            Box::pin(session.run(has_semaphores)).await;
        }
        world::sleep(pause(&mut caller)).await;
    }
    control.client_stopped();
}

async fn lock_by_client(
    caller: &mut RecordingClient,
    Turn { name, limit }: Turn,
    ttl_ms: u64,
    control: &ClientControl,
) {
    caller.wait_while_quiet().await;
    let (ttl, asked_us) = (Duration::from_millis(ttl_ms), now_us());
    let request = LockRequest { name: name.clone().into(), ttl, patience: Some(PATIENCE) };
    let client = caller.client();
    let Some(Ok(lock)) = until_stopped(client.semaphore(request, limit), control).await else {
        return caller.switch_node();
    };
    let from_us = now_us();
    let write = async |lock: &Lock| lock.put(PutRequest::new(GUARDED_KEY, "")).await.ok();
    let holding = world::timeout(time_to_hold(caller), lock.lost());
    let holding = async { (until_stopped(holding, control).await, now_us()).1 };
    let (first, until_us) = tokio::join!(write(&lock), holding);
    let hold = LockHold {
        name: name.into(),
        limit,
        client: caller.number,
        key: lock.key().clone(),
        token: Some(lock.fencing_token()),
        asked_us,
        from_us,
        until_us,
        guarded_writes: first.into_iter().chain(write(&lock).await).collect(),
        denied_us: None,
    };
    caller.record.lock().history.lock_holds.push(hold);
    let _ends_with_its_lease = lock.release().await;
}

/// Until when a client counts on a time to live, allowing for the difference of clock rates.
const fn trusted_until_us(sent_us: u64, ttl_ms: u64) -> u64 {
    sent_us + ttl_ms * 880
}

async fn until_stopped<T>(work: impl Future<Output = T>, control: &ClientControl) -> Option<T> {
    let stopped = async {
        while !control.is_stopped() {
            world::sleep(QUIET_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        result = work => Some(result),
        () = stopped => None,
    }
}

/// Often short, so that the lock changes hands, and sometimes longer than a failover takes.
fn time_to_hold(caller: &mut RecordingClient) -> Duration {
    let has_sites = caller.record.lock().roles.topology != Topology::OneCluster;
    let long_ms = if has_sites { 4_000..=7_000 } else { 800..=2_000 };
    let ms = if caller.rng.percent(60) { 50..=600 } else { long_ms };
    Duration::from_millis(caller.rng.between(ms))
}

/// A new connection: to the node of the last successful call, or sometimes to any.
fn channel(caller: &mut RecordingClient, net: &Arc<dyn Net>) -> Channel {
    let nodes = caller.record.lock().in_use.clone();
    let any = *caller.rng.pick(&nodes);
    let node = if caller.rng.percent(50) { any } else { caller.node() };
    Channel::new(Arc::clone(net), node)
}

fn pause(caller: &mut RecordingClient) -> Duration {
    Duration::from_millis(caller.rng.between(100..=1_500))
}
