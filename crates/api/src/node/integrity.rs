//! What a node knows about the soundness of its memory and files.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

report_part! {
    /// The results of the comparison of state hashes and of the scrub, since the node's start.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Integrity {
        /// How many commands had been applied when a majority last confirmed this node's data.
        /// `None` if no other voter has confirmed any.
        #[shown(Plain, gauge = "mainstay_confirmed_sequence", zero_if_unknown)]
        #[serde(with = "As::<Option<Decimal>>")]
        pub confirmed_sequence: Option<u64>,
        /// When that was, in milliseconds since 1970.
        pub confirmed_at_ms: Option<u64>,
        /// The sequence at which the voters differ without a majority, while it refuses writes for that.
        #[serde(with = "As::<Option<Decimal>>")]
        pub disputed_sequence: Option<u64>,
        /// The last sound pass over each part.
        pub verified: Vec<VerifiedPart>,
        /// Its unrepaired damage.
        pub damage: Vec<DamageReport>,
        /// The members that it hears and that report damage or a dispute, itself included.
        pub members: Vec<MemberDamage>,
    }
}

report_part! {
    /// A pass of the scrub over one part.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct VerifiedPart {
        /// The part, such as `memory`, `snapshot`, `log` or `small_files`.
        #[shown(Plain, column = "Part")]
        pub part: String,
        /// When the background check for corruption last passed, for each part of this node's data.
        /// In milliseconds since 1970; `None` if it has not since the start of the node.
        #[shown(Time, gauge = "mainstay_verified_timestamp_seconds", zero_if_unknown)]
        pub verified_at_ms: Option<u64>,
        /// The bytes that were verified; 0 if the part is empty.
        #[shown(Count, column = "Bytes")]
        #[serde(with = "As::<Decimal>")]
        pub bytes: u64,
        /// How long that took.
        pub took_ms: f64,
        /// Why a pass on request has ended early: the damage, or what interrupted it.
        pub failure: Option<String>,
    }
}

/// Damage that a node has found in its own state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DamageReport {
    /// `diverged`, or the damaged part.
    pub kind: String,
    /// What is damaged and where, as a clause.
    pub detail: String,
    /// Whether the node serves nothing because of it.
    pub stops_serving: bool,
}

/// What a member reports to the others about its own state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberDamage {
    /// The member.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its most serious damage, as a clause.
    pub damage: Option<String>,
    /// Whether it serves nothing because of that.
    pub stops_serving: bool,
    /// Whether it sees voters that differ, and no majority that agrees.
    pub disputed: bool,
}

/// The result of a scrub on request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Scrubbed {
    /// The pass over each part; none in a dry run.
    pub verified: Vec<VerifiedPart>,
    /// The damage that it found, and other damage of the node that is not repaired.
    pub damage: Vec<DamageReport>,
}
