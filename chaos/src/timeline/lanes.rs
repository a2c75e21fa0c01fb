//! The state of each node over time, for the textual and the graphical timeline.

use super::{Event, EventKind, Role};

/// The state of a node at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimelineNodeState {
    /// Its process has never been started.
    Absent,
    /// Its process is not running.
    Down,
    /// Its process is running.
    Up {
        /// Its Raft role.
        role: Role,
        /// Its term.
        term: u64,
    },
}

impl TimelineNodeState {
    /// The state as one character.
    #[must_use]
    pub const fn letter(self) -> char {
        match self {
            Self::Absent => '.',
            Self::Down => 'x',
            Self::Up { role: Role::Outsider, .. } => 'o',
            Self::Up { role: Role::Learner, .. } => 'l',
            Self::Up { role: Role::Follower, .. } => 'f',
            Self::Up { role: Role::Candidate, .. } => 'c',
            Self::Up { role: Role::Leader, .. } => 'L',
        }
    }
}

/// A period in which the state of a node did not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimelineSpan {
    /// The start in simulated microseconds.
    pub from_us: u64,
    /// The end in simulated microseconds.
    pub until_us: u64,
    /// The state.
    pub state: TimelineNodeState,
}

/// The current states of all nodes, updated by each event.
#[derive(Debug, Clone)]
pub(super) struct TimelineLanes(pub(super) Vec<TimelineNodeState>);

impl TimelineLanes {
    pub(super) fn new(nodes: u32) -> Self {
        Self((0..nodes).map(|_node| TimelineNodeState::Absent).collect())
    }

    /// Applies an event. Returns the index of the node whose state changed, if any.
    pub(super) fn follow(&mut self, event: &Event) -> Option<usize> {
        let lane = event.node? as usize;
        let state = self.0.get_mut(lane)?;
        let now = match event.kind {
            EventKind::Started { .. } => TimelineNodeState::Up { role: Role::Outsider, term: 0 },
            EventKind::Stopped => TimelineNodeState::Down,
            EventKind::Role { role, term } => TimelineNodeState::Up { role, term },
            _ => return None,
        };
        (std::mem::replace(state, now) != now).then_some(lane)
    }
}

/// The periods of each node, in order and without gaps.
pub(super) fn spans(events: &[Event], nodes: u32) -> Vec<Vec<TimelineSpan>> {
    let mut lanes = TimelineLanes::new(nodes);
    let first =
        |state: &TimelineNodeState| vec![TimelineSpan { from_us: 0, until_us: 0, state: *state }];
    let mut spans: Vec<Vec<TimelineSpan>> = lanes.0.iter().map(first).collect();
    let mut end_us = 0;
    for event in events {
        end_us = event.at_us;
        if let Some(lane) = lanes.follow(event) {
            let spans = &mut spans[lane];
            if let Some(last) = spans.last_mut() {
                last.until_us = event.at_us;
            }
            let state = lanes.0[lane];
            spans.push(TimelineSpan { from_us: event.at_us, until_us: event.at_us, state });
        }
    }
    for spans in &mut spans {
        if let Some(last) = spans.last_mut() {
            last.until_us = end_us;
        }
        spans.retain(|span| span.from_us < span.until_us);
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::Timeline;

    #[test]
    fn spans_follow_each_other_without_gaps() {
        let mut timeline = Timeline::default();
        timeline.record(5, Some(0), EventKind::Started { incarnation: 0 });
        timeline.record(7, Some(0), EventKind::Role { role: Role::Leader, term: 1 });
        timeline.record(7, Some(1), EventKind::Started { incarnation: 0 });
        timeline.record(9, Some(0), EventKind::Stopped);
        timeline.record(12, None, EventKind::Healed);
        let spans = timeline.spans();
        let letters = |lane: usize| -> Vec<_> {
            spans[lane]
                .iter()
                .map(|span| (span.from_us, span.until_us, span.state.letter()))
                .collect()
        };
        assert_eq!(letters(0), [(0, 5, '.'), (5, 7, 'o'), (7, 9, 'L'), (9, 12, 'x')]);
        assert_eq!(letters(1), [(0, 7, '.'), (7, 12, 'o')]);
    }
}
