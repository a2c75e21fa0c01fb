//! Everything that a node says about itself, in one response.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Backup, Cluster, FailureDetector, Integrity, NodeReport, Repairs, SiteStatus, Times, Warnings,
};

/// The state of a node at one moment. Most parts are also the response of a route of their own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Report"))]
pub struct Report<S = BTreeMap<String, Value>> {
    /// What is wrong with the node or limits it; empty if it has found nothing.
    pub facts: Vec<Fact>,
    /// Its cluster.
    pub cluster: Cluster<S>,
    /// Its measurements.
    pub node: NodeReport,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its times; `None` if it is in no cluster.
    pub times: Option<Times>,
    /// Its archive.
    pub backup: Backup,
    /// Its site; `None` without an archive.
    pub site: Option<SiteStatus>,
    /// Its warnings.
    pub warnings: Warnings,
    /// What it has verified, and the damage that it knows of.
    pub integrity: Integrity,
    /// Its repairs.
    pub repairs: Repairs,
}

/// Something that a node has found to be the case. Programs decide by `code`; `detail` may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fact {
    /// Its kind, such as `quota` or `no_leader`. Later versions add others.
    pub code: String,
    /// The task, member or other part that it is about; empty for the node.
    pub subject: String,
    /// The details, for people.
    pub detail: String,
}

impl Fact {
    /// A fact about the node.
    #[must_use]
    pub fn new(code: &str, detail: impl Into<String>) -> Self {
        Self { code: code.to_owned(), subject: String::new(), detail: detail.into() }
    }

    /// The same about one part of it.
    #[must_use]
    pub fn about(self, subject: impl Into<String>) -> Self {
        Self { subject: subject.into(), ..self }
    }
}
