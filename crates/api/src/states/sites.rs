//! The states of disaster recovery.

use crate::{
    Drill, PairStatus, SiteHistoryEvent, SiteStatus, SiteSummary, string_enum::string_enum,
};

string_enum! {
    /// The role of a site in its pair. Only a [`SiteSummary`] reports `single`.
    #[fields(SiteStatus::role, SiteSummary::role)]
    pub enum SiteRole {
        Single = "single",
        Primary = "primary",
        Standby = "standby",
        Closed = "closed",
        Filling = "filling",
        TakingOver = "taking_over",
        Fenced = "fenced",
    }
}

string_enum! {
    /// Whether a standby takes over automatically.
    #[fields(SiteStatus::failover, PairStatus::failover)]
    pub enum FailoverState {
        Off = "off",
        Observe = "observe",
        On = "on",
        Paused = "paused",
    }
}

string_enum! {
    /// What happened to a site.
    #[fields(SiteHistoryEvent::event)]
    pub enum SiteEventKind {
        Fill = "fill",
        Failover = "failover",
        WouldFailOver = "would_fail_over",
        FailoverOrdered = "failover_ordered",
        FailoverAbandoned = "failover_abandoned",
        Switchover = "switchover",
        SwitchoverDrill = "switchover_drill",
        SwitchoverAbandoned = "switchover_abandoned",
        HandedOver = "handed_over",
        Deposed = "deposed",
        PromotionDrill = "promotion_drill",
        DrillMissed = "drill_missed",
    }
}

string_enum! {
    /// Which point of the archive a drill restored.
    #[fields(Drill::point)]
    pub enum DrillPoint {
        Newest = "newest",
        Random = "random",
    }
}
