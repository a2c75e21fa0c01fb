//! Line charts as SVG. Each also shows its newest values as text.

use std::fmt::Write as _;

use maud::{Markup, Render, html};

use super::samples::{SAMPLES, STEP};

/// The size of a chart in its own units: two for each sample, and the height.
const WIDTH: usize = SAMPLES * 2;
const HEIGHT: f64 = 100.0;

/// The room above the highest value, for its label.
const HEAD: f64 = 14.0;

/// The classes of lines, which have different colours and dashes.
const CLASSES: [&str; 6] = ["l0", "l1", "l2", "l3", "l4", "l5"];

/// A chart over the last 15 minutes.
pub(super) struct Chart {
    pub(super) title: &'static str,
    /// The unit after each number, with a space before it if it needs one.
    pub(super) unit: &'static str,
    /// A value that should not be reached, and what it means.
    pub(super) limit: Option<(f64, &'static str)>,
    pub(super) lines: Vec<ChartLine>,
}

/// A line: its name, and a value for each sample, the newest last.
pub(super) struct ChartLine {
    pub(super) name: String,
    pub(super) values: Vec<Option<f64>>,
}

impl Render for Chart {
    fn render(&self) -> Markup {
        let values = self.lines.iter().flat_map(|line| line.values.iter().flatten());
        let highest = values.copied().filter(|value| value.is_finite()).fold(0.0, f64::max);
        let top = highest.max(self.limit.map_or(0.0, |(limit, _meaning)| limit)).max(1e-3) * 1.05;
        let to_y = |value: f64| HEIGHT - (HEIGHT - HEAD) * value.min(top) / top;
        let lines = || self.lines.iter().zip(CLASSES.iter().cycle());
        html! {
            figure {
                figcaption { (self.title) }
                svg viewBox={ "0 0 " (WIDTH) " 115" } role="img"
                    aria-label={ (self.title) " over the last 15 minutes" } {
                    @if let Some((limit, meaning)) = self.limit {
                        @let y = format!("{:.1}", to_y(limit));
                        line.limit x1="0" x2=(WIDTH) y1=(y) y2=(y) {}
                        text x="0" y=(format!("{:.1}", to_y(limit) - 2.0)) { (meaning) }
                    }
                    @for (line, class) in lines() {
                        @for points in segments(&line.values, to_y) {
                            polyline class=(class) points=(points) {}
                        }
                    }
                    text x="0" y="111" { (STEP.as_secs() * SAMPLES as u64 / 60) " min ago" }
                    text.end y="111" x=(WIDTH) { "now" }
                    text.end y="9" x=(WIDTH) { "up to " (short(highest)) (self.unit) }
                }
                ul.legend {
                    @for (line, class) in lines() {
                        @let newest = line.values.last().copied().flatten();
                        li class=(class) {
                            (line.name) " "
                            b { @if let Some(value) = newest { (short(value)) (self.unit) } @else { "–" } }
                        }
                    }
                }
            }
        }
    }
}

/// The points of each stretch without gaps.
fn segments(values: &[Option<f64>], to_y: impl Fn(f64) -> f64) -> Vec<String> {
    let first = SAMPLES.saturating_sub(values.len());
    let mut segments = vec![String::new()];
    for (at, value) in values.iter().enumerate() {
        match (value, segments.last_mut()) {
            (Some(value), Some(segment)) => {
                write!(segment, "{},{:.1} ", (first + at) * 2 + 1, to_y(*value))
                    .expect("a string takes all that is written");
            }
            _ => segments.push(String::new()),
        }
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

/// A number with two or three digits, as far as they matter.
pub(super) fn short(value: f64) -> String {
    match value {
        _ if value.is_infinite() => "over 5000".to_owned(),
        _ if value >= 10_000.0 => format!("{:.0}k", value / 1_000.0),
        _ if value >= 10.0 => format!("{value:.0}"),
        _ if value >= 1.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_breaks_the_line_and_the_newest_value_is_on_the_right() {
        let values = [Some(0.0), Some(1.0), None, Some(1.0)];
        let segments = segments(&values, |value| value * 10.0);
        assert_eq!(segments, ["353,0.0 355,10.0 ", "359,10.0 "]);
    }

    #[test]
    fn a_chart_shows_its_newest_values_as_text_and_escapes_names() {
        let line = |name: &str, values| ChartLine { name: name.to_owned(), values };
        let chart = Chart {
            title: "Phi",
            unit: " ms",
            limit: Some((8.0, "suspected")),
            lines: vec![line("<n1>", vec![Some(0.25)]), line("n2", vec![Some(3.0), None])],
        };
        let text = chart.render().into_string();
        assert!(text.contains("<li class=\"l0\">&lt;n1&gt; <b>0.25 ms</b></li>"), "{text}");
        assert!(text.contains("<li class=\"l1\">n2 <b>–</b></li>"), "{text}");
        assert!(text.contains("up to 3.0 ms"), "{text}");
    }

    #[test]
    fn numbers_are_short() {
        let labels = [0.004, 2.26, 37.4, 999.9, 52_300.0, f64::INFINITY].map(short);
        assert_eq!(labels, ["0.00", "2.3", "37", "1000", "52k", "over 5000"]);
    }
}
