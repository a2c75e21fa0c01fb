//! Drains the connections of a site that is not the primary, so that clients connect anew.
//!
//! A load balancer or DNS name directs only new connections to the primary, and a gRPC client keeps
//! its connection however often it is refused. So a connection is drained:
//!
//! - when the site stops being the primary, and once more when load balancers have had time to
//!   notice that;
//! - repeatedly while the site is not a standby either, since its watches get no changes;
//! - after a refusal, which is the only cause for a connection that was made to a standby.
//!
//! This module decides when; `server::http2` sends the GOAWAY. Leader and quorum play no part.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use http::{Response, StatusCode};
use mainstay_consensus::Replica;
use mainstay_kv::SiteRole;
use mainstay_world::{Instant, timeout};
use tokio::sync::watch;
use tracing::info;

/// The interval at which the write gate is checked; it closes without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A write gate that is closed for a shorter time drains nothing.
const CLOSED_MIN: Duration = Duration::from_secs(2);

/// The time after which all connections are drained again.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// The ends of the paths of streams that only the primary serves, in gRPC and in its JSON gateway.
/// Their refusal follows a successful head.
const PRIMARY_STREAMS: [&str; 4] =
    [".Lease/LeaseKeepAlive", "/lease/keepalive", ".Election/Observe", "/election/observe"];

/// gRPC's code `Unavailable`.
const GRPC_UNAVAILABLE: &str = "14";

/// Decides which connections are closed because this site is not the primary.
#[derive(Default)]
pub(crate) struct SiteDrain {
    /// Whether clients belong at the other site.
    is_active: AtomicBool,
    drain_all: watch::Sender<()>,
}

/// Marks a response that never drains its connection: a probe that fails has reached the node that
/// it is meant for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NoDrainMarker;

/// Marks the successful response to a batch in which an operation has the status 503.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnavailableMarker;

/// When the response to a request drains its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainRule {
    Never,
    IfUnavailable,
    Always,
}

/// What a site offers to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SiteState {
    /// It is the primary, or there is no other site.
    Primary,
    /// It has the role of the primary in a pair, and its write gate is closed.
    GateClosed,
    /// It follows the primary, and serves stale reads and watches.
    Standby,
    /// It neither takes writes nor follows.
    Closed,
}

/// Decides from the states of the site when all connections are drained.
#[derive(Debug, Default)]
struct DrainSchedule {
    gate_closed_since: Option<Instant>,
    was_primary: bool,
    next: Option<Instant>,
    /// Whether the next time is the second since the site was the primary.
    is_second: bool,
}

impl SiteDrain {
    /// Follows the role of the site; never returns.
    pub(crate) async fn follow(&self, replica: &Replica) {
        let (mut changes, mut schedule) = (replica.site_changes(), DrainSchedule::default());
        loop {
            let state = SiteState::of(replica);
            let is_due = schedule.is_due(state, Instant::now());
            self.is_active.store(!schedule.was_primary, Ordering::Relaxed);
            if is_due && self.drain_all.send(()).is_ok() {
                let connections = self.drain_all.receiver_count();
                info!(connections, "this site takes no writes; clients are told to reconnect");
            }
            // `consensus` keeps the channel open.
            let _either = timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Changes whenever all connections are drained.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.drain_all.subscribe()
    }

    /// Classifies a request that arrives now.
    pub(crate) fn of_request(&self, path: &str) -> DrainRule {
        if self.is_active.load(Ordering::Relaxed) { DrainRule::of(path) } else { DrainRule::Never }
    }
}

impl DrainRule {
    fn of(path: &str) -> Self {
        if !path.starts_with("/v1/") && PRIMARY_STREAMS.iter().any(|end| path.ends_with(end)) {
            Self::Always
        } else {
            Self::IfUnavailable
        }
    }

    /// Whether `response` drains the connection.
    pub(crate) fn applies_to<B>(self, response: &Response<B>) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::IfUnavailable if response.extensions().get::<NoDrainMarker>().is_some() => false,
            Self::IfUnavailable => {
                let grpc_status = response.headers().get("grpc-status");
                response.status() == StatusCode::SERVICE_UNAVAILABLE
                    || response.extensions().get::<UnavailableMarker>().is_some()
                    || grpc_status.is_some_and(|code| code == GRPC_UNAVAILABLE)
            }
        }
    }
}

