//! When a change of roles is overdue.
//!
//! A change that makes no progress is overdue, whoever began it. An operator's failover and the second half
//! of a drill also have a deadline, so that they cannot take effect when the operator has long turned
//! to something else.

use std::time::Duration;

use mainstay_kv::{SiteEventKind, Takeover, WALL_SKEW_MS_MAX};
use mainstay_site_roles::Phase;
use mainstay_world::{self as world, Instant};

use crate::sites::{SiteView, Sites};

/// How long an operator's order is valid.
pub(super) const ORDER_VALID_FOR: Duration = Duration::from_secs(30);

/// How long a change may make no progress, with a fast store.
const STALL_MAX: Duration = Duration::from_secs(10);

/// What a leader remembers of its site's change.
#[derive(Default)]
pub(super) struct ChangeDeadline {
    /// The term in which this node last led and knew whether an order was under way.
    watched_term: Option<u64>,
    /// The order that was under way then.
    order: Option<SeenOrder>,
    progress: Option<Progress>,
}

/// An operator's failover, or the switch back of a drill, as this leader has seen it.
#[derive(Clone, Copy)]
struct SeenOrder {
    /// Its time in the history, which earlier formats lack.
    wall_ms: Option<u64>,
    expires: Instant,
}

/// How far the site has come, and since when it has stood there.
#[derive(Clone, Copy)]
struct Progress {
    site_changes: u64,
    segments: u64,
    since: Instant,
}

impl ChangeDeadline {
    /// The time until the site's change of role is overdue; `None` if no change is under way, or this
    /// node does not lead. A closed primary makes progress by archiving segments, a standby by applying
    /// them.
    pub(super) fn time_left(&mut self, sites: &Sites, view: &SiteView) -> Option<Duration> {
        let archived = sites.archiver().shared.state.borrow().status.newest_segment;
        let segments = if view.site.is_closed() { archived } else { view.site.next_segment };
        self.time_left_at(view, segments, sites.with_store_calls(STALL_MAX, 4))
    }

    /// The time until the site's switchover or failover is overdue. The earlier limit counts:
    /// - It stalls after `stall_max` without progress. Progress is a change of the site's stored
    ///   state or of `segments`, the count of archive segments written or applied.
    /// - An order expires after a fixed time. An order is an operator's failover, or the switch
    ///   back of a drill.
    ///
    /// Returns `None` if neither limit applies, or this node does not lead.
    fn time_left_at(
        &mut self,
        view: &SiteView,
        segments: u64,
        stall_max: Duration,
    ) -> Option<Duration> {
        if !view.is_leader {
            *self = Self::default();
            return None;
        }
        let now = Instant::now();
        let site_changes = view.site.changes;
        // Any progress restarts the stall timer.
        self.progress.take_if(|old| old.site_changes != site_changes || old.segments != segments);
        let progress = self.progress.get_or_insert(Progress { site_changes, segments, since: now });
        let can_stall =
            matches!(view.phase, Phase::TakingOver(_) | Phase::Draining(_) | Phase::HandingOver(_));
        let stalls_at = can_stall.then_some(progress.since + stall_max);
        self.order = self.order_under_way(view, now);
        // An order that first appears later in this term counts as new, and gets its full time.
        // That must not apply while a new leader replays its log, where it may find an old order.
        let is_order_state_known = view.is_caught_up || self.order.is_some();
        self.watched_term = is_order_state_known.then_some(view.term);
        let expires_at = self.order.map(|order| order.expires);
        let overdue_at = stalls_at.into_iter().chain(expires_at).min()?;
        Some(overdue_at.since(now))
    }

