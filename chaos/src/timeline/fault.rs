//! The kinds of faults, and the period of each fault in a run.

use std::ops::RangeInclusive;

use mainstay_tools::scenario::Fault;
use serde::{Deserialize, Serialize};

use super::{Event, EventKind};

/// A leader may take a sync for a stall if it lasts longer than this, in milliseconds.
const STALL_MS_MIN: i64 = 250;

/// The beginning of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultStart {
    /// Its number in this run, which the event for its end refers to.
    pub id: u32,
    /// Its kind.
    pub kind: FaultKind,
    /// Its amount, if it was injected as a step would.
    pub by: Option<RangeInclusive<i64>>,
    /// The affected nodes.
    pub nodes: Vec<u32>,
    /// Whether a majority of working voters can still reach each other during the fault. If not, no
    /// write is possible before its end, and the recovery time starts there.
    pub quorum_left: bool,
    /// The members that no fault affects, provided that they reach each other and form a majority.
    /// They must serve requests during the fault.
    pub healthy: Vec<u32>,
    /// Details for the timeline; may be empty.
    pub detail: String,
}

impl FaultStart {
    /// One that leaves a quorum, and has no amount.
    pub(crate) fn new(id: u32, kind: FaultKind, nodes: &[u32]) -> Self {
        let (nodes, healthy, detail) = (nodes.to_vec(), Vec::new(), String::new());
        Self { id, kind, by: None, nodes, quorum_left: true, healthy, detail }
    }

    /// Whether the fault justifies that `leader` loses its leadership. A cluster must tolerate all
    /// others without an election.
    #[must_use]
    pub fn excuses_election_after(&self, leader: Option<u32>) -> bool {
        let is_on_leader = leader.is_some_and(|leader| self.nodes.contains(&leader));
        match self.kind {
            FaultKind::Step(Fault::DiskFull) => is_on_leader,
            FaultKind::Step(Fault::SlowDisk) => {
                is_on_leader && self.by.as_ref().is_some_and(|ms| *ms.end() > STALL_MS_MIN)
            }
            FaultKind::Step(fault) => !fault.is_instant() && !fault.is_of_clients(),
            FaultKind::FileDamage | FaultKind::LostObjects | FaultKind::IdleClients => false,
            _ => true,
        }
    }

    /// The name under which the JSON report counts it.
    pub(crate) fn counter(&self) -> &'static str {
        let varies = self.by.as_ref().is_some_and(|by| by.start() != by.end());
        match self.kind {
            FaultKind::Step(Fault::Kill) => "process-kill",
            FaultKind::Step(Fault::DropIncoming | Fault::DropOutgoing) => "one-way-partition",
            FaultKind::Step(Fault::Bridge) => "bridge-partition",
            FaultKind::Step(Fault::Hold) => "held-links",
            FaultKind::Step(Fault::Delay) if varies => "jittery-links",
            FaultKind::Step(Fault::Delay) => "slow-links",
            FaultKind::Step(Fault::PacketLoss) => "lossy-links",
            FaultKind::Step(Fault::ClientPartition | Fault::ClientDelay) => "client-links",
            FaultKind::Step(Fault::StoreOutage) => "lost-store",
            FaultKind::Step(Fault::FailedWrite | Fault::FailedRead) => "io-error",
            FaultKind::Step(Fault::BitFlip) | FaultKind::FileDamage => "bit-rot",
            other => other.as_str(),
        }
    }
}

/// A fault and its period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultWindow {
    /// The fault.
    pub fault: FaultStart,
    /// The time of its beginning, in simulated microseconds.
    pub began_us: u64,
    /// The time of its end; `None` if it did not end.
    pub ended_us: Option<u64>,
}

impl FaultWindow {
    /// Whether the fault was active at some time between `from_us` and `to_us`, both included.
    #[must_use]
    pub fn touches(&self, from_us: u64, to_us: u64) -> bool {
        self.began_us <= to_us && self.ended_us.is_none_or(|ended_us| ended_us >= from_us)
    }
}

macro_rules! fault_kinds {
    ($($(#[doc = $doc:literal])+ $kind:ident => $name:literal,)+) => {
        /// The kinds of faults: those of steps, and those that only a scenario in Rust has.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum FaultKind {
            /// One that a step can inject.
            Step(Fault),
            $($(#[doc = $doc])+ $kind,)+
        }

        impl FaultKind {
            /// The name in reports.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    Self::Step(fault) => fault.name(),
                    $(Self::$kind => $name,)+
                }
            }

            /// What it does, for people.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self {
                    Self::Step(fault) => fault.sentence(),
                    $(Self::$kind => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }
    };
}

fault_kinds! {
    /// Links and disks have other speeds from now on.
    SpeedChange => "speed-change",
    /// The clients make no calls.
    IdleClients => "idle-clients",
    /// A process is told to stop, shuts down and is restarted.
    OrderlyStop => "orderly-stop",
    /// Disk calls fail with a temporary error: too few descriptors, or too little memory.
    PassingError => "passing-error",
    /// Stored data is damaged: a flipped bit, a lost or misdirected write, an unreadable sector.
    FileDamage => "file-damage",
    /// Objects of the archive are deleted, and the cluster has not replaced them yet.
    LostObjects => "lost-objects",
    /// One node applies an entry wrongly.
    WrongApply => "wrong-apply",
    /// A bit of a node's store flips in memory.
    MemoryError => "memory-error",
    /// The primary site loses all its nodes, or its quorum.
    LostSite => "lost-site",
    /// The primary site reaches only its clients.
    IsolatedSite => "isolated-site",
    /// All nodes of the witness are down.
    LostWitness => "lost-witness",
    /// An operator makes the standby the primary.
    Switchover => "switchover",
    /// Faults and actions of an operator at a pair of sites, until the pair has settled again.
    Episode => "episode",
}

impl FaultKind {
    /// The fault of a step, if it is one.
    pub(crate) const fn step(self) -> Option<Fault> {
        if let Self::Step(fault) = self { Some(fault) } else { None }
    }

    /// Whether no write may be acknowledged while it lasts, although a majority works.
    pub(crate) const fn may_stop_writes(self) -> bool {
        use Fault::{ClientDelay, ClientPartition, StoreOutage};
        matches!(
            self,
            Self::Episode
                | Self::IdleClients
                | Self::Step(ClientPartition | ClientDelay | StoreOutage)
        )
    }

    /// Whether a node may find damage in its files afterwards.
    pub(crate) const fn damages_files(self) -> bool {
        matches!(
            self,
            Self::FileDamage | Self::Step(Fault::BitFlip | Fault::FailedRead | Fault::FailedWrite)
        )
    }
}

/// Combines the events for the beginning and the end of each fault.
pub(super) fn windows(events: &[Event]) -> Vec<FaultWindow> {
    let mut windows: Vec<FaultWindow> = Vec::new();
    for event in events {
        match &event.kind {
            EventKind::FaultBegan(fault) => windows.push(FaultWindow {
                fault: fault.clone(),
                began_us: event.at_us,
                ended_us: None,
            }),
            EventKind::FaultEnded { id } => {
                let open = windows
                    .iter_mut()
                    .rev()
                    .find(|window| window.fault.id == *id && window.ended_us.is_none());
                if let Some(window) = open {
                    window.ended_us = Some(event.at_us);
                }
            }
            _ => {}
        }
    }
    windows
}
