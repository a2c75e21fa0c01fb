//! The content of the file through which `mainstay dev` controls its nodes.

use std::{collections::BTreeMap, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

/// The faults of a development cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedFaults {
    /// For each `host:port` of a node, its name.
    pub addresses: BTreeMap<String, String>,
    /// The distances between zones and to the object store, which are no faults.
    pub distances: Vec<LinkFault>,
    /// The faults that are active.
    pub faults: Vec<InjectedFault>,
}

/// One fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedFault {
    /// Its number in a scenario; 0 if a command has injected it.
    pub id: u64,
    /// What it does, as a clause for people.
    pub description: String,
    /// What it does to connections.
    pub links: Vec<LinkFault>,
    /// The nodes whose processes were stopped for it.
    pub paused: Vec<String>,
}

/// What happens to the bytes in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFault {
    /// The sender.
    pub from: Party,
    /// The receiver.
    pub to: Party,
    /// The effect.
    pub effect: LinkEffect,
}

/// One end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Party {
    /// The node with this name.
    Node(String),
    /// Whoever connects to the client port.
    Clients,
    /// The object store.
    Store,
}

/// The effect of a fault on a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkEffect {
    /// Nothing arrives until the fault ends.
    Cut,
    /// Everything arrives later by a time from this range, in milliseconds.
    Delay(RangeInclusive<u64>),
    /// Each connection carries this many kbit/s.
    Bandwidth(u64),
    /// The sender takes this many milliseconds longer to open a connection.
    SlowConnect(u64),
    /// A write of more bytes, and everything behind it, arrives when the fault ends.
    DropLarge(u64),
    /// The connections that the sender dials are cut in both directions.
    Undialable,
}

impl InjectedFaults {
    /// The effects on what `from` sends to `to`.
    pub(crate) fn effects(&self, from: &Party, to: &Party) -> impl Iterator<Item = &LinkEffect> {
        let all = self.distances.iter().chain(self.faults.iter().flat_map(|fault| &fault.links));
        all.filter(move |link| link.from == *from && link.to == *to).map(|link| &link.effect)
    }
}
