//! What is measured in a run. A call that failed counts, too, and what never came counts until the
//! end.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::scenario::fault::Fault;

/// For so long after its end, a fault still counts for the latencies, in milliseconds.
pub(crate) const AFTERMATH_MS: u64 = 2_000;

/// Something that is measured, and can have a bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Measure {
    /// The longest time without an acknowledged write.
    #[serde(rename = "write_pause_ms")]
    WritePause,
    /// The number of acknowledged writes that are gone.
    #[serde(rename = "lost_writes")]
    LostWrites,
    /// The longest pause of writes at two sites, whether or not the standby has ended it.
    #[serde(rename = "rto_ms")]
    Rto,
    /// The longest period whose writes a change of the site has lost.
    #[serde(rename = "rpo_ms")]
    Rpo,
    /// The number of times that a cluster got a new leader.
    #[serde(rename = "elections")]
    Elections,
    /// The 99th percentile of the successful writes that met no fault.
    #[serde(rename = "write_latency_ms")]
    WriteLatency,
    /// The same for linearizable reads.
    #[serde(rename = "read_latency_ms")]
    ReadLatency,
    /// The highest 99th percentile of the writes that met one fault at one node.
    #[serde(rename = "write_latency_with_faults_ms")]
    WriteLatencyWithFaults,
    /// The same for linearizable reads.
    #[serde(rename = "read_latency_with_faults_ms")]
    ReadLatencyWithFaults,
}

/// Measured values or bounds, in milliseconds or as counts. What is missing was not measured.
pub type Measurements = BTreeMap<Measure, u64>;

impl Measure {
    /// All of them, with their keys in `[expect]`.
    pub(crate) const KEYS: [(&str, Self); 9] = [
        ("write_pause", Self::WritePause),
        ("lost_writes", Self::LostWrites),
        ("rto", Self::Rto),
        ("rpo", Self::Rpo),
        ("elections", Self::Elections),
        ("write_latency", Self::WriteLatency),
        ("read_latency", Self::ReadLatency),
        ("write_latency_with_faults", Self::WriteLatencyWithFaults),
        ("read_latency_with_faults", Self::ReadLatencyWithFaults),
    ];

    pub(crate) const fn key(self) -> &'static str {
        Self::KEYS[self as usize].0
    }

    pub(crate) const fn is_count(self) -> bool {
        matches!(self, Self::LostWrites | Self::Elections)
    }

    /// A value for people.
    #[must_use]
    pub fn show(self, value: u64) -> String {
        match value {
            _ if self.is_count() => value.to_string(),
            0..1_000 => format!("{value} ms"),
            _ => format!("{}.{:02} s", value.div_ceil(10) / 100, value.div_ceil(10) % 100),
        }
    }
}

/// A write or a linearizable read.
#[derive(Debug, Clone, Copy)]
pub struct ObservedCall {
    /// When it was sent, in microseconds.
    pub sent_us: u64,
    /// When its response arrived, or its client gave up.
    pub completed_us: u64,
    /// The node that it went to.
    pub node: u32,
    /// The site of that node.
    pub site: u32,
    /// Whether it is a write.
    pub is_write: bool,
    /// How it ended.
    pub outcome: CallOutcome,
}

/// How a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    /// It was answered, and what it wrote is there.
    Succeeded,
    /// It was acknowledged, and what it wrote is gone.
    Lost,
    /// It was refused, or got no response.
    Failed,
}

/// When a fault was active.
#[derive(Debug, Clone, Copy)]
pub struct FaultPeriod {
    /// Its kind; `None` if no step can inject it.
    pub fault: Option<Fault>,
    /// Its beginning in microseconds.
    pub from_us: u64,
    /// Its end.
    pub until_us: u64,
}

/// A time without an acknowledged write.
struct Pause {
    from_us: u64,
    until_us: u64,
    changes_site: bool,
}

/// The time from each acknowledged write until one is acknowledged that was sent later, or until the
/// last write has failed. A write that took longer than usual counts from when it was due, or a
/// single late response would halve an outage.
fn pauses(calls: &[ObservedCall]) -> Vec<Pause> {
    let mut writes: Vec<_> = calls.iter().filter(|call| call.is_write).collect();
    let Some(mut next) = writes.last().copied() else { return Vec::new() };
    writes.retain(|write| write.outcome != CallOutcome::Failed);
    let usual_us = percentile(writes.iter().map(|it| it.completed_us - it.sent_us).collect(), 50);
    writes.sort_by_key(|write| write.sent_us);
    let mut pauses = Vec::new();
    for write in writes.into_iter().rev() {
        let from_us = write.completed_us.min(write.sent_us + usual_us.unwrap_or(0));
        let changes_site = next.site != write.site && next.outcome != CallOutcome::Failed;
        pauses.push(Pause { from_us, until_us: next.completed_us.max(from_us), changes_site });
        next = if write.completed_us <= next.completed_us { write } else { next };
    }
    pauses
}

