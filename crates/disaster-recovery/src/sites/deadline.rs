//! When a change of roles is overdue.
//!
//! A change that makes no progress is, whoever began it. An operator's failover and the second half
//! of a drill also have a deadline, so that they cannot take effect when the operator has long turned
//! to something else.

use std::time::Duration;

use mainstay_kv::{SiteEventKind, Takeover, WALL_SKEW_MS_MAX};
use mainstay_roles::Phase;
use mainstay_world::{self as world, Instant};

use crate::sites::{SiteView, Sites};

/// How long an operator's order is valid.
pub(super) const ORDER_VALID_FOR: Duration = Duration::from_secs(30);

/// How long a change may make no progress, with a fast store.
const STALL_MAX: Duration = Duration::from_secs(10);

/// What a leader remembers of its site's change.
#[derive(Default)]
pub(super) struct ChangeDeadline {
    /// The term in which this node last led, and the order that it knew then.
    order: Option<(u64, Option<SeenOrder>)>,
    /// The changes and the segments of the site, and since when it has them.
    progress: Option<((u64, u64), Instant)>,
}

#[derive(Clone, Copy)]
struct SeenOrder {
    /// Its time in the history, which earlier formats lack.
    wall_ms: Option<u64>,
    expires: Instant,
}

impl ChangeDeadline {
    /// Takes the present state, and returns the time that the change has left; `None` if there is
    /// none, or this node does not lead.
    pub(super) fn time_left(&mut self, sites: &Sites, view: &SiteView) -> Option<Duration> {
        let archived = sites.archiver().shared.state.borrow().status.newest_segment;
        let segments = if view.site.is_closed() { archived } else { view.site.next_segment };
        self.time_left_at(view, segments, sites.with_store_calls(STALL_MAX, 4))
    }

    fn time_left_at(
        &mut self,
        view: &SiteView,
        segments: u64,
        stall: Duration,
    ) -> Option<Duration> {
        if !view.is_leader {
            *self = Self::default();
            return None;
        }
        let (now, progress) = (Instant::now(), (view.site.changes, segments));
        self.progress.take_if(|(before, _since)| *before != progress);
        let stalls = self.progress.get_or_insert((progress, now)).1 + stall;
        let can_stall =
            matches!(view.phase, Phase::TakingOver(_) | Phase::Draining(_) | Phase::HandingOver(_));
        let stalls = can_stall.then_some(stalls);
        let order = self.order_of(view, now);
        // An order that is still to be replayed from the log must not count as one that has just come.
        self.order = (view.is_caught_up || order.is_some()).then_some((view.term, order));
        let ends = stalls.into_iter().chain(order.map(|order| order.expires)).min()?;
        Some(ends.since(now))
    }

    fn order_of(&self, view: &SiteView, now: Instant) -> Option<SeenOrder> {
        let last = |kind| view.site.history.iter().rfind(|event| event.kind == kind);
        let event = match view.phase.takeover() {
            Some(Takeover::Requested | Takeover::Forced) => last(SiteEventKind::FailoverOrdered),
            _ if view.owes_switch_back() => last(SiteEventKind::SwitchoverDrill),
            _ => return None,
        };
        let wall_ms = event.map(|event| event.wall_ms);
        let known = self.order.filter(|(term, _order)| *term == view.term).map(|(_term, it)| it);
        if let Some(order) = known.flatten().filter(|order| order.wall_ms == wall_ms) {
            return Some(order);
        }
        let age_ms = wall_ms.map(|wall_ms| wall_ms.abs_diff(world::wall_clock_ms()));
        Some(SeenOrder { wall_ms, expires: now + validity(age_ms, known.is_some()) })
    }
}

/// How long an order of this age by the wall clock is still valid. One that arrived while this node
/// led is new, even if the clocks of the nodes differ.
fn validity(age_ms: Option<u64>, has_just_arrived: bool) -> Duration {
    let age_ms = age_ms.filter(|age_ms| !has_just_arrived || *age_ms > WALL_SKEW_MS_MAX);
    ORDER_VALID_FOR.saturating_sub(Duration::from_millis(age_ms.unwrap_or(0)))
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
        let (takeover, history) = (is_ordered.then_some(Takeover::Forced), vec![event]);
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
            assert_eq!(validity(age_ms, has_just_arrived).as_secs(), left_s, "{age_ms:?}");
        }
    }
}
