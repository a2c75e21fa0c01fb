//! Draws the timeline of a run as SVG: a lane for each node with its roles and terms, the faults
//! above and across the lanes, the acknowledged writes below, and lanes for the calls of clients.
//!
//! Every element has a tooltip. Writes are aggregated into columns of equal duration, so the size
//! of the picture does not depend on the length of the run.

use std::collections::BTreeSet;

use mainstay_tools::scenario::Place;
use maud::{Html, html};

use super::html::{grid_line, px};
use crate::{
    cluster::{SPARE_WITNESS, WITNESS},
    history::Operation,
    scenarios::STEPS_EPISODE,
    timeline::{
        EventKind, FaultKind, FaultWindow, Role, SecondsDisplay, Timeline, TimelineNodeState,
        TimelineSpan,
    },
};

const WIDTH: f64 = 1_120.0;
const LEFT: f64 = 96.0;
const RIGHT: f64 = 24.0;
/// The height of a row of fault labels.
const LABEL_ROW: f64 = 17.0;
/// The height of a lane: the role bar, the writes below it, and the space between lanes.
const LANE: f64 = 54.0;
const CLIENT_LANE: f64 = 40.0;
const ROLE_BAR: f64 = 20.0;
const WRITES_BAR: f64 = 18.0;
/// The number of columns into which acknowledged writes are aggregated.
const COLUMNS: usize = 264;
/// The maximum number of rows of fault labels. Faults without room for a label are only drawn
/// across the lanes.
const LABEL_ROWS_MAX: usize = 7;
/// The most calls in the lane of a client.
const CALLS_MAX: usize = 500;
/// The approximate width of a character.
const LETTER: f64 = 6.2;

/// The legend of the colours.
pub(super) fn legend(has_sites: bool) -> Html {
    const KEYS: [(&str, &str); 11] = [
        ("primary", "primary site"),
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
    let keys = &KEYS[usize::from(!has_sites)..];
    html! { p.legend { @for (class, meaning) in keys { span.key.(class) {} (meaning) " " } } }
}

/// A period of a run as a picture.
pub(super) struct TimelinePicture<'a> {
    timeline: &'a Timeline,
    /// With two sites: when a site became the primary, and which one.
    primaries: &'a [(u64, u32)],
    from_us: u64,
    end_us: u64,
    /// All calls of the run, and those that are pointed out. Their clients get lanes.
    calls: &'a [Operation],
    marked: &'a [&'a Operation],
    lanes_top: f64,
}

/// A fault and the row of its label.
struct FaultLabel {
    window: FaultWindow,
    text: String,
    row: Option<usize>,
}

impl<'a> TimelinePicture<'a> {
    /// The whole run.
    pub(super) fn whole(timeline: &'a Timeline, primaries: &'a [(u64, u32)]) -> Self {
        let end_us = timeline.end_us().max(1);
        Self { timeline, primaries, from_us: 0, end_us, calls: &[], marked: &[], lanes_top: 0.0 }
    }

    pub(super) fn zoomed(self, from_us: u64, end_us: u64) -> Self {
        Self { from_us, end_us: end_us.max(from_us + 1), ..self }
    }

