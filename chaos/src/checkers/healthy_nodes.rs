//! Checks that every healthy node serves requests after a single fault.
//!
//! A client that changes nodes after an error would hide nodes that do not serve, so only writes of
//! pinned clients count, which stay at one node. A fault is single if no other was active in the
//! seconds before; it is checked until the next one begins. A fault during a requested leadership
//! transfer does not count as single, because the leader has already stopped accepting writes.
//! Slow, narrow, jittery and lossy links are excluded only if they are the leader's: it stays in office
//! while a quorum responds, and commits at the speed of its links.

use std::collections::BTreeMap;

use mainstay_tools::scenario::Fault;

use super::{CheckerTolerances, Rule, Violation};
use crate::{
    history::{Call, History, Operation, Response},
    timeline::{EventKind, FaultKind, FaultWindow, Role, SecondsDisplay, Timeline},
};

/// The time without any other fault before a single fault, in simulated microseconds.
const CALM_US: u64 = 3_000_000;

/// The additional time for a fault of the leader's links that lets heartbeats pass, in milliseconds.
/// The leader first has to tell it from a slow link.
const PARTIAL_FAULT_MS: u64 = 3_000;

/// Checks the time after every single fault.
#[must_use]
pub fn check(timeline: &Timeline, history: &History, bounds: &CheckerTolerances) -> Vec<Violation> {
    let mut calls: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        if history.pinned_clients.contains(&operation.client) {
            calls.entry(operation.node).or_default().push(operation);
        }
    }
    let faults = timeline.faults();
    let transfers_us = timeline.transfers_us();
    let mut violations = Vec::new();
    for (number, window) in faults.iter().enumerate() {
        if transfers_us.iter().any(|transfer| transfer.contains(&window.began_us)) {
            continue;
        }
        let Some(single_until_us) = single_until_us(&faults, number, bounds) else { continue };
        let is_on_leader = is_on_leader(timeline, window);
        let degrades_links = matches!(
            window.fault.kind,
            FaultKind::Step(Fault::Delay | Fault::PacketLoss | Fault::Bandwidth)
        );
        if is_on_leader && degrades_links {
            continue;
        }
        for node in &window.fault.healthy {
            // A member that is removed loses its vote, and its process ends without a fault.
            let removed_us = timeline.events().iter().find_map(|event| {
                let ended = match &event.kind {
                    EventKind::Stopped => event.node == Some(*node),
                    EventKind::VotersChange { from, to } => {
                        from.iter().any(|voter| voter.node == *node && !to.contains(voter))
                    }
                    _ => false,
                };
                (ended && event.at_us > window.began_us).then_some(event.at_us)
            });
            let until_us = single_until_us.min(removed_us.unwrap_or(u64::MAX));
            let span = NonOverlappingFault { window, is_on_leader, until_us, bounds };
            let calls = calls.get(node).map_or(&[][..], Vec::as_slice);
            violations.extend(span.serves(*node, calls));
            violations.extend(span.keeps_leases(*node, calls));
        }
    }
    violations
}

/// Whether one of the fault's nodes leads at some time while it lasts.
fn is_on_leader(timeline: &Timeline, window: &FaultWindow) -> bool {
    let leaders = || {
        timeline
            .events()
            .iter()
            .filter(|it| matches!(it.kind, EventKind::Role { role: Role::Leader, .. }))
    };
    let first = leaders().take_while(|event| event.at_us <= window.began_us).last();
    let later = leaders().filter(|event| window.touches(event.at_us, event.at_us));
    first
        .into_iter()
        .chain(later)
        .filter_map(|event| event.node)
        .any(|node| window.fault.nodes.contains(&node))
}

/// The time until which the fault is the only one. `None` if it is not single.
fn single_until_us(
    faults: &[FaultWindow],
    number: usize,
    bounds: &CheckerTolerances,
) -> Option<u64> {
    let window = &faults[number];
    let began_us = window.began_us;
    let others = || faults.iter().enumerate().filter(|(at, _)| *at != number).map(|(_, at)| at);
    let is_single = !others().any(|at| {
        at.touches(began_us.saturating_sub(CALM_US + 1_000 * bounds.slower_ms), began_us)
    });
    let next_us = others().map(|at| at.began_us).filter(|at_us| *at_us > began_us).min();
    is_single.then_some(next_us.unwrap_or(u64::MAX))
}

