//! Measures the recovery time: from a fault to the next acknowledged write.
//!
//! The time starts with the fault, or with its end if there was no quorum meanwhile, and ends with
//! the first acknowledgement of a write sent after that. Writes that were already in progress do
//! not count. Faults that overlap with another one are measured but reported separately, because
//! the recovery time may be due to either.

use std::{collections::BTreeMap, fmt};

use mainstay_tools::scenario::Fault;
use serde::{Deserialize, Serialize};

use crate::{
    checkers::{CheckerTolerances, Rule, Violation},
    timeline::{EventKind, FaultKind, FaultWindow, Role, SecondsDisplay, Timeline},
};

/// The category of a fault for statistics: its kind, and whether it affected the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FaultClass {
    /// The kind of fault.
    pub kind: FaultKind,
    /// Whether it affected the leader.
    pub leader: bool,
}

impl fmt::Display for FaultClass {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.kind.as_str())?;
        if self.leader { formatter.write_str(", leader") } else { formatter.write_str(", others") }
    }
}

/// A fault and the recovery from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecovery {
    /// The category of the fault.
    pub class: FaultClass,
    /// The start of the measured time, in simulated microseconds.
    pub from_us: u64,
    /// The time of the first acknowledgement of a write sent after that; `None` if there was none.
    pub recovered_us: Option<u64>,
    /// Whether no other fault was active until then.
    pub is_single: bool,
}

impl FaultRecovery {
    /// The time to recover in simulated microseconds.
    #[must_use]
    pub fn took_us(&self) -> Option<u64> {
        self.recovered_us.map(|recovered_us| recovered_us - self.from_us)
    }
}

/// The recovery from each fault of a run, in the order of the faults. Faults that left no quorum
/// and never ended are omitted.
#[must_use]
pub fn recoveries(timeline: &Timeline) -> Vec<FaultRecovery> {
    let faults = timeline.faults();
    let writes = AcknowledgedWrites::of(timeline);
    let leaders = LeaderHistory::of(timeline);
    let mut recoveries = Vec::new();
    for (number, window) in faults.iter().enumerate() {
        let from_us =
            if window.fault.quorum_left { Some(window.began_us) } else { window.ended_us };
        // An episode states its own limits.
        let Some(from_us) = from_us.filter(|_us| window.fault.kind != FaultKind::Episode) else {
            continue;
        };
        let recovered_us = writes.first_sent_after(from_us);
        let until_us = recovered_us.unwrap_or(u64::MAX);
        let others = |other: &(usize, &FaultWindow)| {
            other.0 != number && other.1.touches(window.began_us, until_us)
        };
        let leader = leaders.at(window.began_us);
        recoveries.push(FaultRecovery {
            class: FaultClass {
                kind: window.fault.kind,
                leader: leader.is_some_and(|leader| window.fault.nodes.contains(&leader)),
            },
            from_us,
            recovered_us,
            is_single: !faults.iter().enumerate().any(|other| others(&other)),
        });
    }
    recoveries
}

/// Reports recoveries from single faults that exceeded the time limit. If the run ends before the
/// limit, the recovery is not checked.
#[must_use]
pub fn check(
    recoveries: &[FaultRecovery],
    end_us: u64,
    bounds: &CheckerTolerances,
) -> Vec<Violation> {
    recoveries
        .iter()
        .filter(|recovery| recovery.is_single)
        .filter_map(|recovery| {
            let bound_ms = match recovery.class {
                FaultClass { kind: FaultKind::Step(Fault::DiskStall), leader: true } => {
                    bounds.stalled_leader_ms
                }
                _ => bounds.recovery_ms,
            };
            let took_us = recovery.recovered_us.unwrap_or(end_us).saturating_sub(recovery.from_us);
            (took_us > bounds.longest_us(bound_ms)).then(|| Violation {
                at_us: recovery.recovered_us.unwrap_or(end_us),
                rule: Rule::RecoveryTime,
                node: None,
                what: format!(
                    "after {} at {} no write was acknowledged for {}; the bound is {bound_ms} ms",
                    recovery.class,
                    SecondsDisplay(recovery.from_us),
                    SecondsDisplay(took_us),
                ),
            })
        })
        .collect()
}

/// Recovery times in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryTimeDistribution(Vec<u64>);

impl RecoveryTimeDistribution {
    /// Creates the distribution of these times.
    #[must_use]
    pub fn new(mut times_us: Vec<u64>) -> Self {
        times_us.sort_unstable();
        Self(times_us)
    }

    /// The times in ascending order, in simulated microseconds.
    #[must_use]
    pub fn times_us(&self) -> &[u64] {
        &self.0
    }

    /// The percentile by the nearest-rank method, in simulated microseconds; `None` without any
    /// times.
    #[must_use]
    pub fn percentile_us(&self, percent: usize) -> Option<u64> {
        mainstay_tools::scenario::percentile(self.0.clone(), percent)
    }

    /// The maximum; `None` without any times.
    #[must_use]
    pub fn max_us(&self) -> Option<u64> {
        self.0.last().copied()
    }
}

/// The recovery times of single faults by category.
#[must_use]
pub fn distributions<'a>(
    recoveries: impl IntoIterator<Item = &'a FaultRecovery>,
) -> BTreeMap<FaultClass, RecoveryTimeDistribution> {
    let mut times: BTreeMap<FaultClass, Vec<u64>> = BTreeMap::new();
    for recovery in recoveries {
        if let Some(took_us) = recovery.took_us().filter(|_took_us| recovery.is_single) {
            times.entry(recovery.class).or_default().push(took_us);
        }
    }
    times
        .into_iter()
        .map(|(class, times_us)| (class, RecoveryTimeDistribution::new(times_us)))
        .collect()
}

