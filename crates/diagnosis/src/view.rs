//! The input of the model: what one node reports, which nodes it names, and which endpoints did not
//! respond.

use std::collections::BTreeSet;

use mainstay_api::{
    Backup, Cluster, Fact, FailureDetector, Integrity, PeerReport, Repairs, Report, SiteRole,
    SiteStatus, Times, Warnings,
};

/// What one node reports, in the forms of the API.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct NodeView {
    /// Where it responded.
    pub endpoint: String,
    /// Its cluster, without the settings.
    pub cluster: Cluster<()>,
    /// The time since it started, if it says.
    pub uptime_ms: Option<u64>,
    /// If its data directory is new: the client URL of a founder that is in a cluster without it.
    pub founder_in_cluster: Option<String>,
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
            uptime_ms: None,
            founder_in_cluster: None,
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
            uptime_ms: report.node.uptime_ms,
            founder_in_cluster: report.node.founder_in_cluster.clone(),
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

/// An endpoint that was asked and has sent no report.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unanswered {
    /// The endpoint, as a URL.
    pub endpoint: String,
    /// Why there is no report.
    pub error: String,
    /// Whether a node runs there, and has rejected the caller's login.
    pub is_rejected: bool,
    /// Whether it belongs to the other site, and the caller did not name it. The caller may not be
    /// meant to reach that site.
    pub is_unlisted: bool,
}

impl Unanswered {
    /// One that has not responded. Unless the caller has listed it, another node has `named` it.
    #[must_use]
    pub fn new(endpoint: &str, error: String, named: Option<&NamedNode>) -> Self {
        let is_unlisted = named.is_some_and(|named| named.is_of_other_site);
        Self { endpoint: endpoint.to_owned(), error, is_rejected: false, is_unlisted }
    }

    /// The same for one that has rejected the caller's login.
    #[must_use]
    pub fn rejected(self) -> Self {
        Self { is_rejected: true, ..self }
    }
}

/// A node that the view of another one names, and that should be asked too.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamedNode {
    /// Its client URL.
    pub url: String,
    /// Whether it is named as a node of the other site, and not as a member.
    pub is_of_other_site: bool,
    /// The pair that it must belong to, if that is known.
    pair_id: Option<u64>,
}

impl NamedNode {
    /// The rounds of an examination: the listed endpoints, their members and the other site, and the
    /// members of that site.
    pub const ROUNDS: usize = 3;

    /// The members without a view, and the nodes of the other site unless a second cluster has one.
    #[must_use]
    pub fn missing_from(views: &[&NodeView]) -> Vec<Self> {
        let members = views.iter().flat_map(|view| &view.cluster.members);
        let missing = members.filter(|it| views.iter().all(|view| view.cluster.node.id != it.id));
        let urls = missing.filter_map(|member| member.client_urls.first());
        let urls = urls.chain(views.iter().flat_map(|view| &view.founder_in_cluster));
        let member =
            |url: &String| Self { url: url.clone(), is_of_other_site: false, pair_id: None };
        let mut named: Vec<_> = urls.map(member).collect();
        let in_cluster = || views.iter().filter(|view| view.cluster.cluster_id != 0);
        let clusters: BTreeSet<u64> = in_cluster().map(|view| view.cluster.cluster_id).collect();
        for view in in_cluster().filter(|_view| clusters.len() == 1) {
            let pair_id = (!is_new(view)).then_some(view.backup.cluster_id);
            let urls = view.site.iter().flat_map(other_site_urls);
            named.extend(urls.map(|url| Self {
                url: url.clone(),
                is_of_other_site: true,
                pair_id,
            }));
        }
        named
    }

    /// Why the node that has responded with `view` is not the one that was meant. The address of a
    /// lost site may have been given to any cluster since.
    #[must_use]
    pub fn mismatch(&self, view: &NodeView) -> Option<String> {
        let (pair_id, cluster_id) = (self.pair_id?, view.cluster.cluster_id);
        let belongs = cluster_id == 0 || view.backup.cluster_id == pair_id || is_new(view);
        (!belongs).then(|| format!("the unrelated cluster {cluster_id} has this address now"))
    }
}

/// Whether the node's cluster has not adopted the archive of its pair.
fn is_new(view: &NodeView) -> bool {
    view.site.as_ref().is_some_and(|it| matches!(it.role(), SiteRole::Filling | SiteRole::Fenced))
}

/// The client URLs at which a site knows the other one.
pub(crate) fn other_site_urls(status: &SiteStatus) -> impl Iterator<Item = &String> {
    status.other_endpoints.iter().chain(status.other.iter().map(|other| &other.endpoint))
}
