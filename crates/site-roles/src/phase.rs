//! The states of the state machine, and how they are stored.

use mainstay_kv::{Site, SiteRole, Successor, Takeover};

/// The state of a site in the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// A new cluster, until it is known that no other one holds the name of its site.
    Fenced,
    /// A new cluster that is to become a standby.
    Joining,
    /// It takes writes.
    Primary,
    /// It has closed for a switchover, archives its last entries, and can still open again.
    Draining(Successor),
    /// It ends its chain for a switchover; END may exist.
    HandingOver(Successor),
    /// It has closed, because another site has taken over.
    Deposed,
    /// It loads a base of the chain.
    Filling {
        /// Whether a forced failover goes on afterwards.
        is_forced: bool,
    },
    /// It applies the chain.
    Standby,
    /// It is a standby that fails over.
    TakingOver(Takeover),
    /// It is a fenced cluster that replaces the primary of its pair, with a state of its own.
    Replacing,
}

impl Phase {
    /// It loads a base of the chain, and is an ordinary standby afterwards.
    pub(crate) const FILLING: Self = Self::Filling { is_forced: false };

    /// Derives the phase from what the replicated state stores for a site: its role, and the kind
    /// of failover under way (`takeover`). A cluster whose role has never changed (chain id 0) is
    /// stored as a primary whatever its phase, so the caller supplies that phase as `when_new`.
    #[must_use]
    pub fn of(site: &Site, when_new: Self) -> Self {
        match (site.role, site.takeover) {
            (SiteRole::Primary, _) if site.chain.id == 0 => when_new,
            (SiteRole::Primary, _) => Self::Primary,
            (SiteRole::Draining(successor), _) => Self::Draining(successor),
            // `Closed` means that the site takes no writes. It covers three phases: a new cluster
            // that replaces the primary by force, a primary that hands over to a named successor,
            // and a primary that has found itself replaced.
            (SiteRole::Closed(_), Some(_forced)) => Self::Replacing,
            (SiteRole::Closed(Some(successor)), None) => Self::HandingOver(successor),
            (SiteRole::Closed(None), None) => Self::Deposed,
            (SiteRole::Filling, takeover) => Self::Filling { is_forced: takeover.is_some() },
            (SiteRole::Standby, None) => Self::Standby,
            (SiteRole::Standby, Some(takeover)) => Self::TakingOver(takeover),
        }
    }

    /// The role that the replicated state records for a site in this phase. A new cluster (`Fenced`
    /// or `Joining`) is stored as a primary too, with the chain id 0.
    #[must_use]
    pub const fn role(self) -> SiteRole {
        match self {
            Self::Fenced | Self::Joining | Self::Primary => SiteRole::Primary,
            Self::Draining(successor) => SiteRole::Draining(successor),
            Self::HandingOver(successor) => SiteRole::Closed(Some(successor)),
            Self::Deposed | Self::Replacing => SiteRole::Closed(None),
            Self::Filling { .. } => SiteRole::Filling,
            Self::Standby | Self::TakingOver(_) => SiteRole::Standby,
        }
    }

    /// The kind of failover that is under way in this phase, as the replicated state records it.
    #[must_use]
    pub const fn takeover(self) -> Option<Takeover> {
        match self {
            Self::TakingOver(takeover) => Some(takeover),
            Self::Replacing | Self::Filling { is_forced: true } => Some(Takeover::Forced),
            _ => None,
        }
    }
}