/// The acknowledged writes ordered by their sending time, each with the earliest acknowledgement
/// among itself and all later ones.
struct AcknowledgedWrites(Vec<(u64, u64)>);

impl AcknowledgedWrites {
    fn of(timeline: &Timeline) -> Self {
        let mut writes: Vec<_> = timeline
            .events()
            .iter()
            .filter_map(|event| match event.kind {
                EventKind::Acknowledged { invoked_us, .. } => Some((invoked_us, event.at_us)),
                _ => None,
            })
            .collect();
        writes.sort_unstable();
        let mut first_us = u64::MAX;
        for (_, acknowledged_us) in writes.iter_mut().rev() {
            first_us = first_us.min(*acknowledged_us);
            *acknowledged_us = first_us;
        }
        Self(writes)
    }

    fn first_sent_after(&self, at_us: u64) -> Option<u64> {
        let sent_before = self.0.partition_point(|(sent_us, _)| *sent_us < at_us);
        self.0.get(sent_before).map(|(_, acknowledged_us)| *acknowledged_us)
    }
}

/// The leaders over time: the start of each leadership.
struct LeaderHistory(Vec<(u64, u32)>);

impl LeaderHistory {
    fn of(timeline: &Timeline) -> Self {
        let changes = timeline.events().iter().filter_map(|event| match event.kind {
            EventKind::Role { role: Role::Leader, .. } => Some((event.at_us, event.node?)),
            _ => None,
        });
        Self(changes.collect())
    }

    fn at(&self, at_us: u64) -> Option<u32> {
        let begun = self.0.partition_point(|(began_us, _)| *began_us <= at_us);
        self.0[..begun].last().map(|(_, node)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::FaultStart;

    const MS: u64 = 1_000;

    fn began(id: u32, kind: FaultKind, nodes: &[u32], quorum_left: bool) -> EventKind {
        EventKind::FaultBegan(FaultStart { quorum_left, ..FaultStart::new(id, kind, nodes) })
    }

    fn acknowledged(invoked_ms: u64) -> EventKind {
        EventKind::Acknowledged { client: 0, invoked_us: invoked_ms * MS, revision: 2 }
    }

    /// Events as (milliseconds, node, event).
    fn timeline(events: Vec<(u64, u32, EventKind)>) -> Timeline {
        let mut timeline = Timeline::default();
        timeline.record(0, Some(0), EventKind::Role { role: Role::Leader, term: 1 });
        for (at_ms, node, kind) in events {
            timeline.record(at_ms * MS, Some(node), kind);
        }
        timeline
    }

    #[test]
    fn the_time_runs_from_the_fault_to_the_response_of_a_write_sent_after_it() {
        let recoveries = recoveries(&timeline(vec![
            (100, 0, began(0, FaultKind::Step(Fault::Kill), &[0], true)),
            // Sent before the fault.
            (101, 0, acknowledged(99)),
            (520, 1, acknowledged(130)),
            (530, 1, acknowledged(120)),
        ]));
        let [recovery] = recoveries[..] else { panic!("one fault, one recovery") };
        assert_eq!(recovery.took_us(), Some(420 * MS));
        assert!(recovery.is_single && recovery.class.leader);
        assert_eq!(recovery.class.to_string(), "kill, leader");
    }

    #[test]
    fn without_a_quorum_the_time_runs_from_the_end_of_the_fault() {
        let fault = || (100, 0, began(0, FaultKind::Step(Fault::PowerLoss), &[0, 1, 2], false));
        let ended = timeline(vec![
            fault(),
            (900, 0, EventKind::FaultEnded { id: 0 }),
            (1_000, 0, acknowledged(950)),
        ]);
        assert_eq!(recoveries(&ended)[0].took_us(), Some(100 * MS));
        assert_eq!(recoveries(&timeline(vec![fault()])), []);
    }

    #[test]
    fn faults_that_overlap_are_kept_apart() {
        let recoveries = recoveries(&timeline(vec![
            (100, 0, began(0, FaultKind::Step(Fault::Kill), &[1], true)),
            (200, 0, began(1, FaultKind::Step(Fault::Pause), &[0], true)),
            (700, 0, acknowledged(300)),
        ]));
        assert!(recoveries.iter().all(|recovery| !recovery.is_single));
        assert!(!recoveries[0].class.leader && recoveries[1].class.leader);
        assert!(distributions(&recoveries).is_empty());
    }

    #[test]
    fn a_recovery_past_the_bound_is_found() {
        let bounds = CheckerTolerances { recovery_ms: 400, ..CheckerTolerances::default() };
        let fault = || (100, 0, began(0, FaultKind::Step(Fault::Kill), &[0], true));
        let check = |events| {
            let timeline = timeline(events);
            check(&recoveries(&timeline), timeline.end_us(), &bounds).len()
        };
        assert_eq!(check(vec![fault(), (500, 1, acknowledged(120))]), 0);
        assert_eq!(check(vec![fault(), (501, 1, acknowledged(120))]), 1);
        assert_eq!(check(vec![fault(), (501, 1, EventKind::Healed)]), 1);
        assert_eq!(check(vec![fault(), (499, 1, EventKind::Healed)]), 0);
    }

    #[test]
    fn percentiles_are_those_of_the_nearest_rank() {
        let times = RecoveryTimeDistribution::new((1..=100).rev().collect());
        assert_eq!(times.percentile_us(50), Some(50));
        assert_eq!(times.percentile_us(99), Some(99));
        assert_eq!((times.percentile_us(0), times.max_us()), (Some(1), Some(100)));
        assert_eq!(RecoveryTimeDistribution::new(vec![7]).percentile_us(99), Some(7));
        assert_eq!(RecoveryTimeDistribution::default().percentile_us(50), None);
    }
}
