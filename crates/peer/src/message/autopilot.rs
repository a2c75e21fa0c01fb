//! What autopilot, on the leader, reports to the other nodes.

use serde::{Deserialize, Serialize};

/// The state of autopilot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotState {
    /// Whether it acts, or only says what it would do.
    pub enabled: bool,
    /// The leader, whose view this is.
    pub leader: u64,
    /// The recommended actions, including waiting.
    pub advice: Vec<Recommendation>,
    /// What that node decided as a leader, newest first.
    pub decisions: Vec<AutopilotDecision>,
}

/// A change of members that autopilot made, or tried to make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotDecision {
    /// The wall clock of the leader, in milliseconds since 1970; for people only.
    pub wall_ms: u64,
    /// Its term.
    pub term: u64,
    /// What was to be done, and why.
    pub advice: Recommendation,
    /// The outcome: failures tolerated before and after, or why it was not done.
    pub outcome: Result<(i64, i64), String>,
}

/// What is to be done about one member, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recommendation {
    /// What is to be done.
    pub action: AutopilotAction,
    /// The member.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The member whose place it takes.
    pub replaces: Option<u64>,
    /// The reason, as a sentence without the final full stop.
    pub why: String,
}

/// What autopilot does about a member; in the order in which it is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AutopilotAction {
    /// Completes a change that a former leader left half done.
    Complete,
    /// Gives a learner the vote of the member that it replaces.
    Replace,
    /// Gives a learner a vote.
    Promote,
    /// Removes a dead voter.
    Remove,
    /// Nothing yet.
    Wait,
}

impl AutopilotAction {
    /// The action in one word, as the API and the metrics show it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Complete => "complete",
            Self::Replace => "replace",
            Self::Promote => "promote",
            Self::Remove => "remove",
            Self::Wait => "wait",
        }
    }
}

/// The members that do not respond, as reported by a leader, or to the next one as a reminder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DowntimeReport {
    /// The term of the leader that made the observation.
    pub term: u64,
    /// The age of the observation in milliseconds.
    pub age_ms: u64,
    /// The members that do not respond, each with the duration of its silence in milliseconds.
    pub members: Vec<(u64, u64)>,
}
