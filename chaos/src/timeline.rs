//! The events of a run in order. It is recorded during the run, drawn in the report, and printed by
//! a replay.
//!
//! The timeline serves as output for people, and answers questions about time: how long it took
//! until the next acknowledged write, or whether a fault was active when the leader changed. The
//! values of reads and writes are in the history; log entries are reported directly to the
//! checkers.

mod fault;
mod lanes;
mod node_names;
mod text;

use std::ops::RangeInclusive;

pub use mainstay_checkers::history::SecondsDisplay;
use serde::Serialize;

pub use self::{
    fault::{FaultKind, FaultStart, FaultWindow},
    lanes::{TimelineNodeState, TimelineSpan},
    node_names::NodeNames,
};

/// The events of a run in order.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    events: Vec<Event>,
    /// What its nodes are called.
    pub(crate) names: NodeNames,
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The time in simulated microseconds.
    pub at_us: u64,
    /// The node; `None` if the event concerns the whole cluster or a client.
    pub node: Option<u32>,
    /// The kind of event.
    pub kind: EventKind,
}

/// The kinds of events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// The process of a node started.
    Started {
        /// The number of earlier starts in this run.
        incarnation: u32,
    },
    /// The process of a node ended, by itself or because of a fault.
    Stopped,
    /// The role or the term of a node changed.
    Role {
        /// The new role.
        role: Role,
        /// The new term.
        term: u64,
    },
    /// A fault began.
    FaultBegan(FaultStart),
    /// A fault ended. Faults that stop a node, such as a kill, end when the node is started.
    FaultEnded {
        /// The number of the fault.
        id: u32,
    },
    /// A client received the acknowledgement of a write. The event's node is the one that received
    /// the write.
    Acknowledged {
        /// The client.
        client: u32,
        /// The time at which the write was sent, in simulated microseconds.
        invoked_us: u64,
        /// The revision of the write.
        revision: u64,
    },
    /// A client stopped waiting for a write, whose outcome is unknown.
    OutcomeUnknown {
        /// The client.
        client: u32,
    },
    /// A node forwarded a write to the leader.
    Forwarded,
    /// A node saved a snapshot of its own state.
    SnapshotTaken {
        /// The last log index that it covers.
        index: u64,
    },
    /// A node installed a snapshot from the leader.
    SnapshotInstalled {
        /// The last log index that it covers.
        index: u64,
    },
    /// A starting node truncated the torn end of its log.
    TornTail {
        /// The number of truncated bytes.
        bytes: u64,
    },
    /// A node detected a storage failure and stopped taking part.
    StorageFailed,
    /// A node found damage.
    DamageFound {
        /// Its report.
        what: String,
        /// Whether its store is affected, not only its files.
        is_of_store: bool,
    },
    /// A leader transferred its leadership, or an operator requested it.
    LeadershipTransferred {
        /// The new leader.
        to: u32,
    },
    /// The node id in a node's data directory became known.
    Named {
        /// The node id.
        id: u64,
    },
    /// A leader proposed a change of the voters.
    VotersChange {
        /// The old voters.
        from: Vec<Voter>,
        /// The new voters.
        to: Vec<Voter>,
    },
    /// An operator forced the removal of a member, regardless of the number of failures tolerated.
    RemovalForced {
        /// The node id of the member.
        id: u64,
    },
    /// An operator told this node to force a failover, which closes the other site.
    FailoverForced,
    /// All faults have ended. From here on the cluster must recover and stay available.
    Healed,
    /// A violation was found.
    Violation {
        /// The violation, formatted by [`Violation`](crate::checkers::Violation).
        what: String,
    },
    /// The process of a node ended by itself, for this reason.
    Ended(String),
    /// A comment of the scenario.
    Note(String),
}

/// A voter: its node id, and the number of its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Voter {
    /// The node id.
    pub id: u64,
    /// The number of the host.
    pub node: u32,
}

/// The role of a node in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Not a member, or excluded from the cluster.
    Outsider,
    /// Receives the log and has no vote.
    Learner,
    /// Follows a leader, or waits for one.
    Follower,
    /// Requests votes.
    Candidate,
    /// Leads the cluster.
    Leader,
}