    pub(super) const fn with_calls(
        self,
        calls: &'a [Operation],
        marked: &'a [&'a Operation],
    ) -> Self {
        Self { calls, marked, ..self }
    }

    pub(super) fn draw(mut self) -> Html {
        let labels = self.place_labels();
        let rows = labels.iter().filter_map(|label| label.row).max().map_or(0, |row| row + 1);
        self.lanes_top = 10.0 + LABEL_ROW * rows as f64;
        html! {
            svg.timeline viewBox={ "0 0 " (WIDTH) " " (self.lanes_bottom() + 30.0) } role="img"
                aria-label="roles, terms, faults and acknowledged writes of each node over time" {
                defs {
                    pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse"
                        patternTransform="rotate(45)" {
                        rect width="6" height="6" fill="#eceae6" {}
                        line x1="0" y1="0" x2="0" y2="6" stroke="#b9b4aa" stroke-width="2" {}
                    }
                }
                (self.axis())
                (self.lanes())
                (self.writes())
                @for label in &labels { (self.fault(label)) }
                (self.marks())
                (self.client_lanes())
            }
        }
    }

    fn x(&self, us: u64) -> f64 {
        let since_us = us.clamp(self.from_us, self.end_us) - self.from_us;
        LEFT + (WIDTH - LEFT - RIGHT) * (since_us as f64 / (self.end_us - self.from_us) as f64)
    }

    const fn shows(&self, from_us: u64, until_us: u64) -> bool {
        from_us <= self.end_us && until_us >= self.from_us
    }

    fn lane_top(&self, node: usize) -> f64 {
        self.lanes_top + LANE * self.timeline.names.lane(node) as f64
    }

    fn clients(&self) -> BTreeSet<u32> {
        self.marked.iter().map(|call| call.client).collect()
    }

    fn client_top(&self, lane: usize) -> f64 {
        self.lanes_top + LANE * f64::from(self.timeline.node_count()) + CLIENT_LANE * lane as f64
    }

    fn lanes_bottom(&self) -> f64 {
        self.client_top(self.clients().len())
    }

    fn axis(&self) -> Html {
        let step_us = tick_us(self.end_us - self.from_us);
        let ticks = self.from_us.div_ceil(step_us)..=self.end_us / step_us;
        let bottom = self.lanes_bottom();
        html! {
            @for us in ticks.map(|tick| tick * step_us) {
                (grid_line(self.x(us), (self.lanes_top, bottom), &tick_label(us), bottom + 18.0))
            }
        }
    }

    fn lanes(&self) -> Html {
        html! {
            @for (node, spans) in (0_u32..).zip(self.timeline.spans()) {
                @let top = self.lane_top(node as usize) + 6.0;
                text.label x=(LEFT - 10.0) y=(top + 14.0) text-anchor="end" { (self.timeline.names.name(node)) }
                @if let Some(place) = self.timeline.names.places().get(node as usize) {
                    @for (line, text) in [28.0, 41.0].into_iter().zip(self.describe(place)) {
                        text.dim x=(LEFT - 10.0) y=(top + line) text-anchor="end" { (text) }
                    }
                    (self.times_as_primary(place.cluster, top))
                }
                @for span in spans.iter().filter(|it| self.shows(it.from_us, it.until_us)) {
                    (self.span(span, top))
                }
            }
        }
    }

    /// The zone of a node, and with two sites the role of its cluster when the picture begins.
    fn describe<'p>(&self, place: &'p Place) -> impl Iterator<Item = &'p str> {
        let primary = self.primaries.iter().rfind(|(since_us, _site)| *since_us <= self.from_us);
        let role = primary.map(|(_since_us, primary)| match place.cluster {
            site if site == *primary => "primary",
            0 | 1 => "standby",
            WITNESS | SPARE_WITNESS => "witness",
            _ => "clone",
        });
        Some(place.zone.as_str()).filter(|zone| !zone.is_empty()).into_iter().chain(role)
    }

    /// Draws a bar above a lane for each period in which its site is the primary.
    fn times_as_primary(&self, site: u32, top: f64) -> Html {
        let ends_us =
            self.primaries.iter().skip(1).map(|(since_us, _site)| *since_us).chain([u64::MAX]);
        html! {
            @for ((from_us, primary), until_us) in self.primaries.iter().zip(ends_us) {
                @if *primary == site && self.shows(*from_us, until_us) {
                    @let (from, until) = (self.x(*from_us), self.x(until_us));
                    rect.primary x=(px(from)) y=(top - 5.0) width=(px(until - from)) height="4" {
                        title { "the primary site since " (SecondsDisplay(*from_us)) }
                    }
                }
            }
        }
    }

    /// Draws the marked calls with their numbers, among the other calls of their clients.
    fn client_lanes(&self) -> Html {
        let until_us = |call: &Operation| call.returned_us.unwrap_or(u64::MAX);
        let bar = |call: &Operation, class: &str, top: f64| {
            let from = self.x(call.invoked_us);
            let width = (self.x(until_us(call)) - from).max(2.0);
            html! {
                rect class=(class) x=(px(from)) y=(top + 20.0) width=(px(width)) height="12" {
                    title { (self.timeline.names.translate(call)) }
                }
            }
        };
        html! {
            @for (lane, client) in self.clients().into_iter().enumerate() {
                @let top = self.client_top(lane);
                text.label x=(LEFT - 10.0) y=(top + 30.0) text-anchor="end" { "client " (client) }
                @let own = self.calls.iter().filter(|call| call.client == client);
                @for call in own.filter(|it| self.shows(it.invoked_us, until_us(it))).take(CALLS_MAX) {
                    (bar(call, "call", top))
                }
                @for (at, call) in self.marked.iter().enumerate().filter(|it| it.1.client == client) {
                    @let text = format!("{}: {} on {}", at + 1, call.call, self.timeline.names.name(call.node));
                    @let from = self.x(call.invoked_us);
                    @let is_left = leans_left(from, &text);
                    (bar(call, "call marked", top))
                    text.call-label x=(px(if is_left { self.x(until_us(call)) } else { from }))
                        y=(top + 15.0) text-anchor=(if is_left { "end" } else { "start" }) { (text) }
                }
            }
        }
    }

    fn span(&self, span: &TimelineSpan, top: f64) -> Html {
        let (class, what, label) = match span.state {
            TimelineNodeState::Absent => return Html::default(),
            TimelineNodeState::Down => ("down", "down".to_owned(), String::new()),
            TimelineNodeState::Up { role, term } => {
                let label = match role {
                    Role::Leader => format!("leader, term {term}"),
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
    fn writes(&self) -> Html {
        let nodes = self.timeline.node_count() as usize;
        let mut counts = vec![[0_u32; COLUMNS]; nodes];
        for event in self.timeline.events().iter().filter(|it| self.shows(it.at_us, it.at_us)) {
            if let (EventKind::Acknowledged { .. }, Some(node)) = (&event.kind, event.node) {
                let column = u128::from(event.at_us - self.from_us) * COLUMNS as u128
                    / u128::from(self.end_us - self.from_us);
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
            @for (node, counts) in (0_u32..).zip(&counts) {
                @let bottom = self.lane_top(node as usize) + 6.0 + ROLE_BAR + 4.0 + WRITES_BAR;
                @let used = counts.iter().enumerate().filter(|(_, count)| **count > 0);
                path.writes d={ @for (at, count) in used { (column(at, *count, bottom)) } } {
                    title { (self.timeline.names.name(node)) " acknowledged " (counts.iter().sum::<u32>()) " writes" }
                }
                line.base x1=(LEFT) y1=(bottom) x2=(WIDTH - RIGHT) y2=(bottom) {}
            }
        }
    }

    fn fault(&self, FaultLabel { window, text, row }: &FaultLabel) -> Html {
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
    fn marks(&self) -> Html {
        let marks = self.timeline.events().iter().filter_map(|event| match &event.kind {
            EventKind::Healed => Some(("healed", "all faults are over", event.at_us)),
            EventKind::Violation { what } => Some(("wrong", what.as_str(), event.at_us)),
            _ => None,
        });
        html! {
            @for (class, what, at_us) in marks.filter(|mark| self.shows(mark.2, mark.2)) {
                @let x = px(self.x(at_us));
                line class=(class) x1=(x) y1=(self.lanes_top) x2=(x) y2=(self.lanes_bottom()) {
                    title { (self.timeline.names.translate(what)) ", " (SecondsDisplay(at_us)) }
                }
            }
        }
    }

    /// Assigns each fault label to the first row with room for it.
    fn place_labels(&self) -> Vec<FaultLabel> {
        let mut taken: Vec<Vec<(f64, f64)>> = Vec::new();
        let mut labels = Vec::new();
        let faults = self.timeline.faults().into_iter();
        let faults = faults.filter(|window| window.fault.detail != STEPS_EPISODE);
        for window in faults.filter(|window| window.touches(self.from_us, self.end_us)) {
            let text = match window.fault.kind {
                FaultKind::Episode => window.fault.detail.clone(),
                kind => {
                    format!("{} {}", kind.as_str(), self.timeline.names.list(&window.fault.nodes))
                }
            };
            let from = self.x(window.began_us);
            let until = self.x(window.ended_us.unwrap_or(self.end_us));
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
