//! The history of a site, for operators. It is replicated, so it outlives the node that recorded
//! it.

use serde::{Deserialize, Serialize};

/// Something that happened to a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteEvent {
    /// When, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The kind of event.
    pub kind: SiteEventKind,
    /// The epoch after it.
    pub epoch: u64,
    /// The last revision that both sites have.
    pub revision: u64,
    /// For how long no site took writes, in milliseconds, if that was measured.
    pub rto_ms: Option<u64>,
    /// The time span of the lost writes in milliseconds, if it is known.
    pub rpo_ms: Option<u64>,
    /// A one-sentence description.
    pub detail: String,
}

/// What happened to a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteEventKind {
    /// It began to fill its store from a base.
    Fill,
    /// It became the primary in place of a lost one.
    Failover,
    /// It would have failed over if automatic failover were on.
    WouldFailOver,
    /// It gave a failover up.
    FailoverAbandoned,
    /// It became the primary as planned.
    Switchover,
    /// It became the primary in a drill, and switches back at once.
    SwitchoverDrill,
    /// It became the standby as planned.
    HandedOver,
    /// It found that another site had taken over.
    Deposed,
    /// It promoted an isolated copy, as a test.
    PromotionDrill,
    /// A drill was due and did not take place, or failed.
    DrillMissed,
    /// An operator ordered it to take over; the deadline of the order counts from here. Needs format
    /// 5.
    FailoverOrdered,
    /// It gave a switchover up, and is the primary again. Needs format 6.
    SwitchoverAbandoned,
}

impl SiteEventKind {
    /// Its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fill => "fill",
            Self::Failover => "failover",
            Self::WouldFailOver => "would_fail_over",
            Self::FailoverAbandoned => "failover_abandoned",
            Self::Switchover => "switchover",
            Self::SwitchoverDrill => "switchover_drill",
            Self::HandedOver => "handed_over",
            Self::Deposed => "deposed",
            Self::PromotionDrill => "promotion_drill",
            Self::DrillMissed => "drill_missed",
            Self::FailoverOrdered => "failover_ordered",
            Self::SwitchoverAbandoned => "switchover_abandoned",
        }
    }
}
