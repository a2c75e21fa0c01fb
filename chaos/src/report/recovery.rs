//! The section on recovery times and lost writes, as distributions over all runs.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::{
    RunSummary,
    html::{counted, details, duration, grid_line, grouped, px, table},
};
use crate::checkers::recovery_time::{FaultClass, RecoveryTimeDistribution, distributions};

/// The maximum number of points drawn in a row; more would overlap.
const POINTS_MAX: usize = 400;

const WIDTH: f64 = 1_120.0;
const LEFT: f64 = 250.0;
const RIGHT: f64 = 90.0;
const ROW: f64 = 30.0;
const TOP: f64 = 26.0;

pub(super) fn section(runs: &[RunSummary]) -> Html {
    let recoveries = || runs.iter().flat_map(|run| &run.recoveries);
    let times = distributions(recoveries());
    let overlapping = recoveries().filter(|recovery| !recovery.is_single).count();
    html! {
        section {
            h2 { "Recovery" }
            h3 { "Recovery time: from a fault to the next acknowledged write" }
            @if times.is_empty() {
                p { "No fault struck alone in these runs." }
            } @else {
                p {
                    "Each point is a fault that struck while no other one was on ("
                    (grouped(overlapping as u64)) " more overlapped and are left out). A fault \
                    that leaves no quorum counts from its end. The mark in the box is the median, \
                    the box ends at the 90th percentile, the line at the longest."
                }
                (picture(&times))
                (details("The same in numbers", false, percentiles(&times)))
            }
            h3 { "Recovery point: acknowledged writes that were lost" }
            (losses(runs))
        }
    }
}

fn percentiles(times: &BTreeMap<FaultClass, RecoveryTimeDistribution>) -> Html {
    let rows = times.iter().map(|(fault_class, times)| {
        let ms = |us: Option<u64>| grouped(us.unwrap_or(0) / 1_000);
        let [p50, p90, p99] = [50, 90, 99].map(|percent| ms(times.percentile_us(percent)));
        let (kind, count) =
            (fault_class.kind.as_str().to_owned(), grouped(times.times_us().len() as u64));
        (false, [kind, target(*fault_class).to_owned(), count, p50, p90, p99, ms(times.max_us())])
    });
    table(["fault", "struck", "faults", "p50 ms", "p90 ms", "p99 ms", "longest ms"], rows)
}

const fn target(fault_class: FaultClass) -> &'static str {
    if fault_class.leader { "leader" } else { "others" }
}

/// Draws one row for each category of faults, on a logarithmic time scale.
fn picture(times: &BTreeMap<FaultClass, RecoveryTimeDistribution>) -> Html {
    let longest =
        times.values().filter_map(RecoveryTimeDistribution::max_us).max().unwrap_or(1_000);
    let scale = LogarithmicScale::up_to(longest);
    let height = TOP + ROW * times.len() as f64 + 12.0;
    html! {
        svg.chart viewBox={ "0 0 " (WIDTH) " " (height) } role="img"
            aria-label="recovery times by kind of fault" {
            @for us in scale.decades() {
                (grid_line(scale.x(us), (TOP, height - 8.0), &axis_label(us), TOP - 10.0))
            }
            @for (row, (fault_class, times)) in times.iter().enumerate() {
                (picture_row(*fault_class, times, TOP + ROW * (row as f64 + 0.5), &scale))
            }
        }
    }
}

