//! The section `[expect]`: which bounds a scenario can test, and whether its runs have met them.

use crate::scenario::{
    measure::{Measure, Measurements},
    reader::{MS_MAX, Parsed, Table},
};

/// What a scenario has that a measure may need.
pub(crate) struct Preconditions {
    pub(crate) has_sites: bool,
    pub(crate) has_automatic_failover: bool,
    pub(crate) has_faults: bool,
    pub(crate) may_lose_the_primary: bool,
    pub(crate) has_time_without_faults: bool,
}

impl Preconditions {
    /// What is missing to measure it.
    const fn missing_for(&self, measure: Measure) -> Option<&'static str> {
        use Measure::{
            ReadLatency, ReadLatencyWithFaults, Rpo, Rto, WriteLatency, WriteLatencyWithFaults,
        };
        Some(match measure {
            Rto | Rpo if !self.has_automatic_failover => {
                "a standby that takes over by itself; add failover = \"on\" to [options]"
            }
            Rto | Rpo if !self.may_lose_the_primary => {
                "a fault that can make the primary fail; add such a step, or remove the bound"
            }
            WriteLatencyWithFaults | ReadLatencyWithFaults if !self.has_faults => {
                "a fault; add a step with one, or remove _with_faults from the key"
            }
            WriteLatency | ReadLatency if !self.has_time_without_faults => {
                "a time without faults; begin the first step later, or add _with_faults to the key"
            }
            _ => return None,
        })
    }
}

/// Reads the bounds, and rejects one that no run can test.
pub(crate) fn read(file: &Table<'_>, given: &Preconditions) -> Parsed<Measurements> {
    let table = file.section("expect", &Measure::KEYS.map(|(key, _measure)| key))?;
    let mut bounds = Measurements::new();
    for (key, measure) in Measure::KEYS {
        let Some(field) = table.get(key) else { continue };
        if matches!(measure, Measure::Rto | Measure::Rpo) && !given.has_sites {
            let other = if measure == Measure::Rto { "write_pause" } else { "lost_writes" };
            return Err(field.error(format!("{key} needs sites; did you mean {other:?}?")));
        }
        if let Some(missing) = given.missing_for(measure) {
            return Err(field.error(format!("{key} needs {missing}")));
        }
        let bound = if measure.is_count() {
            field.count(0..=u32::MAX)?.into()
        } else {
            field.time(0..=MS_MAX)?
        };
        bounds.insert(measure, bound);
    }
    Ok(bounds)
}

/// Why a run may have no value for this measure.
const fn why_not_measured(measure: Measure) -> &'static str {
    match measure {
        Measure::WritePause | Measure::Elections => "no write was acknowledged",
        Measure::LostWrites => "the writes could not be read back",
        Measure::Rto | Measure::Rpo => "the standby never took over",
        Measure::WriteLatency | Measure::ReadLatency => {
            "no call succeeded in a time without faults"
        }
        Measure::WriteLatencyWithFaults | Measure::ReadLatencyWithFaults => "no call met a fault",
    }
}

/// A sentence for each bound that is exceeded, or whose value was not measured.
#[must_use]
pub fn unmet_bounds(bounds: &Measurements, measured: &Measurements) -> Vec<(Measure, String)> {
    let unmet = bounds.iter().filter_map(|(measure, bound)| {
        let (key, shown) = (measure.key(), measure.show(*bound));
        let sentence = match measured.get(measure) {
            Some(value) if value <= bound => return None,
            Some(value) => format!("{key} is {}, and its bound {shown}", measure.show(*value)),
            None => format!("{key} was not measured: {}", why_not_measured(*measure)),
        };
        Some((*measure, sentence))
    });
    unmet.collect()
}

/// A table of the worst value in all `runs` beside its bound.
#[must_use]
pub fn comparison(bounds: &Measurements, runs: &[&Measurements]) -> String {
    let row = |key: &str, value: &str, bound: &str, verdict: &str| {
        format!("  {key:<26}{value:>10}{bound:>10}  {}", verdict.trim()).trim_end().to_owned()
    };
    let mut lines = vec![row("", if runs.len() == 1 { "measured" } else { "worst" }, "bound", "")];
    let had_faults = runs.iter().any(|run| run.contains_key(&Measure::WriteLatencyWithFaults));
    for (key, measure) in Measure::KEYS {
        let values: Vec<_> = runs.iter().filter_map(|run| run.get(&measure)).collect();
        let (worst, bound) = (values.iter().max().copied(), bounds.get(&measure));
        let mut verdict = match (worst, bound) {
            (None, None) => continue,
            (_, None) => String::new(),
            (Some(worst), Some(bound)) if worst > bound => "EXCEEDED".to_owned(),
            _ if values.len() == runs.len() && worst.is_some() => "met".to_owned(),
            _ => format!("NOT MEASURED: {}", why_not_measured(measure)),
        };
        if had_faults && matches!(measure, Measure::WriteLatency | Measure::ReadLatency) {
            verdict.push_str(" (leaves out the calls during faults)");
        }
        let show = |value: Option<&u64>| value.map_or("-".to_owned(), |it| measure.show(*it));
        lines.push(row(key, &show(worst), &show(bound), &verdict));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_whose_value_was_not_measured_is_not_met() {
        let measured = [(Measure::WritePause, 1_500), (Measure::LostWrites, 0)].into();
        let bounds =
            [(Measure::WritePause, 1_400), (Measure::LostWrites, 0), (Measure::Rto, 9)].into();
        let (_measures, unmet): (Vec<_>, Vec<_>) =
            unmet_bounds(&bounds, &measured).into_iter().unzip();
        let never = "rto was not measured: the standby never took over";
        assert_eq!(unmet, ["write_pause is 1.50 s, and its bound 1.40 s", never]);
        let table = comparison(&bounds, &[&measured]);
        let verdicts: Vec<_> = table.lines().skip(1).map(|line| &line[50..]).collect();
        assert_eq!(verdicts, ["EXCEEDED", "met", "NOT MEASURED: the standby never took over"]);
    }
}
