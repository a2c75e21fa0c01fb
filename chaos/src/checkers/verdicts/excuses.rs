//! The states in which a verdict may differ from what the clients get. Each ends with its cause, and
//! a run counts how often it was needed.

/// Why a verdict cannot be right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Excuse {
    /// The clients are cut off from this node, which it cannot know.
    ClientsCutOff,
    /// All voters were paused together, so none could notice anything.
    ClusterPaused,
    /// The node has reported an outage within the last seconds, and another fault or a forced
    /// failover has followed that.
    NextFault,
    /// Leadership is being transferred, and for that moment the node knows no leader.
    LeadershipTransfer,
    /// A process has not given its first verdict yet, and so counts as not responding.
    NodeStarting,
    /// A node has damage that is not repaired yet, so an alarm is right.
    UnrepairedDamage,
    /// Links lose large messages, so the status reports failing writes although small ones succeed.
    LargeWritesLost,
    /// This site cannot read its pair's reports at the witness, which have the other site's addresses.
    OtherSiteUnknown,
}

impl Excuse {
    /// The name under which a run counts it.
    pub(super) const fn counter(self) -> &'static str {
        match self {
            Self::ClientsCutOff => "excused-clients-cut-off",
            Self::ClusterPaused => "excused-cluster-paused",
            Self::NextFault => "excused-next-fault",
            Self::LeadershipTransfer => "excused-leadership-transfer",
            Self::NodeStarting => "excused-node-starting",
            Self::UnrepairedDamage => "excused-unrepaired-damage",
            Self::LargeWritesLost => "excused-large-writes-lost",
            Self::OtherSiteUnknown => "excused-other-site-unknown",
        }
    }
}
