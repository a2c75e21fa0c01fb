//! The requests of one round.
//!
//! A lease for the whole round carries its keys, so a canary that is killed leaves none behind.
//! That lease is never renewed, which makes its remaining time a reading of the replicated clock.
//! While a watch runs at every node, clients of all nodes compete for two keys, and a second, short
//! lease is renewed and then left to expire. Meanwhile they take a lock and a semaphore in turn.

use std::{cell::Cell, future::pending, time::Duration};

use futures_util::future::join_all;
use mainstay_checkers::history::{
    Call, CasExpectation, Consistency, Outcome, Response, WriteIdentity,
};
use mainstay_world::{Instant, Rng, random_u64, sleep, timeout};

use crate::canary::{
    prefix::{END_KEY, EXPIRING_KEY, LOCKS, SHARED_KEYS},
    recorder::Recorder,
};

const ROUND_TTL_MS: u64 = 60_000;
const EXPIRING_TTL_MS: u64 = 2_000;

/// The number of random calls through each node.
const RANDOM_CALLS: usize = 10;

/// The time before the last renewal, and between two reads of the expiring lease.
const LEASE_PAUSE: Duration = Duration::from_millis(400);

/// How long after its time to live the expiring lease is still read. It is longer than the delay
/// that the verdict tolerates.
const EXPIRY_WAIT: Duration = Duration::from_secs(8);

/// The longest time to live that is waited for, if the cluster raises the one that was requested.
const EXPIRING_TTL_MS_MAX: u64 = 40_000;

struct Round<'a> {
    recorder: &'a Recorder,
    /// The nodes that were reached. The first one takes the calls that any node could.
    nodes: Vec<u32>,
    lease: u64,
    written: Cell<u64>,
}

/// Runs round `number`.
pub(crate) async fn run(recorder: &Recorder, number: u64) {
    let mut nodes = recorder.reached();
    let first = number.checked_rem(nodes.len() as u64).and_then(|at| usize::try_from(at).ok());
    nodes.rotate_left(first.unwrap_or(0));
    let grant = || Call::LeaseGrant { ttl_ms: ROUND_TTL_MS };
    let Some((revision, Response::LeaseGranted { lease, .. })) =
        at_any_node(recorder, &nodes, grant).await
    else {
        return;
    };
    let round = Round { recorder, nodes, lease, written: Cell::new(0) };
    Box::pin(round.watched(revision.saturating_add(1))).await;
    join_all(round.nodes.iter().map(|node| recorder.confirm(*node))).await;
    if let Some(client) = round.nodes.iter().find_map(|node| recorder.client(*node)) {
        let _expires_otherwise = client.lease_revoke(lease).await;
    }
}

