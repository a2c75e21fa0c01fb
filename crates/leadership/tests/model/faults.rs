//! What can go wrong, and what that means for a node or a link.

use std::collections::BTreeSet;

/// A fault of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Trouble {
    Killed,
    /// It is cut off, and its connections stay open.
    Isolated,
    Damaged,
    Stalled,
    Lagging,
    Full,
    WrongOptions,
    Slow,
    /// All its links lose packets.
    Lossy,
    /// It loses packets, and its link to the first other node is silent for the moment.
    LossyAndSilent,
    /// Its links pass heartbeats, but not the log.
    WrongMtu,
    /// It is in a zone that all nodes prefer.
    Preferred,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Fault {
    Node(usize, Trouble),
    /// The link between two nodes is silent; the smaller node comes first.
    Cut(usize, usize),
    /// A firewall resets and refuses the connections between them.
    Rejected(usize, usize),
}

impl Fault {
    pub(crate) fn all(nodes: usize) -> impl Iterator<Item = Self> {
        use Trouble::*;
        let troubles = [
            Killed,
            Isolated,
            Damaged,
            Stalled,
            Lagging,
            Full,
            WrongOptions,
            Slow,
            Lossy,
            LossyAndSilent,
            WrongMtu,
            Preferred,
        ];
        (0..nodes).flat_map(move |node| {
            let links = (0..node)
                .flat_map(move |other| [Self::Cut(other, node), Self::Rejected(other, node)]);
            troubles.into_iter().map(move |trouble| Self::Node(node, trouble)).chain(links)
        })
    }
}

/// The faults in force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Faults(pub(crate) BTreeSet<Fault>);

impl Faults {
    pub(crate) fn has(&self, node: usize, trouble: Trouble) -> bool {
        self.0.iter().any(|fault| *fault == Fault::Node(node, trouble))
    }

    pub(crate) fn has_any(&self, node: usize, troubles: &[Trouble]) -> bool {
        self.0.iter().any(
            |fault| matches!(fault, Fault::Node(at, one) if *at == node && troubles.contains(one)),
        )
    }

    pub(crate) fn loses_packets(&self, node: usize) -> bool {
        self.has_any(node, &[Trouble::Lossy, Trouble::LossyAndSilent])
    }

    /// Whether heartbeats pass between two nodes.
    pub(crate) fn connects(&self, one: usize, other: usize) -> bool {
        let link = (one.min(other), one.max(other));
        one == other
            || self.0.iter().all(|fault| match *fault {
                Fault::Node(node, Trouble::Killed | Trouble::Isolated) => {
                    node != one && node != other
                }
                Fault::Node(node, Trouble::LossyAndSilent) => link != (0, node.max(1)),
                Fault::Node(..) => true,
                Fault::Cut(first, second) | Fault::Rejected(first, second) => {
                    link != (first, second)
                }
            })
    }

    /// Whether the log passes, too.
    pub(crate) fn carries_log(&self, one: usize, other: usize) -> bool {
        self.connects(one, other)
            && (one == other
                || !self.has(one, Trouble::WrongMtu) && !self.has(other, Trouble::WrongMtu))
    }

    /// Whether `node` finds the connections of `other` closed and its port refusing.
    pub(crate) fn shows_crash(&self, node: usize, other: usize) -> bool {
        let link = (node.min(other), node.max(other));
        let is_silent = self.0.contains(&Fault::Cut(link.0, link.1))
            || self.has(node, Trouble::Isolated)
            || self.has(other, Trouble::Isolated);
        !is_silent
            && (self.has(other, Trouble::Killed)
                || self.0.contains(&Fault::Rejected(link.0, link.1)))
    }

    /// Whether the node would accept writes as a leader.
    pub(crate) fn can_lead(&self, node: usize) -> bool {
        self.can_write(node) && !self.has(node, Trouble::WrongOptions)
    }

    /// Whether the node can store entries.
    pub(crate) fn can_write(&self, node: usize) -> bool {
        !self.has_any(node, &[Trouble::Killed, Trouble::Damaged, Trouble::Stalled, Trouble::Full])
    }
}
