//! What a node sees coming: slow voters, resources that run out, and options that differ.

use serde::{Deserialize, Serialize};

use crate::encoding::{As, Decimal};

/// The warnings of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Warnings {
    /// The voters that are much slower than their peers and than their own past.
    pub slow: Vec<SlowVoter>,
    /// The resources of this node that run out at a steady rate.
    pub forecasts: Vec<Forecast>,
    /// The zone in which this node wants the leader.
    pub preferred_zone: Option<String>,
    /// The names of the voters whose preferred zone differs from this node's.
    pub other_preference: Vec<String>,
    /// The options of this node that differ from what is in force.
    pub options: Vec<OptionDifference>,
}

/// An option of a node that differs from a replicated rule, or from that of another voter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OptionDifference {
    /// The name of the option, or of the setting that it proposes.
    pub option: String,
    /// Its value on this node; `None` if it is not given.
    pub own: Option<String>,
    /// The value that counts; `None` if there is none.
    pub in_force: Option<String>,
    /// Whether the node leads only if no other can, because of it.
    pub prevents_leading: bool,
    /// How to change the rule, as a sentence.
    pub remedy: String,
}

/// A slow part of a voter. Times are medians in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SlowVoter {
    /// The voter.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// `disk` or `links`.
    pub part: String,
    /// Its syncs, or its round trips to the nearest voter.
    pub recent_ms: f64,
    /// The same in its own past.
    pub usual_ms: f64,
    /// The syncs of the other voters, or the round trips among them.
    pub peers_ms: f64,
}

/// When a resource runs out at the present trend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Forecast {
    /// `quota`, `disk` or `memory`.
    pub resource: String,
    /// The time until requests are refused for lack of it.
    pub runs_out_in_ms: u64,
    /// The bytes that are left until then, at the peaks of its use.
    #[serde(with = "As::<Decimal>")]
    pub left_bytes: u64,
    /// By how much that shrinks in an hour.
    #[serde(with = "As::<Decimal>")]
    pub bytes_per_hour: u64,
    /// The period over which that rate was measured.
    pub observed_ms: u64,
}
