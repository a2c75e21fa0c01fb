//! The clients of two sites. Each always uses the same site, whatever its role, and reaches it
//! during every fault, so a site that responds when it must not is detected.

use std::{sync::Arc, time::Duration};

use mainstay_client::{
    Client, ClientOptions, Condition, PutRequest, SiteCommand, SiteRequest, TookEffect,
};
use mainstay_world::{self as world, Net, NodeClock, Rng, Scope};

use crate::{
    checkers::sites::HeldLock,
    cluster::SitesSpec,
    record::SharedRunRecord,
    simulated::{
        addresses::{EPOCH_MS, client_url},
        network::SimulatedNet,
        trace::Trace,
    },
    timeline::EventKind,
    workload::{CLIENTS_IN_TRACE, ClientControl},
};

/// The time to live of a lock: longer than a failover takes.
const LOCK_TTL_MS: u64 = 20_000;

/// The time limit of a call. A refused one is not repeated.
const CALL_MAX: Duration = Duration::from_millis(800);

#[derive(Clone)]
struct RecordingClient {
    site: u32,
    nodes: Vec<(u32, Client)>,
    record: SharedRunRecord,
    control: ClientControl,
}

/// Runs the host of all clients.
pub(crate) async fn run(
    seed: u64,
    spec: SitesSpec,
    control: ClientControl,
    record: SharedRunRecord,
    trace: Trace,
) -> turmoil::Result {
    let clock = Arc::new(NodeClock::simulated(EPOCH_MS, 1.0));
    let net: Arc<dyn Net> = Arc::new(SimulatedNet::new(CLIENTS_IN_TRACE, trace));
    let client = |node| {
        let endpoint = client_url(node).parse().expect("a simulated host has a URL");
        let options = ClientOptions {
            discover: false,
            sessions: false,
            timeout: CALL_MAX,
            backoff: 4 * CALL_MAX,
            backoff_max: 4 * CALL_MAX,
            ..ClientOptions::new(vec![endpoint])
        };
        (node, Client::new(Arc::clone(&net), options))
    };
    let life = async {
        for site in [0, 1] {
            let nodes = spec.cluster(site).into_iter().map(client).collect();
            let caller =
                RecordingClient { site, nodes, record: record.clone(), control: control.clone() };
            world::spawn(caller.clone().write());
            world::spawn(caller.clone().read());
            world::spawn(caller.clone().lock());
            world::spawn(caller.operate());
        }
        std::future::pending().await
    };
    Scope::simulated(Rng::derive(seed, "clients", 0).next_u64(), clock).run(life).await
}

impl RecordingClient {
    /// Pauses for about `ms`, and picks a node; `None` at the end of the run.
    async fn next(&self, ms: u64) -> Option<&(u32, Client)> {
        let mut rng = Rng::new(world::random_u64());
        world::sleep(Duration::from_millis(rng.between(ms / 2..=ms + ms / 2))).await;
        (!self.control.is_stopped()).then(|| rng.pick(&self.nodes))
    }

    fn note(&self, written: Option<String>, sent_us: u64, revision: u64) {
        self.record.lock().sites.note(self.site, written, sent_us..now_us(), revision);
    }

    async fn write(self) {
        while let Some((node, client)) = self.next(150).await {
            let sent_us = now_us();
            let key = format!("key/{}/{sent_us}", self.site);
            let event = match client.put(PutRequest::new(key.clone(), "")).await {
                Ok(response) => {
                    let revision = response.header.revision;
                    self.note(Some(key), sent_us, revision);
                    EventKind::Acknowledged { client: self.site, invoked_us: sent_us, revision }
                }
                Err(error) if error.took_effect == TookEffect::No => continue,
                Err(_unknown) => EventKind::OutcomeUnknown { client: self.site },
            };
            self.record.lock().record_event(now_us(), Some(*node), event);
        }
    }

    async fn read(self) {
        while let Some((_node, client)) = self.next(400).await {
            let sent_us = now_us();
            if let Ok(response) = client.get("any").await {
                self.note(None, sent_us, response.header.revision);
            }
        }
    }

    /// Takes a new lock again and again, and tries to take the newest one of the other site.
    async fn lock(self) {
        while let Some((_node, client)) = self.next(1_500).await {
            let sent_us = now_us();
            let Ok(lease) = client.lease_grant(LOCK_TTL_MS, 0).await else { continue };
            let take = |key: &String| {
                let put = PutRequest::new(key.clone(), "");
                client.put(PutRequest {
                    lease: lease.value.id,
                    condition: Some(Condition::Absent),
                    ..put
                })
            };
            let rival = self.record.lock().sites.locks[1 - self.site as usize].take();
            if let Some(HeldLock { key, until_us }) = rival
                && take(&key).await.is_ok()
                && now_us() < until_us
                && !self.record.lock().sites.was_forced_since(until_us - LOCK_TTL_MS * 950)
            {
                self.record.lock().sites.shared_locks.push(key);
            }
            let key = format!("lock/{}/{sent_us}", self.site);
            if take(&key).await.is_ok() {
                // A holder allows 5 % for the difference of clock rates.
                let until_us = sent_us + LOCK_TTL_MS * 950;
                self.record.lock().sites.locks[self.site as usize] =
                    Some(HeldLock { key, until_us });
            }
        }
    }

    async fn operate(self) {
        while let Some((_node, client)) = self.next(200).await.cloned() {
            if self.record.lock().sites.switchover_at.take_if(|site| *site == self.site).is_some() {
                // The response is ignored: the scenario checks the effect of the switchover.
                world::spawn(async move {
                    drop(client.order_site(SiteCommand::Switchover, SiteRequest::default()).await)
                });
            }
        }
    }
}

fn now_us() -> u64 {
    u64::try_from(turmoil::sim_elapsed().unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}
