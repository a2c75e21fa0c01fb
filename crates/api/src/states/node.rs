//! The states that a node reports about itself.

use crate::{
    CircuitBreaker, DamageReport, ErrorBudget, Forecast, RepairEvent, Repairs, SlowVoter,
    VerifiedPart, string_enum::string_enum,
};

string_enum! {
    /// What is damaged in a node. A [`VerifiedPart`] is named after the damage that it can have.
    #[fields(DamageReport::kind, VerifiedPart::part)]
    pub enum DamageKind {
        Diverged = "diverged",
        Memory = "memory",
        Snapshot = "snapshot",
        Log = "log",
        SmallFiles = "small_files",
        Values = "values",
        LostWrites = "lost_writes",
    }
}

string_enum! {
    /// What the repair of a node is doing.
    #[fields(Repairs::phase)]
    pub enum RepairPhase {
        Idle = "idle",
        Observing = "observing",
        Waiting = "waiting",
        Running = "running",
        GaveUp = "gave_up",
        LostWrites = "lost_writes",
    }
}

string_enum! {
    /// A step of a repair.
    #[fields(RepairEvent::step)]
    pub enum RepairStep {
        Found = "found",
        Observed = "observed",
        Waiting = "waiting",
        Kept = "kept",
        Fetched = "fetched",
        Restarting = "restarting",
        Rejoining = "rejoining",
        Repaired = "repaired",
        Failed = "failed",
        GaveUp = "gave_up",
    }
}

string_enum! {
    /// The resource that is running out.
    #[fields(Forecast::resource)]
    pub enum Resource {
        Quota = "quota",
        Disk = "disk",
        Memory = "memory",
    }
}

string_enum! {
    /// What makes a voter slow.
    #[fields(SlowVoter::part)]
    pub enum SlowPart {
        Disk = "disk",
        Links = "links",
    }
}

string_enum! {
    /// The state of a circuit breaker.
    #[fields(CircuitBreaker::state)]
    pub enum BreakerState {
        Closed = "closed",
        Open = "open",
        HalfOpen = "half_open",
        ForcedOpen = "forced_open",
        ForcedClosed = "forced_closed",
    }
}

string_enum! {
    /// What an error budget counts.
    #[fields(ErrorBudget::name)]
    pub enum BudgetKind {
        Availability = "availability",
        Latency = "latency",
    }
}

string_enum! {
    /// How urgent the burn rate of an error budget is.
    pub enum Urgency {
        Page = "page",
        Ticket = "ticket",
    }
}

impl ErrorBudget {
    /// The field `alert` as an enum.
    #[must_use]
    pub fn alert(&self) -> Option<Urgency> {
        self.alert.as_deref().map(Urgency::from)
    }
}