    /// The time-limited operation (order) that the site is carrying out, with its expiry: an
    /// operator's failover, or the switch back of a drill. The expiry is fixed when this leader
    /// first sees the operation, from the age of the event that began it in the site's history.
    fn order_under_way(&self, view: &SiteView, now: Instant) -> Option<SeenOrder> {
        let kind = match view.phase.takeover() {
            Some(Takeover::Requested | Takeover::Forced) => SiteEventKind::FailoverOrdered,
            _ if view.owes_switch_back() => SiteEventKind::SwitchoverDrill,
            _ => return None,
        };
        let event = view.site.history.iter().rfind(|event| event.kind == kind);
        // The time of its event identifies an order.
        let ordered_at_ms = event.map(|event| event.wall_ms);
        let has_checked_in_term = self.watched_term == Some(view.term);
        if has_checked_in_term && self.order.is_some_and(|seen| seen.wall_ms == ordered_at_ms) {
            return self.order;
        }
        // If an earlier check in this term did not find this order, it has only just arrived.
        let age_ms = ordered_at_ms.map(|at_ms| at_ms.abs_diff(world::wall_clock_ms()));
        let expires = now + remaining_validity(age_ms, has_checked_in_term);
        Some(SeenOrder { wall_ms: ordered_at_ms, expires })
    }
}

/// How much longer an operator's command may take effect, if it is `age_ms` old by the wall clock.
/// A command of unknown age gets the full time. So does one that `has_just_arrived` at this leader,
/// if clock skew between the nodes can explain its age.
fn remaining_validity(age_ms: Option<u64>, has_just_arrived: bool) -> Duration {
    match age_ms {
        None => ORDER_VALID_FOR,
        Some(age_ms) if has_just_arrived && age_ms <= WALL_SKEW_MS_MAX => ORDER_VALID_FOR,
        Some(age_ms) => ORDER_VALID_FOR.saturating_sub(Duration::from_millis(age_ms)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mainstay_kv::{Chain, Site, SiteEvent, SiteRole};
    use mainstay_replica::write_gate::WriteGate;
    use mainstay_storage::Identity;

    use super::*;

    /// The leader of a standby, which was ordered to take over a minute ago if `is_ordered`.
    fn view(is_ordered: bool, is_caught_up: bool) -> SiteView {
        let event = SiteEvent {
            wall_ms: world::wall_clock_ms() - 60_000,
            kind: SiteEventKind::FailoverOrdered,
            epoch: 1,
            revision: 1,
            rto_ms: None,
            rpo_ms: None,
            detail: String::new(),
        };
        let takeover = is_ordered.then_some(Takeover::Forced);
        let history = vec![event];
        SiteView {
            identity: Identity { cluster_id: 1, node_id: 1, epoch: 1 },
            phase: takeover.map_or(Phase::Standby, Phase::TakingOver),
            site: Arc::new(Site { role: SiteRole::Standby, takeover, history, ..Site::default() }),
            chain: Chain::default(),
            pair: WriteGate::default().pair(),
            witness: None,
            is_leader: true,
            term: 2,
            is_caught_up,
        }
    }

    #[tokio::test]
    async fn an_order_that_a_new_leader_replays_from_its_log_is_not_taken_for_a_new_one() {
        for (was_caught_up, has_expired) in [(false, true), (true, false)] {
            let mut limit = ChangeDeadline::default();
            assert_eq!(limit.time_left_at(&view(false, was_caught_up), 1, STALL_MAX), None);
            let left =
                limit.time_left_at(&view(true, true), 1, STALL_MAX).expect("there is an order");
            assert_eq!(left.is_zero(), has_expired);
        }
    }

    #[test]
    fn an_inherited_order_counts_from_its_stored_time() {
        const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
        for (age_ms, has_just_arrived, left_s) in [
            (Some(10_000), false, 20),
            (Some(DAY_MS), false, 0),
            (Some(60_000), true, 30),
            (Some(DAY_MS), true, 0),
            (None, false, 30),
        ] {
            let left = remaining_validity(age_ms, has_just_arrived);
            assert_eq!(left.as_secs(), left_s, "{age_ms:?}");
        }
    }
}