impl Role {
    /// The name of the role.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Outsider => "outsider",
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

impl Timeline {
    /// Adds an event.
    ///
    /// # Panics
    /// If `at_us` is lower than that of the previous event.
    pub fn record(&mut self, at_us: u64, node: Option<u32>, kind: EventKind) {
        assert!(
            self.events.last().is_none_or(|last| last.at_us <= at_us),
            "a timeline is recorded in the order of time"
        );
        self.events.push(Event { at_us, node, kind });
    }

    /// Adds an event that was found later, after the others of its time and not after the last one.
    pub fn insert(&mut self, at_us: u64, kind: EventKind) {
        let at_us = at_us.min(self.end_us());
        let position = self.events.partition_point(|event| event.at_us <= at_us);
        self.events.insert(position, Event { at_us, node: None, kind });
    }

    /// All events in order.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// The time of the last event, in simulated microseconds.
    #[must_use]
    pub fn end_us(&self) -> u64 {
        self.events.last().map_or(0, |event| event.at_us)
    }

    /// The number of nodes with events.
    #[must_use]
    pub fn node_count(&self) -> u32 {
        self.events.iter().filter_map(|event| event.node).max().map_or(0, |last| last + 1)
    }

    /// The faults with their periods, ordered by beginning.
    #[must_use]
    pub fn faults(&self) -> Vec<FaultWindow> {
        fault::windows(&self.events)
    }

    /// The states of each node over time, without gaps.
    #[must_use]
    pub fn spans(&self) -> Vec<Vec<TimelineSpan>> {
        lanes::spans(&self.events, self.node_count())
    }

    /// The periods with a fault or shortly after one, in order and without overlap: from the start
    /// of the run to the first leader, and from the beginning of each fault to `margin_us` after
    /// its end. A process that ends by itself counts as a fault until it is started again.
    #[must_use]
    pub fn disturbed_us(&self, margin_us: u64) -> Vec<(u64, u64)> {
        let faults = self.faults().into_iter().map(|window| (window.began_us, window.ended_us));
        self.disturbed_by(faults, margin_us)
    }

    /// The same, with these beginnings and ends of the faults.
    pub(crate) fn disturbed_by(
        &self,
        faults: impl Iterator<Item = (u64, Option<u64>)>,
        margin_us: u64,
    ) -> Vec<(u64, u64)> {
        let first_leader = self
            .events
            .iter()
            .find(|event| matches!(event.kind, EventKind::Role { role: Role::Leader, .. }));
        let founded_us = first_leader.map_or(u64::MAX, |event| event.at_us + margin_us);
        let restarts = self.awaited_restarts_us().map(|(ended, started)| (ended, Some(started)));
        let periods = faults.chain(restarts).map(|(began_us, ended_us)| {
            (began_us, ended_us.map_or(u64::MAX, |ended_us| ended_us + margin_us))
        });
        merge_periods(periods.chain([(0, founded_us)]))
    }

    /// The periods in which a requested leadership transfer may be under way.
    pub(crate) fn transfers_us(&self) -> Vec<RangeInclusive<u64>> {
        /// The maximum duration of a leadership transfer.
        const TRANSFER_US: u64 = 1_000_000;
        let is_transfer =
            |event: &&Event| matches!(event.kind, EventKind::LeadershipTransferred { .. });
        let transfers = self.events.iter().filter(is_transfer);
        transfers.map(|event| event.at_us..=event.at_us + TRANSFER_US).collect()
    }

    /// When a process ended by itself, and when its node was started again.
    fn awaited_restarts_us(&self) -> impl Iterator<Item = (u64, u64)> {
        self.events.iter().enumerate().filter_map(|(at, ended)| {
            let EventKind::Ended(_) = ended.kind else { return None };
            let mut later = self.events[at..].iter().filter(|event| event.node == ended.node);
            let started = later.find(|event| matches!(event.kind, EventKind::Started { .. }))?;
            Some((ended.at_us, started.at_us))
        })
    }
}

/// The same time as `periods`, in order and without overlap.
pub(crate) fn merge_periods(periods: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, u64)> {
    let mut periods: Vec<_> = periods.collect();
    periods.sort_unstable();
    let mut merged: Vec<(u64, u64)> = Vec::new();
    for (began_us, until_us) in periods {
        match merged.last_mut() {
            Some((_, last_us)) if *last_us >= began_us => *last_us = until_us.max(*last_us),
            _ => merged.push((began_us, until_us)),
        }
    }
    merged
}
