//! The kinds of faults, and the period of each fault in a run.

use serde::{Deserialize, Serialize};

use super::{Event, EventKind};

/// The beginning of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Its number in this run, which the event for its end refers to.
    pub id: u32,
    /// Its kind.
    pub kind: FaultKind,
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

impl Fault {
    /// Whether the fault justifies that `leader` loses its leadership.
    #[must_use]
    pub fn excuses_election_after(&self, leader: Option<u32>) -> bool {
        // A full disk makes a leader transfer its leadership. On a follower it justifies no
        // election.
        self.kind.excuses_election()
            || self.kind == FaultKind::DiskFull
                && leader.is_some_and(|leader| self.nodes.contains(&leader))
    }
}

/// A fault and its period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultWindow {
    /// The fault.
    pub fault: Fault,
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
        /// The kinds of faults.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum FaultKind {
            $($(#[doc = $doc])+ $kind,)+
        }

        impl FaultKind {
            /// All kinds.
            pub const ALL: &'static [Self] = &[$(Self::$kind),+];

            /// The name in reports.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// What it does, for people.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self {
                    $(Self::$kind => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }
    };
}

fault_kinds! {
    /// Some nodes are cut off from the others in both directions.
    Partition => "partition",
    /// Messages are lost in one direction.
    OneWayPartition => "one-way-partition",
    /// Two groups of nodes reach each other only through one node.
    BridgePartition => "bridge-partition",
    /// Links have a high latency.
    SlowLinks => "slow-links",
    /// Links have a strongly varying latency.
    JitteryLinks => "jittery-links",
    /// Links and disks have other speeds from now on.
    SpeedChange => "speed-change",
    /// Links lose segments, which blocks their streams.
    LossyLinks => "lossy-links",
    /// Links delay all messages until the fault ends.
    HeldLinks => "held-links",
    /// The connections between nodes and their clients are cut or slow.
    ClientLinks => "client-links",
    /// The clients make no calls.
    IdleClients => "idle-clients",
    /// A process is killed. Its page cache survives, and its peers see closed connections.
    ProcessKill => "process-kill",
    /// A process is told to stop, shuts down and is restarted.
    OrderlyStop => "orderly-stop",
    /// A machine loses power. Unsynced data may be lost, and peers see no closed connections.
    PowerLoss => "power-loss",
    /// A process is paused and resumed.
    Pause => "pause",
    /// A wall clock is changed.
    ClockJump => "clock-jump",
    /// A clock runs too fast or too slow.
    ClockRate => "clock-rate",
    /// All writes and syncs are slow.
    SlowDisk => "slow-disk",
    /// Syncs hang for seconds.
    DiskStall => "disk-stall",
    /// A sync fails.
    FailedSync => "failed-sync",
    /// Reads or writes fail.
    IoError => "io-error",
    /// Disk calls fail with a temporary error: too few descriptors, or too little memory.
    PassingError => "passing-error",
    /// The disk is full.
    DiskFull => "disk-full",
    /// Stored data is damaged: a flipped bit, a lost or misdirected write, an unreadable sector.
    BitRot => "bit-rot",
    /// One node applies an entry wrongly.
    WrongApply => "wrong-apply",
    /// A bit of a node's store flips in memory.
    MemoryError => "memory-error",
    /// A disk is lost with its content.
    LostDisk => "lost-disk",
    /// The primary site loses all its nodes, or its quorum.
    LostSite => "lost-site",
    /// The primary site reaches only its clients.
    IsolatedSite => "isolated-site",
    /// All nodes of the witness are down.
    LostWitness => "lost-witness",
    /// Nodes cannot reach the object store.
    LostStore => "lost-store",
    /// An operator makes the standby the primary.
    Switchover => "switchover",
    /// Faults and actions of an operator at a pair of sites, until the pair has settled again.
    Episode => "episode",
}

impl FaultKind {
    /// Whether the fault justifies an election, whichever node it affects. A cluster must tolerate
    /// all others without one.
    const fn excuses_election(self) -> bool {
        !matches!(
            self,
            Self::ClockJump
                | Self::SlowDisk
                | Self::DiskFull
                | Self::BitRot
                | Self::ClientLinks
                | Self::IdleClients
        )
    }

    /// Whether no write may be acknowledged while it lasts, although a majority works.
    #[must_use]
    pub const fn may_stop_writes(self) -> bool {
        matches!(self, Self::Episode | Self::ClientLinks | Self::IdleClients | Self::LostStore)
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
