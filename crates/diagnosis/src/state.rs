//! The kinds of conditions, and how urgent one is.

/// How urgent a condition is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Everything that was checked works.
    Ok,
    /// Something planned or passing is under way.
    Notice,
    /// Clients are served, but somebody has to act.
    Warning,
    /// Clients are refused or will be within an hour, or data is in danger.
    Critical,
}

/// The kind of a condition. Of two that are equally severe, the earlier one is reported first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum State {
    /// No node responds.
    NoResponse,
    /// The endpoints belong to clusters that are no pair of sites.
    SeveralClusters,
    /// The founders of a new cluster wait for each other.
    Founding,
    /// A cluster has no leader with a quorum.
    NoQuorum,
    /// The primary site is lost, and the standby has not taken over.
    PrimaryLost,
    /// Another cluster holds the name of a site.
    Fenced,
    /// A cluster has lost entries that it had committed.
    Forked,
    /// A member has acknowledged writes that its cluster has lost.
    LostWrites,
    /// The stores of the voters differ, and no majority agrees.
    Disputed,
    /// A member has stopped trying to repair its damage.
    RepairGivenUp,
    /// A member has found damage in its memory or its files.
    Damaged,
    /// A member repairs its damage, or waits to.
    Repairing,
    /// The store is at its quota, or disks are full.
    Full,
    /// The storage of a member failed.
    StorageFailed,
    /// A member states a fact that is a condition by itself; see [`Condition::fact`](crate::Condition::fact).
    NodeFault,
    /// The sites are changing roles.
    ChangingRoles,
    /// The standby has taken over from a lost primary.
    FailedOver,
    /// A site cannot use the witness.
    WitnessAway,
    /// The archive cannot be used.
    ArchiveAway,
    /// No standby follows the primary.
    StandbyLost,
    /// A site raises an alarm that no other condition explains.
    SiteAlarm,
    /// A member is down.
    MemberDown,
    /// A member runs, but has no contact with the leader.
    MemberCutOff,
    /// A new node is replacing a member.
    Replacing,
    /// At the present trend, the store reaches its quota.
    QuotaRunsOut,
    /// At the present trend, the disk of a member fills up.
    DiskRunsOut,
    /// At the present trend, a member reaches its limit of memory.
    MemoryRunsOut,
    /// The disk of a voter is much slower than its peers' and than it was.
    SlowDisk,
    /// The links of a voter are much slower than its peers' and than they were.
    SlowLinks,
    /// A node responds, but is in no cluster.
    Outsider,
    /// A client address does not respond.
    Unreachable,
    /// A measurement is beyond its threshold.
    CheckFailed,
    /// An operator or an import has made the cluster read-only.
    ReadOnly,
    /// A member is reserved, or has no vote yet.
    Joining,
    /// No voter is in the preferred zone, or the nodes prefer different ones.
    PreferredZone,
    /// Options of a member differ from the replicated rules, or from those of the others.
    OptionsDiffer,
    /// Nothing wrong was found, but a member could not be checked.
    Unknown,
    /// The nodes that were asked are a sound standby.
    Standby,
    /// Nothing is wrong.
    Healthy,
}

impl Severity {
    /// The severity in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl State {
    /// The name of the state in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoResponse => "no_response",
            Self::SeveralClusters => "several_clusters",
            Self::Founding => "founding",
            Self::NoQuorum => "no_quorum",
            Self::PrimaryLost => "primary_lost",
            Self::Fenced => "fenced",
            Self::Forked => "forked",
            Self::Disputed => "disputed",
            Self::Damaged => "damaged",
            Self::Repairing => "repairing",
            Self::LostWrites => "lost_writes",
            Self::RepairGivenUp => "repair_given_up",
            Self::Full => "full",
            Self::StorageFailed => "storage_failed",
            Self::ChangingRoles => "changing_roles",
            Self::FailedOver => "failed_over",
            Self::WitnessAway => "witness_away",
            Self::ArchiveAway => "archive_away",
            Self::StandbyLost => "standby_lost",
            Self::SiteAlarm => "site_alarm",
            Self::MemberDown => "member_down",
            Self::MemberCutOff => "member_cut_off",
            Self::Replacing => "replacing",
            Self::QuotaRunsOut => "quota_runs_out",
            Self::DiskRunsOut => "disk_runs_out",
            Self::MemoryRunsOut => "memory_runs_out",
            Self::SlowDisk => "slow_disk",
            Self::SlowLinks => "slow_links",
            Self::Outsider => "outsider",
            Self::Unreachable => "unreachable",
            Self::CheckFailed => "check_failed",
            Self::ReadOnly => "read_only",
            Self::Joining => "joining",
            Self::OptionsDiffer => "options_differ",
            Self::PreferredZone => "preferred_zone",
            Self::NodeFault => "node_fault",
            Self::Unknown => "unknown",
            Self::Standby => "standby",
            Self::Healthy => "healthy",
        }
    }
}
