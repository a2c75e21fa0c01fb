//! What a node knows about the put that creates the END marker of a switchover.
//!
//! A primary may take a switchover back only while it knows that no END marker can appear, because
//! the standby opens as soon as it finds one.

use crate::Phase;

/// Whether the END marker of a switchover may have been sent to the object store. Only the node
/// that made the site's last change sends it, so that node can know that none was sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum EndPut {
    /// Unknown: another node made the last change, or this node did before its restart.
    #[default]
    Inherited,
    /// No put has reached the store.
    NotSent,
    /// None will be sent: the store has rejected it, or this node has proposed to reopen the site.
    GivenUp,
    /// The marker may exist, or may still appear.
    InDoubt,
}

impl EndPut {
    /// What this node knows about the END marker once it proposes that the site enter the phase
    /// `to`. That marker is the archive object that makes the standby the primary in a switchover.
    ///
    /// Proposing `Primary` undoes the switchover, and can commit even after a timeout. So a marker
    /// that was not sent yet must never be sent (`GivenUp`), or both sites could take writes.
    #[must_use]
    pub const fn proposing(self, to: Phase) -> Self {
        match (self, to) {
            (Self::NotSent, Phase::Primary) => Self::GivenUp,
            _ => self,
        }
    }

    /// The state after this node has stored a change that left the phase `from`. No node sends the
    /// END marker while the site drains, so only a change out of that phase proves that none was sent.
    #[must_use]
    pub const fn after_change(from: Phase) -> Self {
        if matches!(from, Phase::Draining(_)) { Self::NotSent } else { Self::InDoubt }
    }
}

/// An [`EndPut`] that a node keeps between decisions, and the state of the site to which it applies.
#[derive(Debug, Default)]
pub struct EndPutMemory {
    /// The value of [`Site::changes`](mainstay_kv::Site::changes) for which `state` holds.
    site_changes: u64,
    /// What this node knows.
    pub state: EndPut,
}

impl EndPutMemory {
    /// Takes the site's current count of changes. If the site has changed without this node knowing,
    /// another leader may have sent the END marker, so this node forgets what it knew.
    pub const fn observe(&mut self, site_changes: u64) {
        if self.site_changes != site_changes {
            *self = Self { site_changes, state: EndPut::Inherited };
        }
    }

    /// Records that this node has stored the site's next change, which left the phase `from`.
    pub const fn record_own_change(&mut self, from: Phase) {
        self.site_changes += 1;
        self.state = EndPut::after_change(from);
    }
}
