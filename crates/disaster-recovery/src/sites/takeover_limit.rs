//! How long a site may go on taking over.
//!
//! A failover that makes no progress is given up, whoever began it. An operator's order also has a
//! deadline, so that it cannot take effect when the operator has long turned to something else.

use std::time::Duration;

use mainstay_kv::{SiteEventKind, SiteRole, Takeover, WALL_SKEW_MS_MAX};
use mainstay_world::{self as world, Instant};

use crate::sites::SiteView;

/// How long an operator's order is valid.
pub(super) const ORDER_VALID_FOR: Duration = Duration::from_secs(30);

/// How long a standby's failover may make no progress.
const STALL_MAX: Duration = Duration::from_secs(10);

/// What a leader remembers of its site's takeover.
#[derive(Default)]
pub(super) struct TakeoverLimit {
    /// The term in which this node last led, and the order that it knew then.
    order: Option<(u64, Option<SeenOrder>)>,
    /// The changes and the next segment of the site, and since when it has them.
    progress: Option<((u64, u64), Instant)>,
}

#[derive(Clone, Copy)]
struct SeenOrder {
    /// Its time in the history, which earlier formats lack.
    wall_ms: Option<u64>,
    expires: Instant,
}

impl TakeoverLimit {
    /// Takes the present state, and returns the time that the takeover has left; `None` if there is
    /// none, or this node does not lead.
    pub(super) fn time_left(&mut self, view: &SiteView) -> Option<Duration> {
        if !view.is_leader {
            *self = Self::default();
            return None;
        }
        let (now, progress) = (Instant::now(), (view.site.changes, view.site.next_segment));
        self.progress.take_if(|(before, _since)| *before != progress);
        let stalls = self.progress.get_or_insert((progress, now)).1 + STALL_MAX;
        let stalls =
            view.site.takeover.filter(|_it| view.site.role == SiteRole::Standby).map(|_it| stalls);
        let order = self.order_of(view, now);
        // An order that is still to be replayed from the log must not count as one that has just come.
        self.order = (view.is_caught_up || order.is_some()).then_some((view.term, order));
        let ends = stalls.into_iter().chain(order.map(|order| order.expires)).min()?;
        Some(ends.since(now))
    }

    fn order_of(&self, view: &SiteView, now: Instant) -> Option<SeenOrder> {
        view.site.takeover.filter(|takeover| *takeover != Takeover::Automatic)?;
        let mut events = view.site.history.iter().rev();
        let event = events.find(|event| event.kind == SiteEventKind::FailoverOrdered);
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

    use mainstay_consensus::WriteGate;
    use mainstay_kv::{Chain, Site, SiteEvent};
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
            let mut limit = TakeoverLimit::default();
            assert_eq!(limit.time_left(&view(false, was_caught_up)), None);
            let left = limit.time_left(&view(true, true)).expect("there is an order");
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
