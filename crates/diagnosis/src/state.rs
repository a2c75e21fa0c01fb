//! The kinds of conditions, how urgent one is, and whether writes succeed.

use crate::named_enum::named_enum;

named_enum! {
    /// How urgent a condition is.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Severity {
        /// Everything that was checked works.
        Ok = "ok",
        /// Something planned or passing is under way.
        Notice = "notice",
        /// Clients are served, but somebody has to act.
        Warning = "warning",
        /// Clients are refused or will be within an hour, or data is in danger.
        Critical = "critical",
    }
}

named_enum! {
    /// Whether a client's writes succeed.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Writes {
        /// A site that has responded takes them.
        Succeed = "succeed",
        /// No site takes them.
        Fail = "fail",
        /// No site that has responded takes them, and another one may.
        Unknown = "unknown",
    }
}

named_enum! {
    /// The kind of a condition. Of two that are equally severe, the earlier one is reported first.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    #[non_exhaustive]
    pub enum State {
        /// No node responds.
        NoResponse = "no_response",
        /// The endpoints belong to clusters that are no pair of sites.
        SeveralClusters = "several_clusters",
        /// The founders of a new cluster wait for each other.
        Founding = "founding",
        /// A cluster has no leader with a quorum.
        NoQuorum = "no_quorum",
        /// The primary site is lost, and the standby has not taken over.
        PrimaryLost = "primary_lost",
        /// Another cluster holds the name of a site.
        Fenced = "fenced",
        /// A cluster has lost entries that it had committed.
        Forked = "forked",
        /// A member has acknowledged writes that its cluster has lost.
        LostWrites = "lost_writes",
        /// The stores of the voters differ, and no majority agrees.
        Disputed = "disputed",
        /// A member has stopped trying to repair its damage.
        RepairGivenUp = "repair_given_up",
        /// A member has found damage in its memory or its files.
        Damaged = "damaged",
        /// A member repairs its damage, or waits to.
        Repairing = "repairing",
        /// The store is at its quota, or disks are full.
        Full = "full",
        /// The storage of a member failed.
        StorageFailed = "storage_failed",
        /// A member states a fact that is a condition by itself; see [`Condition::fact`](crate::Condition::fact).
        NodeFault = "node_fault",
        /// The sites are changing roles.
        ChangingRoles = "changing_roles",
        /// The standby has taken over from a lost primary.
        FailedOver = "failed_over",
        /// A site cannot use the witness.
        WitnessAway = "witness_away",
        /// The archive cannot be used.
        ArchiveAway = "archive_away",
        /// No standby follows the primary.
        StandbyLost = "standby_lost",
        /// A site raises an alarm that no other condition explains.
        SiteAlarm = "site_alarm",
        /// A member is down.
        MemberDown = "member_down",
        /// A member runs, but has no contact with the leader.
        MemberCutOff = "member_cut_off",
        /// The witness works without some of its voters.
        WitnessDegraded = "witness_degraded",
        /// A new node is replacing a member.
        Replacing = "replacing",
        /// At the present trend, the store reaches its quota.
        QuotaRunsOut = "quota_runs_out",
        /// At the present trend, the disk of a member fills up.
        DiskRunsOut = "disk_runs_out",
        /// At the present trend, a member reaches its limit of memory.
        MemoryRunsOut = "memory_runs_out",
        /// The disk of a voter is much slower than its peers' and than it was.
        SlowDisk = "slow_disk",
        /// The links of a voter are much slower than its peers' and than they were.
        SlowLinks = "slow_links",
        /// A node responds, but is in no cluster.
        Outsider = "outsider",
        /// A client address does not respond.
        Unreachable = "unreachable",
        /// A measurement is beyond its threshold.
        CheckFailed = "check_failed",
        /// An operator or an import has made the cluster read-only.
        ReadOnly = "read_only",
        /// A member is reserved, or has no vote yet.
        Joining = "joining",
        /// No voter is in the preferred zone, or the nodes prefer different ones.
        PreferredZone = "preferred_zone",
        /// Options of a member differ from the replicated rules, or from those of the others.
        OptionsDiffer = "options_differ",
        /// Nothing wrong was found, but a member or the other site could not be checked.
        Unknown = "unknown",
        /// The nodes that were asked are a sound standby.
        Standby = "standby",
        /// Nothing is wrong.
        Healthy = "healthy",
    }
}
