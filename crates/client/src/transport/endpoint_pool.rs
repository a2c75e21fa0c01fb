//! The known endpoints, and the selection of the node for a request.
//!
//! The configured endpoints are always kept. The client URLs that members publish are added, and
//! removed again with the member; member lists of another cluster are ignored. A client whose
//! configured endpoints all speak TLS uses it for every member, whatever the member publishes, and a
//! client without TLS ignores endpoints that need it. Requests go to one
//! preferred node as long as it works: the leader, once it is known, since other nodes would only
//! forward them. A node that failed is avoided for a while, unless there is no other. One whose
//! circuit breaker is open is left out, unless all are open.
//!
//! This module only keeps state and decides; it sends nothing. It also decides when to refresh the
//! members: see [`EndpointPool::is_refresh_due`].

use std::{sync::Arc, time::Duration};

use mainstay_api::Cluster;
use mainstay_world::{Buggify, Instant, Net};
use parking_lot::Mutex;

use crate::{
    endpoint::Endpoint,
    options::ClientOptions,
    transport::{Transport, circuit_breaker::EndpointBreaker},
};

/// How long a failed node is used only if there is no other.
const AVOID_FOR: Duration = Duration::from_secs(5);

/// The time from the client's creation to the first refresh of the members, unless a node fails
/// earlier: it spares short-lived programs the request.
const FIRST_REFRESH_DELAY: Duration = Duration::from_secs(1);

/// The minimum interval between refreshes when a change is likely.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// The maximum number of known endpoints.
const ENDPOINTS_MAX: usize = 64;

/// The known endpoints with their connections, and which of them is preferred.
pub(crate) struct EndpointPool {
    factory: TransportFactory,
    configured: Vec<Endpoint>,
    refresh_interval: Duration,
    discovers: bool,
    known: Mutex<PoolState>,
}

/// The parameters for connections to an endpoint.
struct TransportFactory {
    net: Arc<dyn Net>,
    connect_timeout: Duration,
    connections_max: usize,
    buggify: Buggify,
}

/// The part of the pool that changes.
struct PoolState {
    /// The configured ones first, in their order; never empty.
    nodes: Vec<PooledEndpoint>,
    /// The index of the preferred node.
    preferred: usize,
    cluster_id: u64,
    /// The highest term seen, and the term of the last member list.
    term: u64,
    listed_term: u64,
    refresh_at: Instant,
    last_refresh: Instant,
    refreshing: bool,
}

/// One endpoint of the pool.
struct PooledEndpoint {
    transport: Arc<Transport>,
    avoided_until: Option<Instant>,
}

impl EndpointPool {
    /// Starts with the configured endpoints.
    pub(crate) fn new(
        net: Arc<dyn Net>,
        options: &ClientOptions,
        buggify: Buggify,
        now: Instant,
    ) -> Self {
        let factory = TransportFactory {
            net,
            connect_timeout: options.connect_timeout,
            connections_max: options.connections_max,
            buggify,
        };
        let mut nodes: Vec<PooledEndpoint> = Vec::new();
        for endpoint in &options.endpoints {
            if nodes.iter().all(|node| node.transport.endpoint() != endpoint) {
                nodes.push(factory.node(endpoint));
            }
        }
        assert!(!nodes.is_empty(), "a client needs an endpoint");
        Self {
            configured: nodes.iter().map(|node| node.transport.endpoint().clone()).collect(),
            factory,
            refresh_interval: options.refresh_interval,
            // The members' own addresses would bypass the proxy that a path stands for.
            discovers: options.discover && options.endpoints.iter().all(|it| it.path().is_empty()),
            known: Mutex::new(PoolState {
                nodes,
                preferred: 0,
                cluster_id: 0,
                term: 0,
                listed_term: 0,
                refresh_at: now + FIRST_REFRESH_DELAY,
                last_refresh: now,
                refreshing: false,
            }),
        }
    }

    /// All known endpoints, the configured ones first.
    pub(crate) fn all(&self) -> Vec<Endpoint> {
        self.known.lock().nodes.iter().map(|node| node.transport.endpoint().clone()).collect()
    }

    /// The node to use next, excluding `tried`; `None` if all were tried.
    pub(crate) fn pick(&self, tried: &[Endpoint], now: Instant) -> Option<Arc<Transport>> {
        let known = self.known.lock();
        let untried =
            known.ring(known.preferred).filter(|node| !tried.contains(node.transport.endpoint()));
        let admits = |node: &PooledEndpoint| node.transport.circuit.admits(now);
        let are_all_open = !known.nodes.iter().any(admits);
        let mut usable = untried.filter(|node| are_all_open || admits(node));
        let node = usable.clone().find(|node| !node.is_avoided(now)).or_else(|| usable.next())?;
        Some(Arc::clone(&node.transport))
    }

