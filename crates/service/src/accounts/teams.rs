//! The rates of a role on this node, which all of its users share.
//!
//! The size of a response is unknown when its request is admitted. So bytes are charged as they
//! are sent, and a team that has used more than its limit allows is refused until it has made up for
//! that. Meanwhile its events and large responses are slowed down. A write is charged only once it
//! is admitted, so one of any size gets through, and retries do not prolong the wait.

use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use bytesize::ByteSize;
use mainstay_kv::limits::{RoleLimit, RoleLimits};
use mainstay_resilience::{Priority, TokenBucket};

use super::Account;
use crate::error::limit::{Limit, Throttled};

/// A team may use the bytes of this time at once.
const BURST: Duration = Duration::from_secs(1);

/// The longest that a team is refused for bytes that it has used.
const DEBT_MAX: Duration = Duration::from_secs(60);

/// The longest pause in a response, so that its client does not take the node for dead.
const SENDING_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time after which a client whose limit is 0 should retry.
pub(crate) const BLOCKED_RETRY: Duration = Duration::from_secs(1);

/// The users of a role that has limits.
#[derive(Debug)]
pub(crate) struct Team {
    role: String,
    pub(super) limits: RoleLimits,
    /// `None` without a limit on requests, and for the limit 0.
    requests: Option<TokenBucket>,
    /// The time in microseconds up to which its bytes are used.
    bytes_used_until: AtomicU64,
}

impl Team {
    pub(super) fn new(role: &str, limits: RoleLimits) -> Self {
        let rate = limits
            .get(&RoleLimit::Requests)
            .and_then(|rate| NonZeroU32::new(u32::try_from(*rate).unwrap_or(u32::MAX)));
        let requests = rate.map(|rate| TokenBucket::new(rate, rate));
        Self { role: role.to_owned(), limits, requests, bytes_used_until: AtomicU64::new(0) }
    }

    pub(super) fn spend_bytes(&self, bytes: u64, now: Duration) {
        let Some(cost) = self.cost_us(bytes) else { return };
        let spend =
            |until: u64| until.max(micros(now)).saturating_add(cost).min(micros(now + DEBT_MAX));
        self.bytes_used_until.update(Relaxed, Relaxed, spend);
    }

    /// The time in microseconds in which the team may use `bytes`; `None` without a limit.
    fn cost_us(&self, bytes: u64) -> Option<u64> {
        Some(
            bytes.saturating_mul(1_000_000).div_ceil((*self.limits.get(&RoleLimit::Bytes)?).max(1)),
        )
    }

    /// How long the team has to wait until it may use more bytes after the `unsent` ones, if it has
    /// to.
    fn byte_debt(&self, now: Duration, unsent: u64) -> Option<Duration> {
        let used_until = self.bytes_used_until.load(Relaxed).max(micros(now));
        Duration::from_micros(used_until.saturating_add(self.cost_us(unsent)?))
            .checked_sub(now + BURST)
    }

    /// Why a request has to wait for the team's bytes, if it has to.
    fn check_bytes(&self, now: Duration, unsent: u64) -> Option<Throttled> {
        let rate = *self.limits.get(&RoleLimit::Bytes)?;
        let wait = self.byte_debt(now, unsent)?;
        let excess = ByteSize(micros(wait).saturating_mul(rate) / 1_000_000);
        let usage = format!(
            "the role {:?} has the limit bytes={}/s, and is {excess} beyond it",
            self.role,
            ByteSize(rate)
        );
        Some(Throttled {
            limit: Limit::RoleBytes,
            of: Some(usage.into()),
            wait,
            is_reserved: false,
        })
    }

    /// Charges a request. Returns why it has to wait or is refused.
    fn charge_request(&self, now: Duration, wait_max: Duration) -> Option<Throttled> {
        let rate = *self.limits.get(&RoleLimit::Requests)?;
        let (wait, is_reserved) =
            match self.requests.as_ref().map(|it| it.reserve(Priority::Critical, 1, now, wait_max))
            {
                Some(Ok(Duration::ZERO)) => return None,
                Some(Ok(wait)) => (wait, true),
                Some(Err(exceeded)) => (exceeded.retry_after.unwrap_or(BLOCKED_RETRY), false),
                None => (BLOCKED_RETRY, false),
            };
        let state = if rate == 0 { "which blocks it" } else { "and has used all of them" };
        let usage = format!("the role {:?} has the limit requests={rate}/s, {state}", self.role);
        Some(Throttled { limit: Limit::RoleRequests, of: Some(usage.into()), wait, is_reserved })
    }
}

impl Account {
    /// How long to wait before the next events or the next part of a large response, if its roles
    /// have used more bytes than they may.
    #[inline]
    pub(crate) fn sending_pause(&self) -> Option<Duration> {
        if !self.is_limited() {
            return None;
        }
        let now = self.totals.started.elapsed();
        let longest =
            self.state.lock().teams.iter().filter_map(|team| team.byte_debt(now, 0)).max();
        longest.map(|debt| debt.min(SENDING_PAUSE_MAX))
    }

    /// Why its roles may not get a further result after `unsent` bytes, which are not charged yet.
    pub(crate) fn check_bytes_after(&self, unsent: u64) -> Option<Throttled> {
        let (state, now) = (self.state.lock(), self.totals.started.elapsed());
        state.teams.iter().filter_map(|team| team.check_bytes(now, unsent)).max_by_key(|it| it.wait)
    }

    /// Charges a request that writes `bytes` to the roles of its user. Returns the limit that refuses
    /// it, or else the one that delays it the longest. A request that `frees_space` is not refused
    /// for bytes.
    pub(crate) fn charge_teams(
        &self,
        bytes: usize,
        frees_space: bool,
        wait_max: Duration,
    ) -> Option<Throttled> {
        let (state, now) = (self.state.lock(), self.totals.started.elapsed());
        let mut longest = None;
        for team in &state.teams {
            let of_bytes = team
                .check_bytes(now, 0)
                .filter(|_| !frees_space)
                .map(|it| Throttled { is_reserved: it.wait <= wait_max, ..it });
            longest = Throttled::worse(longest, of_bytes);
            if longest.as_ref().is_none_or(|it: &Throttled| it.is_reserved) {
                longest = Throttled::worse(longest, team.charge_request(now, wait_max));
            }
        }
        if longest.as_ref().is_none_or(|it| it.is_reserved) {
            for team in &state.teams {
                team.spend_bytes(bytes as u64, now);
            }
        }
        longest
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
