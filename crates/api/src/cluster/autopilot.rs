//! The membership changes that the leader makes automatically.

use serde::{Deserialize, Serialize};

use crate::encoding::{As, Decimal};

/// The state of the autopilot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Autopilot {
    /// Whether the leader acts by itself, or only reports what it would do.
    pub enabled: bool,
    /// The leader, which gave this report.
    #[serde(with = "As::<Decimal>")]
    pub leader: u64,
    /// Its name.
    pub leader_name: Option<String>,
    /// Recommended or pending actions.
    pub advice: Vec<AutopilotAdvice>,
    /// The decisions that this node made as leader, newest first.
    pub decisions: Vec<AutopilotDecision>,
}

/// A recommended action for a member, with its reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AutopilotAdvice {
    /// `complete`, `replace`, `promote`, `remove` or `wait`.
    #[cfg_attr(
        feature = "schema",
        schemars(extend("enum" = ["complete", "replace", "promote", "remove", "wait"]))
    )]
    pub action: String,
    /// The member.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The member that it replaces.
    #[serde(with = "As::<Option<Decimal>>")]
    pub replaces: Option<u64>,
    /// The reason, as a sentence without a full stop.
    pub why: String,
}

/// An action that the leader took, or tried to take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AutopilotDecision {
    /// The leader's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// The leader's term.
    #[serde(with = "As::<Decimal>")]
    pub term: u64,
    /// The action and its reason.
    #[serde(flatten)]
    pub advice: AutopilotAdvice,
    /// The error, if the action failed.
    pub error: Option<String>,
}