fn picture_row(
    fault_class: FaultClass,
    times: &RecoveryTimeDistribution,
    y: f64,
    scale: &LogarithmicScale,
) -> Html {
    let at = |us: Option<u64>| px(scale.x(us.unwrap_or(0)));
    let [first, median, p90] = [0, 50, 90].map(|percent| at(times.percentile_us(percent)));
    let longest = at(times.max_us());
    let step = times.times_us().len().div_ceil(POINTS_MAX);
    html! {
        g class=(target(fault_class)) {
            title { (in_words(fault_class, times)) }
            text.label x=(LEFT - 14.0) y=(y + 4.0) text-anchor="end" {
                (fault_class.kind.as_str()) tspan.dim { " " (target(fault_class)) }
            }
            line.whisker x1=(first) y1=(y) x2=(longest) y2=(y) {}
            rect class="box" x=(first) y=(y - 7.0) width=(px(p90 - first).max(1.0)) height="14" rx="3" {}
            @for (number, us) in times.times_us().iter().enumerate().step_by(step) {
                // Points are shifted vertically, so that equal times do not overlap.
                @let jitter = (number * 7 % 11) as f64 - 5.0;
                circle.point cx=(px(scale.x(*us))) cy=(y + jitter) r="1.8" {}
            }
            line.median x1=(median) y1=(y - 9.0) x2=(median) y2=(y + 9.0) {}
            text.figure x=(px(longest + 8.0)) y=(y + 4.0) { (duration(times.max_us().unwrap_or(0))) }
        }
    }
}

fn in_words(fault_class: FaultClass, times: &RecoveryTimeDistribution) -> String {
    let at = |percent| times.percentile_us(percent).map_or_else(String::new, duration);
    format!(
        "{fault_class}: {}, median {}, p90 {}, p99 {}, longest {}",
        counted(times.times_us().len() as u64, "fault"),
        at(50),
        at(90),
        at(99),
        times.max_us().map_or_else(String::new, duration)
    )
}

fn axis_label(us: u64) -> String {
    if us < 1_000_000 { format!("{} ms", us / 1_000) } else { format!("{} s", us / 1_000_000) }
}

/// A logarithmic scale that starts at one millisecond.
struct LogarithmicScale {
    decades: u32,
}

impl LogarithmicScale {
    const FIRST_US: u64 = 1_000;

    fn up_to(longest_us: u64) -> Self {
        let decades = (1..7).find(|decades| Self::FIRST_US * 10_u64.pow(*decades) >= longest_us);
        Self { decades: decades.unwrap_or(7) }
    }

    fn decades(&self) -> impl Iterator<Item = u64> {
        (0..=self.decades).map(|decade| Self::FIRST_US * 10_u64.pow(decade))
    }

    fn x(&self, us: u64) -> f64 {
        let decade = (us.max(Self::FIRST_US) as f64 / Self::FIRST_US as f64).log10();
        let part = (decade / f64::from(self.decades)).min(1.0);
        LEFT + (WIDTH - LEFT - RIGHT) * part
    }
}

/// The number of runs by the number of lost writes.
fn losses(runs: &[RunSummary]) -> Html {
    const BUCKETS: [(&str, u64, u64); 5] = [
        ("none", 0, 0),
        ("1", 1, 1),
        ("2 to 10", 2, 10),
        ("11 to 100", 11, 100),
        ("more", 101, u64::MAX),
    ];
    let judged: Vec<_> = runs.iter().filter(|run| run.loss.acknowledged > 0).collect();
    let worst =
        judged.iter().max_by_key(|run| run.loss.lost_span_us).filter(|run| run.loss.lost > 0);
    html! {
        table.bars {
            caption {
                (counted(judged.len() as u64, "run")) " whose replicas were read whole after healing"
            }
            @for (name, low, high) in BUCKETS {
                @let count = judged.iter().filter(|run| (low..=high).contains(&run.loss.lost)).count();
                @let percent = px(100.0 * count as f64 / judged.len().max(1) as f64);
                @let class = if low == 0 { "good" } else { "bad" };
                @if low == 0 || count > 0 {
                    tr {
                        th { (name) }
                        td.bar { span class=(class) style={ "width:" (percent) "%" } {} }
                        td.number { (counted(count as u64, "run")) }
                    }
                }
            }
        }
        @if let Some(RunSummary { scenario, seed, loss, .. }) = worst {
            p {
                "Worst: " (scenario) ", seed " (seed) ": " (counted(loss.lost, "acknowledged write"))
                " lost, over " (duration(loss.lost_span_us)) "."
            }
        }
    }
}