    /// The node for a new request.
    pub(crate) fn preferred(&self, now: Instant) -> Arc<Transport> {
        // The last breaker may open while a node is picked.
        self.pick(&[], now).unwrap_or_else(|| Arc::clone(&self.known.lock().nodes[0].transport))
    }

    /// The node to use after `endpoint`; the same one if there is no other.
    pub(crate) fn after(&self, endpoint: &Endpoint, now: Instant) -> Arc<Transport> {
        let known = self.known.lock();
        let at = known.index_of(endpoint).unwrap_or(known.preferred);
        let mut others = known.ring(at).skip(1);
        let first = known.ring((at + 1) % known.nodes.len()).next();
        let next = others.find(|node| !node.is_avoided(now)).or(first);
        Arc::clone(&next.expect("there is always a node").transport)
    }

    /// Records that a node responded, and its term.
    pub(crate) fn responded(&self, endpoint: &Endpoint, term: u64) {
        let mut known = self.known.lock();
        if let Some(at) = known.index_of(endpoint) {
            known.nodes[at].avoided_until = None;
        }
        known.term = known.term.max(term);
    }

    /// Records that a node failed, and prefers another one from now on.
    pub(crate) fn failed(&self, endpoint: &Endpoint, now: Instant) {
        let mut known = self.known.lock();
        if let Some(at) = known.index_of(endpoint) {
            known.nodes[at].avoided_until = Some(now + AVOID_FOR);
            if at == known.preferred {
                let ring: Vec<_> =
                    (1..known.nodes.len()).map(|step| (at + step) % known.nodes.len()).collect();
                let usable = ring.iter().find(|at| !known.nodes[**at].is_avoided(now));
                known.preferred = usable.or(ring.first()).copied().unwrap_or(at);
            }
        }
        known.refresh_soon(now);
    }

    /// Whether to refresh the members now. Returns true to only one caller at a time, who must
    /// report the result to [`EndpointPool::refreshed`].
    pub(crate) fn is_refresh_due(&self, now: Instant) -> bool {
        if !self.discovers {
            return false;
        }
        let mut known = self.known.lock();
        // A new term means a new leader.
        if known.term > known.listed_term && known.listed_term > 0 {
            known.refresh_soon(now);
        }
        let due = !known.refreshing && now >= known.refresh_at;
        known.refreshing |= due;
        due
    }

    /// Processes a member list; `None` if no node returned one.
    pub(crate) fn refreshed(&self, cluster: Option<&Cluster>, now: Instant) {
        let mut known = self.known.lock();
        known.refreshing = false;
        known.last_refresh = now;
        known.refresh_at = now + self.refresh_interval;
        let Some(cluster) = cluster else { return };
        if known.cluster_id == 0 {
            known.cluster_id = cluster.cluster_id;
        }
        if known.cluster_id != cluster.cluster_id {
            tracing::warn!(
                known = known.cluster_id,
                told = cluster.cluster_id,
                "an endpoint reports the members of another cluster; they are ignored"
            );
            return;
        }
        known.listed_term = cluster.term;
        known.term = known.term.max(cluster.term);
        self.merge(&mut known, cluster);
        // An election is in progress: refresh again soon.
        if cluster.leader.is_none() {
            known.refresh_soon(now);
        }
        self.follow_leader(&mut known, cluster, now);
    }

    /// Adds the endpoints of new members and removes those of former members.
    fn merge(&self, known: &mut PoolState, cluster: &Cluster) {
        let urls = cluster.members.iter().flat_map(|member| &member.client_urls);
        let listed: Vec<Endpoint> = urls.filter_map(|url| self.published(url)).collect();
        let preferred = known.nodes[known.preferred].transport.endpoint().clone();
        known.nodes.retain(|node| {
            let endpoint = node.transport.endpoint();
            self.configured.contains(endpoint) || listed.contains(endpoint)
        });
        for endpoint in listed {
            if known.nodes.len() < ENDPOINTS_MAX && known.index_of(&endpoint).is_none() {
                known.nodes.push(self.factory.node(&endpoint));
            }
        }
        known.preferred = known.index_of(&preferred).unwrap_or(0);
    }

