//! Determines the reason of each election.
//!
//! A healthy leader that reaches a majority must stay in office. An election without a fault is an
//! error of the failure detector, in every scenario. Jitter justifies no election, and a slow disk
//! only if it is the leader's and lasts.

use mainstay_peer::timeouts::RESPONSE_MAX;
use mainstay_tools::scenario::Fault;
use mainstay_world::whole_ms;

use super::{Rule, Violation};
use crate::timeline::{EventKind, FaultKind, FaultWindow, Role, Timeline};

/// The start of a node's leadership in a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Election {
    /// The time in simulated microseconds.
    pub at_us: u64,
    /// The new leader.
    pub node: u32,
    /// The term.
    pub term: u64,
    /// The reason, if the timeline contains one.
    pub reason: Option<ElectionReason>,
}

/// The reason of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionReason {
    /// The cluster had no leader before.
    Bootstrap,
    /// A fault of this kind was active, or had ended shortly before.
    Fault(FaultKind),
    /// A process had started or stopped, or the leader had found damage in its store.
    Process,
    /// The leadership was transferred on request.
    Transfer,
}

impl Election {
    /// Whether the timeline contains no reason for it.
    #[must_use]
    pub const fn is_needless(&self) -> bool {
        self.reason.is_none()
    }
}

/// Reports the elections without a reason.
#[must_use]
pub fn check(elections: &[Election]) -> Vec<Violation> {
    elections
        .iter()
        .filter(|election| election.is_needless())
        .map(|election| Violation {
            at_us: election.at_us,
            rule: Rule::NeedlessElection,
            node: Some(election.node),
            what: format!(
                "it leads in term {}, and nothing happened to the leader before it",
                election.term
            ),
        })
        .collect()
}

/// How long an event justifies an election after its end, in simulated microseconds: time for the
/// failure detector, for an election, and for a second one after a split vote.
const AFTERMATH_US: u64 = 3_000_000;

/// The shortest fault for which a voter may be named as slow, and for how long after its end it may
/// stay so, in simulated microseconds.
const SLOW_AFTER_US: u64 = 20_000_000;
const SLOW_FOR_US: u64 = 60_000_000;

/// Whether `node` may count as slow at `at_us` because of this fault.
fn makes_slow(window: &FaultWindow, node: u32, at_us: u64) -> bool {
    matches!(window.fault.kind, FaultKind::Step(Fault::SlowDisk | Fault::Delay))
        && window.fault.nodes.contains(&node)
        && window.ended_us.unwrap_or(at_us).min(at_us) >= window.began_us + SLOW_AFTER_US
        && window.touches(at_us.saturating_sub(SLOW_FOR_US), at_us)
}

/// Whether this fault has stopped writes since `acknowledged_us`, even though it may have ended. A
/// connection that has lost a large message stays blocked, at most for the longest timeout of a call.
fn still_blocks_writes(window: &FaultWindow, acknowledged_us: u64, at_us: u64) -> bool {
    let blocked_since_us = at_us.saturating_sub(1_000 * whole_ms(RESPONSE_MAX));
    window.fault.kind == FaultKind::Step(Fault::DropLarge)
        && window.touches(acknowledged_us.max(blocked_since_us), at_us)
}

