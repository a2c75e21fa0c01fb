//! Draws the timeline of a run as SVG: a lane for each node with its roles and terms, the faults
//! above and across the lanes, and the acknowledged writes below.
//!
//! Every element has a tooltip. Writes are aggregated into columns of equal duration, so the size
//! of the picture does not depend on the length of the run.

use maud::{Markup, html};

use super::html::{grid_line, px};
use crate::timeline::{
    EventKind, FaultWindow, Role, SecondsDisplay, Timeline, TimelineNodeState, TimelineSpan,
};

const WIDTH: f64 = 1_120.0;
const LEFT: f64 = 64.0;
const RIGHT: f64 = 16.0;
/// The height of a row of fault labels.
const LABEL_ROW: f64 = 17.0;
/// The height of a lane: the role bar, the writes below it, and the space between lanes.
const LANE: f64 = 54.0;
const ROLE_BAR: f64 = 20.0;
const WRITES_BAR: f64 = 18.0;
/// The number of columns into which acknowledged writes are aggregated.
const COLUMNS: usize = 264;
/// The maximum number of rows of fault labels. Faults without room for a label are only drawn
/// across the lanes.
const LABEL_ROWS_MAX: usize = 7;
/// The approximate width of a character.
const LETTER: f64 = 6.2;

/// The legend of the colours.
pub(super) fn legend() -> Markup {
    const KEYS: [(&str, &str); 10] = [
        ("role-leader", "leader"),
        ("role-candidate", "candidate"),
        ("role-follower", "follower"),
        ("role-learner", "learner"),
        ("role-outsider", "no member"),
        ("down", "down"),
        ("fault", "fault and the nodes it strikes"),
        ("writes", "acknowledged writes"),
        ("over", "all faults over"),
        ("wrong", "violation"),
    ];
    html! { p.legend { @for (class, meaning) in KEYS { span.key.(class) {} (meaning) " " } } }
}

/// Draws the timeline.
pub(super) fn draw(timeline: &Timeline) -> Markup {
    let labels = place_labels(timeline);
    let rows = labels.iter().filter_map(|label| label.row).max().map_or(0, |row| row + 1);
    let picture = TimelinePicture {
        timeline,
        end_us: timeline.end_us().max(1),
        lanes_top: 10.0 + LABEL_ROW * rows as f64,
    };
    let height = picture.lanes_bottom() + 30.0;
    html! {
        svg.timeline viewBox={ "0 0 " (WIDTH) " " (height) } role="img"
            aria-label="roles, terms, faults and acknowledged writes of each node over time" {
            defs {
                pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse"
                    patternTransform="rotate(45)" {
                    rect width="6" height="6" fill="#eceae6" {}
                    line x1="0" y1="0" x2="0" y2="6" stroke="#b9b4aa" stroke-width="2" {}
                }
            }
            (picture.axis())
            (picture.lanes())
            (picture.writes())
            @for label in &labels { (picture.fault(label)) }
            (picture.marks())
        }
    }
}

struct TimelinePicture<'a> {
    timeline: &'a Timeline,
    end_us: u64,
    lanes_top: f64,
}

/// A fault and the row of its label.
struct FaultLabel {
    window: FaultWindow,
    text: String,
    row: Option<usize>,
}