    /// Prefers the leader, unless all its addresses have failed recently.
    fn follow_leader(&self, known: &mut PoolState, cluster: &Cluster, now: Instant) {
        let leader = cluster.members.iter().find(|member| Some(member.id) == cluster.leader);
        let urls = leader.into_iter().flat_map(|leader| &leader.client_urls);
        let endpoints = urls.filter_map(|url| self.published(url));
        let mut indexes = endpoints.filter_map(|endpoint| known.index_of(&endpoint));
        if let Some(at) = indexes.find(|at| !known.nodes[*at].is_avoided(now)) {
            known.preferred = at;
        }
    }

    /// The endpoint for a URL that a member published; `None` if this client cannot use it.
    pub(crate) fn published(&self, url: &str) -> Option<Endpoint> {
        let endpoint: Endpoint = url.parse().ok()?;
        // On this machine, another member's path may be the socket of any process.
        if endpoint.is_unix_socket() {
            return self.configured.contains(&endpoint).then_some(endpoint);
        }
        // A member may serve both TLS and plain text, and publish the plain-text URL.
        if self.configured.iter().all(Endpoint::is_secured) {
            return Some(endpoint.with_tls());
        }
        (!endpoint.is_secured() || self.factory.net.secured().is_some()).then_some(endpoint)
    }
}

impl PoolState {
    /// All nodes in order, starting with the one at `first` and wrapping around.
    fn ring(&self, first: usize) -> impl Iterator<Item = &PooledEndpoint> + Clone {
        self.nodes[first..].iter().chain(&self.nodes[..first])
    }

    fn index_of(&self, endpoint: &Endpoint) -> Option<usize> {
        self.nodes.iter().position(|node| node.transport.endpoint() == endpoint)
    }

    /// Schedules an early refresh because something may have changed.
    fn refresh_soon(&mut self, now: Instant) {
        let soon = (self.last_refresh + REFRESH_INTERVAL_MIN).max(now);
        self.refresh_at = self.refresh_at.min(soon);
    }
}

impl PooledEndpoint {
    fn is_avoided(&self, now: Instant) -> bool {
        self.avoided_until.is_some_and(|until| now < until)
    }
}

