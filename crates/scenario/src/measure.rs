//! What is measured in a run, and its comparison with the bounds of the scenario.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Calls in so long a time after a fault do not count for the latencies, in microseconds.
const AFTERMATH_US: u64 = 2_000_000;

/// Something that is measured, and can have a bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Measure {
    /// The longest time between two acknowledged writes.
    #[serde(rename = "write_pause_ms")]
    WritePause,
    /// The number of acknowledged writes that are gone.
    #[serde(rename = "lost_writes")]
    LostWrites,
    /// The longest time between the last write at one site and the first at the other.
    #[serde(rename = "rto_ms")]
    Rto,
    /// The longest period whose writes a change of the site has lost.
    #[serde(rename = "rpo_ms")]
    Rpo,
    /// The 99th percentile of the writes without a fault.
    #[serde(rename = "write_latency_ms")]
    WriteLatency,
    /// The same for linearizable reads.
    #[serde(rename = "read_latency_ms")]
    ReadLatency,
}

/// Measured values or bounds: milliseconds, or a number of writes. What is missing was not measured.
pub type Measurements = BTreeMap<Measure, u64>;

impl Measure {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::WritePause,
        Self::LostWrites,
        Self::Rto,
        Self::Rpo,
        Self::WriteLatency,
        Self::ReadLatency,
    ];

    /// Its key in `[expect]`.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::WritePause => "write_pause",
            Self::LostWrites => "lost_writes",
            Self::Rto => "rto",
            Self::Rpo => "rpo",
            Self::WriteLatency => "write_latency",
            Self::ReadLatency => "read_latency",
        }
    }

    /// A value for people.
    #[must_use]
    pub fn show(self, value: u64) -> String {
        match (self, value) {
            (Self::LostWrites, _) => value.to_string(),
            (_, 0..1_000) => format!("{value} ms"),
            _ => format!("{}.{:02} s", value.div_ceil(10) / 100, value.div_ceil(10) % 100),
        }
    }

    const fn why_missing(self) -> &'static str {
        match self {
            Self::WritePause => "no write was acknowledged",
            Self::LostWrites => "the writes could not be read back",
            Self::Rto | Self::Rpo => "the standby never took over",
            Self::WriteLatency | Self::ReadLatency => "no call succeeded in a time without faults",
        }
    }
}

/// A write or linearizable read that succeeded.
#[derive(Debug, Clone, Copy)]
pub struct ObservedCall {
    /// When it was sent, in microseconds.
    pub sent_us: u64,
    /// When its response arrived.
    pub completed_us: u64,
    /// The site that answered it.
    pub site: u32,
    /// Whether it has written.
    pub is_write: bool,
    /// Whether what it wrote is gone.
    pub is_lost: bool,
}

/// Measures `calls`, which are in the order of their responses. `faults_us` has the beginning and
/// the end of each fault.
#[must_use]
pub fn measure(calls: &[ObservedCall], faults_us: &[(u64, u64)]) -> Measurements {
    let writes: Vec<_> = calls.iter().filter(|call| call.is_write).collect();
    let pause_us = |pair: &[&ObservedCall]| pair[1].completed_us - pair[0].completed_us;
    let rto_us = writes.windows(2).filter(|pair| pair[0].site != pair[1].site).map(pause_us).max();
    let lost_us = |of_site: &[&ObservedCall]| {
        let lost = || of_site.iter().filter(|write| write.is_lost);
        let first_us = lost().map(|write| write.sent_us).min()?;
        Some((lost().next_back()?.completed_us - first_us).max(1))
    };
    let rpo_us = writes.chunk_by(|one, next| one.site == next.site).filter_map(lost_us).max();
    let latency_us = |is_write: bool| {
        let is_disturbed = |call: &ObservedCall| {
            faults_us.iter().any(|(from_us, until_us)| {
                call.completed_us >= *from_us
                    && call.sent_us <= until_us.saturating_add(AFTERMATH_US)
            })
        };
        let calm = calls.iter().filter(|call| call.is_write == is_write && !is_disturbed(call));
        let mut times_us: Vec<_> = calm.map(|call| call.completed_us - call.sent_us).collect();
        times_us.sort_unstable();
        times_us.get((times_us.len() * 99).div_ceil(100).checked_sub(1)?).copied()
    };
    let times_us = [
        (Measure::WritePause, writes.windows(2).map(pause_us).max()),
        (Measure::Rto, rto_us),
        (Measure::Rpo, rto_us.map(|_failover| rpo_us.unwrap_or(0))),
        (Measure::WriteLatency, latency_us(true)),
        (Measure::ReadLatency, latency_us(false)),
    ];
    let lost = writes.iter().filter(|write| write.is_lost).count() as u64;
    let times_ms = times_us.into_iter().filter_map(|(name, us)| Some((name, us?.div_ceil(1_000))));
    times_ms.chain([(Measure::LostWrites, lost)]).collect()
}

