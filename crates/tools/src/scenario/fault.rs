//! The faults that a step can inject, with their names, amounts and links.

use std::{collections::BTreeSet, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::scenario::{reader::MS_MAX, units::Unit};

macro_rules! faults {
    ($(#[doc = $doc:literal] $fault:ident => $name:literal,)+) => {
        /// A kind of fault.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[derive(derive_more::Display)]
        #[display("{}", self.name())]
        pub enum Fault {
            $(#[doc = $doc] $fault,)+
        }

        impl Fault {
            /// All faults, with their names in a file.
            pub const NAMES: &[(&str, Self)] = &[$(($name, Self::$fault)),+];

            /// Its name in a file.
            #[must_use]
            pub const fn name(self) -> &'static str {
                Self::NAMES[self as usize].0
            }

            /// What it does, for people.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                [$($doc),+][self as usize].trim_ascii()
            }
        }
    };
}

faults! {
    /// The process is killed, and started at the end. Its page cache survives.
    Kill => "kill",
    /// The machine loses power: unsynced data may be lost, and no connection is closed.
    PowerLoss => "power-loss",
    /// The process is paused.
    Pause => "pause",
    /// The nodes are cut off from the other nodes.
    Partition => "partition",
    /// Nothing arrives from the other nodes.
    DropIncoming => "drop-incoming",
    /// Nothing arrives at the other nodes.
    DropOutgoing => "drop-outgoing",
    /// The other nodes form two groups, which reach only this one.
    Bridge => "bridge",
    /// All messages to and from the other nodes arrive when the fault ends.
    Hold => "hold",
    /// Messages to and from the other nodes take longer.
    Delay => "delay",
    /// Some messages to and from the other nodes are lost.
    PacketLoss => "packet-loss",
    /// All messages to and from clients arrive when the fault ends.
    ClientPartition => "client-partition",
    /// Messages to and from clients take longer.
    ClientDelay => "client-delay",
    /// The nodes do not reach the object store.
    StoreOutage => "store-outage",
    /// Every sync takes longer.
    SlowDisk => "slow-disk",
    /// No sync ends.
    DiskStall => "disk-stall",
    /// The disk has no free space.
    DiskFull => "disk-full",
    /// The next sync fails.
    FailedSync => "failed-sync",
    /// The next write to the disk fails.
    FailedWrite => "failed-write",
    /// The next read from the disk fails.
    FailedRead => "failed-read",
    /// The node is killed, and started at the end with an empty disk.
    LostDisk => "lost-disk",
    /// One stored bit changes.
    BitFlip => "bit-flip",
    /// The wall clock is set forward or back.
    ClockJump => "clock-jump",
    /// The clocks run too fast or too slow.
    ClockRate => "clock-rate",
    /// The links to and from the other nodes have a limited bandwidth.
    Bandwidth => "bandwidth",
    /// New connections to and from the other nodes take longer to open.
    SlowConnect => "slow-connect",
    /// Large messages to and from the other nodes are lost, as with a wrong MTU.
    DropLarge => "drop-large",
    /// One connection with each other node stops delivering; the rest and new ones work.
    StuckConnection => "stuck-connection",
    /// The other nodes cannot connect to these nodes, whose own connections work.
    Undialable => "undialable",
    /// The connections with the other nodes are reset, and new ones work.
    ResetConnections => "reset-connections",
    /// The connections with the other nodes are reset, and new ones are refused, as by a firewall.
    Reject => "reject",
}

/// One end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkEnd {
    /// The node with this number.
    Node(u32),
    /// All clients.
    Clients,
    /// The object store.
    Store,
}

/// What the key `by` of a fault means.
pub(crate) struct Amount {
    pub(crate) unit: Unit,
    pub(crate) valid: RangeInclusive<i64>,
    pub(crate) default: RangeInclusive<i64>,
}

impl Fault {
    /// `None` for a fault that has no amount.
    pub(crate) const fn amount(self) -> Option<Amount> {
        const DAY: i64 = MS_MAX.cast_signed();
        let (unit, valid, default) = match self {
            Self::Delay | Self::ClientDelay => (Unit::Milliseconds, 0..=60_000, 40..=40),
            Self::SlowDisk => (Unit::Milliseconds, 1..=60_000, 10..=80),
            Self::PacketLoss => (Unit::Thousandths, 1..=1_000, 30..=30),
            Self::Bandwidth => (Unit::KilobitsPerSecond, 100..=100_000_000, 500..=5_000),
            Self::SlowConnect => (Unit::Milliseconds, 1..=60_000, 300..=1_000),
            Self::DropLarge => (Unit::Bytes, 400..=1_000_000, 400..=1_400),
            Self::ClockJump => (Unit::Milliseconds, -DAY..=DAY, -10_000..=10_000),
            Self::ClockRate => (Unit::Thousandths, -100..=100, -100..=100),
            _ => return None,
        };
        Some(Amount { unit, valid, default })
    }

