//! What one node learns by asking all members: the verdict on the cluster, and their other responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    WitnessVoter,
    encoding::{As, Decimal},
};

/// The verdict on the whole deployment. Its first fields are those of the most important condition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// The condition to read first; no other is more severe.
    #[serde(flatten)]
    pub main: ConditionReport,
    /// Conditions with other causes, the most severe first.
    pub other_conditions: Vec<ConditionReport>,
    /// Whether writes `succeed` or `fail`; `unknown` if a site that may take them was not checked.
    #[serde(default)]
    pub writes: String,
    /// The voters of the witness; empty without one, or if no site reaches it.
    #[serde(default)]
    pub witness: Vec<WitnessVoter>,
    /// The cluster, and the other site of a pair.
    pub sites: Vec<SiteSummary>,
}

/// One root cause, or the absence of any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConditionReport {
    /// `ok`, `notice`, `warning` or `critical`.
    pub severity: String,
    /// Its code, such as `healthy` or `no_quorum`.
    pub state: String,
    /// The member or endpoint that it is about; otherwise empty.
    pub subject: String,
    /// The cause in one line.
    pub headline: String,
    /// The evidence, what follows from the cause and what still works.
    pub consequences: Vec<String>,
    /// What to do; `None` if there is nothing to do.
    pub advice: Option<String>,
    /// The command to run first.
    pub command: Option<String>,
    /// The page of the manual that has the procedure.
    pub page: Option<String>,
}

/// A cluster as the majority of its members sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SiteSummary {
    /// The name of its site; may be empty.
    pub name: String,
    /// Its id.
    #[serde(with = "As::<Decimal>")]
    pub cluster_id: u64,
    /// `single` for a cluster without a second site; otherwise its role, such as `primary`.
    pub role: String,
    /// The name of its leader; `None` if it has none.
    pub leader: Option<String>,
    /// Its revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// How many more voters can fail; negative without a quorum.
    pub failures_tolerated: i64,
    /// Its members.
    pub members: Vec<MemberSummary>,
}

/// A member as the majority sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberSummary {
    /// Its name.
    pub name: String,
    /// Its id.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// `up`, `unreachable`, `cut off`, `down` or `reserved`.
    pub state: String,
    /// The committed entries that it has not applied; `None` if it did not respond.
    #[serde(with = "As::<Option<Decimal>>")]
    pub lag: Option<u64>,
}

/// The responses of all members to the same request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}ByMember"))]
pub struct MemberResults<T> {
    /// The responses, by the name of the member.
    pub nodes: BTreeMap<String, T>,
    /// The members that gave none, by name, with the reason.
    pub errors: BTreeMap<String, String>,
}

impl<T> MemberResults<T> {
    /// Adds the response of the member `name`, or the reason why it gave none.
    pub fn insert(&mut self, name: String, response: Result<T, String>) {
        match response {
            Ok(value) => drop(self.nodes.insert(name, value)),
            Err(why) => drop(self.errors.insert(name, why)),
        }
    }
}

impl<T> Default for MemberResults<T> {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), errors: BTreeMap::new() }
    }
}