/// A single fault, and the time until which it is the only one and the node is a member.
struct NonOverlappingFault<'a> {
    window: &'a FaultWindow,
    is_on_leader: bool,
    until_us: u64,
    bounds: &'a CheckerTolerances,
}

impl NonOverlappingFault<'_> {
    /// The time for which a healthy node may refuse writes.
    fn bound_ms(&self) -> u64 {
        let is_partial = self.window.fault.kind.step().is_some_and(Fault::is_of_connections);
        self.bounds.healthy_node_ms
            + if is_partial && self.is_on_leader { PARTIAL_FAULT_MS } else { 0 }
    }

    /// After the fault, a write through the node must be acknowledged within the bound. This is
    /// checked only if a client waited for a response during that time.
    fn serves(&self, node: u32, calls: &[&Operation]) -> Option<Violation> {
        let began_us = self.window.began_us;
        let due_us = began_us + self.bounds.longest_us(self.bound_ms());
        let is_sent = |call: &&&Operation| (began_us..self.until_us).contains(&call.invoked_us);
        let writes = || calls.iter().filter(is_sent).filter(|call| call.call.write().is_some());
        let served_us = writes()
            .filter(|write| write.wrote_at().is_some())
            .map(|write| write.settled_us())
            .min()
            .unwrap_or(u64::MAX);
        let is_missed = writes().any(|write| write.returned_us.is_none_or(|at_us| at_us >= due_us));
        (served_us > due_us && is_missed && due_us <= self.until_us).then(|| Violation {
            at_us: due_us,
            rule: Rule::HealthyNodeServes,
            node: Some(node),
            what: format!(
                "it is healthy and took no write for {} ms after {} on {:?} at {}",
                self.bound_ms(),
                self.window.fault.kind.as_str(),
                self.window.fault.nodes,
                SecondsDisplay(began_us),
            ),
        })
    }

    /// A lease must not end if it was renewed until the fault and its time to live is more than
    /// twice the time for which the node may refuse writes.
    fn keeps_leases(&self, node: u32, calls: &[&Operation]) -> Option<Violation> {
        let began_us = self.window.began_us;
        // By lease: the time of the last acknowledged renewal, and the time to live.
        let mut renewed: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for call in calls.iter().filter(|call| call.settled_us() < self.until_us) {
            match (&call.call, call.response()) {
                (_, Some((_, Response::LeaseGranted { lease, ttl_ms }))) => {
                    renewed.insert(*lease, (call.settled_us(), *ttl_ms));
                }
                (Call::LeaseKeepAlive { lease }, Some((_, kept))) => {
                    let Some(known) = renewed.get_mut(lease) else { continue };
                    if matches!(kept, Response::LeaseKeptAlive { ttl_ms: Some(_) }) {
                        known.0 = call.settled_us();
                        continue;
                    }
                    let (renewed_us, ttl_ms) = *known;
                    let half_us = 500 * ttl_ms;
                    if ttl_ms > 2 * self.bound_ms()
                        && renewed_us + half_us >= began_us
                        && call.settled_us() > began_us
                    {
                        return Some(Violation {
                            at_us: call.settled_us(),
                            rule: Rule::LeaseKept,
                            node: Some(node),
                            what: format!(
                                "lease {lease} of {ttl_ms} ms ended after {} on {:?} at {}, although \
                                 its holder tried to renew it all the while",
                                self.window.fault.kind.as_str(),
                                self.window.fault.nodes,
                                SecondsDisplay(began_us),
                            ),
                        });
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checkers::test_histories::{created, history, put},
        history::Outcome,
        timeline::{FaultStart, Voter},
    };

    const S: u64 = 1_000_000;

    /// Faults that begin at these times in seconds, all on node 2, with node 0 healthy.
    fn timeline(kind: FaultKind, began_s: &[u64]) -> Timeline {
        let mut timeline = Timeline::default();
        for (id, at_s) in (0..).zip(began_s) {
            let fault = FaultStart { healthy: vec![0], ..FaultStart::new(id, kind, &[2]) };
            timeline.record(at_s * S, None, EventKind::FaultBegan(fault));
            timeline.record(at_s * S, None, EventKind::FaultEnded { id });
        }
        timeline
    }

    fn rules(timeline: &Timeline, calls: Vec<(u64, u64, Call, Outcome)>) -> Vec<Rule> {
        let mut history = history(calls);
        for operation in &mut history.operations {
            operation.client = 7;
        }
        history.pinned_clients.insert(7);
        let violations = check(timeline, &history, &CheckerTolerances::default());
        violations.into_iter().map(|violation| violation.rule).collect()
    }

    /// A write that is sent half a second after a fault at 10 s.
    fn write(completed_us: u64) -> Vec<(u64, u64, Call, Outcome)> {
        vec![(10 * S + S / 2, completed_us, put("a", "1"), created(2))]
    }

    #[test]
    fn a_healthy_node_that_serves_too_late_is_found() {
        let killed = timeline(FaultKind::Step(Fault::Kill), &[10]);
        assert_eq!(rules(&killed, write(12 * S)), []);
        assert_eq!(rules(&killed, write(12 * S + 1)), [Rule::HealthyNodeServes]);
        let refused = Outcome::Refused { code: "no_leader".to_owned() };
        let given_up = vec![(11 * S, 13 * S, put("a", "1"), refused)];
        assert_eq!(rules(&killed, given_up), [Rule::HealthyNodeServes]);
    }

    #[test]
    fn a_node_is_not_checked_unless_a_client_waited_for_it() {
        let killed = timeline(FaultKind::Step(Fault::Kill), &[10]);
        assert_eq!(rules(&killed, Vec::new()), []);
        let refused = Outcome::Refused { code: "no_leader".to_owned() };
        assert_eq!(rules(&killed, vec![(11 * S, 11 * S + 1, put("a", "1"), refused)]), []);
    }

    #[test]
    fn overlapping_faults_and_degraded_links_of_the_leader_are_not_checked() {
        let late = || write(14 * S);
        assert_eq!(rules(&timeline(FaultKind::Step(Fault::Kill), &[8, 10]), late()), []);
        assert_eq!(rules(&timeline(FaultKind::Step(Fault::Kill), &[10, 11]), late()), []);
        let mut lossy = timeline(FaultKind::Step(Fault::PacketLoss), &[10]);
        assert_eq!(rules(&lossy, late()), [Rule::HealthyNodeServes], "they are a follower's");
        lossy.record(10 * S, Some(2), EventKind::Role { role: Role::Leader, term: 1 });
        assert_eq!(rules(&lossy, late()), []);
        let apart = timeline(FaultKind::Step(Fault::Kill), &[5, 10, 13]);
        assert_eq!(rules(&apart, late()), [Rule::HealthyNodeServes]);
    }

    #[test]
    fn a_node_that_is_removed_meanwhile_need_not_serve() {
        let loses_its_vote =
            EventKind::VotersChange { from: vec![Voter { id: 7, node: 0 }], to: Vec::new() };
        for event in [EventKind::Stopped, loses_its_vote] {
            let mut removed = timeline(FaultKind::Step(Fault::Kill), &[10]);
            removed.record(11 * S, Some(0), event);
            assert_eq!(rules(&removed, write(14 * S)), []);
        }
    }

    #[test]
    fn a_fault_in_the_midst_of_a_hand_over_is_not_single() {
        let mut handed_over = Timeline::default();
        let transfer = EventKind::LeadershipTransferred { to: 2 };
        handed_over.record(10 * S - 10, Some(1), transfer);
        for event in timeline(FaultKind::Step(Fault::PowerLoss), &[10]).events() {
            handed_over.record(event.at_us, event.node, event.kind.clone());
        }
        assert_eq!(rules(&handed_over, write(14 * S)), []);
    }

    #[test]
    fn a_lease_that_ends_although_it_is_renewed_is_found() {
        let lease = |granted_s: u64, ttl_ms: u64, gone_s: u64| {
            let ok = |response| Outcome::Ok { revision: 1, repeated: false, response };
            let granted = ok(Response::LeaseGranted { lease: 1, ttl_ms });
            let gone = ok(Response::LeaseKeptAlive { ttl_ms: None });
            vec![
                (granted_s * S, granted_s * S + 1, Call::LeaseGrant { ttl_ms }, granted),
                (gone_s * S, gone_s * S + 1, Call::LeaseKeepAlive { lease: 1 }, gone),
            ]
        };
        let full = timeline(FaultKind::Step(Fault::DiskFull), &[10]);
        assert_eq!(rules(&full, lease(9, 5_000, 15)), [Rule::LeaseKept]);
        assert_eq!(rules(&full, lease(9, 4_000, 15)), [], "it may end while the node recovers");
        assert_eq!(rules(&full, lease(5, 5_000, 15)), [], "nobody renewed it before the fault");
    }
}
