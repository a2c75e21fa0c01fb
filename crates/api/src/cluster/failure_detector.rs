//! The failure detector of a node, and the latest elections with their causes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use crate::{
    cluster::times::Times,
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The state of a node's failure detector. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FailureDetector {
    /// The answering node.
    pub node: OwnReading,
    /// Every other node, by id.
    pub peers: Vec<PeerReading>,
    /// The latest changes of leader, newest first.
    pub elections: Vec<Election>,
    /// The leader lease, and the times that it follows from. A node of 0.1.4 does not send them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<Times>,
}

report_part! {
    /// The answering node's own health.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct OwnReading {
        /// The node id.
        #[serde(with = "As::<Decimal>")]
        pub id: u64,
        /// Its name.
        pub name: Option<String>,
        /// The leader, if known.
        #[serde(with = "As::<Option<Decimal>>")]
        pub leader: Option<u64>,
        /// The leader's name.
        pub leader_name: Option<String>,
        /// How overloaded this node judges itself to be, from 0 (not at all) to 8.
        #[shown(Plain, gauge = "mainstay_health_score")]
        pub score: u8,
        /// The cause of the score: `well`, `scheduling_lag`, `sync_age` or `alone`.
        #[cfg_attr(
            feature = "schema",
            schemars(extend("enum" = ["well", "scheduling_lag", "sync_age", "alone"]))
        )]
        pub reason: String,
        /// How late this node's timers fire.
        #[shown(Milliseconds, gauge = "mainstay_scheduling_lag_seconds")]
        pub scheduling_lag_ms: f64,
        /// The age of its oldest unfinished sync.
        pub oldest_sync_ms: f64,
        /// How long a sync may hang before a leader transfers leadership.
        #[shown(Milliseconds, gauge = "mainstay_stall_budget_seconds")]
        pub stall_budget_ms: f64,
        /// How many peers are suspected or have failed.
        #[shown(Count, gauge = "mainstay_silent_peers")]
        pub silent_peers: u64,
        /// How often this node noticed that its own process had been paused.
        #[shown(Count, counter = "mainstay_local_pauses")]
        #[serde(with = "As::<Decimal>")]
        pub local_pauses: u64,
        /// Heartbeats from nodes that this node does not know as members.
        #[shown(Count, counter = "mainstay_unknown_heartbeats")]
        #[serde(with = "As::<Decimal>")]
        pub unknown_heartbeats: u64,
    }
}

report_part! {
    /// A node's judgement of a peer.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Peer"))]
    pub struct PeerReading {
        /// The peer's node id.
        #[serde(with = "As::<Decimal>")]
        pub id: u64,
        /// Its name; `None` if it is not a member any more.
        pub name: Option<String>,
        /// `unheard`, `alive`, `suspect` or `failed`.
        #[cfg_attr(
            feature = "schema",
            schemars(extend("enum" = ["unheard", "alive", "suspect", "failed"]))
        )]
        pub level: String,
        /// How unusual a peer's current silence is, on a logarithmic scale (phi).
        /// `None` for a peer that was never heard.
        #[shown(Plain, gauge = "mainstay_peer_phi")]
        pub phi: Option<f64>,
        /// The value of phi from which a peer is suspected to have failed.
        #[shown(Plain, gauge = "mainstay_peer_suspect_threshold")]
        pub suspect_threshold: f64,
        /// The effective threshold of phi for regarding it as failed.
        pub failed_threshold: f64,
        /// How far the thresholds are raised, from 0 to 8.
        pub score: u8,
        /// Why they are raised: `well`, `scheduling_lag`, `sync_age` or `alone`.
        #[cfg_attr(
            feature = "schema",
            schemars(extend("enum" = ["well", "scheduling_lag", "sync_age", "alone"]))
        )]
        pub reason: String,
        /// The mean of its on-time intervals.
        pub mean_ms: f64,
        /// The standard deviation of these intervals.
        pub deviation_ms: f64,
        /// How much longer than the mean a silence may be without increasing phi.
        pub acceptable_pause_ms: f64,
        /// The mean lateness of its late intervals.
        pub tail_scale_ms: f64,
        /// The announced period.
        pub period_ms: f64,
        /// The time since its last sign of life.
        pub silence_ms: f64,
        /// The age of a peer's oldest unfinished sync, as the peer reports it.
        #[shown(Milliseconds, gauge = "mainstay_peer_oldest_sync_seconds")]
        pub oldest_sync_ms: f64,
        /// How late a peer's timers fire, as the peer reports it.
        #[shown(Milliseconds, gauge = "mainstay_peer_scheduling_lag_seconds")]
        pub scheduling_lag_ms: f64,
        /// The share of late intervals, from 0 to 1.
        pub tail_share: f64,
        /// The number of measured intervals, at most 200.
        #[serde(with = "As::<Decimal>")]
        pub samples: u64,
        /// Identifies the run of its process.
        #[serde(with = "As::<Decimal>")]
        pub incarnation: u64,
        /// Heartbeats received from a peer.
        #[shown(Count, counter = "mainstay_peer_heartbeats")]
        #[serde(with = "As::<Decimal>")]
        pub heartbeats: u64,
        /// Heartbeats of a peer that were lost.
        #[shown(Count, counter = "mainstay_peer_heartbeats_missed")]
        #[serde(with = "As::<Decimal>")]
        pub missed: u64,
        /// How often a peer was suspected and then responded again.
        #[shown(Count, counter = "mainstay_peer_mistakes")]
        #[serde(with = "As::<Decimal>")]
        pub mistakes: u64,
        /// The ignored heartbeats.
        pub ignored: IgnoredHeartbeats,
    }
}