/// A sentence for each bound that is exceeded, or whose value was not measured.
#[must_use]
pub fn unmet_bounds(bounds: &Measurements, measured: &Measurements) -> Vec<String> {
    let unmet = bounds.iter().filter_map(|(measure, bound)| {
        let (key, shown) = (measure.key(), measure.show(*bound));
        match measured.get(measure) {
            Some(value) if value <= bound => None,
            Some(value) => {
                Some(format!("{key} is {}, and its bound {shown}", measure.show(*value)))
            }
            None => Some(format!("{key} was not measured: {}", measure.why_missing())),
        }
    });
    unmet.collect()
}

/// A table of the worst value in all `runs` beside its bound.
#[must_use]
pub fn comparison(bounds: &Measurements, runs: &[&Measurements]) -> String {
    let mut lines = Vec::new();
    for measure in Measure::ALL {
        let values: Vec<_> = runs.iter().filter_map(|run| run.get(&measure)).collect();
        let (worst, bound) = (values.iter().max().copied(), bounds.get(&measure));
        let verdict = match (worst, bound) {
            (None, None) => continue,
            (_, None) => String::new(),
            (Some(worst), Some(bound)) if worst > bound => "EXCEEDED".to_owned(),
            _ if values.len() == runs.len() && worst.is_some() => "met".to_owned(),
            _ => format!("NOT MEASURED: {}", measure.why_missing()),
        };
        let show = |value: Option<&u64>| value.map_or("-".to_owned(), |it| measure.show(*it));
        let line =
            format!("  {:<14}{:>10}{:>10}  {verdict}", measure.key(), show(worst), show(bound));
        lines.push(line.trim_end().to_owned());
    }
    let heading = if runs.len() == 1 { "measured" } else { "worst" };
    format!("  {:<14}{heading:>10}{:>10}\n{}", "", "bound", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write of 10 ms that is acknowledged at `ms`.
    fn write(ms: u64, site: u32, is_lost: bool) -> ObservedCall {
        let completed_us = 1_000 * ms;
        ObservedCall { sent_us: completed_us - 10_000, completed_us, site, is_write: true, is_lost }
    }

    #[test]
    fn a_failover_has_the_pause_between_the_sites_and_the_period_of_the_lost_writes() {
        let calls = [(100, 0, false), (200, 0, true), (500, 0, true), (9_500, 1, false)];
        let measured = measure(&calls.map(|(ms, site, is_lost)| write(ms, site, is_lost)), &[]);
        let wanted = [
            (Measure::WritePause, 9_000),
            (Measure::LostWrites, 2),
            (Measure::Rto, 9_000),
            (Measure::Rpo, 310),
            (Measure::WriteLatency, 10),
        ];
        assert_eq!(measured, wanted.into());
    }

    #[test]
    fn a_call_that_meets_a_fault_does_not_count_for_the_latency() {
        let slow = ObservedCall { sent_us: 900_000, ..write(3_000, 0, false) };
        let calls = [write(100, 0, false), slow];
        assert_eq!(measure(&calls, &[])[&Measure::WriteLatency], 2_100);
        assert_eq!(measure(&calls, &[(1_000_000, 1_500_000)])[&Measure::WriteLatency], 10);
    }

    #[test]
    fn a_bound_whose_value_was_not_measured_is_not_met() {
        let measured = measure(&[write(100, 0, false), write(1_600, 0, false)], &[]);
        let bounds = [(Measure::WritePause, 1_400), (Measure::LostWrites, 0), (Measure::Rto, 9)];
        let bounds = Measurements::from(bounds);
        assert_eq!(
            unmet_bounds(&bounds, &measured),
            [
                "write_pause is 1.50 s, and its bound 1.40 s",
                "rto was not measured: the standby never took over"
            ]
        );
        let table = comparison(&bounds, &[&measured]);
        let verdicts: Vec<_> = table.lines().skip(1).map(|it| it.get(38..).unwrap_or("")).collect();
        assert_eq!(verdicts, ["EXCEEDED", "met", "NOT MEASURED: the standby never took over", ""]);
    }
}
