//! Checks that no change of members reduces the number of tolerated failures.
//!
//! This number is the working voters minus the quorum. The node computes it from the voters that
//! respond to the leader at that moment, the checker from the timeline. The timeline does not show
//! what the leader could know. So a voter with a fault shortly before the change counts in favour
//! of the change: as not working before it, and as working after it. A voter that was down the
//! whole time counts as down. A reduction by a fault is no violation, nor is the forced removal of
//! voters by an operator.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_tools::scenario::Fault;

use crate::{
    checkers::{Rule, Violation},
    timeline::{EventKind, FaultKind, FaultWindow, Timeline, Voter},
};

/// For how long a voter must have worked to count as working with certainty, in simulated
/// microseconds. The leader asks the voters with a timeout of 300 ms, considers their responses of
/// the last second, and then proposes the change.
const CERTAIN_US: u64 = 3_000_000;

/// The state of a host at one time.
#[derive(Debug, Clone, Copy, Default)]
struct HostAvailability {
    /// The node id in its data directory.
    id: Option<u64>,
    /// The time since which the process has been up or down.
    since_us: u64,
    up: bool,
    /// Whether the storage failed since the process started.
    failed: bool,
}

/// Checks every change of voters.
#[must_use]
pub fn check(timeline: &Timeline) -> Vec<Violation> {
    let faults = timeline.faults();
    let mut hosts: BTreeMap<u32, HostAvailability> = BTreeMap::new();
    let mut forced = BTreeSet::new();
    let mut violations = Vec::new();
    for event in timeline.events() {
        let Some(node) = event.node else { continue };
        let host = hosts.entry(node).or_default();
        match &event.kind {
            EventKind::Started { .. } => {
                // The node reports its id after the start. It differs if the data directory was
                // lost.
                *host = HostAvailability {
                    up: true,
                    since_us: event.at_us,
                    ..HostAvailability::default()
                };
            }
            EventKind::Named { id } => (host.id, host.up) = (Some(*id), true),
            EventKind::Stopped => (host.up, host.since_us) = (false, event.at_us),
            EventKind::StorageFailed => host.failed = true,
            EventKind::RemovalForced { id } => {
                forced.insert(*id);
            }
            EventKind::VotersChange { from, to } if is_forced(from, to, &forced) => {}
            EventKind::VotersChange { from, to } => {
                let moment = MembershipChangeContext {
                    at_us: event.at_us,
                    leader: node,
                    hosts: &hosts,
                    faults: &faults,
                };
                let before = tolerated_by(from, |voter| moment.is_certainly_working(voter));
                let after = tolerated_by(to, |voter| moment.may_be_working(voter));
                if after < before {
                    violations.push(Violation {
                        at_us: event.at_us,
                        rule: Rule::ToleranceKept,
                        node: Some(node),
                        what: format!(
                            "{before} failures or more were tolerated with the voters {}, and {after} \
                             at most are with {}",
                            show(from),
                            show(to)
                        ),
                    });
                }
            }
            _ => {}
        }
    }
    violations
}

struct MembershipChangeContext<'a> {
    at_us: u64,
    leader: u32,
    hosts: &'a BTreeMap<u32, HostAvailability>,
    faults: &'a [FaultWindow],
}

impl MembershipChangeContext<'_> {
    fn host(&self, voter: &Voter) -> Option<&HostAvailability> {
        self.hosts.get(&voter.node).filter(|host| host.id == Some(voter.id))
    }

    fn is_certainly_working(&self, voter: &Voter) -> bool {
        let since_us = self.at_us.saturating_sub(CERTAIN_US);
        let is_working =
            |host: &HostAvailability| host.up && !host.failed && host.since_us <= since_us;
        let has_fault = |window: &FaultWindow| {
            let fault = &window.fault;
            // A fault of a link concerns both of its nodes.
            let concerns = fault.nodes.contains(&voter.node)
                || fault.nodes.contains(&self.leader)
                || fault.kind == FaultKind::Step(Fault::Bridge);
            concerns && window.touches(since_us, self.at_us)
        };
        self.host(voter).is_some_and(is_working) && !self.faults.iter().any(has_fault)
    }

    fn may_be_working(&self, voter: &Voter) -> bool {
        let since_us = self.at_us.saturating_sub(CERTAIN_US);
        let is_unreachable = |window: &FaultWindow| {
            let away =
                matches!(window.fault.kind, FaultKind::Step(Fault::Partition | Fault::Pause));
            away && window.fault.nodes == [voter.node]
                && window.began_us <= since_us
                && window.ended_us.is_none_or(|ended_us| ended_us > self.at_us)
        };
        self.host(voter).is_some_and(|host| host.up || host.since_us > since_us)
            && !self.faults.iter().any(is_unreachable)
    }
}