/// The number of ignored heartbeats, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IgnoredHeartbeats {
    /// Received twice.
    #[serde(with = "As::<Decimal>")]
    pub duplicate: u64,
    /// Arrived after a later one.
    #[serde(with = "As::<Decimal>")]
    pub reordered: u64,
    /// From an earlier run of the process.
    #[serde(with = "As::<Decimal>")]
    pub old_incarnation: u64,
    /// With implausible values.
    #[serde(with = "As::<Decimal>")]
    pub absurd: u64,
}

impl IgnoredHeartbeats {
    /// The total.
    #[must_use]
    pub const fn total(&self) -> u64 {
        let Self { duplicate, reordered, old_incarnation, absurd } = *self;
        duplicate.saturating_add(reordered).saturating_add(old_incarnation).saturating_add(absurd)
    }
}

/// A change of leader with its cause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Election {
    /// The new term.
    #[serde(with = "As::<Decimal>")]
    pub term: u64,
    /// The new leader.
    #[serde(with = "As::<Decimal>")]
    pub leader: u64,
    /// Its name; `None` if it is not a member any more.
    pub leader_name: Option<String>,
    /// The previous leader, as far as known.
    #[serde(with = "As::<Option<Decimal>>")]
    pub previous: Option<u64>,
    /// Its name.
    pub previous_name: Option<String>,
    /// The time, in milliseconds since 1970 on the answering node's clock.
    pub at_ms: u64,
    /// The cause as a word: `silence`, `operator` and so on, see `docs/start/cluster.md`.
    #[cfg_attr(
        feature = "schema",
        schemars(extend("enum" = [
            "no_leader", "silence", "lease_expired", "stall", "storage_failed", "lag", "no_quorum",
            "operator", "shutdown", "disk_full", "unheard", "damaged", "options", "slow_disk", "slow_links",
            "preferred_zone", "untold", "crash",
        ]))
    )]
    pub cause: String,
    /// The cause as a clause, for display.
    pub why: String,
    /// The figures that belong to the cause, by name.
    #[serde(serialize_with = "measured_before_allowed")]
    pub numbers: BTreeMap<String, f64>,
    /// The duration of each phase.
    pub phases: ElectionPhases,
}

/// The duration of the phases of an election, in milliseconds; `None` if not measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ElectionPhases {
    /// From the last sign of life of the old leader to the first campaign.
    pub silence_ms: Option<u64>,
    /// From the first campaign to the granted pre-vote.
    pub pre_vote_ms: Option<u64>,
    /// From the granted pre-vote to the votes of a quorum.
    pub vote_ms: Option<u64>,
    /// From the votes of a quorum until the first entry of the term is applied.
    pub ready_ms: Option<u64>,
}

/// Writes what was measured before the limit that it exceeded.
fn measured_before_allowed<S: Serializer>(
    numbers: &BTreeMap<String, f64>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let is_limit = |name: &str| matches!(name, "threshold" | "budget_ms");
    let (limits, measured): (Vec<_>, Vec<_>) =
        numbers.iter().partition(|(name, _number)| is_limit(name));
    to.collect_map(measured.into_iter().chain(limits))
}
