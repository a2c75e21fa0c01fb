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
        /// The endpoints belong to different clusters, which are not a primary and its standby.
        SeveralClusters = "several_clusters",
        /// The first nodes of a new cluster are waiting for each other.
        Founding = "founding",
        /// A cluster has no leader with a quorum, or its leader cannot commit writes.
        NoQuorum = "no_quorum",
        /// The primary site is lost, and the standby has not taken over.
        PrimaryLost = "primary_lost",
        /// A new cluster rejects writes, because another cluster already uses its site name or its
        /// archive.
        Fenced = "fenced",
        /// The archive has writes that its cluster no longer has, for example because its disks
        /// were rolled back.
        Forked = "forked",
        /// One member still has acknowledged writes that the rest of the cluster has lost.
        LostWrites = "lost_writes",
        /// The voters hold different data, and no majority of them holds the same.
        Disputed = "disputed",
        /// A member has stopped trying to repair its damage.
        RepairGivenUp = "repair_given_up",
        /// A member has found damage in its memory or its files.
        Damaged = "damaged",
        /// A member is repairing its damage, or is waiting to begin.
        Repairing = "repairing",
        /// The store is at its quota, or disks are full.
        Full = "full",
        /// The storage of a member failed.
        StorageFailed = "storage_failed",
        /// A member reports a problem of its own, such as a lack of memory or a failed restore drill.
        NodeFault = "node_fault",
        /// The primary and the standby are swapping roles.
        ChangingRoles = "changing_roles",
        /// The standby has taken over from a lost primary.
        FailedOver = "failed_over",
        /// A site cannot use the witness.
        WitnessAway = "witness_away",
        /// The archive cannot be used.
        ArchiveAway = "archive_away",
        /// The standby site is down, or no longer copies the primary's changes.
        StandbyLost = "standby_lost",
        /// `mainstay dr status` shows an alarm that no other condition covers.
        SiteAlarm = "site_alarm",
        /// A member is down.
        MemberDown = "member_down",
        /// A member is running, but has no contact with the leader or lags behind it.
        MemberCutOff = "member_cut_off",
        /// The witness cluster works, but some of its voters are down.
        WitnessDegraded = "witness_degraded",
        /// A new node is replacing a member.
        Replacing = "replacing",
        /// At the current rate, the store will reach its quota.
        QuotaRunsOut = "quota_runs_out",
        /// At the current rate, a member's disk will fill up.
        DiskRunsOut = "disk_runs_out",
        /// At the current rate, a member will reach its memory limit.
        MemoryRunsOut = "memory_runs_out",
        /// A voter's disk has become much slower than those of the others.
        SlowDisk = "slow_disk",
        /// A voter's links have become much slower than those of the others.
        SlowLinks = "slow_links",
        /// A node responds, but is in no cluster.
        Outsider = "outsider",
        /// A client address does not respond.
        Unreachable = "unreachable",
        /// One of the checks of `mainstay doctor` has crossed its threshold.
        CheckFailed = "check_failed",
        /// An operator or an import has made the cluster read-only.
        ReadOnly = "read_only",
        /// A new member has not started yet, or has no vote yet.
        Joining = "joining",
        /// No voter is in the zone that is preferred for the leader, or the nodes disagree on that
        /// zone.
        PreferredZone = "preferred_zone",
        /// A member's options differ from the cluster's archive and failover rules, or from the
        /// other members' options.
        OptionsDiffer = "options_differ",
        /// Nothing wrong was found, but a member or the other site could not be checked.
        Unknown = "unknown",
        /// The endpoints belong to a healthy standby, which does not know its primary's address.
        Standby = "standby",
        /// Nothing is wrong.
        Healthy = "healthy",
    }
}