impl TransportFactory {
    fn node(&self, endpoint: &Endpoint) -> PooledEndpoint {
        let transport = Transport::new(
            Arc::clone(&self.net),
            endpoint.clone(),
            self.connect_timeout,
            self.connections_max,
            EndpointBreaker::new(self.buggify.clone()),
        );
        PooledEndpoint { transport: Arc::new(transport), avoided_until: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, NodeState};
    use mainstay_world::RealNet;

    fn endpoint(port: u16) -> Endpoint {
        format!("127.0.0.1:{port}").parse().expect("an endpoint")
    }

    fn endpoints(ports: &[u16], now: Instant) -> EndpointPool {
        let options = ClientOptions::new(ports.iter().map(|port| endpoint(*port)).collect());
        EndpointPool::new(Arc::new(RealNet), &options, Buggify::none(), now)
    }

    /// A cluster with these members, given as (id, port).
    fn cluster(term: u64, leader: Option<u64>, members: &[(u64, u16)]) -> Cluster {
        let member = |(id, port): &(u64, u16)| Member {
            id: *id,
            name: format!("n{id}"),
            role: "follower".to_owned(),
            voter: true,
            peer_address: String::new(),
            client_urls: vec![format!("http://127.0.0.1:{port}")],
            zone: String::new(),
            site: String::new(),
            version: String::new(),
            healthy: true,
        };
        Cluster {
            cluster_id: 9,
            epoch: 1,
            term,
            leader,
            revision: 1,
            failures_tolerated: 1,
            settings: std::collections::BTreeMap::new(),
            members: members.iter().map(member).collect(),
            node: NodeState::default(),
        }
    }

    fn asked(endpoints: &EndpointPool, now: Instant) -> Endpoint {
        endpoints.preferred(now).endpoint().clone()
    }

    #[test]
    fn discovered_endpoints_follow_the_members_and_configured_ones_stay() {
        let now = Instant::now();
        let known = endpoints(&[1, 2], now);
        known.refreshed(Some(&cluster(3, None, &[(1, 1), (3, 3)])), now);
        assert_eq!(known.all(), [endpoint(1), endpoint(2), endpoint(3)]);
        known.refreshed(Some(&cluster(3, None, &[(4, 4)])), now);
        assert_eq!(known.all(), [endpoint(1), endpoint(2), endpoint(4)]);
        known.refreshed(None, now);
        known.refreshed(Some(&cluster(3, None, &[])), now);
        assert_eq!(known.all(), [endpoint(1), endpoint(2)]);
    }

    #[test]
    fn members_of_another_cluster_and_invalid_addresses_are_ignored() {
        let now = Instant::now();
        let known = endpoints(&[1], now);
        known.refreshed(Some(&cluster(3, None, &[(2, 2)])), now);
        let other = Cluster { cluster_id: 8, ..cluster(9, Some(5), &[(5, 5)]) };
        known.refreshed(Some(&other), now);
        assert_eq!(known.all(), [endpoint(1), endpoint(2)]);
        let mut odd = cluster(3, None, &[(2, 2)]);
        odd.members[0].client_urls.push("https://elsewhere".to_owned());
        odd.members[0].client_urls.push("unix:///of/its/machine".to_owned());
        known.refreshed(Some(&odd), now);
        assert_eq!(known.all(), [endpoint(1), endpoint(2)]);
    }

    #[test]
    fn a_client_with_tls_never_follows_a_member_into_plain_text() {
        let now = Instant::now();
        let secured = |port| endpoint(port).with_tls();
        let options = ClientOptions::new(vec![secured(1)]);
        let known = EndpointPool::new(Arc::new(RealNet), &options, Buggify::none(), now);
        known.refreshed(Some(&cluster(3, Some(2), &[(1, 1), (2, 2)])), now);
        assert_eq!(known.all(), [secured(1), secured(2)]);
        assert_eq!(asked(&known, now), secured(2));
    }

    #[test]
    fn requests_go_to_the_leader_and_away_from_it_when_it_fails() {
        let now = Instant::now();
        let known = endpoints(&[1, 2, 3], now);
        assert_eq!(asked(&known, now), endpoint(1));
        let members = [(1, 1), (2, 2), (3, 3)];
        known.refreshed(Some(&cluster(3, Some(2), &members)), now);
        assert_eq!(asked(&known, now), endpoint(2));
        known.failed(&endpoint(2), now);
        assert_eq!(asked(&known, now), endpoint(3));
        // The leader is avoided for a while, even if it is reported as leader again.
        known.refreshed(Some(&cluster(3, Some(2), &members)), now);
        assert_eq!(asked(&known, now), endpoint(3));
        let later = now + AVOID_FOR;
        known.refreshed(Some(&cluster(3, Some(2), &members)), later);
        assert_eq!(asked(&known, later), endpoint(2));
    }

    #[test]
    fn every_node_is_tried_once_and_failed_nodes_are_tried_last() {
        let now = Instant::now();
        let known = endpoints(&[1, 2, 3], now);
        known.failed(&endpoint(2), now);
        let mut tried = Vec::new();
        while let Some(node) = known.pick(&tried, now) {
            tried.push(node.endpoint().clone());
        }
        assert_eq!(tried, [endpoint(1), endpoint(3), endpoint(2)]);
        for port in [1, 3] {
            known.failed(&endpoint(port), now);
        }
        assert!(known.pick(&[], now).is_some(), "when all failed, one is tried all the same");
        assert_eq!(known.after(&endpoint(1), now).endpoint(), &endpoint(2));
        known.responded(&endpoint(3), 0);
        assert_eq!(known.after(&endpoint(1), now).endpoint(), &endpoint(3));
    }

    #[test]
    fn members_are_refreshed_after_a_second_then_rarely_and_after_a_change() {
        let now = Instant::now();
        let known = endpoints(&[1, 2], now);
        assert!(!known.is_refresh_due(now));
        let at = now + FIRST_REFRESH_DELAY;
        assert!(known.is_refresh_due(at));
        assert!(!known.is_refresh_due(at), "one caller is enough");
        known.refreshed(Some(&cluster(3, Some(1), &[(1, 1)])), at);
        let quiet = at + Duration::from_secs(29);
        assert!(!known.is_refresh_due(quiet));
        // A response from a later term implies a new leader.
        known.responded(&endpoint(1), 4);
        assert!(known.is_refresh_due(quiet));
        known.refreshed(Some(&cluster(4, Some(1), &[(1, 1)])), quiet);
        known.failed(&endpoint(2), quiet);
        assert!(!known.is_refresh_due(quiet), "not at once again");
        assert!(known.is_refresh_due(quiet + REFRESH_INTERVAL_MIN));
    }

    #[test]
    fn a_client_without_discovery_never_refreshes_the_members() {
        let now = Instant::now();
        let options = ClientOptions { discover: false, ..ClientOptions::new(vec![endpoint(1)]) };
        let known = EndpointPool::new(Arc::new(RealNet), &options, Buggify::none(), now);
        assert!(!known.is_refresh_due(now + Duration::from_secs(3_600)));
    }
}
