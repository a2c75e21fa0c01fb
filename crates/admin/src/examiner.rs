//! Examines the deployment as `mainstay doctor` does, at most twice a second however many browsers
//! are open. It judges nothing itself.

use std::{sync::Arc, time::Duration};

use http::HeaderValue;
use mainstay_client::{
    Client, ClientOptions, Credentials, Endpoint,
    diagnosis::Site,
    doctor::{Examination, NodeObservation, examine},
};
use mainstay_service::Authorized;
use mainstay_world::{Instant, Net};
use tokio::sync::Mutex;

/// The timeout for the response of one node on a fast network.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the responses are shown before the nodes are asked again.
const FRESH: Duration = Duration::from_millis(500);

/// An examination, from the position of this node.
pub struct Examined {
    /// What the nodes have reported, and what follows from it.
    pub examination: Examination,
    /// The cluster of this node; 0 if it has none.
    cluster_id: u64,
    /// Whether the nodes were asked as root, to whom they name clients and prefixes.
    is_for_root: bool,
    /// The other site of a pair, as it was when it last responded, or else by its stored name.
    pub last_other: Option<Site>,
}

impl Examined {
    /// The site of this node.
    pub fn own_site(&self) -> Option<&Site> {
        self.examination.deployment.sites.iter().find(|site| site.cluster_id == self.cluster_id)
    }

    /// What the nodes that responded have reported.
    pub fn observations(&self) -> impl Iterator<Item = &NodeObservation> {
        self.examination.probe.probes.iter().filter_map(|probe| probe.observation.as_ref().ok())
    }
}

/// Asks the nodes, and keeps the last result.
pub struct Examiner {
    /// Its only endpoint is this node.
    client: Client,
    last: Mutex<Option<(Instant, Arc<Examined>)>>,
}

impl Examiner {
    /// For a node that clients reach at `urls`.
    pub fn new(net: Arc<dyn Net>, urls: &[String]) -> Self {
        let url = urls.first().map_or("", String::as_str);
        // Falls back to the default port on this machine if the URL is missing or invalid.
        let own = url.parse().or_else(|_invalid| "127.0.0.1".parse()).expect("is an address");
        let options = ClientOptions {
            timeout: NODE_TIMEOUT,
            attempt_timeout: NODE_TIMEOUT,
            unreachable_patience: Duration::ZERO,
            ..ClientOptions::new(vec![own])
        };
        Self { client: Client::new(net, options).with_batches(false), last: Mutex::new(None) }
    }

    /// An examination that is at most `FRESH` old.
    pub async fn examine(&self, authorized: &Authorized<'_>) -> Arc<Examined> {
        // Browsers that ask at the same time wait for the same responses.
        let mut last = self.last.lock().await;
        if let Some((at, examined)) = &*last
            && at.elapsed() < FRESH
            && examined.is_for_root == authorized.is_root()
        {
            return Arc::clone(examined);
        }
        // TCP, TLS and the call take up to four round trips.
        let times = authorized.cluster().measured_times();
        let round_trip = times.and_then(|times| times.round_trips.into_values().max());
        let timeout = NODE_TIMEOUT + 4 * round_trip.unwrap_or_default();
        let options =
            ClientOptions { timeout, attempt_timeout: timeout, ..self.client.options().clone() };
        let is_near = timeout < NODE_TIMEOUT + NODE_TIMEOUT / 10;
        let client = if is_near { self.client.clone() } else { self.client.with_options(options) };
        let client = client.with_credentials(delegated_credentials(authorized));
        let before = last.as_ref().map(|(_at, examined)| &**examined);
        let examination = examine(&client, self.endpoints(authorized)).await;
        let cluster_id = authorized.cluster().status().cluster_id;
        let mut sites = examination.deployment.sites.iter();
        let other = sites.find(|site| site.cluster_id != cluster_id && site.responded());
        let last_other = other.or_else(|| before?.last_other.as_ref()).cloned();
        let last_other = last_other.or_else(|| stored_other_site(authorized, cluster_id));
        let examined = Arc::new(Examined {
            examination,
            cluster_id,
            is_for_root: authorized.is_root(),
            last_other,
        });
        *last = Some((Instant::now(), Arc::clone(&examined)));
        examined
    }

    /// A client of this node that acts for the user of a request, and waits up to `timeout`.
    pub(crate) fn client_for(&self, authorized: &Authorized<'_>, timeout: Duration) -> Client {
        let options =
            ClientOptions { timeout, attempt_timeout: timeout, ..self.client.options().clone() };
        self.client.with_options(options).with_credentials(delegated_credentials(authorized))
    }

    /// This node and its members.
    fn endpoints(&self, authorized: &Authorized<'_>) -> Vec<Endpoint> {
        let status = authorized.cluster().status();
        let urls = status.members.values().filter_map(|member| member.record.client_urls.first());
        let mut endpoints = self.client.options().endpoints.clone();
        endpoints.extend(urls.filter_map(|url| self.client.endpoint_of(url)));
        endpoints.sort();
        endpoints.dedup();
        endpoints
    }
}

/// The credentials with which this node calls others for the user of a request.
fn delegated_credentials(authorized: &Authorized<'_>) -> Option<Credentials> {
    let token = authorized.delegation_token()?;
    HeaderValue::from_bytes(&[b"Bearer ", &token[..]].concat()).ok().map(Credentials::of_header)
}

/// The other site of the stored pair, with nothing but its name and id.
fn stored_other_site(authorized: &Authorized<'_>, cluster_id: u64) -> Option<Site> {
    let pair = authorized.store(|store| store.pair().cloned())?;
    let stored = pair.rules.sites.iter().find(|site| site.cluster_id != cluster_id)?;
    let mut site = Site::default();
    (site.name, site.cluster_id) = (stored.name.clone(), stored.cluster_id);
    Some(site)
}
