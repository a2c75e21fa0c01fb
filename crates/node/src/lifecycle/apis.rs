//! The second step of a run: starts everything that uses consensus, and then serves clients.

use std::sync::Arc;

use mainstay_admin::{Node, NodeParts};
use mainstay_consensus::{Cluster, FoundingGate, LocalNode};
use mainstay_console::Console;
use mainstay_disaster_recovery::{Archiver, Sites};
use mainstay_etcd::EtcdApi;
use mainstay_http::{AppState, Connections, Dispatcher, ProbeListener, Server};
use mainstay_monitoring::VERSION;
use mainstay_service::{InFlightLimits, Service};
use mainstay_world::World;
use tracing::info;

use super::{
    open::{BoundAddresses, Opened},
    setup::NodeSetup,
};
use crate::{
    config::{Config, EtcdData, MetricsAccess},
    fault_injection::FaultInjector,
    run_error::RunError,
    wiring::{archive, drills, sites},
};

/// A node that serves clients.
pub(super) struct ServingNode {
    pub(super) server: Server,
    pub(super) console: Arc<Console>,
    pub(super) state: Arc<Node>,
    pub(super) archiver: Option<Archiver>,
    pub(super) consensus: LocalNode,
    pub(super) founding: FoundingGate,
    pub(super) world: World,
}

/// Starts the archiver, the site, the service and the server of the client port.
pub(super) fn start_apis(
    opened: Opened,
    probes: &ProbeListener,
    setup: &NodeSetup<'_>,
) -> Result<ServingNode, RunError> {
    let config = &setup.config;
    let consensus = opened.node.consensus.clone();
    let archiver = archive::start(config, &opened.world, &consensus, opened.archive_floor.clone());
    let sites = archiver
        .clone()
        .map(|archiver| sites::start(config, &opened.world, archiver, opened.witness_user.clone()));
    let connections = Arc::new(Connections::new(opened.world.net.connections_max()));
    let state = start_service(&opened, sites, Arc::clone(&connections), setup)?;
    let faults = setup.faults.clone();
    let console = Console::new(
        Arc::clone(&state),
        config.security.console_administers,
        config.cluster_name.clone(),
        move || faults.iter().flat_map(FaultInjector::descriptions).collect(),
    );
    let port = AppState::new(
        Arc::clone(&state),
        (&consensus.replica, consensus.cluster.clone()),
        config.security.metrics_access == MetricsAccess::All,
        config.etcd_data == EtcdData::Convert,
    );
    let dispatcher =
        Dispatcher::new(port, console.pages(), config.origin_policy(), config.port_policy());
    let listener = Box::new(opened.client_listener);
    let server =
        Server::start(listener, Arc::clone(&dispatcher), connections, consensus.replica.clone());
    probes.attach(dispatcher);
    log_start(config, &consensus.cluster, &opened.addresses);
    Ok(ServingNode {
        server,
        console,
        state,
        archiver,
        consensus,
        founding: opened.founding,
        world: opened.world,
    })
}

/// Starts the service with etcd's API on top of it. Returns what requests share.
fn start_service(
    opened: &Opened,
    sites: Option<Sites>,
    connections: Arc<Connections>,
    NodeSetup { config, tls, .. }: &NodeSetup<'_>,
) -> Result<Arc<Node>, RunError> {
    let Opened { node, world, reliability, .. } = opened;
    let LocalNode { log, replica, cluster } = &node.consensus;
    let limits = InFlightLimits::default();
    let service = Service::start(log.clone(), replica.clone(), cluster.clone(), world, limits);
    service.set_token_policy(config.security.auth_token.policy());
    service.set_member_list_public(config.security.is_member_list_public);
    service.set_users_required(config.security.requires_users());
    service.set_protection(config.protection.clone())?;
    let etcd = EtcdApi::new(
        service.clone(),
        log.clone(),
        replica.clone(),
        cluster.clone(),
        config.watch_progress_interval,
        tls.peer_scheme(),
        config.etcd_request_bytes_max,
    );
    drills::start(config, sites.as_ref(), &reliability.drills);
    let tls = tls.clone();
    let parts = NodeParts {
        service,
        repairs: node.repairs.clone(),
        etcd,
        reliability: Arc::clone(reliability),
        sites,
        archive: archive::access(config),
        net: Arc::clone(&world.net),
        started: opened.started_at,
        connections: Box::new(move || connections.counts()),
        certificates: Box::new(move || tls.reports()),
    };
    Ok(Node::start(log.clone(), replica.clone(), cluster.clone(), parts))
}

fn log_start(config: &Config, cluster: &Cluster, addresses: &BoundAddresses) {
    let status = cluster.status();
    info!(
        name = config.name,
        node_id = status.node_id,
        cluster_id = status.cluster_id,
        client_addr = %addresses.client,
        peer_addr = %addresses.peer,
        data_dir = %config.data_dir.display(),
        version = VERSION,
        "the node has started"
    );
}