/// The elections of a run, in order. Its links and disks prolong a failover by `slower_ms`.
#[must_use]
pub fn elections(timeline: &Timeline, slower_ms: u64) -> Vec<Election> {
    let aftermath_us = AFTERMATH_US + 1_000 * slower_ms;
    let faults = timeline.faults();
    let mut elections: Vec<Election> = Vec::new();
    let mut last_process_us = None;
    let mut last_transfer_us = None;
    let mut acknowledged_us = 0;
    // `None` once its process has ended or has found its store wrong.
    let mut running_leader = None;
    // It is the loss of a leader that needs a reason. Other rules bound the time until the next one.
    let mut deposed_us = None;
    for event in timeline.events() {
        let (at_us, lost_us) = (event.at_us, deposed_us.unwrap_or(event.at_us));
        let recent = |happened_us: Option<u64>| {
            happened_us.is_some_and(|happened_us| lost_us <= happened_us + aftermath_us)
        };
        match (&event.kind, event.node) {
            (EventKind::Started { .. } | EventKind::Stopped | EventKind::StorageFailed, _) => {
                last_process_us = Some(at_us);
                running_leader = running_leader.filter(|leader| event.node != Some(*leader));
            }
            // A leader hands over when it finds that its store is wrong, which may take long.
            (EventKind::DamageFound { is_of_store: true, .. }, _) => {
                running_leader = running_leader.filter(|leader| event.node != Some(*leader));
            }
            // With a slow disk, a start takes until then.
            (EventKind::Named { .. }, _) => last_process_us = Some(at_us),
            (EventKind::LeadershipTransferred { .. }, _) => last_transfer_us = Some(at_us),
            (EventKind::Acknowledged { .. }, _) => acknowledged_us = at_us,
            (EventKind::Role { role: Role::Leader, term }, Some(node)) => {
                deposed_us = None;
                let has_leader_ended = running_leader.replace(node).is_none();
                if elections.iter().any(|election| election.term == *term) {
                    continue;
                }
                let leader = elections.last().map(|election| election.node);
                let fault = faults.iter().find(|window| {
                    window.fault.excuses_election_after(leader)
                        && window.touches(lost_us.saturating_sub(aftermath_us), at_us)
                        || leader.is_some_and(|leader| makes_slow(window, leader, at_us))
                        || still_blocks_writes(window, acknowledged_us, at_us)
                });
                let reason = if elections.is_empty() {
                    Some(ElectionReason::Bootstrap)
                } else if recent(last_transfer_us) {
                    Some(ElectionReason::Transfer)
                } else if let Some(window) = fault {
                    Some(ElectionReason::Fault(window.fault.kind))
                } else {
                    (has_leader_ended || recent(last_process_us)).then_some(ElectionReason::Process)
                };
                elections.push(Election { at_us, node, term: *term, reason });
            }
            // The leader steps down as soon as it learns of this term, which may take a while.
            (EventKind::Role { role: Role::Candidate, term }, _)
                if elections.last().is_some_and(|last| last.term < *term) =>
            {
                deposed_us = Some(lost_us);
            }
            (EventKind::Role { .. }, node) if node == running_leader => deposed_us = Some(lost_us),
            _ => {}
        }
    }
    elections
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::FaultStart;

    const S: u64 = 1_000_000;

    fn lead(timeline: &mut Timeline, at_us: u64, node: u32, term: u64) {
        timeline.record(at_us, Some(node), EventKind::Role { role: Role::Leader, term });
    }

    fn began(id: u32, kind: FaultKind) -> EventKind {
        EventKind::FaultBegan(FaultStart::new(id, kind, &[0]))
    }

    #[test]
    fn an_election_without_a_fault_is_needless() {
        let mut timeline = Timeline::default();
        lead(&mut timeline, S, 0, 1);
        timeline.record(10 * S, None, began(0, FaultKind::Step(Fault::Partition)));
        lead(&mut timeline, 11 * S, 1, 2);
        timeline.record(12 * S, None, EventKind::FaultEnded { id: 0 });
        lead(&mut timeline, 14 * S, 0, 3);
        lead(&mut timeline, 20 * S, 1, 4);
        let reasons: Vec<_> = elections(&timeline, 0).iter().map(|one| one.reason).collect();
        let partition = Some(ElectionReason::Fault(FaultKind::Step(Fault::Partition)));
        assert_eq!(reasons, [Some(ElectionReason::Bootstrap), partition, partition, None]);
        let violations = check(&elections(&timeline, 0));
        assert_eq!(violations.len(), 1, "{violations:?}");
        assert_eq!((violations[0].rule, violations[0].at_us), (Rule::NeedlessElection, 20 * S));
    }

    #[test]
    fn the_end_of_a_leader_excuses_one_election_however_late_it_is() {
        let mut timeline = Timeline::default();
        lead(&mut timeline, S, 0, 1);
        timeline.record(2 * S, Some(0), EventKind::Stopped);
        lead(&mut timeline, 10 * S, 1, 2);
        timeline.record(11 * S, Some(2), EventKind::Stopped);
        lead(&mut timeline, 20 * S, 0, 3);
        let needless: Vec<_> = elections(&timeline, 0).iter().map(Election::is_needless).collect();
        assert_eq!(needless, [false, false, true]);
    }

    #[test]
    fn an_election_that_takes_long_has_the_reason_for_which_the_leader_was_lost() {
        let is_needless = |deposed_us| {
            let mut timeline = Timeline::default();
            lead(&mut timeline, S, 0, 1);
            timeline.record(2 * S, None, began(0, FaultKind::Step(Fault::Partition)));
            timeline.record(3 * S, None, EventKind::FaultEnded { id: 0 });
            timeline.record(deposed_us, Some(0), EventKind::Role { role: Role::Follower, term: 2 });
            lead(&mut timeline, 15 * S, 1, 4);
            elections(&timeline, 0)[1].is_needless()
        };
        assert_eq!([is_needless(4 * S), is_needless(14 * S)], [false, true]);
    }

    #[test]
    fn a_leader_is_lost_when_another_node_campaigns_in_a_later_term() {
        let is_needless = |campaign_us| {
            let mut timeline = Timeline::default();
            lead(&mut timeline, S, 0, 1);
            timeline.record(2 * S, None, began(0, FaultKind::Step(Fault::Partition)));
            timeline.record(3 * S, None, EventKind::FaultEnded { id: 0 });
            let campaign = EventKind::Role { role: Role::Candidate, term: 2 };
            timeline.record(campaign_us, Some(1), campaign);
            timeline.record(14 * S, Some(0), EventKind::Role { role: Role::Follower, term: 2 });
            lead(&mut timeline, 15 * S, 2, 3);
            elections(&timeline, 0)[1].is_needless()
        };
        assert_eq!([is_needless(4 * S), is_needless(13 * S)], [false, true]);
    }

    #[test]
    fn lost_large_messages_excuse_a_late_election_only_if_no_write_has_succeeded_since() {
        let is_needless = |acknowledged_us| {
            let mut timeline = Timeline::default();
            lead(&mut timeline, S, 0, 1);
            timeline.record(2 * S, None, began(0, FaultKind::Step(Fault::DropLarge)));
            timeline.record(4 * S, None, EventKind::FaultEnded { id: 0 });
            lead(&mut timeline, 9 * S, 1, 2);
            let write = EventKind::Acknowledged { client: 0, invoked_us: S, revision: 2 };
            timeline.insert(acknowledged_us, write);
            elections(&timeline, 0)[1].is_needless()
        };
        assert_eq!([is_needless(3 * S), is_needless(5 * S)], [false, true]);
    }

    #[test]
    fn a_leader_that_finds_its_store_wrong_may_hand_over_however_long_ago_the_fault_was() {
        let is_needless = |node, is_of_store| {
            let mut timeline = Timeline::default();
            lead(&mut timeline, S, 0, 1);
            timeline.record(
                9 * S,
                Some(node),
                EventKind::DamageFound { what: String::new(), is_of_store },
            );
            lead(&mut timeline, 10 * S, 1, 2);
            elections(&timeline, 0)[1].is_needless()
        };
        assert_eq!(
            [is_needless(0, true), is_needless(0, false), is_needless(2, true)],
            [false, true, true]
        );
    }

    #[test]
    fn a_slow_disk_excuses_an_election_only_if_it_is_the_leaders_and_lasts() {
        let mut timeline = Timeline::default();
        lead(&mut timeline, S, 0, 1);
        timeline.record(10 * S, None, began(0, FaultKind::Step(Fault::SlowDisk)));
        lead(&mut timeline, 11 * S, 1, 2);
        lead(&mut timeline, 40 * S, 0, 3);
        lead(&mut timeline, 41 * S, 1, 4);
        let needless: Vec<_> = elections(&timeline, 0).iter().map(Election::is_needless).collect();
        assert_eq!(needless, [false, true, true, false]);
    }

    #[test]
    fn a_full_disk_excuses_an_election_only_if_it_is_the_leaders() {
        let needless = |leader| {
            let mut timeline = Timeline::default();
            lead(&mut timeline, S, leader, 1);
            timeline.record(10 * S, None, began(0, FaultKind::Step(Fault::DiskFull)));
            lead(&mut timeline, 11 * S, 2, 2);
            elections(&timeline, 0)[1].is_needless()
        };
        assert!(!needless(0));
        assert!(needless(1), "the disk of a follower was full");
    }

    #[test]
    fn a_restart_or_a_transfer_explains_an_election() {
        let mut timeline = Timeline::default();
        lead(&mut timeline, S, 0, 1);
        timeline.record(10 * S, Some(0), EventKind::Stopped);
        lead(&mut timeline, 11 * S, 1, 2);
        timeline.record(20 * S, Some(1), EventKind::LeadershipTransferred { to: 2 });
        lead(&mut timeline, 21 * S, 2, 3);
        // A repeated report of the same term is not another election.
        lead(&mut timeline, 22 * S, 2, 3);
        let reasons: Vec<_> = elections(&timeline, 0).iter().map(|one| one.reason).collect();
        assert_eq!(
            reasons,
            [
                Some(ElectionReason::Bootstrap),
                Some(ElectionReason::Process),
                Some(ElectionReason::Transfer)
            ]
        );
    }
}