/// Whether the change only removes votes, all from members that an operator removed by force.
fn is_forced(from: &[Voter], to: &[Voter], forced: &BTreeSet<u64>) -> bool {
    let mut gone = from.iter().filter(|voter| !to.contains(voter)).peekable();
    let gains = to.iter().any(|voter| !from.contains(voter));
    gone.peek().is_some() && !gains && gone.all(|voter| forced.contains(&voter.id))
}

fn tolerated_by(voters: &[Voter], is_working: impl Fn(&Voter) -> bool) -> i64 {
    tolerated(voters.iter().filter(|voter| is_working(voter)).count(), voters.len())
}

/// The working voters minus the quorum.
pub(super) fn tolerated(working: usize, voters: usize) -> i64 {
    let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
    signed(working) - signed(voters / 2 + 1)
}

fn show(voters: &[Voter]) -> String {
    let shown: Vec<_> =
        voters.iter().map(|voter| format!("{} ({:016x})", voter.node, voter.id)).collect();
    shown.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::FaultStart;

    const S: u64 = 1_000_000;

    /// Four nodes that have run for ten seconds.
    fn timeline() -> Timeline {
        let mut timeline = Timeline::default();
        for node in 0..4 {
            timeline.record(0, Some(node), EventKind::Named { id: 100 + u64::from(node) });
        }
        timeline
    }

    fn change(timeline: &mut Timeline, from: &[u32], to: &[u32]) {
        let voters = |nodes: &[u32]| {
            nodes.iter().map(|node| Voter { id: 100 + u64::from(*node), node: *node }).collect()
        };
        let kind = EventKind::VotersChange { from: voters(from), to: voters(to) };
        timeline.record(20 * S, Some(0), kind);
    }

    fn is_found(prepare: impl FnOnce(&mut Timeline), from: &[u32], to: &[u32]) -> bool {
        let mut timeline = timeline();
        prepare(&mut timeline);
        change(&mut timeline, from, to);
        !check(&timeline).is_empty()
    }

    fn fault(timeline: &mut Timeline, at_us: u64, kind: FaultKind, node: u32) {
        let nodes = vec![node];
        let fault = FaultStart::new(0, kind, &nodes);
        timeline.record(at_us, None, EventKind::FaultBegan(fault));
    }

    #[test]
    fn removing_a_working_voter_is_found_if_it_reduces_fault_tolerance() {
        assert!(is_found(|_| {}, &[0, 1, 2], &[0, 1]));
        assert!(!is_found(|_| {}, &[0, 1, 2, 3], &[0, 1, 2]));
        assert!(!is_found(|_| {}, &[0, 1, 2], &[0, 1, 2, 3]));
    }

    #[test]
    fn force_excuses_only_the_removal_of_the_named_member() {
        let force = |timeline: &mut Timeline| {
            timeline.record(15 * S, Some(0), EventKind::RemovalForced { id: 102 });
        };
        assert!(!is_found(force, &[0, 1, 2], &[0, 1]));
        assert!(is_found(force, &[0, 1, 2], &[0, 2]));
    }

    #[test]
    fn a_stopped_voter_counts_as_working_neither_before_nor_after_a_change() {
        let stopped =
            |timeline: &mut Timeline| timeline.record(12 * S, Some(2), EventKind::Stopped);
        assert!(!is_found(stopped, &[0, 1, 2], &[0, 1]));
        assert!(is_found(stopped, &[0, 1, 3], &[0, 1, 2]));
    }

    #[test]
    fn a_voter_whose_host_has_a_new_data_directory_counts_as_down() {
        let replaced = |timeline: &mut Timeline| {
            timeline.record(12 * S, Some(2), EventKind::Stopped);
            timeline.record(13 * S, Some(2), EventKind::Started { incarnation: 1 });
            timeline.record(13 * S, Some(2), EventKind::Named { id: 7 });
        };
        assert!(!is_found(replaced, &[0, 1, 2], &[0, 1]));
    }

    #[test]
    fn a_fault_shortly_before_a_change_counts_in_favour_of_the_change() {
        let cut =
            |timeline: &mut Timeline| fault(timeline, 19 * S, FaultKind::Step(Fault::Partition), 2);
        assert!(!is_found(cut, &[0, 1, 2], &[0, 1]), "it does not answer");
        assert!(!is_found(cut, &[0, 1, 3], &[0, 1, 2]), "it answered a moment ago");
        let cut_for_long =
            |timeline: &mut Timeline| fault(timeline, 12 * S, FaultKind::Step(Fault::Partition), 2);
        assert!(is_found(cut_for_long, &[0, 1, 3], &[0, 1, 2]));
        let of_leader = |timeline: &mut Timeline| {
            fault(timeline, 19 * S, FaultKind::Step(Fault::PacketLoss), 0)
        };
        assert!(!is_found(of_leader, &[0, 1, 2], &[0, 1]), "nobody answers for certain");
    }
}
