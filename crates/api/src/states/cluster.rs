//! The states of a cluster, its members and its watches.

use crate::{
    Cancelled, Election, Member, MemberChange, MemberSummary, OwnReading, PeerReading,
    string_enum::string_enum,
};

string_enum! {
    /// The role of a member in its cluster.
    #[fields(Member::role, MemberSummary::role)]
    pub enum MemberRole {
        Leader = "leader",
        Follower = "follower",
        Candidate = "candidate",
        Learner = "learner",
        Reserved = "reserved",
    }
}

string_enum! {
    /// What a membership change did.
    #[fields(MemberChange::change)]
    pub enum MemberChangeKind {
        Unchanged = "unchanged",
        Added = "added",
        Promoted = "promoted",
        Replaced = "replaced",
        Removed = "removed",
        Described = "described",
    }
}

string_enum! {
    /// Why the leader changed.
    #[fields(Election::cause)]
    pub enum ElectionCause {
        NoLeader = "no_leader",
        Silence = "silence",
        LeaseExpired = "lease_expired",
        Stall = "stall",
        StorageFailed = "storage_failed",
        Lag = "lag",
        NoQuorum = "no_quorum",
        Operator = "operator",
        Shutdown = "shutdown",
        DiskFull = "disk_full",
        Unheard = "unheard",
        Damaged = "damaged",
        Options = "options",
        SlowDisk = "slow_disk",
        SlowLinks = "slow_links",
        PreferredZone = "preferred_zone",
        Untold = "untold",
        Crash = "crash",
    }
}

string_enum! {
    /// Why a failure detector has raised its thresholds.
    #[fields(OwnReading::reason, PeerReading::reason)]
    pub enum ScoreReason {
        Well = "well",
        SchedulingLag = "scheduling_lag",
        SyncAge = "sync_age",
        Alone = "alone",
    }
}

string_enum! {
    /// Why a node cancelled a watch.
    #[fields(Cancelled::reason)]
    pub enum CancelReason {
        Slow = "slow",
        NoMemory = "no_memory",
        ShuttingDown = "shutting_down",
        NoLeader = "no_leader",
        ValueUnreadable = "value_unreadable",
        StoreReplaced = "store_replaced",
        StateIncomplete = "state_incomplete",
        TooLarge = "too_large",
        NotPermitted = "not_permitted",
    }
}
