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
    /// Its failure detector.
    pub detector: Option<FailureDetector>,
    /// Its times; `None` if its version does not measure them.
    pub times: Option<Times>,
    /// Its archive.
    pub backup: Option<Backup>,
    /// What it has verified, and the damage that it knows of.
    pub integrity: Option<Integrity>,
    /// Its site.
    pub site: Option<SiteStatus>,
    /// Its warnings; `None` if its version has none.
    pub warnings: Option<Warnings>,
    /// Its repairs; `None` if its version makes none.
    pub repairs: Option<Repairs>,
    /// Its facts; `None` if its version states none.
    pub facts: Option<Vec<Fact>>,
}

impl NodeView {
    /// A view with nothing but the cluster.
    #[must_use]
    pub const fn new(endpoint: String, cluster: Cluster<()>) -> Self {
        Self {
            endpoint,
            cluster,
            peers: Vec::new(),
            detector: None,
            times: None,
            backup: None,
            site: None,
            integrity: None,
            warnings: None,
            repairs: None,
            facts: None,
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
            backup: Some(report.backup.clone()),
            site: report.site.clone(),
            integrity: Some(report.integrity.clone()),
            warnings: Some(report.warnings.clone()),
            repairs: Some(report.repairs.clone()),
            facts: Some(report.facts.clone()),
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
