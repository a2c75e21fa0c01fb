//! A primary and its standby: their state, their history, and the orders that change their roles.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

report_part! {
    /// A site as one of its nodes sees it.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct SiteStatus {
        /// Its name; may be empty.
        pub site: String,
        /// Its cluster.
        #[serde(with = "As::<Decimal>")]
        pub cluster_id: u64,
        /// The cluster whose id names the archive, which both sites of a pair share.
        #[serde(default, with = "As::<Option<Decimal>>")]
        pub pair_id: Option<u64>,
        /// `primary` or `standby`.
        /// During a change `closed`, `filling` or `taking_over`; `fenced` while another cluster holds the
        /// name of this site.
        #[shown(Plain, column = "Role")]
        pub role: String,
        /// A counter that every failover and switchover increases.
        #[shown(Plain, column = "Epoch", gauge = "mainstay_site_epoch")]
        #[serde(with = "As::<Decimal>")]
        pub epoch: u64,
        /// The revision of this node. A failover to this site keeps every write up to it.
        #[shown(Plain, column = "Revision")]
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// Whether this site accepts writes.
        #[shown(Plain, gauge = "mainstay_site_open")]
        pub open: bool,
        /// Whether this node leads it, and so knows best.
        pub leads: bool,
        /// Whether this node knows no leader with a quorum.
        #[serde(default)]
        pub lacks_quorum: bool,
        /// Automatic failover: `off`, `observe` or `on`; `paused` in place of `on` during a pause.
        pub failover: String,
        /// The time until the primary site's lease at the witness expires.
        /// `None` without a witness, and at a standby.
        #[shown(Milliseconds, gauge = "mainstay_site_permit_seconds", zero_if_unknown)]
        pub permit_ms: Option<u64>,
        /// For how long a permit lasts after its last renewal; `None` without a witness.
        pub permit_ttl_ms: Option<u64>,
        /// How far a standby's data is behind; the metric is 0 if that is unknown.
        /// It is measured with both sites' wall clocks.
        #[shown(Milliseconds, column = "Lag", gauge = "mainstay_site_lag_seconds", zero_if_unknown)]
        pub lag_ms: Option<u64>,
        /// The longest time span of acknowledged writes that a failover would lose now (RPO); `None` if
        /// no bound is known.
        pub loss_ms_max: Option<u64>,
        /// What the other site last told the witness.
        pub other: Option<OtherSite>,
        /// The client URLs of the other site's nodes, as they were last known. They stay known while
        /// that site is lost.
        #[serde(default)]
        pub other_endpoints: Vec<String>,
        /// The witness as this node sees it; `None` without one.
        pub witness: Option<WitnessStatus>,
        /// Whether writes at this site stop if the archive fails.
        #[serde(default)]
        pub needs_archive: bool,
        /// At the leader: whether it still accepts writes, but cannot acknowledge them because the archive fails.
        #[serde(default)]
        pub waits_for_archive: bool,
        /// What needs attention, as sentences.
        pub alarms: Vec<String>,
        /// The newest events, oldest first.
        pub history: Vec<SiteHistoryEvent>,
    }
}

/// The last report of the other site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OtherSite {
    /// Its name; may be empty.
    pub site: String,
    /// Its cluster.
    #[serde(with = "As::<Decimal>")]
    pub cluster_id: u64,
    /// The URL of its leader.
    pub endpoint: String,
    /// Its revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The age of the report.
    pub age_ms: u64,
    /// The role in which it has reported: `primary`, `standby` or `taking_over`.
    pub role: Option<String>,
    /// Whether it took writes at the time of the report; `None` if it did not say.
    pub open: Option<bool>,
}

/// The witness of two sites.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WitnessStatus {
    /// Its cluster; 0 if it has not responded yet.
    #[serde(with = "As::<Decimal>")]
    pub cluster_id: u64,
    /// Whether this node has just read from it, which needs a quorum of its voters.
    pub readable: bool,
    /// Its voters by name; empty if none of its nodes has responded in the last seconds.
    pub voters: Vec<WitnessVoter>,
}

/// A voter of the witness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WitnessVoter {
    /// Its name.
    pub name: String,
    /// The site that it runs in, by its option `site`; may be empty.
    pub site: String,
    /// Whether the witness's node that was asked hears it.
    pub healthy: bool,
}

report_part! {
    /// Something that happened to a site.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct SiteHistoryEvent {
        /// When, in milliseconds since 1970.
        #[shown(Time, column = "Time")]
        #[serde(deserialize_with = "As::<Decimal>::deserialize")]
        pub time_ms: u64,
        /// What, such as `failover`, `switchover` or `deposed`.
        #[shown(Plain, column = "Event")]
        pub event: String,
        /// The epoch after it.
        #[shown(Plain, column = "Epoch")]
        #[serde(with = "As::<Decimal>")]
        pub epoch: u64,
        /// The revision of the site at that time. For a failover, it is the last revision that was kept
        /// from the old primary.
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// The time from the last write that one site acknowledged until the other one could.
        #[shown(Milliseconds, column = "RTO")]
        pub rto_ms: Option<u64>,
        /// The time span of the lost writes.
        #[shown(Milliseconds, column = "RPO")]
        pub rpo_ms: Option<u64>,
        /// Whether what was measured is within the targets; `None` if nothing was, or if this site
        /// has not measured the RTO of a change of roles.
        pub within_targets: Option<bool>,
        /// A sentence.
        pub detail: String,
    }
}

/// The options of a switchover, failover, failback or drill.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SiteRequest {
    /// Only checks it, and says what it would do.
    pub dry_run: bool,
    /// Fails over whatever the witness says, or cancels a switchover whose END may exist.
    pub force: bool,
}

/// What a change of roles did, or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SitePlan {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// Its steps.
    pub steps: Vec<String>,
    /// Every write up to this revision is kept.
    #[serde(with = "As::<Decimal>")]
    pub kept_revision: u64,
    /// The longest time span of acknowledged writes that is lost; `None` if there is no bound.
    pub loss_ms_max: Option<u64>,
    /// The safeguard that `force` overrides.
    pub overrides: Option<String>,
    /// How long it took; an estimate in a dry run.
    pub duration_ms: u64,
    /// The epoch after it.
    #[serde(with = "As::<Decimal>")]
    pub epoch: u64,
}