    /// Its amount as in a file; `None` if it has none.
    #[must_use]
    pub fn show_amount(self, by: &RangeInclusive<i64>) -> Option<String> {
        Some(self.amount()?.unit.show_range(by))
    }

    /// The links that it affects, as (sender, receiver), if it is on `group` among the nodes `all`.
    /// If the group is all nodes, it lies between any two.
    #[must_use]
    pub fn links(self, group: &[u32], all: &[u32]) -> Vec<(LinkEnd, LinkEnd)> {
        let own: Vec<_> = group.iter().copied().map(LinkEnd::Node).collect();
        let others = all.iter().filter(|node| group.len() == all.len() || !group.contains(node));
        let others: Vec<_> = others.copied().map(LinkEnd::Node).collect();
        let (one, other): (&[_], &[_]) = match self {
            Self::DropIncoming | Self::Undialable => (&others, &own),
            Self::Bridge if group.len() == 1 => others.split_at(others.len() / 2),
            Self::Bridge => return Vec::new(),
            _ if self.is_between_nodes() => (&own, &others),
            Self::ClientPartition | Self::ClientDelay => (&own, &[LinkEnd::Clients]),
            Self::StoreOutage => (&own, &[LinkEnd::Store]),
            _ => return Vec::new(),
        };
        let is_one_way = matches!(
            self,
            Self::DropIncoming | Self::DropOutgoing | Self::Undialable | Self::StoreOutage
        );
        let pairs = one.iter().flat_map(|from| other.iter().map(move |to| (*from, *to)));
        let pairs = pairs.filter(|(from, to)| from != to);
        let back = pairs.clone().filter(|_pair| !is_one_way).map(|(from, to)| (to, from));
        pairs.chain(back).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether it affects links between nodes.
    #[must_use]
    pub const fn is_between_nodes(self) -> bool {
        use Fault::{Bridge, Delay, DropIncoming, DropOutgoing, Hold, PacketLoss, Partition};
        matches!(self, Partition | DropIncoming | DropOutgoing | Bridge | Hold | Delay | PacketLoss)
            || matches!(self, Self::ResetConnections | Self::Reject)
            || self.is_of_connections()
    }

    /// Whether it lets some of the traffic between two nodes pass, depending on the connection that
    /// carries it or on its size.
    #[must_use]
    pub const fn is_of_connections(self) -> bool {
        use Fault::{Bandwidth, DropLarge, SlowConnect, StuckConnection, Undialable};
        matches!(self, Bandwidth | SlowConnect | DropLarge | StuckConnection | Undialable)
    }

    /// Whether one amount is drawn when it begins, instead of one for each message or sync.
    pub(crate) const fn has_constant_amount(self) -> bool {
        matches!(self, Self::PacketLoss | Self::ClockJump | Self::ClockRate)
            || self.is_of_connections()
    }

    /// Whether it affects only links to clients.
    #[must_use]
    pub const fn is_of_clients(self) -> bool {
        matches!(self, Self::ClientPartition | Self::ClientDelay)
    }

    /// Whether its nodes have no process while it lasts.
    #[must_use]
    pub const fn keeps_down(self) -> bool {
        matches!(self, Self::Kill | Self::PowerLoss | Self::LostDisk)
    }

    /// Whether its nodes stop counting for a quorum while it lasts.
    #[must_use]
    pub const fn takes_nodes_out(self) -> bool {
        use Fault::{
            DiskFull, DiskStall, DropIncoming, DropOutgoing, Hold, Partition, Pause, Reject,
        };
        self.keeps_down()
            || matches!(self, Partition | DropIncoming | DropOutgoing | Hold | Reject)
            || matches!(self, Pause | DiskStall | DiskFull)
    }

    /// Whether it makes one call to the disk fail.
    #[must_use]
    pub const fn fails_a_call(self) -> bool {
        matches!(self, Self::FailedSync | Self::FailedWrite | Self::FailedRead)
    }

    /// Whether it is over as soon as it has begun.
    #[must_use]
    pub const fn is_instant(self) -> bool {
        matches!(self, Self::BitFlip | Self::ClockJump)
    }

    /// Whether it concerns all nodes unless the step names some.
    pub(crate) const fn is_on_all_by_default(self) -> bool {
        self.is_of_clients() || matches!(self, Self::StoreOutage)
    }
}
