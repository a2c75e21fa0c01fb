//! The input of the model: what one node reports, and which endpoints did not respond.

use mainstay_api::{
    Backup, Cluster, Fact, FailureDetector, Integrity, PeerReport, Repairs, Report, SiteStatus,
    Times, Warnings,
};

/// What one node reports, in the forms of the API.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct NodeView {
    /// Where it responded.
    pub endpoint: String,
    /// Its cluster, without the settings.
    pub cluster: Cluster<()>,
    /// Its connections; empty if unknown.
    pub peers: Vec<PeerReport>,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its times; `None` if it is in no cluster.
    pub times: Option<Times>,
    /// Its archive.
    pub backup: Backup,
    /// What it has verified, and the damage that it knows of.
    pub integrity: Integrity,
    /// Its site; `None` without an archive.
    pub site: Option<SiteStatus>,
    /// Its warnings.
    pub warnings: Warnings,
    /// Its repairs.
    pub repairs: Repairs,
    /// Its facts.
    pub facts: Vec<Fact>,
}

impl NodeView {
    /// A view with nothing but the cluster.
    #[must_use]
    pub fn new(endpoint: String, cluster: Cluster<()>) -> Self {
        Self {
            endpoint,
            cluster,
            peers: Vec::new(),
            detector: None,
            times: None,
            backup: Backup::default(),
            site: None,
            integrity: Integrity::default(),
            warnings: Warnings::default(),
            repairs: Repairs::default(),
            facts: Vec::new(),
        }
    }

    /// The view of a node that has sent this report.
    #[must_use]
    pub fn of<S>(endpoint: String, report: &Report<S>) -> Self {
        Self {
            endpoint,
            cluster: report.cluster.without_settings(),
            peers: report.node.peers.clone(),
            detector: report.detector.clone(),
            times: report.times.clone(),
            backup: report.backup.clone(),
            site: report.site.clone(),
            integrity: report.integrity.clone(),
            warnings: report.warnings.clone(),
            repairs: report.repairs.clone(),
            facts: report.facts.clone(),
        }
    }
}

/// An endpoint that was asked and did not respond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unanswered {
    /// The endpoint, as a URL.
    pub endpoint: String,
    /// Why there is no response.
    pub error: String,
}
