//! A client that treats the native routes as real programs and proxies do. It hangs up, repeats a
//! request while the first connection is open, has a copy delivered late, and never renews: it
//! trusts the time to live that it was told.

use std::{sync::Arc, time::Duration};

use http::Method;
use mainstay_client::{ErrorCode, PageRequest, lock_key};
use mainstay_kv::KeyValue;
use mainstay_world::{self as world, Net};

use super::{
    CALL_TIMEOUT, CALLS_MAX, RETRY_PAUSE, Turn,
    calls::{NativeRequest, NativeResponse},
    channel, time_to_hold, trusted_until_us, until_stopped,
};
use crate::{
    history::{AbandonedLock, KeyedLockOutcome, KeyedLockResponse, LockHold},
    record::SharedRunRecord,
    workload::{ClientControl, etcd::channel::Channel, now_us, recording_client::RecordingClient},
};

/// The time to live with an idempotency key; short, so that a repetition often finds it spent.
const KEYED_TTL_MS: u64 = 3_000;

/// That without a key; well above the time for which an abandoned lock may stay.
const UNKEYED_TTL_MS: u64 = 12_000;

/// One acquisition.
pub(super) struct ImpatientClient<'a> {
    caller: &'a mut RecordingClient,
    net: &'a Arc<dyn Net>,
    control: &'a ClientControl,
    turn: Turn,
    asked_us: u64,
    /// The value of the lock, and the idempotency key if there is one.
    id: String,
}

#[derive(Clone, Copy)]
struct Grant {
    token: u64,
    lease: u64,
    until_us: u64,
}

/// Sends the requests of an acquisition with an idempotency key, and records their responses.
#[derive(Clone)]
struct KeyedSender {
    record: SharedRunRecord,
    name: String,
    idempotency_key: String,
    asked_us: u64,
}

impl<'a> ImpatientClient<'a> {
    pub(super) fn new(
        caller: &'a mut RecordingClient,
        net: &'a Arc<dyn Net>,
        control: &'a ClientControl,
        turn: Turn,
    ) -> Self {
        let asked_us = now_us();
        let id = format!("{}-{asked_us}", caller.number);
        Self { caller, net, control, turn, asked_us, id }
    }

    pub(super) async fn run(mut self) {
        self.caller.wait_while_quiet().await;
        let control = self.control;
        let finished = match self.caller.rng.below(3) {
            0 => until_stopped(self.without_key(), control).await,
            1 => until_stopped(self.with_key(format!("ttl_ms={KEYED_TTL_MS}")), control).await,
            _ => until_stopped(self.with_own_lease(), control).await,
        };
        if finished.flatten().is_none() {
            self.caller.switch_node();
        }
    }

    async fn with_own_lease(&mut self) -> Option<()> {
        let body = format!("{{\"ttl_ms\": {}}}", 2 * KEYED_TTL_MS);
        let granted = self.call(NativeRequest::new(Method::POST, "leases").body(body)).await?;
        world::sleep(self.up_to_ms(KEYED_TTL_MS)).await;
        self.with_key(format!("lease={}", granted.number("id")?)).await
    }

    /// `lease` is the parameter that gives the lease.
    async fn with_key(&mut self, lease: String) -> Option<()> {
        let sender = KeyedSender {
            record: self.caller.record.clone(),
            name: self.turn.name.clone(),
            idempotency_key: self.id.clone(),
            asked_us: self.asked_us,
        };
        let request = self.request(&lease).idempotency_key(self.id.clone());
        if self.caller.rng.percent(50) {
            let delay = self.up_to_ms(4_000);
            let late_copy = sender.clone().acquire(request.clone(), self.channel());
            world::spawn(async move {
                world::sleep(delay).await;
                late_copy.await
            });
        }
        let grant = match self.repeat(&sender, &request).await {
            // It asks once more with the same key, as a program that polls does.
            None if self.caller.rng.percent(50) => self.repeat(&sender, &request).await,
            first => first,
        }?;
        self.hold(grant).await;
        let (sent_us, release) = (now_us(), self.release(grant));
        let ending = *self.caller.rng.pick(&["", "-release"]);
        self.insist(release.idempotency_key(format!("{}{ending}", self.id))).await?;
        sender.record(sent_us, KeyedLockOutcome::Ended);
        Some(())
    }

