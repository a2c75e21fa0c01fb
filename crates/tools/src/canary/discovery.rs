//! Finds the members of the cluster before each round, and a client that talks to each one alone.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use mainstay_client::{
    CallError, Client, ClientOptions, Cluster, Endpoint, Member, MemberRole, ReadOnly, Response,
    ResponseMetadata,
};
use mainstay_world::with_causes;

/// The most URLs of one member that are tried.
const URLS_MAX: usize = 8;

/// The longest time for a request, which bounds the length of a round.
const TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// Nodes report the progress of a watch three times within this time.
const WATCH_SILENCE_MAX: Duration = Duration::from_secs(3);

/// The cluster and its epoch. Responses with different ones belong to different histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoreIdentity {
    cluster_id: u64,
    epoch: u64,
}

impl StoreIdentity {
    pub(crate) const fn of(header: &ResponseMetadata) -> Self {
        Self { cluster_id: header.cluster_id, epoch: header.epoch }
    }
}

/// A member to check.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) id: u64,
    pub(crate) name: String,
    /// Its client, or why it cannot be reached.
    pub(crate) client: Result<Client, String>,
}

/// The members as known from the last discovery.
#[derive(Debug)]
pub(crate) struct Discovery {
    configured: Client,
    /// The clients of the configured and the published endpoints, which keep their connections.
    clients: BTreeMap<Endpoint, Client>,
    members: Vec<Member>,
    cluster_id: Option<u64>,
}

type Probes = BTreeMap<Endpoint, Result<Response<Cluster>, CallError>>;

impl Discovery {
    pub(crate) const fn new(configured: Client) -> Self {
        Self { configured, clients: BTreeMap::new(), members: Vec::new(), cluster_id: None }
    }

    /// The names of the members that were last seen.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|member| member.name.as_str())
    }

    /// Asks the configured endpoints and the known members. If none responds, the error is that of
    /// the first configured one.
    pub(crate) async fn discover(&mut self) -> Result<(StoreIdentity, Vec<Target>), CallError> {
        let mut probes = Probes::new();
        self.probe_new(&mut probes).await;
        let Some(view) = self.best_view(&probes).cloned() else {
            let first = probes.remove(&self.configured.options().endpoints[0]);
            return Err(first.and_then(Result::err).expect("a configured endpoint has a view"));
        };
        self.cluster_id = Some(view.header.cluster_id);
        self.members = view.value.members;
        self.members.retain(|member| member.role() != MemberRole::Reserved);
        self.members.sort_by(|one, other| one.name.cmp(&other.name));
        self.probe_new(&mut probes).await;
        let identity = StoreIdentity::of(&view.header);
        let targets = self.members.iter().map(|member| Target {
            id: member.id,
            name: member.name.clone(),
            client: self.client_of(member, identity, &probes),
        });
        Ok((identity, targets.collect()))
    }

    fn published(&self, member: &Member) -> Vec<Endpoint> {
        let urls = member.client_urls.iter().take(URLS_MAX);
        urls.filter_map(|url| self.configured.endpoint_of(url)).collect()
    }

    /// Asks the endpoints that `probes` does not have yet, and forgets those that nobody names.
    async fn probe_new(&mut self, probes: &mut Probes) {
        let mut endpoints = self.configured.options().endpoints.clone();
        endpoints.extend(self.members.iter().flat_map(|member| self.published(member)));
        self.clients.retain(|endpoint, _client| endpoints.contains(endpoint));
        for endpoint in endpoints {
            let new = |endpoint: &Endpoint| pinned(&self.configured, endpoint);
            self.clients.entry(endpoint).or_insert_with_key(new);
        }
        let new = self.clients.iter().filter(|(endpoint, _client)| !probes.contains_key(endpoint));
        let asked = new.map(async |(endpoint, client)| (endpoint.clone(), client.cluster().await));
        let responses = join_all(asked).await;
        probes.extend(responses);
    }

    /// The response that is most likely up to date, and of the primary if there are two sites. A
    /// member's old address may belong to another cluster by now, which the canary must not enter.
    fn best_view<'a>(&self, probes: &'a Probes) -> Option<&'a Response<Cluster>> {
        let views = probes.iter().filter_map(|(endpoint, view)| {
            let is_configured = self.configured.options().endpoints.contains(endpoint);
            let view = view.as_ref().ok()?;
            (is_configured || Some(view.header.cluster_id) == self.cluster_id).then_some(view)
        });
        views.max_by_key(|Response { header, value }| {
            let is_open = value.node.read_only() != Some(ReadOnly::DisasterRecovery);
            (is_open, header.epoch, value.leader.is_some(), header.term, value.node.applied_index)
        })
    }

    /// A published endpoint at which the member responds, or else a configured one: that may be a
    /// tunnel to it, but also a load balancer.
    fn client_of(
        &self,
        member: &Member,
        identity: StoreIdentity,
        probes: &Probes,
    ) -> Result<Client, String> {
        let published = self.published(member);
        let is_member = |endpoint: &&Endpoint| {
            matches!(probes.get(endpoint), Some(Ok(Response { header, .. }))
                if header.member_id == member.id && StoreIdentity::of(header) == identity)
        };
        let found = published.iter().chain(&self.configured.options().endpoints).find(is_member);
        if let Some(client) = found.and_then(|endpoint| self.clients.get(endpoint)) {
            return Ok(client.clone());
        }
        Err(match published.first().map(|endpoint| (endpoint, probes.get(endpoint))) {
            Some((_endpoint, Some(Err(error)))) => with_causes(&error.failure),
            Some((endpoint, _other)) => format!("another member or epoch responds at {endpoint}"),
            None => {
                "it publishes no URL that this client can use; add one to --endpoints".to_owned()
            }
        })
    }
}

/// A client of one endpoint. It repeats no request that may have taken effect late.
fn pinned(configured: &Client, endpoint: &Endpoint) -> Client {
    let timeout = configured.options().timeout.min(TIMEOUT_MAX);
    configured.with_options(ClientOptions {
        discover: false,
        sessions: false,
        timeout,
        attempt_timeout: timeout,
        connect_timeout: timeout,
        unreachable_patience: Duration::ZERO,
        watch_silence_max: WATCH_SILENCE_MAX,
        ..ClientOptions::new(vec![endpoint.clone()])
    })
}
