//! The faults that a step can inject, with their names and amounts.

use std::{fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::{reader::MS_MAX, units::Unit};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The process is killed, and started at the end.
    Kill,
    /// The same, but what was not synced may be lost, and no connection is closed.
    PowerLoss,
    /// The process is paused.
    Pause,
    /// The nodes are cut off from the other nodes.
    Partition,
    /// Nothing arrives from the other nodes.
    DropIncoming,
    /// Nothing arrives at the other nodes.
    DropOutgoing,
    /// The other nodes form two groups, which reach only this one.
    Bridge,
    /// All messages to and from the other nodes arrive when the fault ends.
    Hold,
    /// Messages to and from the other nodes take longer.
    Delay,
    /// Some of them are lost.
    PacketLoss,
    /// All messages to and from clients arrive when the fault ends.
    ClientPartition,
    /// Messages to and from clients take longer.
    ClientDelay,
    /// The nodes do not reach the object store.
    StoreOutage,
    /// Every sync takes longer.
    SlowDisk,
    /// No sync ends.
    DiskStall,
    /// The disk has no free space.
    DiskFull,
    /// The next sync fails.
    FailedSync,
    /// The next write to the disk fails.
    FailedWrite,
    /// The next read from the disk fails.
    FailedRead,
    /// The node is killed, and started at the end with an empty disk.
    LostDisk,
    /// One stored bit changes.
    BitFlip,
    /// The wall clock is set forward or back.
    ClockJump,
    /// The clocks run too fast or too slow.
    ClockRate,
}

/// What the key `by` of a fault means.
pub(crate) struct Amount {
    pub(crate) unit: Unit,
    pub(crate) valid: RangeInclusive<i64>,
    pub(crate) default: RangeInclusive<i64>,
}

impl Fault {
    /// All faults, with their names in a file.
    pub const NAMES: [(&'static str, Self); 23] = [
        ("kill", Self::Kill),
        ("power-loss", Self::PowerLoss),
        ("pause", Self::Pause),
        ("partition", Self::Partition),
        ("drop-incoming", Self::DropIncoming),
        ("drop-outgoing", Self::DropOutgoing),
        ("bridge", Self::Bridge),
        ("hold", Self::Hold),
        ("delay", Self::Delay),
        ("packet-loss", Self::PacketLoss),
        ("client-partition", Self::ClientPartition),
        ("client-delay", Self::ClientDelay),
        ("store-outage", Self::StoreOutage),
        ("slow-disk", Self::SlowDisk),
        ("disk-stall", Self::DiskStall),
        ("disk-full", Self::DiskFull),
        ("failed-sync", Self::FailedSync),
        ("failed-write", Self::FailedWrite),
        ("failed-read", Self::FailedRead),
        ("lost-disk", Self::LostDisk),
        ("bit-flip", Self::BitFlip),
        ("clock-jump", Self::ClockJump),
        ("clock-rate", Self::ClockRate),
    ];

    /// `None` for a fault that has no amount.
    pub(crate) const fn amount(self) -> Option<Amount> {
        const DAY: i64 = MS_MAX.cast_signed();
        let (unit, valid, default) = match self {
            Self::Delay | Self::ClientDelay => (Unit::Milliseconds, 0..=60_000, 40..=40),
            Self::SlowDisk => (Unit::Milliseconds, 1..=60_000, 10..=80),
            Self::PacketLoss => (Unit::Thousandths, 1..=1_000, 30..=30),
            Self::ClockJump => (Unit::Milliseconds, -DAY..=DAY, -10_000..=10_000),
            Self::ClockRate => (Unit::Thousandths, -100..=100, -100..=100),
            _ => return None,
        };
        Some(Amount { unit, valid, default })
    }

    /// Whether it has an effect only if it lasts for some time in which one of its nodes runs. The
    /// others show their effect at once, or by a call that fails.
    pub(crate) const fn needs_a_process(self) -> bool {
        !matches!(
            self,
            Self::Kill
                | Self::PowerLoss
                | Self::Pause
                | Self::LostDisk
                | Self::BitFlip
                | Self::ClockJump
                | Self::FailedSync
                | Self::FailedWrite
                | Self::FailedRead
        )
    }

    /// Whether it concerns all nodes unless the step names some.
    pub(crate) const fn is_on_all_by_default(self) -> bool {
        matches!(self, Self::ClientPartition | Self::ClientDelay | Self::StoreOutage)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = Self::NAMES.iter().filter(|(_name, fault)| fault == self);
        names.try_for_each(|(name, _fault)| formatter.write_str(name))
    }
}