/// The percentile by the nearest-rank method; `None` without any values.
#[must_use]
pub fn percentile(mut values: Vec<u64>, percent: usize) -> Option<u64> {
    values.sort_unstable();
    values.get((values.len() * percent).div_ceil(100).saturating_sub(1)).copied()
}

/// The beginning and the end of the longest pause of writes, and whether another site has ended it.
#[must_use]
pub fn longest_pause_us(calls: &[ObservedCall]) -> Option<(u64, u64, bool)> {
    let longest = pauses(calls).into_iter().max_by_key(|it| it.until_us - it.from_us)?;
    Some((longest.from_us, longest.until_us, longest.changes_site))
}

/// Measures `calls`, which are in the order of their ends. The caller adds [`Measure::Elections`].
#[must_use]
pub fn measure(calls: &[ObservedCall], faults: &[FaultPeriod]) -> Measurements {
    let pauses = pauses(calls);
    let length_us = |pause: &Pause| pause.until_us - pause.from_us;
    // No standby can help clients that are cut off from all nodes.
    let is_outage = |pause: &&Pause| {
        let overlap_us = |is_of_clients: bool| -> u64 {
            let some = faults
                .iter()
                .filter(|it| it.fault.is_some_and(Fault::is_of_clients) == is_of_clients);
            some.map(|it| {
                it.until_us.min(pause.until_us).saturating_sub(it.from_us.max(pause.from_us))
            })
            .sum()
        };
        pause.changes_site || 2 * overlap_us(false) >= overlap_us(true).min(length_us(pause))
    };
    let has_failover = pauses.iter().any(|pause| pause.changes_site);
    let [writes, reads] = [true, false].map(|is_write| latencies_us(calls, is_write, faults));
    let times_us = [
        (Measure::WritePause, pauses.iter().map(length_us).max()),
        (
            Measure::Rto,
            pauses.iter().filter(is_outage).map(length_us).max().filter(|_| has_failover),
        ),
        (Measure::Rpo, has_failover.then(|| lost_us(calls, 0).max(lost_us(calls, 1)))),
        (Measure::WriteLatency, writes.without_faults),
        (Measure::ReadLatency, reads.without_faults),
        (Measure::WriteLatencyWithFaults, writes.with_faults),
        (Measure::ReadLatencyWithFaults, reads.with_faults),
    ];
    let lost = calls.iter().filter(|call| call.outcome == CallOutcome::Lost).count() as u64;
    let times_ms = times_us.into_iter().filter_map(|(name, us)| Some((name, us?.div_ceil(1_000))));
    times_ms.chain([(Measure::LostWrites, lost)]).collect()
}

/// The longest period in which `site` has acknowledged only writes that are lost.
fn lost_us(calls: &[ObservedCall], site: u32) -> u64 {
    let mut writes = calls.to_vec();
    writes.retain(|it| it.is_write && it.site == site && it.outcome != CallOutcome::Failed);
    // A response may be held back for long, so only this is the order in which they took effect.
    writes.sort_by_key(|write| write.sent_us);
    let periods = writes.chunk_by(|one, next| one.outcome == next.outcome);
    let lost = periods.filter(|period| period[0].outcome == CallOutcome::Lost);
    let lengths_us =
        lost.flat_map(|period| period.iter().map(|it| it.completed_us - period[0].sent_us));
    lengths_us.max().map_or(0, |us| us.max(1))
}

struct Latencies {
    without_faults: Option<u64>,
    with_faults: Option<u64>,
}

