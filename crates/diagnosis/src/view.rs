//! The input of the model: what one node reports, and which endpoints did not respond.

use mainstay_api::{
    Backup, Cluster, FailureDetector, Integrity, PeerReport, Repairs, SiteStatus, Warnings,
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
            backup: None,
            site: None,
            integrity: None,
            warnings: None,
            repairs: None,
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
