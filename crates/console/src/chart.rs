//! Line charts as SVG, with axes. The legend has the newest values as text, and all others for the
//! script that shows those under the pointer.

use std::fmt::Write as _;

use mainstay_world::whole_ms;
use maud::{Output, ToHtml, html};

use super::{
    format::short,
    samples::{SAMPLES, STEP},
};

/// The periods that a chart can show, in steps. It takes the shortest that has all its values.
const PERIODS: [usize; 4] = [12, 24, 48, 120];

/// The classes of lines, which differ in colour and dashes.
const CLASSES: [&str; 4] = ["l0", "l1", "l2", "l3"];

/// A chart that ends now.
pub(super) struct Chart {
    pub(super) title: &'static str,
    /// The unit of the axis and of each value.
    pub(super) unit: &'static str,
    /// A value that should not be reached, and what it means.
    pub(super) limit: Option<(f64, &'static str)>,
    /// What an infinite value means; it is drawn at the top.
    pub(super) infinite: &'static str,
    pub(super) lines: Vec<ChartLine>,
}

/// A line: its name, and a value for each step, the newest last.
pub(super) struct ChartLine {
    pub(super) name: String,
    pub(super) values: Vec<Option<f64>>,
}

impl Chart {
    /// The end of the vertical axis: a round number whose half is round, too.
    fn top(&self) -> f64 {
        let values = self.lines.iter().flat_map(|line| line.values.iter().flatten()).copied();
        let limit = self.limit.map(|(limit, _meaning)| limit * 1.25);
        let highest = values.filter(|value| value.is_finite()).chain(limit).fold(1.0, f64::max);
        let power = 10_f64.powf(highest.log10().floor());
        let mut tops = [1.0, 2.0, 4.0, 6.0].into_iter().map(|factor| factor * power);
        tops.find(|top| *top >= highest).unwrap_or(power * 10.0)
    }

    fn text(&self, value: Option<f64>) -> String {
        match value {
            Some(value) if value.is_finite() => short(value),
            Some(_infinite) => self.infinite.to_owned(),
            None => "–".to_owned(),
        }
    }
}

impl ToHtml for Chart {
    fn append_html_to(&self, output: &mut Output) {
        let longest = self.lines.iter().map(|line| line.values.len()).max().unwrap_or(0);
        let steps = PERIODS.into_iter().find(|steps| longest <= steps + 1).unwrap_or(SAMPLES);
        let seconds = STEP.as_secs_f64() * steps as f64;
        let top = self.top();
        let to_y = |value: f64| 100.0 - 100.0 * value.min(top) / top;
        let percent = |share: f64| format!("{share:.1}%");
        let lines = || self.lines.iter().zip(CLASSES.iter().cycle());
        output.push(html! {
            figure.card.chart tabindex="0" data-steps=(steps) data-step-ms=(whole_ms(STEP))
                data-unit=(self.unit) {
                figcaption { (self.title) " " span.quiet { (self.unit) } }
                svg.plot role="img" aria-label=(self.title) {
                    @for value in [0.0, top / 2.0, top] {
                        @let y = percent(to_y(value));
                        line x2="100%" y1=(y) y2=(y) {}
                        text.end x="-8" y=(y) dy="4" {
                            @if value < 10.0 { (value) } @else { (short(value)) }
                        }
                    }
                    text y="100%" dy="18" { (before_now(seconds)) }
                    text.middle x="50%" y="100%" dy="18" { (before_now(seconds / 2.0)) }
                    text.end x="100%" y="100%" dy="18" { "now" }
                    @if let Some((limit, meaning)) = self.limit {
                        @let y = percent(to_y(limit));
                        line.limit x2="100%" y1=(y) y2=(y) {}
                        text x="4" y=(y) dy="13" { (meaning) }
                    }
                    svg viewBox={ "0 0 " (steps) " 100" } preserveAspectRatio="none" {
                        @for (line, class) in lines() {
                            path class=(class) d=(path(&line.values, steps, to_y)) {}
                        }
                    }
                }
                ul.legend {
                    @for (line, class) in lines() {
                        @let values: Vec<_> = line.values.iter().map(|it| self.text(*it)).collect();
                        li class=(class) data-values=(values.join(",")) {
                            span { (line.name) } " " b { (values.last().map_or("–", String::as_str)) }
                        }
                    }
                }
            }
        });
    }
}

fn before_now(seconds: f64) -> String {
    if seconds < 60.0 { format!("−{seconds} s") } else { format!("−{} min", seconds / 60.0) }
}

/// The path of a line whose newest value is at `steps`; a value between two gaps is a dot.
fn path(values: &[Option<f64>], steps: usize, to_y: impl Fn(f64) -> f64) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    for (x, value) in (0..=steps).rev().zip(values.iter().rev()) {
        if let Some(y) = value.map(&to_y) {
            let (command, dot) = if is_drawing { ('L', "") } else { ('M', "h0") };
            write!(path, "{command}{x} {y:.0}{dot}").expect("a string takes all that is written");
        }
        is_drawing = value.is_some();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(values: Vec<Option<f64>>) -> Chart {
        let lines = vec![ChartLine { name: "<n1>".to_owned(), values }];
        Chart { title: "Phi", unit: "", limit: None, infinite: "down", lines }
    }

    #[test]
    fn a_gap_breaks_the_line_and_the_newest_value_is_on_the_right() {
        let values = [Some(0.0), Some(1.0), None, Some(1.0)];
        assert_eq!(path(&values, 12, |value| value * 10.0), "M12 10h0M10 10h0L9 0");
    }

    #[test]
    fn the_axes_fit_the_values() {
        let tops = [0.0, 1.1, 37.0, 700.0].map(|value| chart(vec![Some(value)]).top());
        assert_eq!(tops, [1.0, 2.0, 40.0, 1_000.0]);
        let text = |samples| chart(vec![Some(1.0); samples]).to_html().into_string();
        assert!(text(3).contains("−30 s") && text(SAMPLES).contains("−15 min"));
    }

    #[test]
    fn an_infinite_value_is_drawn_at_the_top_and_named() {
        let text = chart(vec![Some(0.25), Some(f64::INFINITY)]).to_html().into_string();
        assert!(text.contains("d=\"M12 0h0L11 75\""), "{text}");
        assert!(text.contains("\"0.25,down\"><span>&lt;n1&gt;</span> <b>down</b>"), "{text}");
    }
}