impl SiteState {
    fn of(replica: &Replica) -> Self {
        let site = replica.site();
        if site.role == SiteRole::Standby {
            Self::Standby
        } else if !replica.gate().rules().is_primary(&site) {
            Self::Closed
        } else if replica.is_site_paired() && !replica.is_site_open() {
            Self::GateClosed
        } else {
            Self::Primary
        }
    }
}

impl DrainSchedule {
    /// Takes the present state; returns whether all connections are drained now.
    fn is_due(&mut self, state: SiteState, now: Instant) -> bool {
        self.gate_closed_since =
            (state == SiteState::GateClosed).then(|| self.gate_closed_since.unwrap_or(now));
        let is_brief = self.gate_closed_since.is_some_and(|since| now.since(since) < CLOSED_MIN);
        let is_primary = state == SiteState::Primary || is_brief;
        let was_primary = std::mem::replace(&mut self.was_primary, is_primary);
        if is_primary || state == SiteState::Standby && !was_primary && !self.is_second {
            (self.next, self.is_second) = (None, false);
            return false;
        }
        let is_due = was_primary || *self.next.get_or_insert(now + REPEAT_AFTER) <= now;
        if is_due {
            (self.next, self.is_second) = (Some(now + REPEAT_AFTER), was_primary);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{SiteState::*, *};

    /// The seconds at which all connections are drained, for states with their durations.
    fn drained_at(states: &[(SiteState, usize)]) -> Vec<u64> {
        let (start, mut schedule) = (Instant::now(), DrainSchedule::default());
        let states = states.iter().flat_map(|(state, seconds)| vec![*state; *seconds]);
        (0..)
            .zip(states)
            .filter(|(second, state)| schedule.is_due(*state, start + Duration::from_secs(*second)))
            .map(|(second, _state)| second)
            .collect()
    }

    #[test]
    fn a_primary_that_becomes_the_standby_drains_twice() {
        assert_eq!(drained_at(&[(Primary, 10), (Closed, 1), (Standby, 200)]), [10, 40]);
        assert_eq!(drained_at(&[(Primary, 10), (Standby, 200)]), [10, 40]);
        assert_eq!(drained_at(&[(Primary, 10), (Standby, 5), (Primary, 200)]), [10]);
    }

    #[test]
    fn a_standby_keeps_its_connections_also_when_it_takes_over() {
        assert!(
            drained_at(&[(Closed, 5), (Standby, 200), (GateClosed, 1), (Primary, 99)]).is_empty()
        );
    }

    #[test]
    fn a_gate_that_closes_briefly_drains_nothing() {
        assert!(
            drained_at(&[(Primary, 5), (GateClosed, 2), (Primary, 1), (GateClosed, 2)]).is_empty()
        );
    }

    #[test]
    fn a_site_that_neither_writes_nor_follows_drains_repeatedly() {
        assert_eq!(drained_at(&[(Primary, 10), (GateClosed, 70)]), [12, 42, 72]);
        assert_eq!(drained_at(&[(Standby, 10), (Closed, 70), (Standby, 99)]), [40, 70]);
    }

    #[test]
    fn only_refusals_drain_and_only_at_a_site_that_is_not_the_primary() {
        let drain = SiteDrain::default();
        let drains = |path, status: u16, grpc_status| {
            let response = Response::builder().status(status).header("grpc-status", grpc_status);
            drain.of_request(path).applies_to(&response.body(()).expect("is a response"))
        };
        assert!(!drains("/v1/kv/a", 503, "") && !drains("/v3/lease/keepalive", 200, ""));
        drain.is_active.store(true, Ordering::Relaxed);
        for (path, status, grpc_status, expected) in [
            ("/v1/kv/a", 503, "", true),
            ("/v1/kv/a", 404, "", false),
            ("/v1/kv/lease/keepalive", 200, "", false),
            ("/v3/kv/put", 503, "", true),
            ("/v3/lease/keepalive", 200, "", true),
            ("/etcdserverpb.KV/Put", 200, "14", true),
            ("/etcdserverpb.KV/Range", 200, "11", false),
            ("/etcdserverpb.Watch/Watch", 200, "", false),
            ("/etcdserverpb.Lease/LeaseKeepAlive", 200, "", true),
        ] {
            assert_eq!(
                drains(path, status, grpc_status),
                expected,
                "{path} {status} {grpc_status}"
            );
        }
        let probe = Response::builder().status(503).extension(NoDrainMarker).body(());
        assert!(!drain.of_request("/readyz/primary").applies_to(&probe.expect("is a response")));
    }
}