    /// Sends `request` until a response is definite.
    async fn repeat(&mut self, sender: &KeyedSender, request: &NativeRequest) -> Option<Grant> {
        for _call in 0..CALLS_MAX {
            let mut call = world::spawn(sender.clone().acquire(request.clone(), self.channel()));
            match world::timeout(self.up_to_ms(2_000), &mut call).await {
                Ok(Ok(Some(definite))) => return definite,
                Err(_elapsed) if self.caller.rng.percent(60) => call.abort(),
                _ => {}
            }
            world::sleep(self.up_to_ms(KEYED_TTL_MS * 4 / 5)).await;
        }
        None
    }

    /// Asks once, and may hang up.
    async fn without_key(&mut self) -> Option<()> {
        let request = self.request(&format!("ttl_ms={UNKEYED_TTL_MS}"));
        let (channel, sent_us) = (self.channel(), now_us());
        match world::timeout(self.up_to_ms(4_000), request.send(channel.clone())).await {
            Ok(Some(response)) if response.is_success => {
                let grant = Grant::of(&response, sent_us)?;
                self.hold(grant).await;
                return self.revoke(grant.lease).await;
            }
            Ok(_refused_or_broken) => {}
            Err(_elapsed) => {
                // Once the node responds on that connection, it has seen the request cancelled.
                world::sleep(RETRY_PAUSE).await;
                NativeRequest::new(Method::GET, "cluster/settings").send(channel).await;
            }
        }
        self.follow_abandoned().await
    }

    /// Records if the request that the client has given up gets the lock, and ends it then.
    async fn follow_abandoned(&mut self) -> Option<()> {
        let (abandoned_us, mut has_waited) = (now_us(), false);
        let lease = loop {
            match self.own_place().await {
                Some(Some((own, true))) => break own.lease,
                Some(Some((_own, false))) => has_waited = true,
                Some(None) => return Some(()),
                None => self.caller.switch_node(),
            }
            world::sleep(RETRY_PAUSE).await;
        };
        let read = self.call(NativeRequest::new(Method::GET, &format!("leases/{lease}"))).await;
        // Otherwise the grant may have been on its way when the client went.
        if has_waited && let Some(remaining_ms) = read.and_then(|it| it.number("remaining_ms")) {
            self.caller.record.lock().history.abandoned_locks.push(AbandonedLock {
                name: self.turn.name.clone().into(),
                client: self.caller.number,
                asked_us: self.asked_us,
                abandoned_us,
                seen_us: now_us(),
                remaining_ms,
            });
        }
        self.revoke(lease).await
    }

    /// The key of this acquisition if there is one, and whether it holds; `None` after a failure.
    async fn own_place(&self) -> Option<Option<(KeyValue, bool)>> {
        let prefix = lock_key::prefix(self.turn.name.as_bytes());
        let request = PageRequest { prefix, ..PageRequest::default() };
        let mut pairs = self.caller.client().page(&request).await.ok()?.value.pairs;
        pairs.sort_by_key(|pair| pair.create_revision);
        let own = pairs.into_iter().zip(0..).find(|(pair, _ahead)| pair.value == self.id);
        Some(own.map(|(pair, ahead)| (pair, ahead < self.turn.limit)))
    }