impl TimelinePicture<'_> {
    fn x(&self, us: u64) -> f64 {
        x(us, self.end_us)
    }

    fn lane_top(&self, node: usize) -> f64 {
        self.lanes_top + LANE * node as f64
    }

    fn lanes_bottom(&self) -> f64 {
        self.lane_top(self.timeline.node_count() as usize)
    }

    fn axis(&self) -> Markup {
        let step_us = usize::try_from(tick_us(self.end_us)).unwrap_or(usize::MAX);
        let bottom = self.lanes_bottom();
        html! {
            @for us in (0..=self.end_us).step_by(step_us) {
                (grid_line(self.x(us), (self.lanes_top, bottom), &tick_label(us), bottom + 18.0))
            }
        }
    }

    fn lanes(&self) -> Markup {
        html! {
            @for (node, spans) in self.timeline.spans().iter().enumerate() {
                @let top = self.lane_top(node) + 6.0;
                text.label x=(LEFT - 10.0) y=(top + 14.0) text-anchor="end" { "node " (node) }
                @for span in spans { (self.span(span, top)) }
            }
        }
    }

    fn span(&self, span: &TimelineSpan, top: f64) -> Markup {
        let (class, what, label) = match span.state {
            TimelineNodeState::Absent => return Markup::default(),
            TimelineNodeState::Down => ("down", "down".to_owned(), String::new()),
            TimelineNodeState::Up { role, term } => {
                let label = match role {
                    Role::Leader => format!("term {term}"),
                    _ => String::new(),
                };
                (role_class(role), format!("{}, term {term}", role.as_str()), label)
            }
        };
        let from = self.x(span.from_us);
        let width = (self.x(span.until_us) - from).max(0.6);
        html! {
            rect class=(class) x=(px(from)) y=(top) width=(px(width)) height=(ROLE_BAR) {
                title { (what) ", " (SecondsDisplay(span.from_us)) " to " (SecondsDisplay(span.until_us)) }
            }
            @if !label.is_empty() && width > LETTER * label.len() as f64 + 6.0 {
                text.term x=(px(from + 5.0)) y=(top + 14.0) { (label) }
            }
        }
    }

    /// Draws the acknowledged writes of each node as columns with a common scale.
    fn writes(&self) -> Markup {
        let nodes = self.timeline.node_count() as usize;
        let mut counts = vec![[0_u32; COLUMNS]; nodes];
        for event in self.timeline.events() {
            if let (EventKind::Acknowledged { .. }, Some(node)) = (&event.kind, event.node) {
                let column = u128::from(event.at_us) * COLUMNS as u128 / u128::from(self.end_us);
                let column = usize::try_from(column).unwrap_or(COLUMNS).min(COLUMNS - 1);
                counts[node as usize][column] += 1;
            }
        }
        let highest = counts.iter().flatten().copied().max().unwrap_or(0).max(1);
        let width = (WIDTH - LEFT - RIGHT) / COLUMNS as f64;
        let column = |column: usize, count: u32, bottom: f64| {
            let height = (WRITES_BAR * f64::from(count) / f64::from(highest)).max(1.5);
            let left = LEFT + width * column as f64;
            format!("M{left:.1} {bottom:.1}v-{height:.1}h{:.1}v{height:.1}z", width - 0.6)
        };
        html! {
            @for (node, counts) in counts.iter().enumerate() {
                @let bottom = self.lane_top(node) + 6.0 + ROLE_BAR + 4.0 + WRITES_BAR;
                @let used = counts.iter().enumerate().filter(|(_, count)| **count > 0);
                path.writes d={ @for (at, count) in used { (column(at, *count, bottom)) } } {
                    title { "node " (node) " acknowledged " (counts.iter().sum::<u32>()) " writes" }
                }
                line.base x1=(LEFT) y1=(bottom) x2=(WIDTH - RIGHT) y2=(bottom) {}
            }
        }
    }

    fn fault(&self, FaultLabel { window, text, row }: &FaultLabel) -> Markup {
        let from = px(self.x(window.began_us));
        let width = px(self.x(window.ended_us.unwrap_or(self.end_us)) - from).max(1.5);
        let (anchor, text_x) =
            if leans_left(from, text) { ("end", px(from - 4.0)) } else { ("start", from) };
        html! {
            g.fault {
                title {
                    (text) ", " (SecondsDisplay(window.began_us)) " to "
                    @if let Some(us) = window.ended_us { (SecondsDisplay(us)) } @else { "the end" }
                }
                @for node in &window.fault.nodes {
                    @let y = self.lane_top(*node as usize) + 2.0;
                    rect.across x=(from) y=(y) width=(width) height=(LANE - 4.0) {}
                }
                @if let Some(row) = row {
                    @let y = 6.0 + LABEL_ROW * *row as f64;
                    rect.extent x=(from) y=(y + 12.0) width=(width) height="2.5" {}
                    text.fault-label x=(text_x) y=(y + 9.0) text-anchor=(anchor) { (text) }
                }
            }
        }
    }

    /// Draws the events that concern all nodes: the end of the last fault, and the violations.
    fn marks(&self) -> Markup {
        let marks = self.timeline.events().iter().filter_map(|event| match &event.kind {
            EventKind::Healed => Some(("healed", "all faults are over", event.at_us)),
            EventKind::Violation { what } => Some(("wrong", what.as_str(), event.at_us)),
            _ => None,
        });
        html! {
            @for (class, what, at_us) in marks {
                @let x = px(self.x(at_us));
                line class=(class) x1=(x) y1=(self.lanes_top) x2=(x) y2=(self.lanes_bottom()) {
                    title { (what) ", " (SecondsDisplay(at_us)) }
                }
            }
        }
    }
}

fn x(us: u64, end_us: u64) -> f64 {
    LEFT + (WIDTH - LEFT - RIGHT) * (us.min(end_us) as f64 / end_us as f64)
}

const fn role_class(role: Role) -> &'static str {
    match role {
        Role::Outsider => "role-outsider",
        Role::Learner => "role-learner",
        Role::Follower => "role-follower",
        Role::Candidate => "role-candidate",
        Role::Leader => "role-leader",
    }
}

/// Assigns each fault label to the first row with room for it.
fn place_labels(timeline: &Timeline) -> Vec<FaultLabel> {
    let end_us = timeline.end_us().max(1);
    let mut taken: Vec<Vec<(f64, f64)>> = Vec::new();
    let mut labels = Vec::new();
    for window in timeline.faults() {
        let nodes: Vec<_> = window.fault.nodes.iter().map(ToString::to_string).collect();
        let text = format!("{} {}", window.fault.kind.as_str(), nodes.join(" "));
        let from = x(window.began_us, end_us);
        let until = x(window.ended_us.unwrap_or(end_us), end_us);
        let text_width = LETTER * text.len() as f64;
        let (left, right) = if leans_left(from, &text) {
            (from - text_width - 8.0, until)
        } else {
            (from, until.max(from + text_width) + 8.0)
        };
        let row = (0..LABEL_ROWS_MAX).find(|row| {
            taken.get(*row).is_none_or(|spans| {
                spans.iter().all(|(begins, ends)| right < *begins || left > *ends)
            })
        });
        if let Some(row) = row {
            taken.resize_with(taken.len().max(row + 1), Vec::new);
            taken[row].push((left, right));
        }
        labels.push(FaultLabel { window, text, row });
    }
    labels
}

/// Whether a label that started here would exceed the width of the picture.
fn leans_left(from: f64, text: &str) -> bool {
    from + LETTER * text.len() as f64 > WIDTH - RIGHT
}

/// An interval between ticks that results in about ten ticks.
fn tick_us(end_us: u64) -> u64 {
    const STEPS_US: [u64; 10] = [
        10_000, 50_000, 100_000, 500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000,
        60_000_000,
    ];
    let step = STEPS_US.into_iter().find(|step_us| end_us / step_us <= 14);
    step.unwrap_or_else(|| end_us.div_ceil(10))
}

fn tick_label(us: u64) -> String {
    if us.is_multiple_of(1_000_000) {
        format!("{} s", us / 1_000_000)
    } else {
        format!("{}.{:02} s", us / 1_000_000, us / 10_000 % 100)
    }
}
