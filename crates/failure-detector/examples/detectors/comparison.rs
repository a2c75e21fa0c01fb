//! Runs all detectors on all traces, and derives the table and the equivalent fixed timeouts.

use std::fmt::Write as _;

use crate::{
    contender::{Candidate, FixedTimeout, GaussianPhi, HybridPhi},
    quality::{Quality, measure},
    trace::Network,
};

/// The default levels.
pub(crate) const SUSPECT: &str = "phi 8, hybrid";
pub(crate) const FAILED: &str = "phi 16, hybrid";

/// The detector of the paper, with an acceptable pause.
const GAUSSIAN: &str = "phi 8, Gaussian, pause 2 T";

/// The rows of the table; the others are only for finding equivalent timeouts.
const SHOWN: [&str; 8] = [
    SUSPECT,
    FAILED,
    "phi 8, Gaussian",
    GAUSSIAN,
    "fixed 200 ms",
    "fixed 300 ms",
    "fixed 400 ms",
    "fixed 500 ms",
];

/// The results of one threshold of a detector on all traces.
pub(crate) struct Row {
    pub(crate) name: String,
    /// One for each trace, in the order of [`Network::ALL`].
    pub(crate) qualities: Vec<Quality>,
}

impl Row {
    /// The mean detection time over all traces, with equal weights, in milliseconds.
    pub(crate) fn detection_mean_ms(&self) -> f64 {
        let sum: f64 = self.qualities.iter().map(|quality| quality.detection_mean_ms).sum();
        sum / self.qualities.len() as f64
    }

    /// The mistakes per million heartbeats on the worst trace.
    pub(crate) fn mistakes_per_million_worst(&self) -> f64 {
        self.qualities.iter().map(|quality| quality.mistakes_per_million).fold(0.0, f64::max)
    }
}

/// The results of all runs.
pub(crate) struct Comparison {
    pub(crate) rows: Vec<Row>,
}

impl Comparison {
    /// Runs all detectors on traces of this length.
    pub(crate) fn run(heartbeats: usize, seed: u64) -> Self {
        let mut rows: Vec<Row> = Vec::new();
        for (number, network) in Network::ALL.into_iter().enumerate() {
            let trace = network.trace(heartbeats, seed.wrapping_add(number as u64));
            let found = candidates().into_iter().flat_map(|mut one| measure(&mut *one, &trace));
            for (index, (name, quality)) in found.enumerate() {
                if number == 0 {
                    rows.push(Row { name, qualities: Vec::new() });
                }
                rows[index].qualities.push(quality);
            }
        }
        Self { rows }
    }

    /// The row with this name.
    pub(crate) fn row(&self, name: &str) -> &Row {
        self.rows.iter().find(|row| row.name == name).expect("every name shown is run")
    }

    /// The shortest fixed timeout that makes no more mistakes than `row`, each on its worst trace.
    pub(crate) fn equal_fixed(&self, row: &Row) -> Option<&Row> {
        let worst = row.mistakes_per_million_worst();
        self.rows
            .iter()
            .filter(|row| row.name.starts_with("fixed"))
            .find(|row| row.mistakes_per_million_worst() <= worst)
    }

    /// The results of every detector on every trace, within 100 columns.
    pub(crate) fn table(&self) -> String {
        let mut table = String::new();
        for (number, network) in Network::ALL.into_iter().enumerate() {
            let titles = ["detect ms", "p99 ms", "per 10^6", "worse half", "per day", "P_A"];
            line(&mut table, network.name(), titles);
            for name in SHOWN {
                let quality = &self.row(name).qualities[number];
                let figures = [
                    format!("{:.0}", quality.detection_mean_ms),
                    format!("{:.0}", quality.detection_p99_ms),
                    format!("{:.1}", quality.mistakes_per_million),
                    format!("{:.1}", quality.mistakes_per_million_worst),
                    format!("{:.1}", quality.mistakes_per_day),
                    format!("{:.7}", quality.accuracy),
                ];
                line(&mut table, &format!("  {name}"), figures.each_ref().map(String::as_str));
            }
            table.push('\n');
        }
        table
    }

    /// The shortest fixed timeout that makes no more mistakes than `row` on one trace: the best
    /// choice for somebody who knows this network.
    fn fixed_for(&self, row: &Row, trace: usize) -> Option<&Row> {
        let mistakes = row.qualities[trace].mistakes_per_million;
        self.rows
            .iter()
            .filter(|row| row.name.starts_with("fixed"))
            .find(|row| row.qualities[trace].mistakes_per_million <= mistakes)
    }

    /// A Markdown table with the default levels and the fixed timeouts that make no more mistakes
    /// than each of them: mean detection time, and mistakes per million heartbeats. The last column
    /// has the best fixed timeout for each trace alone.
    pub(crate) fn summary(&self) -> String {
        let mut columns = [SUSPECT, FAILED, GAUSSIAN].map(|name| self.row(name)).to_vec();
        columns.extend(self.equal_fixed(columns[0]));
        columns.extend(self.equal_fixed(columns[1]));
        let mut table = String::new();
        let mut row = |title: &str, cells: Vec<String>| {
            let _infallible = writeln!(table, "| {title} | {} |", cells.join(" | "));
        };
        let tailored = String::from("fixed for this trace alone");
        let titles = columns.iter().map(|column| column.name.clone()).chain([tailored]);
        row("trace", titles.collect());
        row("---", vec![String::from("---:"); columns.len() + 1]);
        let cell = |mean: f64, mistakes: f64| format!("{mean:.0} ms, {mistakes:.0}");
        for (number, network) in Network::ALL.into_iter().enumerate() {
            let of_trace = columns.iter().map(|column| {
                let quality = &column.qualities[number];
                cell(quality.detection_mean_ms, quality.mistakes_per_million)
            });
            let tailored = self.fixed_for(columns[0], number).map_or_else(
                || String::from("none"),
                |row| {
                    let Quality { detection_mean_ms, mistakes_per_million, .. } =
                        row.qualities[number];
                    format!("{}: {}", row.name, cell(detection_mean_ms, mistakes_per_million))
                },
            );
            row(network.name(), of_trace.chain([tailored]).collect());
        }
        let over_all = columns
            .iter()
            .map(|column| cell(column.detection_mean_ms(), column.mistakes_per_million_worst()));
        row("mean time, worst mistakes", over_all.chain([String::new()]).collect());
        table
    }
}

fn candidates() -> Vec<Box<dyn Candidate>> {
    vec![
        Box::new(HybridPhi::new(8.0, 16.0)),
        Box::new(GaussianPhi::new(0)),
        Box::new(GaussianPhi::new(2)),
        Box::new(FixedTimeout { timeouts_ms: (100..=800).step_by(5).collect() }),
    ]
}

fn line(table: &mut String, name: &str, figures: [&str; 6]) {
    let [detection, p99, million, worse, day, accuracy] = figures;
    let _infallible = writeln!(
        table,
        "{name:<32}{detection:>10}{p99:>9}{million:>11}{worse:>12}{day:>10}{accuracy:>13}"
    );
}