    /// Holds without a renewal, sometimes for nearly all the time that it was told, and writes.
    async fn hold(&mut self, Grant { token, lease, until_us }: Grant) {
        let from_us = now_us();
        let left = Duration::from_micros(until_us.saturating_sub(from_us));
        let long = Duration::from_millis(UNKEYED_TTL_MS / 2);
        let wanted = if self.caller.rng.percent(30) { long } else { time_to_hold(self.caller) };
        world::sleep(wanted.min(left.saturating_sub(RETRY_PAUSE))).await;
        let written = self.call(NativeRequest::guarded_write(&self.turn.name, token)).await;
        let is_denied =
            written.as_ref().is_some_and(|it| it.code() == Some(ErrorCode::LockNotHeld));
        let Turn { name, limit } = &self.turn;
        self.caller.record.lock().history.lock_holds.push(LockHold {
            name: name.clone().into(),
            limit: *limit,
            client: self.caller.number,
            key: lock_key::of(name.as_bytes(), *limit, lease),
            token: Some(token),
            asked_us: self.asked_us,
            from_us,
            until_us: now_us().min(until_us),
            guarded_writes: written.and_then(|it| it.number("revision")).into_iter().collect(),
            denied_us: is_denied.then(now_us),
        });
    }

    fn request(&mut self, lease: &str) -> NativeRequest {
        let (Turn { name, limit }, wait_ms) =
            (&self.turn, self.caller.rng.pick(&[0, 700, 4_000, 4_000]));
        let path = format!("locks/{name}?{lease}&limit={limit}&wait_ms={wait_ms}");
        NativeRequest::new(Method::PUT, &path).body(self.id.clone())
    }

    fn release(&self, Grant { token, .. }: Grant) -> NativeRequest {
        NativeRequest::new(Method::DELETE, &format!("locks/{}?token={token}", self.turn.name))
    }

    async fn revoke(&mut self, lease: u64) -> Option<()> {
        self.insist(NativeRequest::new(Method::DELETE, &format!("leases/{lease}"))).await
    }

    /// Repeats `request` a few times, until it succeeds.
    async fn insist(&mut self, request: NativeRequest) -> Option<()> {
        for _call in 0..CALLS_MAX {
            if self.call(request.clone()).await.is_some_and(|response| response.is_success) {
                return Some(());
            }
        }
        None
    }

    async fn call(&mut self, request: NativeRequest) -> Option<NativeResponse> {
        let limit = self.caller.record.timeout(CALL_TIMEOUT);
        world::timeout(limit, request.send(self.channel())).await.ok()?
    }

    fn channel(&mut self) -> Channel {
        channel(self.caller, self.net)
    }

    fn up_to_ms(&mut self, most: u64) -> Duration {
        Duration::from_millis(self.caller.rng.between(1..=most))
    }
}

impl Grant {
    fn of(response: &NativeResponse, sent_us: u64) -> Option<Self> {
        let until_us = trusted_until_us(sent_us, response.number("ttl_ms")?);
        Some(Self { token: response.number("token")?, lease: response.number("lease")?, until_us })
    }
}

impl KeyedSender {
    /// The grant or the refusal; `None` if the request has to be repeated.
    async fn acquire(self, request: NativeRequest, channel: Channel) -> Option<Option<Grant>> {
        let sent_us = now_us();
        let response = request.send(channel).await?;
        let grant = Grant::of(&response, sent_us);
        let outcome = match (grant, response.code()) {
            (Some(grant), _) => KeyedLockOutcome::Granted(grant.token),
            // A copy also finds its key or lease gone if another copy has left the queue.
            (None, Some(ErrorCode::Held | ErrorCode::LeaseNotFound | ErrorCode::LockLost)) => {
                KeyedLockOutcome::Refused
            }
            (None, Some(ErrorCode::AcquisitionEnded)) => KeyedLockOutcome::Ended,
            (None, _) => return None,
        };
        self.record(sent_us, outcome);
        Some(grant)
    }

    fn record(&self, sent_us: u64, outcome: KeyedLockOutcome) {
        self.record.lock().history.keyed_lock_responses.push(KeyedLockResponse {
            name: self.name.clone().into(),
            idempotency_key: self.idempotency_key.clone(),
            asked_us: self.asked_us,
            sent_us,
            received_us: now_us(),
            outcome,
        });
    }
}