impl Round<'_> {
    /// Sends all calls while the watches run, and then waits for the watches to catch up.
    async fn watched(&self, from_revision: u64) {
        let recorder = self.recorder;
        let opened = self.nodes.iter().map(|node| recorder.open_watch(*node, from_revision));
        let mut watches: Vec<_> = join_all(opened).await.into_iter().flatten().collect();
        let watching = async {
            join_all(watches.iter_mut().map(|watch| recorder.follow(watch, u64::MAX))).await;
            pending().await
        };
        let calling = async {
            tokio::join!(self.shared_keys(), self.expiring_lease(), self.locks());
            let end = self.at_any_node(|| self.put(END_KEY, self.lease)).await;
            self.read_clock().await;
            end
        };
        let end = tokio::select! {
            biased;
            never = watching => never,
            end = calling => end,
        };
        let Some((revision, _response)) = end else { return };
        watches.retain(|watch| recorder.client(watch.node).is_some());
        join_all(watches.iter_mut().map(async |watch| {
            if timeout(recorder.timeout(), recorder.follow(watch, revision)).await.is_err() {
                let why = format!("its watch did not reach revision {revision} in time");
                recorder.failed(watch.node, why);
            }
        }))
        .await;
    }

    /// Random calls through all nodes at once. Then a write through each node is read through all,
    /// so that no node that lags escapes by chance.
    async fn shared_keys(&self) {
        join_all(self.nodes.iter().map(|node| self.random_calls(*node))).await;
        let key = SHARED_KEYS[0];
        for writer in &self.nodes {
            self.recorder.call(*writer, self.put(key, self.lease)).await;
            join_all(self.nodes.iter().map(|reader| self.recorder.call(*reader, get(key)))).await;
        }
        self.at_any_node(|| delete(key)).await;
    }

    async fn locks(&self) {
        for (name, limit) in LOCKS {
            join_all(self.nodes.iter().map(|node| self.recorder.hold_lock(*node, name, limit)))
                .await;
        }
    }

    async fn random_calls(&self, node: u32) {
        let mut rng = Rng::new(random_u64());
        let mut expected = SHARED_KEYS.map(|_key| CasExpectation::Absent);
        for _call in 0..RANDOM_CALLS {
            let index = rng.index(SHARED_KEYS.len());
            let key = SHARED_KEYS[index];
            let call = match rng.below(10) {
                0..3 => self.put(key, self.lease),
                3..7 => get(key),
                7 => delete(key),
                _ => Call::CompareAndSet {
                    key: key.into(),
                    expected: expected[index].clone(),
                    value: self.value().into(),
                    lease: self.lease,
                    origin: WriteIdentity::Unnumbered,
                },
            };
            if let Some((_, Response::Got { found, .. })) = ok(self.recorder.call(node, call).await)
            {
                expected[index] = found.map_or(CasExpectation::Absent, |found| {
                    CasExpectation::ModRevision(found.mod_revision)
                });
            }
        }
    }

    async fn expiring_lease(&self) {
        let granted = self.at_any_node(|| Call::LeaseGrant { ttl_ms: EXPIRING_TTL_MS }).await;
        let Some((_, Response::LeaseGranted { lease, ttl_ms: ttl_ms @ ..=EXPIRING_TTL_MS_MAX })) =
            granted
        else {
            return;
        };
        if self.at_any_node(|| self.put(EXPIRING_KEY, lease)).await.is_some() {
            let wait = Duration::from_millis(ttl_ms) + EXPIRY_WAIT;
            join_all(self.nodes.iter().map(|node| self.renew_and_expire(*node, lease, wait))).await;
        }
    }

    /// Renews the lease through a node, and reads there until the lease and then its key are gone.
    async fn renew_and_expire(&self, node: u32, lease: u64, wait: Duration) {
        self.recorder.call(node, Call::LeaseKeepAlive { lease }).await;
        // One node renews it once more, so that the lease ends early if that has no effect.
        if node == self.nodes[0] {
            sleep(LEASE_PAUSE).await;
            self.recorder.call(node, Call::LeaseKeepAlive { lease }).await;
            self.read_clock().await;
        }
        let (deadline, mut is_gone) = (Instant::now() + wait, false);
        while Instant::now() < deadline {
            let call = if is_gone { get(EXPIRING_KEY) } else { Call::LeaseTimeToLive { lease } };
            let Some(outcome) = self.recorder.call(node, call).await else { return };
            match ok(Some(outcome)) {
                Some((_, Response::LeaseTimeToLive { left_ms: None })) => is_gone = true,
                Some((_, Response::Got { found: None, .. })) => return,
                _ => sleep(LEASE_PAUSE).await,
            }
        }
    }

    async fn read_clock(&self) {
        self.at_any_node(|| Call::LeaseTimeToLive { lease: self.lease }).await;
    }

    async fn at_any_node(&self, call: impl Fn() -> Call) -> Option<(u64, Response)> {
        at_any_node(self.recorder, &self.nodes, call).await
    }

    fn put(&self, key: &'static str, lease: u64) -> Call {
        let (key, value) = (key.into(), self.value().into());
        Call::Put { key, value, lease, origin: WriteIdentity::Unnumbered }
    }

    /// A value that is unique in the round.
    fn value(&self) -> String {
        self.written.set(self.written.get() + 1);
        format!("v{}", self.written.get())
    }
}

/// Tries one node after another until a call succeeds.
async fn at_any_node(
    recorder: &Recorder,
    nodes: &[u32],
    call: impl Fn() -> Call,
) -> Option<(u64, Response)> {
    for node in nodes {
        if let Some(response) = ok(recorder.call(*node, call()).await) {
            return Some(response);
        }
    }
    None
}

/// The revision and the response of a call that succeeded.
fn ok(outcome: Option<Outcome>) -> Option<(u64, Response)> {
    match outcome? {
        Outcome::Ok { revision, response, .. } => Some((revision, response)),
        Outcome::Refused { .. } | Outcome::Unknown => None,
    }
}

fn get(key: &'static str) -> Call {
    Call::Get { key: key.into(), consistency: Consistency::Linearizable }
}

fn delete(key: &'static str) -> Call {
    Call::Delete { key: key.into(), origin: WriteIdentity::Unnumbered }
}
