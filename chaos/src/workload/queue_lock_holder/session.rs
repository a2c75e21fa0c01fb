//! A client with a lease of its own, which takes locks with single requests.
//!
//! It repeats a slow call at another node, and abandons the first one only after it has the lock.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use mainstay_world::{self as world, Instant, Net};

use super::{
    CALL_TIMEOUT, CALLS_MAX, PATIENCE, RETRY_PAUSE, Turn,
    calls::{Acquisition, Granted, LockApi},
    channel, pause, time_to_hold, trusted_until_us,
};
use crate::{
    history::{Call, LockHold, Outcome, Response},
    workload::{ClientControl, etcd::channel::Channel, now_us, recording_client::RecordingClient},
};

pub(super) struct Session<'a> {
    caller: &'a mut RecordingClient,
    net: &'a Arc<dyn Net>,
    control: &'a ClientControl,
    lease: u64,
    ttl_ms: u64,
    /// Until when the client counts on the lease.
    alive_until_us: u64,
}

enum Renewal {
    Done,
    Failed,
    Ended,
}

impl<'a> Session<'a> {
    pub(super) async fn open(
        caller: &'a mut RecordingClient,
        net: &'a Arc<dyn Net>,
        control: &'a ClientControl,
        ttl_ms: u64,
    ) -> Option<Self> {
        let granted = caller.call(Call::LeaseGrant { ttl_ms }).await;
        let Outcome::Ok { response: Response::LeaseGranted { lease, .. }, .. } = granted else {
            return None;
        };
        Some(Self { caller, net, control, lease, ttl_ms, alive_until_us: 0 })
    }

    /// Locks and unlocks until a call may still be under way, and gives the lease up then.
    pub(super) async fn run(mut self, has_semaphores: bool) {
        while !self.control.is_stopped() {
            match self.renew().await {
                Renewal::Done if self.lock_once(Turn::now(has_semaphores)).await.is_some() => {
                    world::sleep(pause(self.caller)).await;
                }
                Renewal::Failed => world::sleep(RETRY_PAUSE).await,
                Renewal::Done | Renewal::Ended => break,
            }
        }
        for _attempt in 0..3 {
            let revoked = self.caller.call(Call::LeaseRevoke { lease: self.lease }).await;
            if matches!(revoked, Outcome::Ok { .. }) {
                return;
            }
        }
    }

    /// `None` if the lease cannot be used again.
    async fn lock_once(&mut self, Turn { name, limit }: Turn) -> Option<()> {
        let apis = [LockApi::Native, LockApi::EtcdLock, LockApi::EtcdElection];
        let api = if limit == 1 { *self.caller.rng.pick(&apis) } else { LockApi::Native };
        let (wanted, asked_us) = (Acquisition { api, name, limit, lease: self.lease }, now_us());
        let (Granted(token), calls) = self.acquire(&wanted).await?;
        let (from_us, mut guarded_writes) = (now_us(), Vec::new());
        guarded_writes.extend(self.write(&wanted, token).await);
        let until_us = self.hold().await;
        let released = world::timeout(
            self.caller.record.timeout(CALL_TIMEOUT),
            wanted.release(self.channel(), token),
        )
        .await;
        if self.caller.rng.percent(30) {
            // As a holder that was paused does.
            world::sleep(RETRY_PAUSE).await;
            guarded_writes.extend(self.write(&wanted, token).await);
        }
        let (name, client, key) = (wanted.name.clone().into(), self.caller.number, wanted.key());
        let hold = LockHold {
            name,
            limit,
            client,
            key,
            token,
            asked_us,
            from_us,
            until_us,
            guarded_writes,
            denied_us: None,
        };
        self.caller.record.lock().history.lock_holds.push(hold);
        (released == Ok(true) && calls == 1).then_some(())
    }

    /// Returns the grant, and the number of calls that were made for it.
    async fn acquire(&mut self, wanted: &Acquisition) -> Option<(Granted, u32)> {
        let (began, mut running, mut calls) = (Instant::now(), FuturesUnordered::new(), 0);
        while began.elapsed() < PATIENCE && !self.control.is_stopped() {
            if calls < CALLS_MAX && (running.is_empty() || self.caller.rng.percent(35)) {
                let wait_ms = *self.caller.rng.pick(&[0, 700, 8_000, 8_000]);
                let (call, (respond, response)) = (
                    wanted.clone().acquire(self.channel(), wait_ms),
                    tokio::sync::oneshot::channel(),
                );
                world::spawn(async move {
                    let mut respond = respond;
                    tokio::select! {
                        biased;
                        () = respond.closed() => {}
                        granted = call => drop(respond.send(granted)),
                    }
                });
                running.push(response);
                calls += 1;
            }
            match world::timeout(self.renewal_interval(), running.next()).await {
                Ok(Some(Ok(Some(granted)))) => return Some((granted, calls)),
                Ok(None) => return None,
                Ok(Some(_failed)) => world::sleep(RETRY_PAUSE).await,
                Err(_still_waiting) => {}
            }
            if matches!(self.renew().await, Renewal::Ended) {
                // A grant that still comes is recorded, and must have been true.
                let last =
                    world::timeout(self.caller.record.timeout(CALL_TIMEOUT), running.next()).await;
                return Some((last.ok()??.ok()??, CALLS_MAX));
            }
        }
        None
    }

    /// Renews the lease for a while. Returns until when the client has counted on the lock.
    async fn hold(&mut self) -> u64 {
        let until = Instant::now() + time_to_hold(self.caller);
        loop {
            let alive_until_us = self.alive_until_us;
            if Instant::now() >= until || now_us() >= alive_until_us || self.control.is_stopped() {
                return now_us().min(alive_until_us);
            }
            let pause = match self.renew().await {
                Renewal::Done if now_us() < alive_until_us => self.renewal_interval(),
                Renewal::Failed => RETRY_PAUSE,
                Renewal::Done | Renewal::Ended => return now_us().min(alive_until_us),
            };
            world::sleep(pause.min(until.since(Instant::now()))).await;
        }
    }

    async fn write(&mut self, wanted: &Acquisition, token: Option<u64>) -> Option<u64> {
        world::timeout(
            self.caller.record.timeout(CALL_TIMEOUT),
            wanted.write(self.channel(), token?),
        )
        .await
        .ok()?
    }

    async fn renew(&mut self) -> Renewal {
        let sent_us = now_us();
        match self.caller.call(Call::LeaseKeepAlive { lease: self.lease }).await {
            Outcome::Ok { response: Response::LeaseKeptAlive { ttl_ms: Some(_) }, .. } => {
                self.alive_until_us = trusted_until_us(sent_us, self.ttl_ms);
                Renewal::Done
            }
            Outcome::Ok { .. } => Renewal::Ended,
            Outcome::Refused { .. } | Outcome::Unknown => Renewal::Failed,
        }
    }

    fn renewal_interval(&self) -> Duration {
        Duration::from_millis(1_000.min(self.ttl_ms / 4))
    }

    fn channel(&mut self) -> Channel {
        channel(self.caller, self.net)
    }
}