/// A call that failed takes until a call has succeeded that was sent after it, through any node.
fn latencies_us(calls: &[ObservedCall], is_write: bool, faults: &[FaultPeriod]) -> Latencies {
    let mut served_us = calls.last().map_or(0, |last| last.completed_us);
    let mut calls: Vec<_> = calls.iter().filter(|call| call.is_write == is_write).collect();
    calls.sort_by_key(|call| call.sent_us);
    // Kept apart, because the many fast calls elsewhere would hide the few of a slow node or period.
    let (mut calm, mut by_fault_and_node) = (Vec::new(), BTreeMap::<_, Vec<u64>>::new());
    for call in calls.into_iter().rev() {
        let has_failed = call.outcome == CallOutcome::Failed;
        served_us = if has_failed { served_us } else { served_us.min(call.completed_us) };
        let meets = |(_number, fault): &(usize, &FaultPeriod)| {
            call.completed_us >= fault.from_us
                && call.sent_us <= fault.until_us.saturating_add(1_000 * AFTERMATH_MS)
        };
        let took_us = served_us.max(call.completed_us) - call.sent_us;
        let mut met = faults.iter().enumerate().filter(meets).peekable();
        // A call of no duration only marks the beginning of the run.
        if met.peek().is_none() && !has_failed && took_us > 0 {
            calm.push(took_us);
        }
        met.for_each(|(number, _fault)| {
            by_fault_and_node.entry((number, call.node)).or_default().push(took_us)
        });
    }
    let with_faults =
        by_fault_and_node.into_values().filter_map(|times_us| percentile(times_us, 99)).max();
    Latencies { without_faults: percentile(calm, 99), with_faults }
}

#[cfg(test)]
mod tests {
    use super::{
        CallOutcome::{Failed, Lost, Succeeded},
        *,
    };

    /// Measures writes of 10 ms that end at these milliseconds, with a fault in the second second.
    fn measured(fault: Fault, writes: &[(u64, u32, CallOutcome)]) -> Measurements {
        let call = |&(ms, site, outcome): &(u64, u32, CallOutcome)| {
            let completed_us = 1_000 * ms;
            ObservedCall {
                sent_us: completed_us - 10_000,
                completed_us,
                node: site,
                site,
                is_write: true,
                outcome,
            }
        };
        let period = FaultPeriod { fault: Some(fault), from_us: 1_000_000, until_us: 2_000_000 };
        measure(&writes.iter().map(call).collect::<Vec<_>>(), &[period])
    }

    #[test]
    fn a_failover_has_the_pause_between_the_sites_and_the_period_of_the_lost_writes() {
        let writes = [(100, 0, Succeeded), (200, 0, Lost), (500, 0, Lost), (9_500, 1, Succeeded)];
        let wanted = [
            (Measure::WritePause, 9_000),
            (Measure::LostWrites, 2),
            (Measure::Rto, 9_000),
            (Measure::Rpo, 310),
            (Measure::WriteLatency, 10),
        ];
        assert_eq!(measured(Fault::Kill, &writes), wanted.into());
    }

    #[test]
    fn an_outage_that_the_standby_does_not_end_counts_for_the_rto_unless_only_clients_had_a_fault()
    {
        let writes = [(900, 0, Succeeded), (30_900, 0, Succeeded), (40_900, 1, Succeeded)];
        assert_eq!(measured(Fault::Kill, &writes)[&Measure::Rto], 30_000);
        assert_eq!(measured(Fault::ClientPartition, &writes)[&Measure::Rto], 10_000);
        assert_eq!(measured(Fault::Kill, &writes[..2]).get(&Measure::Rto), None);
    }

    #[test]
    fn one_late_acknowledgement_does_not_divide_an_outage() {
        let write = |(sent_ms, completed_ms): (u64, u64)| ObservedCall {
            sent_us: 1_000 * sent_ms,
            completed_us: 1_000 * completed_ms,
            node: 0,
            site: 0,
            is_write: true,
            outcome: Succeeded,
        };
        let calls = [(0, 10), (90, 5_000), (10_090, 10_100)].map(write);
        assert_eq!(measure(&calls, &[])[&Measure::WritePause], 10_000);
    }

    #[test]
    fn the_fast_writes_at_one_node_do_not_hide_the_slow_ones_at_another() {
        let mut writes: Vec<_> = (1_000..1_500).map(|ms| (ms, 0, Succeeded)).collect();
        writes.extend([(1_510, 1, Failed), (2_300, 1, Succeeded)]);
        assert_eq!(measured(Fault::Delay, &writes)[&Measure::WriteLatencyWithFaults], 800);
    }

    #[test]
    fn a_failed_write_counts_until_the_next_success_or_else_until_the_end() {
        let writes = [(900, 0, Succeeded), (1_100, 0, Failed), (3_090, 0, Succeeded)];
        let recovered = measured(Fault::Kill, &writes);
        assert_eq!(recovered[&Measure::WriteLatency], 10);
        assert_eq!(recovered[&Measure::WriteLatencyWithFaults], 2_000);
        let never = measured(Fault::Kill, &[writes[0], writes[1], (20_900, 0, Failed)]);
        assert_eq!(never[&Measure::WritePause], 20_000);
        assert_eq!(never[&Measure::WriteLatencyWithFaults], 19_810);
    }
}
